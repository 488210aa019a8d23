"""`emulator = true` allows and demands an endpoint on this machine, and changes nothing else."""

from datetime import timedelta
from pathlib import Path

import pytest
from support.world import FakeClock

from hsmctl.aws.session import Aws
from hsmctl.base.conveniences import ORDINARY
from hsmctl.base.errors import UsageError
from hsmctl.base.loopback import check_endpoint
from hsmctl.base.own_files import own_file
from hsmctl.base.polling import poll_until
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context, ContextKind, Flags
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.loader import load

LOCAL = "http://127.0.0.1:1"
REMOTE = "https://cloudhsm.invalid"


@pytest.mark.parametrize(("emulator", "endpoint"), [(True, LOCAL), (False, REMOTE)])
def test_an_endpoint_that_fits_is_accepted(emulator: bool, endpoint: str) -> None:
    context = Context(name="prod", emulator=emulator, endpoint_url=endpoint)
    check_endpoint(context)
    assert not list(find_problems(context, {}))


@pytest.mark.parametrize(("emulator", "endpoint"), [(True, REMOTE), (False, LOCAL)])
def test_an_endpoint_that_does_not_fit_is_refused(emulator: bool, endpoint: str) -> None:
    context = Context(name="prod", emulator=emulator, endpoint_url=endpoint)
    with pytest.raises(UsageError, match="localhost"):
        check_endpoint(context)
    assert [problem.key for problem in find_problems(context, {})] == ["endpoint_url"]


def test_without_any_endpoint_no_client_for_aws_is_made(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
    aws = Aws(region="us-east-1", access_key_id="KEY", secret_access_key=Secret("secret"), emulator=True)
    with pytest.raises(UsageError, match="emulator = true, but the endpoint is not localhost"):
        aws.client("sts")


def test_it_has_its_own_state_and_the_labs_mark_but_no_convenience(tmp_path: Path) -> None:
    config = tmp_path / "config.toml"
    config.write_text("[context.rehearsal]\nemulator = true\n[context.prod]\n")
    environ = {"HSMCTL_CONFIG": str(config), "HSMCTL_STATE_HOME": str(tmp_path / "state")}
    rehearsal = load(Flags(context="rehearsal"), environ)
    prod = load(Flags(context="prod"), environ)
    assert rehearsal.state_folder == prod.state_folder / "emulator"
    assert rehearsal.lab_home == prod.lab_home
    assert (rehearsal.context.environment, prod.context.environment) == (ContextKind.LAB, ContextKind.AWS)
    assert rehearsal.context.conveniences == ORDINARY
    assert own_file(rehearsal.state_folder / "journal.jsonl", environ)


def test_the_labs_own_context_must_open_closed_groups() -> None:
    assert Context(kind=ContextKind.LAB).conveniences.joins_groups
    assert not Context(kind=ContextKind.LAB, closed_groups=True).conveniences.joins_groups


def test_polling_starts_fast_and_slows_down_to_its_interval() -> None:
    clock = FakeClock()
    waiting = poll_until(clock.monotonic, lambda now: now > 600, str, clock=clock, every=15, limit=timedelta(hours=1))
    looks = [float(moment) for moment in waiting]
    assert looks[1] < 0.5
    assert looks[-1] - looks[-2] == pytest.approx(15)
    assert len(looks) < 55

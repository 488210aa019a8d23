"""Tests that a resumed operation uses the files, hosts and tokens for which it was planned, or is refused."""

from dataclasses import replace
from pathlib import Path

import pytest
from support import world

from hsmctl.base.errors import Conflict
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.change.rules.operation import Operation, new_operation
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.change.surroundings import NameMeanings
from hsmctl.host.io.context_meanings import ContextMeanings

WEB = ClientEntry(name="web", host="one.invalid")
VAULT = TokenEntry(name="vault", module="/lib/a.so", environment={"CONF": "/etc/a", "PIN": "hunter22"})
CONTEXT = Context(
    clients=(WEB, ClientEntry(name="local")), tokens=(VAULT,), customer_ca=Path("/ca.pem"), ssh_config=Path("/dev/null")
)


def around(context: Context = CONTEXT, machine: str = "a/1") -> NameMeanings:
    names = ContextMeanings(context)
    return NameMeanings(machine=lambda: machine, client=names.client, token=names.token, setting=names.setting)


def started(uses: Uses, context: Context = CONTEXT) -> Operation:
    plan = Plan(title="a change", region="", account="", made_at=world.NOW, cluster_id=None, steps=())
    return replace(new_operation("OP1", replace(plan, meanings=around(context).meanings(plan, [uses]))), machine="a/1")


def test_paths_are_made_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/anna")
    typed = ("a", "~/a", "~no-such-user", "/a", "")
    assert [*map(absolute, typed)] == [f"{tmp_path}/a", "/home/anna/a", f"{tmp_path}/~no-such-user", "/a", ""]


@pytest.mark.parametrize("path", ["ca.key", "~/ca.key", "/dev/fd/63", "/dev/stdin"])
def test_a_path_that_depends_on_the_process_is_refused(path: str) -> None:
    uses = Uses(files=("", path))
    with pytest.raises(Conflict, match=f"{path} may not be the same file"):
        around().check(started(uses), [uses])


@pytest.mark.parametrize("uses", [Uses(files=("/ca.key",)), Uses(clients=("local",)), Uses(tokens=("vault",))])
def test_what_belongs_to_a_machine_is_used_only_there(uses: Uses) -> None:
    around(machine="renamed/1").check(started(uses), [uses])
    with pytest.raises(Conflict, match="of the machine a/1"):
        around(machine="b/2").check(started(uses), [uses])


def test_another_machine_may_use_the_same_remote_host() -> None:
    uses = Uses(files=("",), clients=("web",), tokens=("hsm-a2b3c4d5e6f",))
    around(machine="b/2").check(started(uses), [uses])


@pytest.mark.parametrize(
    "now",
    [
        replace(CONTEXT, clients=(replace(WEB, host="two.invalid"),)),
        replace(CONTEXT, clients=(replace(WEB, config_folder="/opt/other"),)),
        replace(CONTEXT, tokens=(replace(VAULT, environment={"CONF": "/etc/b"}),)),
        replace(CONTEXT, tokens=()),
        replace(CONTEXT, customer_ca=Path("/other.pem")),
    ],
)
def test_a_name_with_another_meaning_is_refused(now: Context) -> None:
    uses = Uses(clients=("web",), tokens=("vault",), settings=("customer_ca",))
    with pytest.raises(Conflict, match="and is now"):
        around(now).check(started(uses), [uses])


def test_an_ssh_alias_means_its_host(tmp_path: Path) -> None:
    context, uses = replace(CONTEXT, ssh_config=tmp_path / "ssh"), Uses(clients=("web",))
    (tmp_path / "ssh").write_text("HostName 127.0.0.1\n")
    operation = started(uses, context)
    (tmp_path / "ssh").write_text("HostName 127.0.0.2\n")
    with pytest.raises(Conflict, match=r"client web was 127\.0\.0\.1:22 and is now 127\.0\.0\.2:22"):
        around(context).check(operation, [uses])


def test_the_values_of_an_environment_are_not_stored() -> None:
    meaning = ContextMeanings(CONTEXT).token("vault")
    assert "hunter22" not in meaning
    assert "/etc/a" not in meaning

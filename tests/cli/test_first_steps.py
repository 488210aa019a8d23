"""At each step of connecting to a cluster, a command gives what it can and names the setting that gives more."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import REGION, World

from hsmctl.base.errors import ExitCode, NoAwsCredentials, NoAwsLocation
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry

FLAGS = Context(profile="prod", region=REGION)
SAVED = replace(FLAGS, name="prod", read_only=True)
SOURCE = replace(SAVED, clients=(ClientEntry(name="app1", source="10.0.0.9"),))
HOST = replace(SAVED, clients=(ClientEntry(name="app1", exec=("false",)),))
CODES = {"status --no-reach": 0, "sync check": 6, "key list": 2, "net explain": 2}
NEED_HOST = ("status --no-reach", "sync check", "key list")


@pytest.mark.parametrize(
    ("context", "lines", "advice"),
    [
        (FLAGS, CODES, "hsmctl config set"),
        (SAVED, NEED_HOST, "hsmctl config setup"),
        (SAVED, ["net explain"], "config set clients.NAME.source INSTANCE"),
        (SOURCE, NEED_HOST, "hsmctl config setup"),
        (HOST, ["net explain"], "config set clients.app1.source INSTANCE"),
        (HOST, ["sync check"], "config set passwords.crypto_user "),
        (HOST, ["key list"], "add a crypto user: hsmctl config setup"),
    ],
)
def test_the_next_setting_is_named(context, lines, advice) -> None:
    for line in lines:
        ran = hsmctl(World(), *line.split(), context=context)
        assert advice in (ran.out if line == "sync check" else ran.err), line
        assert "module" not in ran.err
        assert ran.code == CODES[line], ran.out


@pytest.mark.parametrize("name", ["", "mine"])
def test_key_list_offers_softhsm_and_allows_changes_only_in_a_new_context(name) -> None:
    hint = hsmctl(World(), "key", "list", context=Context(name=name)).err
    assert "hsmctl config set tokens.softhsm.module /" in hint
    assert ("read_only false" in hint) is (not name)


DAILY_LINES = ["key list", "key generate aes --label kek", "net explain", "hsm add", "cluster up orders"]


def says_how_to_begin(text: str) -> bool:
    return all(part in text for part in ("there is no configuration yet", "hsmctl config setup", "hsmctl lab up"))


@pytest.mark.parametrize("line", DAILY_LINES)
def test_a_command_that_lacks_a_configuration_says_so(line, tmp_path) -> None:
    ran = hsmctl(World(), *line.split(), context=Context(region=REGION), folder=tmp_path)
    assert says_how_to_begin(ran.err), ran.err
    assert ran.err.count("config setup") == 1
    assert "--context NAME" not in ran.err


def test_other_advice_follows_the_first_steps(tmp_path) -> None:
    ran = hsmctl(World(), "key", "list", context=Context(), folder=tmp_path)
    assert ran.err.splitlines()[-1].startswith("      or use a SoftHSM token of your own: hsmctl config set")


@pytest.mark.parametrize("kind", [NoAwsCredentials, NoAwsLocation])
@pytest.mark.parametrize("line", ["status", "sync check", "user list", "net explain"])
def test_so_does_one_that_finds_no_aws_account(line, kind, tmp_path) -> None:
    world = World()
    world.plane.error = kind("no AWS account", "none is known", "name one")
    ran = hsmctl(world, *line.split(), context=Context(), folder=tmp_path)
    assert says_how_to_begin(ran.err), ran.out + ran.err
    assert "name one" in ran.out + ran.err


@pytest.mark.parametrize(("line", "code"), [("key list", ExitCode.USAGE), ("hsm add", ExitCode.DENIED)])
def test_with_a_configuration_a_context_must_be_chosen(line, code, tmp_path) -> None:
    without_file = hsmctl(World(), *line.split(), context=Context(), folder=tmp_path)
    (tmp_path / "config.toml").touch()
    ran = hsmctl(World(), *line.split(), context=Context(), folder=tmp_path)
    assert "choose one with --context NAME" in ran.err
    assert "no configuration" not in ran.err
    assert ran.code == without_file.code == code


def test_another_error_does_not_blame_the_configuration(tmp_path) -> None:
    ran = hsmctl(World(), "hsm", "list", "--cluster", "nowhere", context=FLAGS, folder=tmp_path)
    assert ran.code
    assert "no configuration" not in ran.err


def test_doctor_gives_no_tick_to_what_it_could_not_check(tmp_path) -> None:
    ran = hsmctl(World(), "doctor", context=Context(), folder=tmp_path)
    assert "? configuration" in ran.out
    assert "? context" in ran.out
    assert ran.code == ExitCode.OK

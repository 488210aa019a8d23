"""A member that cloudhsm-cli leaves out is unknown. It is never a reason to repair or restore."""

import re
from dataclasses import replace

import pytest
from support.changes.scenes import END, Scene, _report, _user, run

from hsmctl.base.errors import ExitCode

WRONG_CAUSE = re.compile(
    r"hsmctl (user|sync) repair|hsmctl user unlock|restore a backup|inconsistent|differs|missing on|is not on every"
)
LINES = (
    "user list",
    "key list",
    "sync check --via login",
    "status",
    "user create ann --role crypto-user --sink secretsmanager:hsm/ann",
    "user create bob --role crypto-user --sink secretsmanager:hsm/bob",
    f"user repair ann {END}",
    f"user delete ann {END}",
    f"user change-password ann {END}",
    "key share data --with ann",
)


def leave_out(world, member):
    cluster = world.consoles.cluster
    listing = cluster.listing
    cluster.listing = lambda: tuple(replace(user, **{member: "unknown"}) for user in listing())


@pytest.fixture
def world(tmp_path):
    with Scene("", (_user("ann"),)).set_up(tmp_path / "world") as world:
        yield world


@pytest.mark.parametrize("member", ["coverage", "locked", "role"])
def test_no_command_advises_a_repair_of_a_user(world, member):
    leave_out(world, member)
    for line in LINES:
        ran = run(world, line)
        assert ran.code != ExitCode.USAGE, ran.err
        assert not WRONG_CAUSE.search(ran.out + ran.err), line


@pytest.mark.parametrize("member", ["coverage", "locked"])
def test_keys_are_listed_but_no_check_passes(world, member):
    leave_out(world, member)
    assert run(world, "key list").code == ExitCode.OK
    assert run(world, "sync check --via login").code in (ExitCode.UNKNOWN, ExitCode.PARTIAL)


@pytest.mark.parametrize("change", [{"coverage": "unknown"}, {"shared": {"ann": "unknown"}}])
def test_no_command_advises_a_repair_of_a_key(world, change):
    _report(**change)(world)
    for line in ("key list -o wide", "sync check --via login", "status", f"sync repair data --share ann {END}"):
        ran = run(world, line)
        assert not WRONG_CAUSE.search(ran.out + ran.err), line
    assert "does not report" in ran.err
    assert run(world, "sync check --via login").code in (ExitCode.UNKNOWN, ExitCode.PARTIAL)


@pytest.mark.parametrize(("member", "rule"), [("coverage", "US-01"), ("role", "US-01"), ("role", "US-04")])
def test_a_rule_about_admins_is_unknown(world, member, rule):
    leave_out(world, member)
    ran = run(world, f"posture check --rule {rule}")
    assert ran.code in (ExitCode.UNKNOWN, ExitCode.PARTIAL)
    assert "does not report" in ran.out

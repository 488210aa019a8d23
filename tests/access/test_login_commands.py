"""`login`: list and reset refused PINs."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, FakeClock, World, lab_context

from hsmctl.base.errors import ExitCode, PinRefused
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica


def refuse(folder: Path, user: str, replica: Replica) -> None:
    guard = FileBreaker(folder, FakeClock())
    with suppress(PinRefused), guard.gate(replica, Login(user, Secret("open sesame")), 1.0):
        raise PinRefused(replica.name)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The state of a machine on which two PINs were refused."""
    refuse(tmp_path, "ops_cu", Replica(name=HSMS[0], cluster_id=CLUSTER))
    refuse(tmp_path, "app_cu", Replica(name="onprem-1"))
    return tmp_path


def test_status_lists_refused_users_with_hsm_and_time(folder: Path) -> None:
    ran = hsmctl(World(), "login", "status", folder=folder)
    assert ran.code == ExitCode.OK
    assert [line.split() for line in ran.out.splitlines()] == [
        ["USER", "CLUSTER", "OR", "TOKEN", "REJECTED", "BY", "AT"],
        ["×", "ops_cu", CLUSTER, HSMS[0], "2026-11-23", "02:10:00", "UTC"],
        ["×", "app_cu", "onprem-1", "onprem-1", "2026-11-23", "02:10:00", "UTC"],
    ]


def test_status_recovers_when_another_password_is_accepted_and_the_old_one_stays_blocked(folder: Path) -> None:
    guard = FileBreaker(folder, FakeClock())
    with guard.gate(Replica(name=HSMS[1], cluster_id=CLUSTER), Login("ops_cu", Secret("the new one")), 1.0):
        pass
    assert hsmctl(World(), "login", "status", "-o", "name", folder=folder).out == "app_cu\n"
    assert guard.has_refused(CLUSTER, Login("ops_cu", Secret("open sesame")))


def test_output_contains_nothing_derived_from_a_pin(folder: Path) -> None:
    document = hsmctl(World(), "login", "status", "-o", "json", folder=folder).document
    assert {name for row in document["data"] for name in row} == {"user", "realm", "refused_by", "refused_at"}


def test_reset_of_one_user_keeps_the_others(folder: Path) -> None:
    world = World()
    ran = hsmctl(world, "login", "reset", "ops_cu", folder=folder)
    assert ran.code == ExitCode.OK
    assert ran.out == (
        f"Cleared the failed login of ops_cu on {CLUSTER} (rejected by {HSMS[0]}); the next command will try "
        "the PIN again\n"
    )
    assert ran.err.startswith(f"next: hsmctl user list {CLUSTER}")
    assert hsmctl(World(), "login", "status", "-o", "name", folder=folder).out == "app_cu\n"
    assert world.journal.written == [
        {"kind": "login-reset", "logins": [{"realm": CLUSTER, "user": "ops_cu", "refused_by": HSMS[0]}]}
    ]


def test_reset_without_a_user_resets_all(folder: Path) -> None:
    world = World()
    assert hsmctl(world, "login", "reset", "-o", "name", folder=folder).out == "ops_cu\napp_cu\n"
    again = hsmctl(world, "login", "reset", folder=folder)
    assert (again.code, again.out, again.err) == (ExitCode.OK, "", "no failed logins to reset\n")
    assert len(world.journal.written) == 1
    assert hsmctl(World(), "login", "status", folder=folder).err == "no failed logins recorded on this machine\n"


def test_reset_of_an_unknown_user_lists_the_refused_ones(folder: Path) -> None:
    ran = hsmctl(World(), "login", "reset", "ops", folder=folder)
    assert ran.code == ExitCode.CONFLICT
    assert ran.err.splitlines() == [
        "hsmctl: user ops: this user has no failed login; users with failed logins: app_cu, ops_cu",
        "hint: hsmctl login status",
    ]


def test_the_whole_pin_in_place_of_the_password_is_refused_before_a_login(tmp_path: Path) -> None:
    context = replace(lab_context(), user="ops_cu", password=Source(SourceKind.COMMAND, ("echo", "ops_cu:secret")))
    ran = hsmctl(World(), "key", "list", "--on", HSMS[0], context=context, folder=tmp_path)
    assert ran.code == ExitCode.USAGE
    assert "begins with 'ops_cu:'" in ran.err
    assert "secret" not in ran.err

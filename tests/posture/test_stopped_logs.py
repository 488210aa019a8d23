"""LG-04 tells an audit log that has stopped from that of an idle HSM, by the logins that hsmctl knows of."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import HSMS, NOW, World

from hsmctl.base.errors import Unreachable

HOUR = timedelta(hours=1)


@pytest.fixture
def world():
    """The log of one HSM ends now."""
    made = World()
    hold_keys(made, owned_key(1, "kek", "crypto_user"))
    group = replace(made.account.audit_log(""), last_entries={HSMS[0]: NOW})
    made.account.audit_log = lambda _: group
    return made


@pytest.fixture
def run(world, tmp_path):
    context = context_with_passwords(tmp_path, "crypto_user")

    def run_at(hour, line):
        world.clock.sleep((NOW + hour * HOUR - world.clock.now()).total_seconds())
        return hsmctl(world, *line.split(), context=context, folder=tmp_path)

    return run_at


def outcome(run, hour, options="--rule LG-04"):
    results = run(hour, f"posture check {options} -o json").document["data"]["rules"]
    return next(result["outcome"] for result in results if result["rule"] == "LG-04")


@pytest.mark.parametrize(
    ("login_hours", "hour", "expected"),
    [((), 30, "kept"), ((1,), 30, "kept"), ((5,), 20, "kept"), ((29,), 30, "unknown"), ((5, 29), 30, "broken")],
    ids=["idle", "the login that was logged", "less than a day", "only a recent login", "stopped"],
)
def test_a_silent_log_is_judged_by_the_logins(run, login_hours, hour, expected):
    for login_hour in login_hours:
        assert run(login_hour, "sync check").code == 0
    assert outcome(run, hour) == expected


def test_a_check_without_a_login_proves_nothing(run):
    assert run(5, "sync check --via host").code == 0
    assert outcome(run, 30) == "kept"


def test_a_check_that_missed_an_hsm_proves_nothing(world, run):
    world.consoles.cluster.connected.remove(HSMS[0])
    run(5, "sync check")
    assert outcome(run, 30) == "kept"


def test_a_colleagues_check_counts(world, run):
    run(5, "sync check")
    world.history.written.clear()
    assert outcome(run, 30) == "broken"


def test_the_audits_own_login_does_not_count(run):
    assert outcome(run, 30, "") == "kept"


def test_an_unreadable_history_is_no_pass(world, run):
    def fail(*_):
        raise Unreachable("history.sqlite", "it is damaged")

    world.history.checks = fail
    assert outcome(run, 30) == "unknown"

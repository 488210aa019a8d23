"""What `status` prints as the end of a stored problem: its test, where to run that, and when to dismiss it."""

import re
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.host.memory_clients import ADMIN_PASSWORD
from support.model.stored_problems import CHECKS, KINDS
from support.model.team import Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import OWNERS, USERS

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

SYNC_CHECK = CHECKS["keys"]


@contextmanager
def found(name):
    kind = KINDS[name]
    with working_team() as team:
        finder = Member(team, "finder")
        cure = kind.begin(finder)
        finder.clock.sleep(10 * MINUTE)
        context = replace(finder.context, cluster={}) if kind.found_by == "probe" else None
        finder.run(CHECKS[kind.found_by], context)
        finder.clock.sleep(MINUTE)
        yield finder, Member(team, "colleague"), cure


def status(machine):
    return machine.run("status orders").out


def dismissals(printed):
    return [line.replace("REASON", "over") for line in re.findall(r"next: hsmctl (sync dismiss .*)", printed)]


@pytest.mark.parametrize("name", KINDS)
def test_a_fresh_problem_has_no_dismissal(name):
    with found(name) as (finder, _, _):
        assert "sync dismiss" not in status(finder)


@pytest.mark.parametrize("name", KINDS)
def test_after_a_day_the_printed_dismissals_end_every_problem(name):
    with found(name) as (finder, _, cure):
        cure()
        finder.clock.sleep(DAY + HOUR)
        for _ in range(3):  # a problem can hide its symptoms
            for line in dismissals(status(finder))[:1]:
                assert finder.run(line).code == ExitCode.OK
        assert KINDS[name].says not in status(finder)


@pytest.mark.parametrize("name", ["missing key", "shared password", "library", "failed probe", "no access"])
def test_the_dismissal_comes_after_the_test_and_says_when_it_is_right(name):
    with found(name) as (finder, _, cure):
        if name == "missing key":
            cure()
        finder.clock.sleep(DAY + HOUR)
        assert re.search(
            r"next: hsmctl (sync check|client check|net probe).*\n +Dismiss the problem\. Only if ", status(finder)
        )


def test_a_missing_key_has_no_dismissal_while_the_counts_differ():
    with found("missing key") as (finder, _, _):
        finder.clock.sleep(DAY + HOUR)
        assert dismissals(status(finder)) == []


@pytest.mark.parametrize("name", ["trust anchor", "differing key"])
def test_counts_that_differ_keep_no_other_problem_from_its_dismissal(name):
    with found(name) as (finder, _, _):
        orders = finder.team.orders
        orders.lose("kek-2", list(orders.hsms)[:1])
        finder.clock.sleep(DAY + HOUR)
        assert dismissals(status(finder))


def test_a_script_is_never_given_the_dismissal():
    with found("shared password") as (finder, _, _):
        finder.clock.sleep(DAY + HOUR)
        (cluster,) = finder.run("status orders -o json").document["data"]["clusters"]
        assert [finding for finding in cluster["findings"] if "dismiss" in (finding["way_out"] or "")] == []


@pytest.mark.parametrize("pause", [MINUTE, DAY + HOUR])
def test_a_context_with_another_password_says_where_to_check(pause):
    with found("shared password") as (_, colleague, _):
        colleague.keep_password(ADMIN_PASSWORD)
        colleague.clock.sleep(pause)
        printed = " ".join(status(colleague).split())
        assert "check from a machine that does" in printed
        assert f"sync dismiss password:{OWNERS[0]}" in printed


def test_a_pass_elsewhere_that_has_ended_nothing_adds_the_dismissal():
    with found("shared password") as (finder, colleague, _):
        colleague.keep_password(ADMIN_PASSWORD)
        colleague.run(SYNC_CHECK)
        assert f"sync dismiss password:{OWNERS[0]}" in status(finder)


def test_a_colleagues_pass_adds_the_dismissal_of_an_incomplete_check():
    with found("no access") as (finder, colleague, _):
        colleague.run(SYNC_CHECK)
        assert "sync dismiss check" in status(finder)


@pytest.mark.parametrize(
    ("name", "check"), [("shared password", "counts"), ("library", "keys"), ("locked user", "counts")]
)
def test_a_pass_of_another_test_adds_no_dismissal(name, check):
    with found(name) as (finder, colleague, _):
        colleague.run(CHECKS[check])
        assert "sync dismiss" not in status(finder)


def test_a_context_that_lacks_the_user_says_where_to_check():
    with found("missing key") as (_, colleague, _):
        passwords = {user: colleague.context.passwords[user] for user in USERS[2:]}
        colleague.context = replace(colleague.context, crypto_users=USERS[2:], passwords=passwords)
        colleague.clock.sleep(DAY + HOUR)
        assert f"on a machine that logs in as {OWNERS[1]}" in status(colleague)


@pytest.mark.parametrize("line", ["status orders", SYNC_CHECK])
@pytest.mark.parametrize(("pause", "has_dismissal"), [(HOUR, False), (40 * DAY, True)])
def test_a_key_that_may_be_lost_gets_its_dismissal_after_a_day(line, pause, has_dismissal):
    with found("missing key") as (finder, _, _):
        finder.team.orders.lose("kek-1", finder.team.orders.hsms)
        finder.team.cloud.obstacles.add("logs denied")
        finder.clock.sleep(pause)
        finder.run(SYNC_CHECK)
        assert ("sync dismiss kek-1" in finder.run(line).out) == has_dismissal

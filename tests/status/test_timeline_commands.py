"""The output of `timeline`, what it hides by default, and its exit codes."""

import csv

import pytest
from support.command_run import hsmctl
from support.status.timeline_world import event, logged
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import Conflict, Denied, ExitCode, UsageError


def busy() -> World:
    """A night in which somebody deleted an HSM and made keys."""
    world = World()
    world.trail.events = [event("DeleteHsm", CLUSTER, HSMS[2], minutes=2), event("CreateHsm", CLUSTER, minutes=-90)]
    keys = [logged(number, "CN_GENERATE_KEY", seconds=number) for number in range(1, 40)]
    world.audit.logs = {HSMS[0]: [logged(0, "CN_LOGIN", user="ops"), *keys]}
    return world


def test_events_are_listed_oldest_first() -> None:
    ran = hsmctl(busy(), "timeline", CLUSTER, "--since", "1h")
    assert ran.code == ExitCode.OK
    assert ran.out.splitlines() == [
        f"{CLUSTER} (lab)  2026-11-23 01:10:00 UTC to 2026-11-23 02:10:00 UTC",
        "   TIME            SOURCE      WHO    RESOURCE         WHAT",
        "✓  11-23 02:00:01  audit log          hsm-aaaaaaaaaaa  39 × key generated",
        "▲  11-23 02:02:00  cloudtrail  alice  hsm-ccccccccccc  Deleted HSM",
        "1 login or session event hidden (add --sessions)",
    ]


def test_options_show_more_or_fewer_events() -> None:
    options = ("timeline", "--since", "2026-11-23T00:00", "--until", "2026-11-23T03:01+01:00")
    assert hsmctl(busy(), *options, "-o", "name").out.count("\n") == 40
    rows = hsmctl(busy(), *options, "--sessions", "-o", "json").document["data"]["happenings"]
    assert [rows[0]["what"], rows[1]["says"], len(rows)] == ["CreateHsm", "login", 41]
    alarms = hsmctl(busy(), "timeline", "--alarms", "-o", "jsonl").out
    assert '"what": "DeleteHsm"' in alarms
    assert alarms.count("\n") == 1


def test_an_unreadable_source_is_unknown_and_the_answer_partial() -> None:
    world = busy()
    world.audit.errors[""] = Conflict(f"no log group /aws/cloudhsm/{CLUSTER}", "CloudHSM has delivered nothing")
    ran = hsmctl(world, "timeline")
    assert ran.code == ExitCode.PARTIAL
    assert f"UNKNOWN: audit log (streams): no log group /aws/cloudhsm/{CLUSTER}" in ran.out


def test_if_no_source_is_readable_the_exit_code_says_why() -> None:
    world = World()
    world.trail.error = world.audit.errors[""] = Denied("denied")
    assert hsmctl(world, "timeline").code == ExitCode.DENIED


@pytest.mark.parametrize(("audit_error", "code"), [(Denied("denied"), ExitCode.DENIED), (None, ExitCode.PARTIAL)])
def test_an_unreadable_journal_does_not_count_as_a_source_of_aws(audit_error: Denied | None, code: ExitCode) -> None:
    def refuse(since=None):
        raise UsageError("cannot read the journal")

    world = World()
    world.journal.records = refuse
    world.trail.error = Denied("denied")
    world.audit.logs = {HSMS[0]: [logged(1, "CN_GENERATE_KEY")]}
    if audit_error:
        world.audit.errors[""] = audit_error
    assert hsmctl(world, "timeline").code == code


def test_a_cluster_without_events_in_any_source_is_not_found() -> None:
    ran = hsmctl(World(), "timeline", "cluster-typo0000000")
    assert (ran.code, ran.out) == (ExitCode.CONFLICT, "")
    assert "there are no events for it" in ran.err


@pytest.mark.parametrize("text", ["yesterday", "24", "1h30", "2026-13-01", "2027-01-01"])
def test_an_invalid_time_is_refused_and_a_plain_number_is_seconds(text: str) -> None:
    ran = hsmctl(World(), "timeline", "--since", text)
    assert ran.code == (ExitCode.OK if text == "24" else ExitCode.USAGE)


def test_a_plan_shows_who_else_changed_the_cluster() -> None:
    world = busy()
    ran = hsmctl(world, "hsm", "add", "--dry-run")
    assert "/alice called DeleteHsm 8 min ago (from CloudTrail, which can lag 15 min)" in ran.out


def test_dates_have_the_year_if_the_period_leaves_this_one() -> None:
    assert "  2026-11-23 02:02:00  " in hsmctl(busy(), "timeline", "--since", "365d").out


def test_csv_has_a_row_for_each_event_and_warns_of_an_unread_source() -> None:
    rows = list(csv.DictReader(hsmctl(busy(), "timeline", "--since", "1h", "-o", "csv").out.splitlines()))
    assert [row["what"] for row in rows] == [*["CN_GENERATE_KEY"] * 39, "DeleteHsm"]
    world = busy()
    world.audit.errors[""] = Denied("logs:DescribeLogStreams", "not authorized")
    ran = hsmctl(world, "timeline", "-o", "csv")
    assert ran.code == ExitCode.PARTIAL
    assert "audit log" in ran.err

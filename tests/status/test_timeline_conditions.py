"""Each condition of the rules of a timeline: what is listed, how it is worded, and what counts as an alarm."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.status.timeline_world import ALICE, WHEN, event, logged
from support.world import CLUSTER, HSMS

from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.state.io.journal_file import to_json_value
from hsmctl.status.rules.event_groups import group_repeated_events, resource_text
from hsmctl.status.rules.timeline import (
    EventSource,
    audit_log_events,
    build_timeline,
    changes_by_others,
    convert_trail_event,
    is_about_cluster,
    journal_events,
)

OTHER = "cluster-other00000"
MINUTE = timedelta(minutes=1)


def entry(opcode="CN_LOGIN", hsm=HSMS[0], handles=(), **more):
    (converted,) = audit_log_events(hsm, [replace(logged(0, opcode, **more), handles=handles)], WHEN)
    return converted


def listed(*events):
    return build_timeline(CLUSTER, WHEN, WHEN + MINUTE, events, ()).happenings


def record(kind, **more):
    return {"kind": kind, "at": WHEN.isoformat(), **more}


def started(cluster_id=CLUSTER):
    steps = (Step(action="add", says="add"), Step(action="wait", says="wait", effect=Effect.WAIT))
    plan = Plan(title="grow", region="us-east-1", account="1", made_at=WHEN, cluster_id=cluster_id, steps=steps)
    return record("operation-started", operation="op1", plan=to_json_value(plan), caller=ALICE)


def test_only_events_of_the_period_are_listed():
    inside = entry(seconds=30)
    assert listed(entry(seconds=-1), inside, entry(seconds=61)) == (inside,)


@pytest.mark.parametrize(("hsm", "seconds", "count"), [(HSMS[1], 5, 1), (HSMS[1], 6, 2), (HSMS[0], 1, 2)])
def test_entries_are_joined_only_if_another_hsm_logs_soon(hsm, seconds, count):
    assert len(listed(entry(), entry(hsm=hsm, seconds=seconds))) == count


def test_an_event_is_about_the_resources_of_its_source_or_else_the_cluster():
    call = event("CreateHsm", CLUSTER, "hsm-1", "eni-1")
    assert convert_trail_event(call, CLUSTER, EventSource.CLOUDTRAIL).on == ("hsm-1",)
    assert convert_trail_event(call, CLUSTER, EventSource.NETWORK).on == ("eni-1",)
    assert convert_trail_event(event("TagResource"), CLUSTER, EventSource.CLOUDTRAIL).on == (CLUSTER,)


def test_a_refused_call_is_an_alarm_and_a_calling_service_is_named():
    refused = convert_trail_event(event("CreateHsm", error="Denied", invoked_by="kms"), CLUSTER, EventSource.CLOUDTRAIL)
    assert (refused.weight, refused.says) == ("alarm", "cloudhsm:CreateHsm, called by kms")


def test_reads_service_events_and_other_clusters_are_no_changes_by_others():
    change = event("CreateHsm", CLUSTER)
    others = [replace(change, read_only=True), replace(change, by_service=True), event("CreateHsm", OTHER)]
    assert changes_by_others([change, *others], CLUSTER, "arn:me") == (change,)


@pytest.mark.parametrize(
    ("mentions", "by_service", "about"),
    [
        (["backup-1"], True, True),
        (["backup-1"], False, False),
        (["hsm-1"], True, False),
        (["backup-1", OTHER], True, False),
    ],
)
def test_only_a_service_event_about_a_backup_without_owner_may_be_of_any_cluster(mentions, by_service, about):
    assert is_about_cluster(event("DeleteBackup", *mentions, by_service=by_service), CLUSTER, []) is about


def test_an_entry_names_its_user_once_and_its_keys():
    login = entry(user="ops")
    assert (login.who, login.weight, "ops" in login.says) == ("ops", "session", False)
    assert entry("CN_NEW", user="bob", handles=(10,)).says == "CN_NEW bob (key 0xa)"
    assert entry("CN_NEW").says == "CN_NEW"


def test_one_missing_entry_is_singular():
    *_, gap = audit_log_events(HSMS[0], [logged(0, "CN_LOGIN"), logged(2, "CN_LOGIN", seconds=1)], WHEN)
    assert gap.says.startswith("1 entry is missing")


def test_operations_on_other_clusters_are_left_out():
    assert list(journal_events([started(OTHER)], CLUSTER)) == []


def test_a_wait_is_listed_only_if_it_fails():
    done = record("step-done", operation="op1", number=2)
    failed = record("step-failed", operation="op1", number=2, error="timed out")
    start, failure = journal_events([started(), done, failed], CLUSTER)
    assert (start.weight, start.failed) == ("change", "")
    assert (failure.says, failure.weight, failure.failed) == ("failed: wait", "alarm", "timed out")
    assert (failure.who, failure.reference) == (ALICE, "op1")


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ("noted", "", "")),
        ({"what": "signed", "os_user": "root", "source": "192.0.2.7"}, ("signed", "root", "192.0.2.7")),
        ({"os_user": "root", "sudo_user": "ann", "caller": "arn:ann"}, ("noted", "ann as arn:ann", "")),
    ],
)
def test_a_record_says_only_what_it_holds(fields, expected):
    (listed_event,) = journal_events([record("noted", cluster=CLUSTER, **fields)], CLUSTER)
    assert (listed_event.says, listed_event.who, listed_event.address) == expected
    assert listed_event.reference == ""


def test_only_entries_of_audit_logs_are_folded():
    call = convert_trail_event(event("CreateHsm"), CLUSTER, EventSource.CLOUDTRAIL)
    assert [len(group.members) for group in group_repeated_events([entry(), entry(), call, call])] == [2, 1, 1]


@pytest.mark.parametrize(
    ("names", "shown"), [(["hsm-1", "hsm-2"], "2 HSMs"), (["backup-1", "hsm-1"], "hsm-1"), (["backup-1"], "backup-1")]
)
def test_hsms_are_named_before_other_resources(names, shown):
    assert resource_text(names) == shown


def test_entries_of_different_users_are_not_folded():
    groups = group_repeated_events([entry(user="app"), entry(user="billing"), entry(user="app")])
    assert [(group.first.who, len(group.members)) for group in groups] == [("app", 2), ("billing", 1)]


@pytest.mark.parametrize("opcode", ["CN_CREATE_USER", "CN_CREATE_CO", "CN_DELETE_USER", "CN_CHANGE_PSWD"])
def test_each_changed_user_keeps_its_line(opcode):
    groups = group_repeated_events([entry(opcode, user="app"), entry(opcode, user="billing")])
    assert [group.first.subject for group in groups] == ["app", "billing"]

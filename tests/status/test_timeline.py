"""A timeline sorts all sources by time, names those it could not read, and never takes silence for "no events"."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.status.timeline_world import ALICE, WHEN, event, logged
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.change.rules.event import OperationFinished
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.cluster.hsms import Hsms
from hsmctl.state.io.journal_file import to_json_value
from hsmctl.status.rules.event_groups import group_repeated_events, resource_text
from hsmctl.status.rules.timeline import (
    EventSource,
    Importance,
    Timeline,
    audit_log_events,
    build_timeline,
    changes_by_others,
    convert_trail_event,
    is_about_cluster,
    journal_events,
)
from hsmctl.status.timeline import Timelines
from hsmctl.sync.removing.holds import ClusterHolds

OURS = "arn:aws:iam::111122223333:user/ops"
OTHER = "cluster-other00000"
MINUTE = timedelta(minutes=1)


def collected(world: World, cluster_id: str = CLUSTER) -> Timeline:
    return world.hsmctl().use(Timelines).collect(cluster_id, WHEN - timedelta(hours=1), NOW, 5)


def test_sources_are_joined_into_one_list_by_time() -> None:
    world = World()
    world.trail.events = [
        event("CreateHsm", CLUSTER, HSMS[0], minutes=2),
        event("CreateHsm", "cluster-other00000", minutes=2),
        event("DescribeClusters", CLUSTER, minutes=2, read_only=True),
        event("AuthorizeSecurityGroupIngress", "sg-0a1b2c3d", minutes=1, service="ec2"),
    ]
    world.audit.logs = {HSMS[0]: [logged(0, "CN_TOMBSTONE_OBJECT", seconds=90)]}
    story = collected(world)
    assert [(each.source, each.what) for each in story.happenings] == [
        (EventSource.NETWORK, "AuthorizeSecurityGroupIngress"),
        (EventSource.AUDIT, "CN_TOMBSTONE_OBJECT"),
        (EventSource.CLOUDTRAIL, "CreateHsm"),
    ]
    assert [each.weight for each in story.happenings] == [Importance.ALARM, Importance.ALARM, Importance.CHANGE]
    assert story.unread == ()


def test_a_login_logged_by_every_hsm_is_one_event() -> None:
    world = World()
    world.audit.logs = {
        name: [logged(0, "CN_LOGIN", seconds=place, user="ops"), logged(1, "CN_LOGIN", seconds=60, user="ops")]
        for place, name in enumerate(HSMS)
    }
    told = collected(world).happenings
    assert [each.on for each in told] == [HSMS, HSMS]
    assert {each.weight for each in told} == {Importance.SESSION}


def test_a_refused_login_is_an_alarm_and_a_gap_is_inferred() -> None:
    world = World()
    world.audit.logs = {HSMS[0]: [logged(0, "CN_LOGIN", user="ops", code=163), logged(4, "CN_LOGOUT", seconds=5)]}
    refused, gap, _ = collected(world).happenings
    assert (refused.weight, refused.failed) == (Importance.ALARM, "163 RET_USER_LOGIN_FAILURE")
    assert (gap.what, gap.says, gap.grade) == ("gap", "3 entries are missing before this: lost, or late", "inferred")


def test_an_unreadable_source_is_named_and_hides_nothing() -> None:
    world = World()
    world.trail.error = Denied("cloudtrail:LookupEvents denied", "no policy")
    world.audit.logs = {HSMS[0]: [logged(0, "CN_ZEROIZE")], HSMS[1]: []}
    world.audit.errors[HSMS[1]] = Unreachable(HSMS[1], "throttled")
    story = collected(world)
    assert [each.what for each in story.happenings] == ["CN_ZEROIZE"]
    named = {(each.source, each.name) for each in story.unread}
    assert {
        (EventSource.CLOUDTRAIL, "cloudhsm"),
        (EventSource.NETWORK, "sg-0a1b2c3d"),
        (EventSource.AUDIT, HSMS[1]),
    } <= named


def test_a_deleted_cluster_has_events() -> None:
    world = World()
    world.trail.events = [event("DeleteCluster", "cluster-gone0000000", minutes=3)]
    story = collected(world, "cluster-gone0000000")
    assert [each.what for each in story.happenings] == ["DeleteCluster"]
    assert [each.name for each in story.unread] == ["interfaces"]


def test_too_many_events_are_reported() -> None:
    world = World()
    world.trail.cut = True
    assert "the oldest are not shown" in collected(world).unread[0].remark


def test_operations_of_hsmctl_are_events(tmp_path: Path) -> None:
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    plan = connection.use(Hsms).plan_add(connection.account.cluster(CLUSTER), ["eu-central-1a"], {})
    assert isinstance(
        list(connection.operations.apply(plan, playbook_of(connection, plan.noun)))[-1], OperationFinished
    )
    connection.use(ClusterHolds).put(CLUSTER, "the last copy")
    told = [each.says for each in collected(world).happenings]
    title = f"add 1 HSM to {CLUSTER}"
    assert [
        f"started: {title}",
        "done: create an HSM in eu-central-1a",
        f"finished: {title}",
        "hold set: the last copy",
    ] == told


def test_a_plan_warns_about_recent_changes_by_others() -> None:
    world = World()
    connection = world.hsmctl()
    plan = connection.use(Hsms).plan_add(connection.account.cluster(CLUSTER), ["eu-central-1a"], {})
    world.trail.events = [
        event("DeleteHsm", CLUSTER, minutes=4),
        event("DeleteHsm", CLUSTER, minutes=-60),
        event("CreateHsm", CLUSTER, minutes=5, who=OURS),
    ]
    assert connection.use(Timelines).add_activity_warnings(plan).warnings == (
        f"{ALICE} called DeleteHsm 6 min ago (from CloudTrail, which can lag 15 min)",
    )
    world.trail.error = Denied("cloudtrail:LookupEvents denied")
    (said,) = connection.use(Timelines).add_activity_warnings(plan).warnings
    assert said == "could not check whether someone else is changing this cluster: cloudtrail:LookupEvents denied"
    assert connection.use(Timelines).add_activity_warnings(replace(plan, cluster_id=None)).warnings == ()


def test_a_warning_uses_the_events_that_were_read_ahead() -> None:
    world = World()
    connection = world.hsmctl()
    plan = connection.use(Hsms).plan_add(connection.account.cluster(CLUSTER), ["eu-central-1a"], {})
    world.trail.events = [event("DeleteHsm", CLUSTER, minutes=4)]
    connection.account.keep_answers()
    connection.use(Timelines).read_ahead()
    warnings = connection.use(Timelines).add_activity_warnings(plan).warnings
    world.trail.events = []
    assert connection.use(Timelines).add_activity_warnings(plan).warnings == warnings != ()
    connection.account.forget_answers()
    assert connection.use(Timelines).add_activity_warnings(plan).warnings == ()


def test_events_of_the_service_are_shown_and_are_no_alarm() -> None:
    world = World()
    world.trail.events = [
        event("DeleteBackup", CLUSTER, "backup-aaaaaaaaaaa", minutes=1),
        event("DeleteBackup", CLUSTER, "backup-bbbbbbbbbbb", minutes=2, who="AWS", by_service=True),
        event("BackupDeletedPermanently", "backup-aaaaaaaaaaa", minutes=3, who="AWS", by_service=True),
        event("MigrationStart", CLUSTER, minutes=4, who="AWS", by_service=True),
        event("BackupDeletedPermanently", "backup-ccccccccccc", minutes=5, who="AWS", by_service=True),
        event("DeleteBackup", "cluster-other00000", "backup-ddddddddddd", minutes=6),
        event("BackupDeletedPermanently", "backup-ddddddddddd", minutes=7, who="AWS", by_service=True),
    ]
    found = collected(world).happenings
    assert [(each.what, each.weight) for each in found] == [
        ("DeleteBackup", Importance.ALARM),
        ("DeleteBackup", Importance.CHANGE),
        ("BackupDeletedPermanently", Importance.CHANGE),
        ("MigrationStart", Importance.CHANGE),
        ("BackupDeletedPermanently", Importance.CHANGE),
    ]
    assert found[1].says == "cloudhsm:DeleteBackup: the retention policy deleted a backup"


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
    assert login.who == "ops"
    assert login.weight == "session"
    assert "ops" not in login.says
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

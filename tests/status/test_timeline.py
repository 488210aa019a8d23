"""A timeline sorts all sources by time, names those it could not read, and never takes silence for "no events"."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

from support.status.timeline_world import ALICE, WHEN, event, logged
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.change.rules.event import OperationFinished
from hsmctl.cluster.hsms import Hsms
from hsmctl.status.rules.timeline import EventSource, Importance, Timeline
from hsmctl.status.timeline import Timelines
from hsmctl.sync.removing.holds import ClusterHolds

OURS = "arn:aws:iam::111122223333:user/ops"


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

"""Tests creating, deleting, migrating and tagging clusters, with their checks."""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support import world
from support.cluster.plan_world import STORE, guarded, opened, run
from support.cluster.safety_check_data import FakeGrounds
from support.world import CLUSTER, NOW, World

from hsmctl.aws.cluster import BackupState, Cluster, ClusterState
from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Effect
from hsmctl.change.storage import Hold
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.creation_checks import ClusterSubnet
from hsmctl.connection import Connection

WANTED = NewCluster(subnets=("subnet-a", "subnet-b"), hsm_type="hsm2m.medium", mode="FIPS", tags={"Name": "orders"})
BACKUP = "backup-q2w3e4r5t6y"


def placement(connection: Connection, *subnets: ClusterSubnet, most: int = 4, documented: bool = True) -> None:
    known = FakeGrounds(known=subnets, most=most, documented=documented)
    connection.outside[AwsClusterPlacement] = known


def subnet(name: str, zone: str, vpc: str = "vpc-1", free: int = 9) -> ClusterSubnet:
    return ClusterSubnet(subnet_id=f"subnet-{name}", vpc_id=vpc, zone=zone, free=free)


def test_a_cluster_is_created_with_its_options(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    plan = connection.use(Clusters).plan_create(replace(WANTED, retention_days=30, network_type="IPV4"), {})
    assert plan.unmet == ()
    assert run(connection, plan) == [ClusterAction.CREATE_CLUSTER, ClusterAction.WAIT_CLUSTER]
    made = list(outside.plane.held.values())[-1]
    assert (made.backup_retention_days, made.network_type, made.tags) == (30, "IPV4", {"Name": "orders"})


@pytest.mark.parametrize(
    ("subnets", "why"),
    [
        ([subnet("a", "z1")], "subnet-b"),
        ([subnet("a", "z1"), subnet("b", "z2", "vpc-2")], "vpc-1, vpc-2"),
        ([subnet("a", "z1"), subnet("b", "z1")], "z1"),
        ([subnet("a", "z1"), subnet("b", "z2", free=0)], "subnet-b"),
    ],
)
def test_unsuitable_subnets_are_refused(subnets: list[ClusterSubnet], why: str, tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    placement(connection, *subnets)
    plan = connection.use(Clusters).plan_create(WANTED, {SafetyCheck.ZONES: "told to"})
    (unmet,) = plan.unmet
    assert why in unmet.why


def test_one_zone_needs_a_reason_and_dual_stack_needs_ipv6_prefixes(tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    one = replace(WANTED, subnets=("subnet-a",))
    assert ["2 AZs" in each.what for each in connection.use(Clusters).plan_create(one, {}).unmet] == [True]
    assert connection.use(Clusters).plan_create(one, {SafetyCheck.ZONES: "a test"}).unmet == ()
    dual = connection.use(Clusters).plan_create(replace(WANTED, network_type="DUALSTACK"), {})
    assert ["IPv6" in each.what for each in dual.unmet] == [True]


def test_the_accounts_quota_refuses_and_the_documented_default_does_not(tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    known = (subnet("a", "z1"), subnet("b", "z2"))
    placement(connection, *known, most=1)
    plan = connection.use(Clusters).plan_create(WANTED, {})
    assert plan.unmet == ()
    assert any("documented" in each.why for each in plan.preconditions)
    placement(connection, *known, most=1, documented=False)
    assert ["quota" in each.what for each in connection.use(Clusters).plan_create(WANTED, {}).unmet] == [True]


@pytest.mark.parametrize(
    "wrong",
    [
        {"hsm_type": "hsm1.medium"},
        {"mode": "SOMETIMES"},
        {"subnets": ()},
        {"subnets": tuple(f"subnet-{number}" for number in range(11))},
        {"retention_days": 6},
        {"retention_days": 380},
    ],
)
def test_invalid_options_are_usage_errors(wrong: dict[str, object], tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    with pytest.raises(UsageError):
        connection.use(Clusters).plan_create(replace(WANTED, **wrong), {})  # type: ignore[arg-type]


def test_a_restore_uses_the_backups_mode_and_warns(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    outside.plane.backup_list = (replace(outside.plane.backup_list[0], mode="NON_FIPS"),)
    restored = replace(WANTED, mode="", backup=BACKUP)
    plan = connection.use(Clusters).plan_create(restored, {})
    assert plan.steps[0].inputs["mode"] == "NON_FIPS"
    assert any("customer CA" in warning for warning in plan.warnings)
    with pytest.raises(Conflict, match="cannot be restored to a FIPS"):
        connection.use(Clusters).plan_create(replace(restored, mode="FIPS"), {})
    outside.plane.backup_list = (replace(outside.plane.backup_list[0], state=BackupState.PENDING_DELETION),)
    with pytest.raises(Conflict, match="READY"):
        connection.use(Clusters).plan_create(restored, {})
    with pytest.raises(Conflict, match="not found"):
        connection.use(Clusters).plan_create(replace(restored, backup="backup-aaaaaaaaaaa"), {})
    outside.plane.backup_list = (replace(outside.plane.backup_list[0], state=BackupState.READY),)
    run(connection, plan)
    assert list(outside.plane.held.values())[-1].source_backup_id == BACKUP


def bare() -> Cluster:
    return replace(world.three_hsms(), hsms=())


def test_only_a_cluster_without_hsms_can_be_deleted(tmp_path: Path) -> None:
    outside, connection = opened(bare(), tmp_path)
    plan = connection.use(Clusters).plan_delete(bare(), {})
    assert (plan.unmet, plan.destructive) == ((), True)
    assert run(connection, plan) == [ClusterAction.DELETE_CLUSTER, ClusterAction.WAIT_DELETED]
    assert outside.plane.held == {}
    with pytest.raises(Conflict, match="has 3 HSMs") as refused:
        connection.use(Clusters).plan_delete(world.three_hsms(), {})
    assert "scale" in refused.value.hint


def linked(outside: World) -> None:
    outside.estate.stores = (STORE,)


def held(outside: World) -> None:
    outside.estate.held[CLUSTER] = Hold(cluster_id=CLUSTER, reason="key lost", set_at=NOW, set_by="ops")


def unsaved(outside: World) -> None:
    outside.plane.backup_list = ()


@pytest.mark.parametrize(
    ("bend", "key"), [(linked, SafetyCheck.KEY_STORE), (held, SafetyCheck.HOLD), (unsaved, SafetyCheck.RESTORABLE)]
)
def test_a_deletion_needs_its_safety_checks(bend: Callable[[World], None], key: SafetyCheck, tmp_path: Path) -> None:
    outside, connection = opened(bare(), tmp_path)
    bend(outside)
    plan = connection.use(Clusters).plan_delete(bare(), {})
    assert [each.key for each in guarded(connection, plan).unmet] == [key]
    with pytest.raises(Conflict):
        run(connection, plan)
    assert CLUSTER in outside.plane.held


def test_a_shorter_retention_must_be_confirmed(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    longer = connection.use(Clusters).plan_retention(world.three_hsms(), 120)
    shorter = connection.use(Clusters).plan_retention(world.three_hsms(), 10)
    assert (longer.steps[0].effect, shorter.steps[0].effect) == (Effect.CHANGE, Effect.DESTROY)
    run(connection, longer)
    assert outside.plane.held[CLUSTER].backup_retention_days == 120
    with pytest.raises(UsageError):
        connection.use(Clusters).plan_retention(world.three_hsms(), 5)


def old() -> Cluster:
    cluster = world.three_hsms()
    return replace(
        cluster, hsm_type="hsm1.medium", hsms=tuple(replace(hsm, hsm_type="hsm1.medium") for hsm in cluster.hsms)
    )


def test_a_migration_warns_and_can_be_rolled_back_in_time(tmp_path: Path) -> None:
    outside, connection = opened(old(), tmp_path)
    plan = connection.use(Clusters).plan_migrate(old(), "hsm2m.medium", {})
    assert (plan.unmet, plan.destructive) == ((), True)
    assert any("24 hours" in warning for warning in plan.warnings)
    assert run(connection, plan) == [ClusterAction.MODIFY_CLUSTER, ClusterAction.WAIT_CLUSTER]
    new = outside.plane.held[CLUSTER]
    assert new.hsm_type == "hsm2m.medium"
    with pytest.raises(Conflict, match="cannot be rolled back"):
        connection.use(Clusters).plan_migrate(new, "hsm1.medium", {})
    open_ = replace(new, rollback_until=NOW + timedelta(hours=20))
    assert "roll back" in connection.use(Clusters).plan_migrate(open_, "hsm1.medium", {}).title
    with pytest.raises(Conflict, match="already"):
        connection.use(Clusters).plan_migrate(new, "hsm2m.medium", {})


def test_a_migration_needs_clients_that_can_connect_to_the_new_type(tmp_path: Path) -> None:
    outside, connection = opened(old(), tmp_path)
    outside.clients.versions["app1"] = "5.8.0"
    outside.clients.errors["app2"] = Unreachable("app2", "timed out")
    clusters = connection.use(Clusters)
    assert [check.refusal for check in clusters.plan_migrate(old(), "hsm2m.medium", {}).unmet] == [
        "the SDK on app1 is too old",
        "cannot check that the SDK on app2 supports hsm2m.medium",
    ]
    assert clusters.plan_migrate(old(), "hsm2m.medium", {SafetyCheck.CLIENT_VERSIONS: "test"}).unmet == ()


def test_a_migration_needs_its_safety_checks(tmp_path: Path) -> None:
    outside, connection = opened(old(), tmp_path)
    outside.estate.keys[world.HSMS[0]] = (1.0,)
    assert [each.key for each in connection.use(Clusters).plan_migrate(old(), "hsm2m.medium", {}).unmet] == [
        SafetyCheck.COUNTS
    ]
    outside.estate.keys.clear()
    many = replace(old(), hsms=tuple(world.hsm(f"hsm-{number:011}", world.ZONES[0], None) for number in range(28)))
    assert ["27" in each.what for each in connection.use(Clusters).plan_migrate(many, "hsm2m.medium", {}).unmet] == [
        True
    ]
    run_state = replace(old(), state=ClusterState.MODIFY_IN_PROGRESS)
    outside.plane.held[CLUSTER] = run_state
    with pytest.raises(Conflict, match="modify_in_progress"):
        run(connection, connection.use(Clusters).plan_migrate(run_state, "hsm2m.medium", {}))


def test_tags_are_set_and_removed(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    run(connection, connection.use(Clusters).plan_tag(world.three_hsms(), {"owner": "payments"}))
    assert outside.plane.held[CLUSTER].tags == {"Name": "lab", "owner": "payments"}
    run(connection, connection.use(Clusters).plan_untag(world.three_hsms(), ["Name", "none"]))
    assert outside.plane.held[CLUSTER].tags == {"owner": "payments"}

"""Tests the safety checks one by one, and adding, removing, replacing and scaling HSMs."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import timedelta
from itertools import count
from pathlib import Path

import pytest
from support import world
from support.aws.memory_aws import CREATION_FAILED
from support.changes import scenes
from support.changes.meanwhile import connect
from support.cluster.plan_world import STORE, guarded, opened, run
from support.host.memory_clients import MemoryConsole
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS, NOW, ZONES, World

from hsmctl.app.left_behind import left_behind
from hsmctl.app.plans import playbook_of, with_guards
from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import IamDenial
from hsmctl.base.errors import Conflict, NotFound, Partial, Unreachable
from hsmctl.change.rules.event import StepDone
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.precondition import Precondition
from hsmctl.change.storage import Hold
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.hsm_actions import WaitForCounts
from hsmctl.cluster.hsms import Hsms, wanted_counts
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation
from hsmctl.cluster.rules.scale import ZoneChoice, balanced_counts, scale_change
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Connection

pytest_plugins = ["support.changes.fixtures"]
TOLD = {SafetyCheck.SIZE: "told to", SafetyCheck.ZONES: "told to"}


def four() -> Cluster:
    """An ACTIVE cluster with two HSMs in its first zone and one in each other."""
    cluster = world.three_hsms()
    return replace(cluster, hsms=(*cluster.hsms, world.hsm("hsm-ddddddddddd", ZONES[0], "127.16.1.11")))


def removal(connection: Connection, *names: str, waivers: Mapping[SafetyCheck, str] | None = None) -> Plan:
    return connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), names, waivers or {})


def test_an_hsm_is_removed_if_all_checks_pass(tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    plan = removal(connection, "hsm-ddddddddddd")
    assert (plan.unmet, plan.destructive) == ((), True)
    assert run(connection, plan) == [ClusterAction.DELETE_HSM, ClusterAction.WAIT_GONE]
    assert [hsm.hsm_id for hsm in outside.plane.held[CLUSTER].hsms] == list(HSMS)


def store_linked(outside: World) -> None:
    outside.estate.stores = (STORE,)


def stores_denied(outside: World) -> None:
    outside.estate.stores_error = IamDenial("kms:DescribeCustomKeyStores denied")


def held(outside: World) -> None:
    outside.estate.held[CLUSTER] = Hold(cluster_id=CLUSTER, reason="key lost", set_at=NOW, set_by="ops")


def hold_unreadable(outside: World) -> None:
    outside.estate.hold_error = Conflict("the hold cannot be read")


def unequal(outside: World) -> None:
    outside.estate.keys[HSMS[1]] = (4.0,)


def unequal_a_while_ago(outside: World) -> None:
    outside.estate.keys |= {HSMS[0]: (4.0, 5.0), HSMS[1]: (5.0, 5.0)}


def uncounted(outside: World) -> None:
    outside.estate.keys[HSMS[1]] = ()


def counts_denied(outside: World) -> None:
    outside.estate.keys_error = Unreachable("cloudwatch:GetMetricData failed")


def joining(outside: World) -> None:
    new = world.hsm("hsm-joining0000", ZONES[1], None, HsmState.CREATE_IN_PROGRESS)
    cluster = outside.plane.held[CLUSTER]
    outside.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms, new))


@dataclass(frozen=True)
class Trip:
    """One failing check, and the expected reason and fix."""

    bend: Callable[[World], None]
    key: SafetyCheck
    why: str
    fix: str
    cluster: Callable[[], Cluster] = four
    leaves: tuple[str, ...] = ("hsm-ddddddddddd",)
    waivers: Mapping[SafetyCheck, str] = field(default_factory=dict)


TRIPS = (
    Trip(store_linked, SafetyCheck.KEY_STORE, "orders is linked", "keep 2", world.three_hsms, HSMS[:2], waivers=TOLD),
    Trip(stores_denied, SafetyCheck.KEY_STORE, "kms:Desc", "iam policy", world.three_hsms, HSMS[:2], waivers=TOLD),
    Trip(held, SafetyCheck.HOLD, "key lost", "hold release"),
    Trip(hold_unreadable, SafetyCheck.HOLD, "the hold", "hold release"),
    Trip(unequal, SafetyCheck.COUNTS, f"{HSMS[1]} 4", "sync check"),
    Trip(joining, SafetyCheck.SETTLED, "create_in_progress", "hsm wait"),
    Trip(
        lambda _: None,
        SafetyCheck.SIZE,
        "1 ACTIVE HSM would",
        "--allow-outage",
        world.three_hsms,
        HSMS[:2],
        {SafetyCheck.ZONES: "x"},
    ),
    Trip(
        lambda outside: outside.estate.keys.update({"hsm-ddddddddddd": (9.0,)}),
        SafetyCheck.LAST_COPY,
        "hsm-ddddddddddd counts 4 more keys",
        "keep the HSM",
        waivers={SafetyCheck.COUNTS: "told to"},
    ),
)


@pytest.mark.parametrize("trip", TRIPS, ids=lambda trip: f"{trip.key}-{trip.bend.__name__}")
def test_each_safety_check_fails_alone_with_its_reason_and_fix(trip: Trip, tmp_path: Path) -> None:
    outside = world.World(plane=world.FakePlane(trip.cluster()))
    connection = outside.hsmctl(world.aws_context(), folder=tmp_path)
    trip.bend(outside)
    plan = removal(connection, *trip.leaves, waivers=trip.waivers)
    if trip.key == SafetyCheck.LAST_COPY:
        plan = with_guards(connection, plan, trip.waivers)
    plan = guarded(connection, plan)

    assert {each.key for each in plan.unmet} == {trip.key}
    unmet = plan.unmet[0]
    assert trip.why in f"{unmet.refusal}: {unmet.why}"
    assert trip.fix in unmet.fix
    before = outside.plane.held[CLUSTER]
    with pytest.raises(Conflict):
        run(connection, plan)
    assert outside.plane.held[CLUSTER] == before


@pytest.mark.parametrize("bend", [uncounted, counts_denied])
def test_unknown_key_counts_refuse_unless_waived(bend: Callable[[World], None], tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    bend(outside)
    unknown = {each.key for each in removal(connection, "hsm-ddddddddddd").unmet}
    assert unknown == {SafetyCheck.COUNTS}
    told = {SafetyCheck.COUNTS: "CloudWatch is down"}
    assert removal(connection, "hsm-ddddddddddd", waivers=told).unmet == ()


def test_a_copy_that_has_arrived_needs_no_waiver(tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    unequal_a_while_ago(outside)
    assert removal(connection, "hsm-ddddddddddd").unmet == ()


def test_a_reason_for_unknown_counts_does_not_cover_a_last_copy_that_they_show_later(tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    uncounted(outside)
    waivers = {SafetyCheck.COUNTS: "no counts"}
    plan = removal(connection, "hsm-ddddddddddd", waivers=waivers)
    outside.estate.keys["hsm-ddddddddddd"] = (9.0,)
    with pytest.raises(Conflict, match="would destroy 4 keys"):
        run(connection, plan)


def test_only_allow_last_copy_removes_the_fullest_hsm(tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    outside.estate.keys["hsm-ddddddddddd"] = (9.0,)
    waivers = {SafetyCheck.COUNTS: "test keys", SafetyCheck.LAST_COPY: "test keys"}
    plan = with_guards(connection, removal(connection, "hsm-ddddddddddd", waivers=waivers), waivers)
    assert ClusterAction.DELETE_HSM in run(connection, plan)


def test_a_removal_that_leaves_one_zone_is_refused(tmp_path: Path) -> None:
    cluster = four()
    cluster = replace(cluster, hsms=(cluster.hsms[0], cluster.hsms[3], cluster.hsms[1]))
    _, connection = opened(cluster, tmp_path)
    assert {each.key for each in removal(connection, HSMS[1]).unmet} == {SafetyCheck.ZONES}


@pytest.mark.parametrize(
    ("bend", "says"),
    [
        (held, "the cluster is on hold"),
        (unequal, "different numbers of token keys"),
    ],
)
def test_a_check_is_repeated_just_before_each_removal(bend: Callable[[World], None], says: str, tmp_path: Path) -> None:
    cluster = four()
    cluster = replace(cluster, hsms=(*cluster.hsms, world.hsm("hsm-eeeeeeeeeee", ZONES[1], "127.16.2.11")))
    outside, connection = opened(cluster, tmp_path)
    plan = removal(connection, "hsm-ddddddddddd", "hsm-eeeeeeeeeee")
    assert plan.unmet == ()
    events = connection.operations.apply(plan, playbook_of(connection, "cluster"))
    for event in events:
        if isinstance(event, StepDone) and event.number == 2:
            bend(outside)
            break
    with pytest.raises(Conflict, match=says):
        list(events)
    assert len(outside.plane.held[CLUSTER].hsms) == 4


def test_a_key_store_keeps_two_hsms_in_two_zones(tmp_path: Path) -> None:
    outside, connection = opened(four(), tmp_path)
    store_linked(outside)
    told = dict.fromkeys(set(SafetyCheck) - {SafetyCheck.KEY_STORE}, "told to")
    for total in range(6):
        if total == 4:
            continue
        plan = connection.use(Hsms).plan_scale(four(), wanted_counts(four(), total, None), told)
        assert bool(plan.unmet) == (total < 2), total
    per_zone = connection.use(Hsms).plan_scale(four(), {ZONES[0]: 2, ZONES[1]: 0, ZONES[2]: 0}, told)
    assert {each.key for each in per_zone.unmet} == {SafetyCheck.KEY_STORE}


def test_before_activation_key_counts_are_not_checked(tmp_path: Path) -> None:
    cluster = world.three_hsms()
    cluster = replace(cluster, state=ClusterState.UNINITIALIZED, hsms=cluster.hsms[:1])
    outside, connection = opened(cluster, tmp_path)
    outside.estate.keys_error = Unreachable("CloudWatch")
    plan = removal(connection, HSMS[0], waivers=TOLD)
    assert plan.unmet == ()
    assert run(connection, plan) == [ClusterAction.DELETE_HSM, ClusterAction.WAIT_GONE]


def new_backup(outside: World) -> None:
    """Make a backup at every deletion, as CloudHSM does."""
    delete = outside.plane.delete_hsm
    names = (f"backup-new{number:08d}" for number in count())

    def deleting(cluster_id: str, hsm_id: str) -> None:
        delete(cluster_id, hsm_id)
        made = Backup(
            backup_id=next(names), state=BackupState.READY, cluster_id=cluster_id, created=outside.clock.now()
        )
        outside.plane.backup_list = (*outside.plane.backup_list, made)

    outside.plane.delete_hsm = deleting  # type: ignore[method-assign]


def test_scaling_to_zero_records_the_last_backup(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    new_backup(outside)
    plan = connection.use(Hsms).plan_scale(world.three_hsms(), dict.fromkeys(ZONES, 0), TOLD)
    assert plan.unmet == ()
    assert "without HSMs" in plan.warnings[0]
    assert run(connection, plan) == [ClusterAction.DELETE_HSM, ClusterAction.WAIT_GONE] * 3 + [
        ClusterAction.WAIT_BACKUP
    ]
    assert outside.plane.held[CLUSTER].hsms == ()
    (operation,) = connection.operations.all()
    assert operation.found["backup_id"] == "backup-new00000002"


def no_ca(outside: World) -> None:
    outside.estate.ca_error = Conflict("no customer CA", "the context names none")


def old_backup(outside: World) -> None:
    old = replace(outside.plane.backup_list[0], created=NOW - timedelta(hours=27))
    outside.plane.backup_list = (old,)


@pytest.mark.parametrize(("bend", "key"), [(no_ca, SafetyCheck.CUSTOMER_CA), (old_backup, SafetyCheck.BACKUP)])
def test_scaling_to_zero_needs_the_customer_ca_and_a_recent_backup(
    bend: Callable[[World], None], key: SafetyCheck, tmp_path: Path
) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    bend(outside)
    plan = connection.use(Hsms).plan_scale(world.three_hsms(), dict.fromkeys(ZONES, 0), TOLD)
    assert {each.key for each in plan.unmet} == {key}
    kept = connection.use(Hsms).plan_scale(world.three_hsms(), {ZONES[0]: 1, ZONES[1]: 0, ZONES[2]: 0}, TOLD)
    assert kept.unmet == ()


def test_no_hsm_is_added_while_another_is_unhealthy(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    outside.estate.sick.add(HSMS[0])
    plan = connection.use(Hsms).plan_add(world.three_hsms(), ZONES[:1], {})
    assert [each.key for each in plan.unmet] == [SafetyCheck.HEALTHY]
    assert connection.use(Hsms).plan_add(world.three_hsms(), ZONES[:1], {SafetyCheck.HEALTHY: "told to"}).unmet == ()
    degraded = world.three_hsms()
    degraded = replace(degraded, hsms=(replace(degraded.hsms[0], state=HsmState.DEGRADED), *degraded.hsms[1:]))
    outside.estate.sick.clear()
    assert [each.key for each in connection.use(Hsms).plan_add(degraded, ZONES[:1], {}).unmet] == [SafetyCheck.HEALTHY]


def test_an_unhealthy_hsm_is_replaced_after_the_new_one_is_active(tmp_path: Path) -> None:
    cluster = world.three_hsms()
    sick = replace(cluster.hsms[0], state=HsmState.DEGRADED)
    outside, connection = opened(replace(cluster, hsms=(sick, *cluster.hsms[1:])), tmp_path)
    outside.estate.keys[HSMS[0]] = ()

    def planned(told):
        described = connection.account.cluster_or_only(None)
        return with_guards(connection, connection.use(Hsms).plan_replace(described, HSMS[0], told, keep_ip=False), told)

    unequal = {SafetyCheck.COUNTS: "it is dead"}
    assert [check.waiver for check in planned(unequal).unmet] == ["--allow-last-copy"]
    plan = planned({**unequal, SafetyCheck.LAST_COPY: "its keys may be lost"})
    assert plan.unmet == ()
    assert run(connection, plan) == [
        ClusterAction.CREATE_HSM,
        ClusterAction.WAIT_HSM,
        ClusterAction.WAIT_COUNTS,
        ClusterAction.DELETE_HSM,
        ClusterAction.WAIT_GONE,
    ]
    assert [hsm.hsm_id for hsm in outside.plane.held[CLUSTER].hsms] == [*HSMS[1:], "hsm-new00000003"]


def test_an_hsm_that_aws_cannot_create_ends_the_operation_at_once_and_can_be_removed(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    outside.plane.full_zones = {ZONES[0]}
    began = outside.clock.monotonic()
    with pytest.raises(Conflict, match="HSM creation failed") as failed:
        run(connection, connection.use(Hsms).plan_add(connection.account.cluster_or_only(None), ZONES[:1], {}))
    assert outside.clock.monotonic() - began < 60
    broken = outside.plane.held[CLUSTER].hsms[-1].hsm_id
    assert failed.value.hint == (
        f"remove it before you try another AZ, such as {ZONES[1]}: hsmctl hsm remove {broken} --cluster {CLUSTER}"
    )
    with pytest.raises(Conflict, match="HSM creation failed"):
        list(connection.use(Clusters).wait(CLUSTER, lambda _: False, 3600))
    outside.estate.keys[broken] = ()
    assert run(connection, connection.use(Hsms).plan_add(connection.account.cluster_or_only(None), ZONES[1:2], {})) == [
        ClusterAction.CREATE_HSM,
        ClusterAction.WAIT_HSM,
    ]
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [broken], {})
    assert plan.unmet == ()
    run(connection, plan)
    assert broken not in {hsm.hsm_id for hsm in outside.plane.held[CLUSTER].hsms}


@pytest.mark.parametrize("arrives", [0, 14, 80, None])
def test_a_create_hsm_without_an_answer_is_repeated_only_when_it_cannot_arrive_any_more(
    arrives: int | None, tmp_path: Path
) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    create, sleep = outside.plane.create_hsm, outside.clock.sleep
    pending, calls = list[str](), list[float]()

    def lost(cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        calls.append(outside.clock.monotonic())
        if len(calls) > 1:
            return create(cluster_id, zone, address)
        pending.append(zone)
        raise Unreachable("cloudhsm:CreateHsm failed", "no answer")

    def slept(seconds: float) -> None:
        sleep(seconds)
        if pending and arrives is not None and outside.clock.monotonic() >= arrives:
            create(CLUSTER, pending.pop())

    outside.plane.create_hsm, outside.clock.sleep = lost, slept
    with pytest.raises(Unreachable):
        run(connection, connection.use(Hsms).plan_add(connection.account.cluster_or_only(None), ZONES[:1], {}))
    (operation,) = connection.operations.all()
    list(connection.operations.resume(operation.operation_id, playbook_of(connection, "cluster"), confirmed=True))
    assert len(outside.plane.held[CLUSTER].hsms) == 4
    assert calls == ([0.0] if arrives is not None else [0.0, connection.grace_time])


def test_a_cluster_that_is_being_updated_is_waited_for_before_the_next_change(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    create, clusters, looks = outside.plane.create_hsm, outside.plane.clusters, list[int]()

    def creating(cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        looks[:] = [0, 0, 0]
        return create(cluster_id, zone, address)

    def updating(ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        state = ClusterState.UPDATE_IN_PROGRESS if looks and looks.pop() == 0 else ClusterState.ACTIVE
        return tuple(replace(cluster, state=state) for cluster in clusters(ids))

    outside.plane.create_hsm, outside.plane.clusters = creating, updating
    assert len(run(connection, connection.use(Hsms).plan_add(world.three_hsms(), ZONES[:2], {}))) == 4


def test_scaling_replaces_an_hsm_that_aws_could_not_create(tmp_path: Path) -> None:
    cluster = world.three_hsms()
    failed = replace(cluster.hsms[2], state=HsmState.DEGRADED, message=CREATION_FAILED)
    outside, connection = opened(replace(cluster, hsms=(*cluster.hsms[:2], failed)), tmp_path)
    outside.estate.keys[failed.hsm_id] = ()
    cluster = connection.account.cluster_or_only(None)
    plan = connection.use(Hsms).plan_scale(cluster, wanted_counts(cluster, 3, None), {})
    assert plan.unmet == ()
    run(connection, plan)
    assert [hsm.state for hsm in outside.plane.held[CLUSTER].hsms] == [HsmState.ACTIVE] * 3


@pytest.mark.parametrize(("names", "is_compared"), [(["hsm-ddddddddddd"], False), (["hsm-ddddddddddd", HSMS[0]], True)])
def test_key_counts_do_not_keep_an_hsm_that_aws_could_not_create(tmp_path: Path, names, is_compared) -> None:
    cluster = four()
    failed = replace(cluster.hsms[3], state=HsmState.DEGRADED, message=CREATION_FAILED)
    _, connection = opened(replace(cluster, hsms=(*cluster.hsms[:3], failed)), tmp_path)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), names, {})
    checks = {check.key for step in plan.steps for check in step.preconditions}
    assert (SafetyCheck.COUNTS in checks) is is_compared


def test_removing_the_only_hsm_needs_and_awaits_no_backup_if_aws_could_not_create_it(tmp_path: Path) -> None:
    cluster = world.three_hsms()
    failed = replace(cluster.hsms[0], state=HsmState.DEGRADED, message=CREATION_FAILED)
    _, connection = opened(replace(cluster, hsms=(failed,)), tmp_path)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [failed.hsm_id], {})
    assert SafetyCheck.BACKUP not in {check.key for step in plan.steps for check in step.preconditions}
    assert (plan.unmet, plan.warnings) == ((), ())
    assert run(connection, plan) == [ClusterAction.DELETE_HSM, ClusterAction.WAIT_GONE]


def test_keep_ip_deletes_first_and_needs_three_other_hsms(tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    with pytest.raises(Conflict, match="2 ACTIVE HSMs would remain"):
        connection.use(Hsms).plan_replace(world.three_hsms(), HSMS[0], {}, keep_ip=True)
    outside, connection = opened(four(), tmp_path)
    plan = connection.use(Hsms).plan_replace(four(), "hsm-ddddddddddd", {}, keep_ip=True)
    assert run(connection, plan) == [
        ClusterAction.DELETE_HSM,
        ClusterAction.WAIT_GONE,
        ClusterAction.CREATE_HSM,
        ClusterAction.WAIT_HSM,
    ]
    assert outside.plane.held[CLUSTER].hsms[-1].address == "127.16.1.11"


@contextmanager
def replacing(outside: World, hsm_id: str, *, same_address: bool) -> Iterator[None]:
    """Replace an HSM once, as CloudHSM can, after the first creation or deletion."""
    plane = outside.plane
    look, done = plane.clusters, False

    def looking(ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        nonlocal done
        cluster = plane.held[CLUSTER]
        started = any(record["kind"] == "step-started" for record in outside.journal.records())
        if started and not done:
            done = True
            old = next(hsm for hsm in cluster.hsms if hsm.hsm_id == hsm_id)
            new = replace(old, hsm_id="hsm-replaced000", address=old.address if same_address else "127.16.9.99")
            others = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id != hsm_id)
            plane.held[CLUSTER] = replace(cluster, hsms=(*others, new))
        return look(ids)

    plane.clusters = looking  # type: ignore[method-assign]
    yield
    assert done


@pytest.mark.parametrize("same_address", [True, False])
@pytest.mark.parametrize("total", [2, 5])
@pytest.mark.parametrize("victim", [*HSMS, "hsm-ddddddddddd"])
def test_an_hsm_that_cloudhsm_replaces_while_scaling_is_counted_once(
    victim: str, total: int, tmp_path: Path, *, same_address: bool
) -> None:
    outside, connection = opened(four(), tmp_path)
    plan = connection.use(Hsms).plan_scale(four(), wanted_counts(four(), total, None), {})
    assert plan.unmet == ()
    with replacing(outside, victim, same_address=same_address):
        if any(step.inputs.get("hsm") == victim for step in plan.steps):
            with pytest.raises(OperationFailed, match="hsm-replaced000, whose deletion was not confirmed"):
                run(connection, plan)
            plan = connection.use(Hsms).plan_scale(outside.plane.held[CLUSTER], balanced_counts(four(), total), {})
        run(connection, plan)
    after = outside.plane.held[CLUSTER]
    assert {zone: len(hsms) for zone, hsms in after.hsms_by_zone().items()} == balanced_counts(four(), total)


@pytest.mark.parametrize("total", [3, 4, 5])
@pytest.mark.parametrize("colleague_adds", [True, False])
def test_scaling_says_if_it_ends_with_another_size(total, colleague_adds, tmp_path):
    outside, connection = opened(four(), tmp_path)
    plan = connection.use(Hsms).plan_scale(four(), wanted_counts(four(), total, None), {})
    if colleague_adds:
        late_hsm = world.hsm("hsm-eeeeeeeeeee", ZONES[2], "127.16.3.11")
        outside.plane.held[CLUSTER] = replace(four(), hsms=(*four().hsms, late_hsm))
        with pytest.raises(Partial, match=f"{total + 1} HSMs, not {total}"):
            run(connection, plan)
    else:
        run(connection, plan)
    assert connection.operations.open_on(plan) == ()


def test_scaling_names_a_degraded_hsm_and_counts_it_only_with_a_waiver(tmp_path):
    sick = replace(four(), hsms=(replace(four().hsms[0], state=HsmState.DEGRADED), *four().hsms[1:]))
    _, connection = opened(sick, tmp_path)
    plan = connection.use(Hsms).plan_scale(sick, wanted_counts(sick, 4, None), {})
    assert f"{HSMS[0]} is DEGRADED" in plan.warnings[0]
    with pytest.raises(Partial, match=f"3 working HSMs, not 4: AWS reports {HSMS[0]} as DEGRADED"):
        run(connection, plan)
    run(connection, connection.use(Hsms).plan_scale(sick, wanted_counts(sick, 4, None), {SafetyCheck.HEALTHY: "test"}))
    assert connection.operations.all()[-1].found["degraded"] == HSMS[0]


def test_scaling_to_the_current_size_only_waits(tmp_path: Path) -> None:
    _, connection = opened(four(), tmp_path)
    plan = connection.use(Hsms).plan_scale(four(), wanted_counts(four(), 4, None), {})
    assert {step.action for step in plan.steps} == {"wait-hsm"}


@pytest.mark.parametrize("total", range(8))
def test_balanced_counts_differ_by_at_most_one_and_need_few_changes(total: int) -> None:
    wanted = balanced_counts(four(), total)
    assert sum(wanted.values()) == total
    assert max(wanted.values()) - min(wanted.values()) <= 1
    between = scale_change(four(), wanted)
    assert len(between.add) - len(between.remove) == total - 4
    assert not {hsm.zone for hsm in between.remove} & set(between.add)


@pytest.mark.parametrize(("is_parked", "kept_zone"), [(True, ZONES[2]), (False, ZONES[1])])
def test_a_former_zone_ranks_before_an_open_one_only_after_parking(*, is_parked: bool, kept_zone: str) -> None:
    cluster = replace(world.three_hsms(), hsms=()) if is_parked else world.three_hsms()
    wanted = balanced_counts(cluster, 1, ZoneChoice(preferred=ZONES[2:], blocked={ZONES[0]: 1, ZONES[2]: 1}))
    assert wanted[kept_zone] == 1


def test_inactive_hsms_are_removed_first_then_those_with_the_fewest_keys() -> None:
    cluster = four()
    keys = {"hsm-ddddddddddd": 3.0, HSMS[0]: 5.0}
    assert [hsm.hsm_id for hsm in scale_change(cluster, dict.fromkeys(ZONES, 1), keys).remove] == ["hsm-ddddddddddd"]
    sick = replace(cluster, hsms=(replace(cluster.hsms[0], state=HsmState.DEGRADED), *cluster.hsms[1:]))
    assert [hsm.hsm_id for hsm in scale_change(sick, dict.fromkeys(ZONES, 1), keys).remove] == [HSMS[0]]


def replacing_one_that_lacks_a_key(folder: Path):
    outside = World()
    connection = outside.hsmctl(world.aws_context(), folder=folder)
    outside.estate.keys[HSMS[1]] = [4.0] * 30
    waivers = {SafetyCheck.COUNTS: "it lacks a key", SafetyCheck.LAST_COPY: "no password is stored"}
    plan = connection.use(Hsms).plan_replace(connection.account.cluster_or_only(None), HSMS[1], waivers, keep_ip=False)
    return outside, connection, with_guards(connection, plan, waivers)


def test_a_replacement_with_allow_unequal_does_not_wait_for_the_hsm_that_it_replaces(tmp_path: Path) -> None:
    outside, connection, plan = replacing_one_that_lacks_a_key(tmp_path)
    run(connection, plan)
    assert [hsm.hsm_id for hsm in outside.plane.held[CLUSTER].hsms] == [HSMS[0], HSMS[2], "hsm-new00000003"]


def test_a_replacement_waits_for_a_new_hsm_that_lacks_the_key_too_and_never_offers_to_remove_it(tmp_path: Path) -> None:
    outside, connection, plan = replacing_one_that_lacks_a_key(tmp_path)
    outside.estate.keys["hsm-new00000003"] = [4.0] * 30
    with pytest.raises(Unreachable, match="hsm-new00000003 holds 4 token keys, another HSM 5"):
        run(connection, plan)
    assert len(outside.plane.held[CLUSTER].hsms) == 4
    (operation,) = connection.operations.all()
    (extra,) = left_behind(operation, None, "")
    assert extra.remove.startswith(f"hsmctl hsm remove {HSMS[1]} --allow-unequal REASON --cluster {CLUSTER}")


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


@pytest.mark.extended
def test_no_plan_adds_more_hsms_than_a_cluster_can_have(scene_world):
    with pytest.raises(Conflict, match="cannot have 43 HSMs"):
        connect(scene_world).use(Hsms).plan_add(scene_world.plane.held[CLUSTER], ZONES[:1] * 40, {})


@pytest.mark.extended
def test_a_check_does_not_pass_for_a_cluster_that_is_gone(scene_world):
    with pytest.raises(NotFound, match="it existed when this was planned"):
        connect(scene_world).use(SafetyChecks)._recheck(
            Precondition(key=SafetyCheck.HOLD, what="", holds=True), {"cluster_id": CLONE}
        )


@pytest.mark.extended
def test_a_host_that_cannot_list_its_hsms_does_not_count_as_connected(scene_world, monkeypatch):
    monkeypatch.setattr(MemoryConsole, "hsms", failing(Unreachable("cluster hsm-info", "no answer")))
    assert not connect(scene_world).use(Guards).check_connected(CLUSTER, "app1").holds


@pytest.mark.extended
def test_the_wait_for_a_new_hsm_ends_with_the_reason_of_its_failure(scene_world):
    first, *others = scene_world.plane.held[CLUSTER].hsms
    scenes._change_cluster(
        scene_world, hsms=(replace(first, state=HsmState.DEGRADED, message="creation failed"), *others)
    )
    step = Step(action="wait-hsm", says="", inputs=HsmCreation(zone=first.zone, wanted=2, name="hsm").stored())
    with pytest.raises(Conflict, match="creation failed"):
        list(
            connect(scene_world)
            .use(ClusterSteps)
            .playbook()
            .action(step)
            .run({"cluster_id": CLUSTER, "hsm": first.hsm_id})
        )


@pytest.mark.extended
def test_the_wait_for_counts_ends_if_the_new_hsm_is_gone(scene_world):
    step = WaitForCounts(replaced=HSMS[0], remaining=HSMS[1:]).step("")
    with pytest.raises(Conflict, match="the new HSM no longer exists"):
        list(connect(scene_world).use(ClusterSteps).playbook().action(step).run({"cluster_id": CLUSTER}))


@pytest.mark.parametrize(("shares_zone", "is_warned"), [(False, True), (True, False)])
def test_a_removal_warns_if_an_az_loses_its_last_hsm(tmp_path: Path, shares_zone: bool, is_warned: bool) -> None:
    cluster = world.three_hsms()
    first, second, third = cluster.hsms
    if shares_zone:
        cluster = replace(cluster, hsms=(first, replace(second, zone=first.zone), third))
    _, connection = opened(cluster, tmp_path)
    plan = connection.use(Hsms).plan_remove(cluster, [first.hsm_id], {})
    assert (f"no HSM will be left in {first.zone}" in plan.warnings) is is_warned


def test_kms_is_asked_again_just_before_the_removal_that_a_key_store_would_feel(tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    events = connection.operations.apply(
        removal(connection, *HSMS[:2], waivers=TOLD), playbook_of(connection, "cluster")
    )
    next(event for event in events if isinstance(event, StepDone) and event.number == 2)
    stores_denied(outside)
    with pytest.raises(Conflict, match="cannot check that no KMS key store depends"):
        list(events)
    assert len(outside.plane.held[CLUSTER].hsms) == 2

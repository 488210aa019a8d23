"""A step deletes or buys only what was planned, whatever happened to the cluster meanwhile."""

from dataclasses import replace
from datetime import timedelta
from itertools import islice

import pytest
from support.changes import scenes
from support.changes.meanwhile import Pause, race
from support.changes.scenes import REMOVE, Scene
from support.changes.scenes import run as run_line
from support.cluster.plan_world import opened, run
from support.routine.jobs import Job
from support.world import CLUSTER, HSMS, NOW, ZONES, aws_context, hsm, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.change.rules.event import StepDone
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.change.rules.plan import Effect
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.io.cluster_edits import AwsClusterEdits
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.cluster_steps import NewCluster

pytest_plugins = ["support.changes.fixtures"]
LEAVING = hsm("hsm-ddddddddddd", ZONES[0], "127.16.1.11")
WANTED = NewCluster(subnets=("subnet-a", "subnet-b"), hsm_type="hsm2m.medium", mode="FIPS", tags={"Name": "orders"})


def three_and(*hsms):
    cluster = three_hsms()
    return replace(cluster, hsms=(*cluster.hsms, *hsms))


def hsm_ids(world):
    return [listed.hsm_id for listed in world.plane.held[CLUSTER].hsms]


def planned_removal(folder, leaving=LEAVING):
    world, connection = opened(three_and(leaving), folder)
    return world, connection, connection.use(Hsms).plan_remove(three_and(leaving), [leaving.hsm_id], {})


def resume(connection):
    (operation,) = connection.operations.all()
    list(connection.operations.resume(operation.operation_id, playbook_of(connection, "cluster"), confirmed=True))
    return connection.operations.all()[0].found


def losing_the_answer(call):
    def lost(*arguments, **options):
        call(*arguments, **options)
        raise Unreachable("AWS", "no answer")

    return lost


@pytest.mark.parametrize("address", [LEAVING.address, None])
def test_no_hsm_is_deleted_if_it_is_unclear_which_one_replaced_the_planned_one(tmp_path, address):
    world, connection, plan = planned_removal(tmp_path, replace(LEAVING, address=address))
    world.plane.held[CLUSTER] = three_and(hsm("hsm-new1", ZONES[0], None), hsm("hsm-new2", ZONES[0], "127.16.1.13"))
    with pytest.raises(OperationFailed, match="whose deletion was not confirmed"):
        run(connection, plan)
    assert hsm_ids(world) == [*HSMS, "hsm-new1", "hsm-new2"]


def test_a_new_hsm_at_the_same_address_needs_a_new_confirmation(tmp_path):
    world, connection, plan = planned_removal(tmp_path)
    world.plane.held[CLUSTER] = three_and(hsm("hsm-new1", ZONES[0], "127.16.1.12"), replace(LEAVING, hsm_id="hsm-new2"))
    with pytest.raises(OperationFailed):
        run(connection, plan)
    assert hsm_ids(world) == [*HSMS, "hsm-new1", "hsm-new2"]


def test_no_other_hsm_is_deleted_if_the_planned_one_is_already_gone(tmp_path):
    world, connection, plan = planned_removal(tmp_path)
    world.plane.held[CLUSTER] = three_hsms()
    run(connection, plan)
    assert hsm_ids(world) == list(HSMS)


def test_the_hsm_that_the_operation_added_is_never_taken_for_a_replacement(tmp_path):
    world, connection = opened(three_hsms(), tmp_path)
    plan = connection.use(Hsms).plan_replace(three_hsms(), HSMS[0], {}, keep_ip=False)
    events = connection.operations.apply(plan, playbook_of(connection, "cluster"))
    next(event for event in events if isinstance(event, StepDone) and event.number == 3)
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms[1:], hsm("hsm-from-aws", ZONES[0], "127.16.1.99")))
    with pytest.raises(OperationFailed) as stopped:
        list(events)
    assert "hsm remove hsm-from-aws" in stopped.value.hint


def test_a_deletion_whose_answer_was_lost_is_not_checked_or_sent_again(tmp_path):
    world, connection, plan = planned_removal(tmp_path)
    world.plane.delete_hsm = losing_the_answer(world.plane.delete_hsm)
    with pytest.raises(Unreachable):
        run(connection, plan)
    world.estate.keys_error = Unreachable("CloudWatch", "no answer")
    resume(connection)
    assert hsm_ids(world) == list(HSMS)


@pytest.mark.parametrize(
    "after",
    [
        three_and(replace(LEAVING, state=HsmState.DELETE_IN_PROGRESS)),
        three_and(replace(LEAVING, hsm_id="hsm-replacement", state=HsmState.DELETE_IN_PROGRESS)),
        replace(three_hsms(), state=ClusterState.UPDATE_IN_PROGRESS),
    ],
    ids=["the HSM", "its replacement", "the cluster"],
)
def test_a_removal_is_not_done_while_aws_still_works_on_it(tmp_path, after):
    world, _, plan = planned_removal(tmp_path)
    connection = world.hsmctl(aws_context(), folder=tmp_path)
    world.plane.delete_hsm = lambda *_: world.plane.held.update({CLUSTER: after})
    with pytest.raises(Unreachable):
        run(connection, plan)
    world.plane.held[CLUSTER] = three_and(replace(LEAVING, state=HsmState.DELETED))
    resume(connection)
    assert connection.operations.open_on(plan) == ()


def test_a_cluster_that_disappeared_after_the_plan_is_named(tmp_path):
    world, connection, plan = planned_removal(tmp_path)
    world.plane.held.clear()
    with pytest.raises(Conflict, match=f"{CLUSTER} not found"):
        run(connection, plan)


def test_no_hsm_is_bought_if_the_zone_got_one_meanwhile(tmp_path):
    world, connection = opened(three_hsms(), tmp_path)
    plan = connection.use(Hsms).plan_add(three_hsms(), ZONES[:1], {})
    world.plane.held[CLUSTER] = three_and(LEAVING)
    run(connection, plan)
    assert hsm_ids(world) == [*HSMS, LEAVING.hsm_id]


def test_an_hsm_whose_creation_lost_its_answer_is_found(tmp_path):
    world, connection = opened(three_hsms(), tmp_path)
    world.plane.create_hsm = losing_the_answer(world.plane.create_hsm)
    with pytest.raises(Unreachable):
        run(connection, connection.use(Hsms).plan_add(three_hsms(), ZONES[:1], {}))
    world.plane.clusters()  # the new HSM becomes ACTIVE
    assert resume(connection)["hsm_0"] == "hsm-new00000003"


def test_an_hsm_that_must_keep_its_address_gets_no_other(tmp_path):
    world, connection = opened(three_and(LEAVING), tmp_path)
    requested = []

    def refuse(cluster_id, zone, address=None):
        requested.append(address)
        raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "the address is in use")

    world.plane.create_hsm = refuse
    with pytest.raises(Conflict):
        run(connection, connection.use(Hsms).plan_replace(three_and(LEAVING), LEAVING.hsm_id, {}, keep_ip=True))
    assert requested == [LEAVING.address] * 2


def test_an_hsm_without_an_address_cannot_keep_it(tmp_path):
    cluster = three_and(replace(LEAVING, address=None))
    _, connection = opened(cluster, tmp_path)
    with pytest.raises(Conflict, match="has no IPv4 address"):
        connection.use(Hsms).plan_replace(cluster, LEAVING.hsm_id, {}, keep_ip=True)


def test_the_last_hsm_of_a_cluster_without_keys_needs_no_backup(tmp_path):
    cluster = replace(three_hsms(), state=ClusterState.UNINITIALIZED, hsms=(LEAVING,))
    world, connection = opened(cluster, tmp_path)
    world.plane.backup_list = ()
    plan = connection.use(Hsms).plan_remove(cluster, [LEAVING.hsm_id], {SafetyCheck.SIZE: "a test"})
    assert (plan.unmet, plan.warnings) == ((), ())


def interrupted_creation(folder):
    """A CreateCluster without an answer, beside an older cluster with the same options."""
    world, connection = opened(three_hsms(), folder)
    run(connection, connection.use(Clusters).plan_create(WANTED, {}))
    world.journal.written.clear()
    world.plane.create_cluster = losing_the_answer(world.plane.create_cluster)
    with pytest.raises(Unreachable):
        run(connection, connection.use(Clusters).plan_create(WANTED, {}))
    return world, connection, world.plane.held["cluster-new00000002"]


@pytest.mark.parametrize(
    "difference", [{"hsm_type": "hsm1.medium"}, {"subnets": {ZONES[0]: "subnet-a"}}, {"tags": {"Name": "billing"}}]
)
def test_a_resumed_creation_does_not_take_the_cluster_of_somebody_else(tmp_path, difference):
    world, connection, ours = interrupted_creation(tmp_path)
    world.plane.held["cluster-other"] = replace(ours, cluster_id="cluster-other", **difference)
    assert resume(connection)["cluster_id"] == ours.cluster_id


def test_a_resumed_creation_does_not_choose_between_equal_new_clusters(tmp_path):
    world, connection, ours = interrupted_creation(tmp_path)
    world.plane.held["cluster-other"] = replace(ours, cluster_id="cluster-other")
    with pytest.raises(Conflict, match="several new clusters match"):
        resume(connection)


@pytest.mark.parametrize(("days", "effect"), [(89, Effect.DESTROY), (90, Effect.CHANGE)])
def test_only_a_shorter_retention_must_be_confirmed(tmp_path, days, effect):
    _, connection = opened(three_hsms(), tmp_path)
    assert connection.use(Clusters).plan_retention(three_hsms(), days).steps[0].effect is effect


def test_a_rollback_is_refused_from_the_end_of_its_period(tmp_path):
    cluster = replace(three_hsms(), rollback_until=NOW + timedelta(seconds=1))
    world, connection = opened(cluster, tmp_path)
    assert connection.use(Clusters).plan_migrate(cluster, "hsm1.medium", {}).unmet == ()
    world.clock.sleep(1)
    with pytest.raises(Conflict, match="rollback period expired"):
        connection.use(Clusters).plan_migrate(cluster, "hsm1.medium", {})


@pytest.mark.parametrize(("total", "allowed"), [(27, True), (28, False)])
def test_at_most_27_hsms_are_migrated(tmp_path, total, allowed):
    more = (hsm(f"hsm-{number:011d}", ZONES[0], None) for number in range(total - 3))
    cluster = replace(three_and(*more), hsm_type="hsm1.medium")
    _, connection = opened(cluster, tmp_path)
    assert (connection.use(Clusters).plan_migrate(cluster, "hsm2m.medium", {}).unmet == ()) is allowed


@pytest.mark.parametrize(
    "meanwhile", [{"state": ClusterState.MODIFY_IN_PROGRESS}, {"hsm_type": "hsm2m.medium"}], ids=["running", "done"]
)
def test_a_migration_whose_answer_was_lost_is_not_started_again(tmp_path, meanwhile):
    cluster = replace(three_hsms(), hsm_type="hsm1.medium")
    world, _ = opened(cluster, tmp_path)
    connection = world.hsmctl(aws_context(), folder=tmp_path)
    started = []
    connection.outside[AwsClusterEdits].change_type = losing_the_answer(lambda *change: started.append(change))
    with pytest.raises(Unreachable):
        run(connection, connection.use(Clusters).plan_migrate(cluster, "hsm2m.medium", {}))
    world.plane.held[CLUSTER] = replace(cluster, **meanwhile)
    (operation,) = connection.operations.all()
    events = connection.operations.resume(operation.operation_id, playbook_of(connection, "cluster"), confirmed=True)
    assert next(event.number for event in events if isinstance(event, StepDone)) == 1
    assert len(started) == 1


@pytest.mark.parametrize(
    ("state", "hsm_type", "done"),
    [
        (ClusterState.ACTIVE, "hsm2m.medium", True),
        (ClusterState.ACTIVE, "hsm1.medium", False),
        (ClusterState.MODIFY_IN_PROGRESS, "hsm2m.medium", False),
    ],
)
def test_a_migration_is_done_when_the_cluster_is_active_with_the_new_type(tmp_path, state, hsm_type, done):
    cluster = replace(three_hsms(), hsm_type="hsm1.medium")
    world, connection = opened(cluster, tmp_path)
    wait = connection.use(Clusters).plan_migrate(cluster, "hsm2m.medium", {}).steps[-1]
    world.plane.held[CLUSTER] = replace(cluster, state=state, hsm_type=hsm_type)
    progress = connection.use(ClusterSteps).playbook().action(wait).run({"cluster_id": CLUSTER})
    assert (len(list(islice(progress, 2))) < 2) is done


@pytest.mark.extended
def test_an_hsm_stays_if_the_other_one_of_its_zone_has_just_gone(tmp_path):
    def lose_the_other(world):
        scenes._change_cluster(world, hsms=world.plane.held[CLUSTER].hsms[:3])

    add = f"hsm add --zone {ZONES[0]} --update-clients"
    with Scene("", (scenes.hosts_follow, add, lambda world: world.clock.sleep(3600))).set_up(tmp_path / "w") as world:
        ran = race(world, REMOVE, "delete-hsm", lose_the_other)
    assert "fewer would remain than planned" in ran.err
    assert HSMS[0] in [hsm.hsm_id for hsm in world.plane.held[CLUSTER].hsms]


@pytest.mark.extended
def test_a_repair_buys_nothing_for_an_hsm_that_is_back(scene_world):
    scenes.hosts_follow(scene_world)
    scene_world.estate.sick.add(HSMS[0])
    ran = run_line(scene_world, f"{scenes.REPLACE} --repair", Pause(scene_world.estate.sick.clear))
    assert f"{HSMS[0]} is back" in ran.err
    assert len(scene_world.plane.held[CLUSTER].hsms) == 3


@pytest.mark.extended
def test_no_hsm_is_deleted_after_aws_has_just_begun_to_replace_another(tmp_path):
    world = Job("remove", ()).prepare(tmp_path, shares_state=False)
    ran = race(world, REMOVE, "delete-hsm", lambda world: world.plane.begin_replacement(CLUSTER, HSMS[1]))
    assert "AWS has begun to replace another HSM" in ran.err, ran.err
    assert world.orders.hsms[0].state is HsmState.ACTIVE

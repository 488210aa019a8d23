"""Chosen walks of the model: a mishap at every moment of a change, and refused PINs on a failing disk."""

import pytest
from support.model.changes import CREATE_CLUSTER, SMALL_CLUSTER, open_operations, resume_operation, run_change
from support.model.cloud import Mishaps
from support.model.timeline import HOUR
from support.model.walk import Scene, Setting, walking
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState
from hsmctl.connection import Connection

pytestmark = pytest.mark.extended


@pytest.fixture
def scene():
    """The desk and the cluster `orders`. Neither machine has a login, so a removal has only counts to go by."""
    with walking(Setting(owners=((), ()))) as walk:
        yield Scene(walk)


def resume(scene):
    for operation in open_operations(scene):
        resume_operation(scene, operation, Mishaps())
    scene.cloud.timeline.sleep(HOUR)
    scene.judge.follow_truth()


def test_a_late_request_buys_one_hsm_although_the_clock_is_set(scene):
    run_change(scene, "hsm add orders", Mishaps(arrives=127))
    scene.machine.clock.ahead = 9 * HOUR
    resume(scene)
    assert len(scene.cloud.purchases) == 1


def test_the_judge_notices_a_second_purchase(scene, monkeypatch):
    monkeypatch.setattr(Connection, "grace_time", 0.0)
    run_change(scene, "hsm add orders", Mishaps(arrives=85))
    with pytest.raises(AssertionError, match="bought more than once"):
        resume(scene)


@pytest.mark.parametrize("call", range(1, 17))
@pytest.mark.parametrize(
    ("line", "arrives", "dies_after"), [(CREATE_CLUSTER, 0, 999), (CREATE_CLUSTER, 0, 2), ("hsm add orders", 85, 999)]
)
def test_a_laptop_that_sleeps_for_a_day_buys_once(scene, call, line, arrives, dies_after):
    run_change(scene, line, Mishaps(sleeps=call, arrives=arrives, dies=call + dies_after))
    resume(scene)
    operations = scene.run("operation list --all -o json").document["data"]
    assert [operation["state"] for operation in operations] == ["finished"] * len(scene.cloud.purchases)


@pytest.mark.parametrize("call", range(1, 25))
def test_a_key_that_is_made_while_the_laptop_sleeps_stops_a_removal(scene, call):
    hsm_id, *_ = scene.cluster.hsms

    def create_key():
        if not scene.walk.situations["hsmctl deleted an HSM"]:
            scene.cluster.create_key(hsm_id, "cu_ops")

    scene.cloud.timeline.later(HOUR, create_key)
    run_change(scene, f"hsm remove {hsm_id} --cluster orders", Mishaps(sleeps=call))
    assert all(map(scene.cluster.copies, scene.cluster.items))


@pytest.mark.parametrize("verb", ["cluster scale --to 1 --allow-degraded x", "hsm remove {hsm_id} --allow-unequal x"])
@pytest.mark.parametrize("degraded", [0, 1])
def test_a_degraded_hsm_does_not_hide_the_only_copy(scene, verb, degraded):
    hsm_ids = list(scene.cluster.hsms)
    scene.cloud.set_state(scene.cluster.cluster_id, hsm_ids[degraded], HsmState.DEGRADED)
    label = scene.cluster.create_key(hsm_ids[1], "cu_ops")
    scene.cloud.timeline.sleep(120)
    run_change(scene, f"{verb.format(hsm_id=hsm_ids[1])} --cluster orders {SMALL_CLUSTER}", Mishaps())
    assert scene.cluster.copies(label)


def test_scaling_ends_after_a_full_zone(scene):
    scene.cloud.full_zones.add(ZONES[0])
    for size in (4, 5, 3):
        run_change(scene, f"cluster scale orders --to {size} --allow-degraded x", Mishaps())
    scene.walk.finish()
    assert not scene.cloud.open_operations


@pytest.mark.parametrize("harm", ["disk", "breaker.key", "breaker.json"])
def test_a_refused_pin_is_not_tried_again(harm):
    with walking(Setting()) as walk:
        scene = Scene(walk)
        scene.run("sync check orders")
        scene.cluster.alter("cu_ops", scene.hsm(), password="another one")
        for _ in range(2):
            assert scene.run("sync check orders", Mishaps(disk_full=harm == "disk")).code
            if harm != "disk":
                (scene.machine.folder / harm).write_text("")
        assert len(scene.machine.consoles.refusals) <= 1


def test_a_replacement_does_not_wait_for_the_counts_of_a_deleted_hsm(scene):
    old_id, *_ = scene.cluster.hsms

    def delete_new_hsm():
        *_, new_id = scene.cluster.hsms
        scene.cloud.start_deletion(scene.cluster.cluster_id, new_id)

    scene.cloud.timeline.later(330, delete_new_hsm)
    ran = run_change(scene, f"hsm replace {old_id} orders --allow-unequal x", Mishaps())
    assert "the new HSM no longer exists" in ran.err
    assert old_id in scene.cluster.hsms


def test_a_resumed_removal_refuses_if_another_hsm_of_the_zone_was_deleted(scene):
    run_change(scene, f"hsm add orders --zone {ZONES[0]}", Mishaps())
    scene.cloud.timeline.sleep(HOUR)
    old_id, *_, new_id = scene.cluster.hsms
    run_change(scene, f"hsm remove {old_id} --cluster orders", Mishaps(lost=True))
    scene.cloud.start_deletion(scene.cluster.cluster_id, new_id)
    scene.cloud.timeline.sleep(HOUR)
    (operation,) = open_operations(scene)
    assert f"{old_id} was not deleted" in resume_operation(scene, operation, Mishaps()).err
    assert old_id in scene.cluster.hsms

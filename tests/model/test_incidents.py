"""Incidents in which several faults meet, on the clusters and machines of the model."""

import pytest
from support.model import events
from support.model.cloud import Mishaps
from support.model.monitors import read_all_monitors, read_status
from support.model.walk import Scene, Setting, walking

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended


@pytest.fixture
def scene():
    with walking(Setting(reads_each_hsm=True)) as walk:
        yield Scene(walk)


def named_by_status(scene):
    return {name for line in read_status(scene.machine, scene.cluster) if line.is_alarm for name in line.names}


def degrade(scene, hsm_id):
    scene.cloud.set_state(scene.cluster.cluster_id, hsm_id, HsmState.DEGRADED)


@pytest.mark.parametrize("line", ["sync check", "user list", "hsm remove {} --allow-outage x --dry-run"])
def test_a_connected_degraded_hsm_does_not_count_for_an_unreachable_one(scene, line):
    first, second, _ = scene.cluster.hsms
    degrade(scene, first)
    scene.cluster.hsms[second].is_cut_off = True
    ran = scene.run(f"{line.format(second)} --cluster orders")
    assert ran.code != ExitCode.OK
    assert "connected to 2 of 3" in ran.out + ran.err


@pytest.mark.parametrize("via", ["login", "each-hsm"])
def test_a_problem_stays_while_its_hsm_is_degraded_and_unreachable(scene, via):
    first, *_ = scene.cluster.hsms
    scene.cluster.lose("kek-1", [first])
    scene.run("sync check orders")
    degrade(scene, first)
    scene.cluster.set_dead(first, is_dead=True)
    scene.run(f"sync check orders --via {via}")
    assert named_by_status(scene) == {"kek-1"}


def test_a_repaired_key_is_not_lost_because_a_check_reached_only_its_wrong_value(scene):
    first, second, third = scene.cluster.hsms
    scene.cluster.lose("kek-1", [first])
    scene.cluster.alter("kek-1", second, is_genuine=False)
    scene.cluster.hsms[third].is_cut_off = True
    scene.run("sync check orders")
    events.end_outages(scene)
    scene.cluster.repair("kek-1")
    scene.run("sync check orders")
    assert named_by_status(scene) == set()


def test_the_keys_of_other_owners_are_checked_if_the_first_owner_is_gone(scene):
    first, *_ = scene.cluster.hsms
    scene.cluster.lose("cu_ops", scene.cluster.hsms)
    scene.cluster.lose("kek-1", [first])
    ran = scene.run("sync check orders")
    assert "kek-1" in ran.out
    assert "no user cu_ops" in ran.out


def test_without_s3_an_open_ui_shows_what_a_command_of_its_machine_left():
    with walking(Setting(shares_state=True)) as walk:
        scene = Scene(walk)
        assert not scene.machine.ui_problems()
        scene.run("hsm add orders", Mishaps(lost=True))
        events.stop_s3(scene)
        assert "interrupted" in {problem.cause for problem in scene.machine.ui_problems()}


def test_a_key_that_was_reported_an_hour_ago_is_not_said_to_be_on_its_way(scene):
    first, second, _ = scene.cluster.hsms
    scene.cloud.obstacles.add("metrics denied")
    scene.cluster.lose("kek-1", [first])
    assert "may still be copying" in scene.run("sync check orders -o json").out
    scene.cloud.timeline.sleep(3600)
    scene.cluster.lose("kek-2", [second])
    assert "may still be copying" not in scene.run("sync check orders -o json").out


def test_a_user_that_was_repaired_and_then_deleted_is_not_lost(scene):
    first, *others = scene.cluster.hsms
    scene.cluster.lose("cu_batch", others)
    scene.run("sync check orders")
    scene.cloud.timeline.sleep(3600)
    scene.cluster.repair("cu_batch")
    scene.cloud.start_deletion(scene.cluster.cluster_id, first)
    scene.cluster.delete("cu_batch", others)
    scene.run("sync check orders")
    assert named_by_status(scene) == set()


def test_only_a_repair_changes_users_while_an_active_hsm_may_be_unreachable(scene):
    first, second, third = scene.cluster.hsms
    degrade(scene, first)
    scene.cluster.hsms[second].is_cut_off = True
    assert "not connected to all 3" in scene.run("user delete cu_batch orders --confirm 4d5e6f").err
    assert len(scene.cluster.copies("cu_batch")) == 3
    scene.cluster.lose("cu_pay", [third])
    assert scene.run("user repair cu_pay orders --dry-run").code == ExitCode.OK


def test_the_hsm_with_the_most_keys_must_be_the_last_to_go(scene):
    first, *others = scene.cluster.hsms
    scene.cluster.lose("kek-1", others)
    scene.cloud.timeline.sleep(3600)
    without_owner = Scene(scene.walk, machine=1)
    line = "hsm remove {} {} {} --cluster orders --allow-outage x --allow-single-az x --allow-unequal x --dry-run"
    refused = without_owner.run(line.format(first, *others))
    assert "would destroy 1 key" in refused.out + refused.err
    in_order = without_owner.run(line.format(*others, first)).out
    assert "would destroy 1 key" not in in_order
    assert "has already missed a key" in in_order


@pytest.mark.parametrize("lacking", [["kek-1"], ["kek-1", "kek-2"]])
@pytest.mark.parametrize("is_reached", [True, False])
def test_an_hsm_that_lacks_listed_keys_may_hold_a_last_copy_whatever_it_counts(lacking, is_reached):
    with walking(Setting(reads_each_hsm=True, has_unlisted_owner=True)) as walk:
        scene = Scene(walk)
        first, *others = scene.cluster.hsms
        line = f"hsm remove {first} --cluster orders --allow-unequal x --dry-run"
        for label in lacking:
            scene.cluster.lose(label, [first])
        scene.cloud.timeline.sleep(3600)
        scene.run("sync check orders")
        scene.cluster.hsms[first].is_cut_off = not is_reached
        assert "has already missed a key" in scene.run(line).out
        scene.cluster.lose("kek-5", others)
        scene.cloud.timeline.sleep(600)
        refused = scene.run(line)
        assert refused.code == ExitCode.CONFLICT
        assert "has already missed a key" in refused.out
        if not is_reached:  # the HSM that the host misses may be another one
            line += " --allow-outage x --allow-single-az x"
        assert scene.run(f"{line} --allow-last-copy x").code == ExitCode.OK


def test_a_deletion_that_was_undone_does_not_explain_a_loss(scene):
    first, second, _ = scene.cluster.hsms
    scene.cluster.delete("kek-1", [first])
    scene.cluster.repair("kek-1")
    scene.cluster.lose("kek-1", [second])
    scene.run("sync check orders")
    scene.cluster.lose("kek-1", scene.cluster.hsms)
    scene.cloud.timeline.sleep(600)
    scene.run("sync check orders")
    assert named_by_status(scene) == {"kek-1"}


def test_a_half_deleted_key_that_came_back_and_was_deleted_again_is_not_lost(scene):
    first, *others = scene.cluster.hsms
    scene.cluster.delete("kek-1", [first])
    scene.cloud.timeline.sleep(120)
    assert "half deleted" in scene.run("sync check orders").out
    scene.cluster.repair("kek-1")
    scene.cluster.lose("kek-1", others)
    scene.cluster.delete("kek-1", [first])
    scene.cloud.timeline.sleep(600)
    scene.run("sync check orders")
    assert named_by_status(scene) == set()


def test_without_s3_no_monitor_shows_an_earlier_hold_as_current():
    with walking(Setting(shares_state=True)) as walk:
        scene = Scene(walk)
        scene.run("sync hold set orders --reason x")
        assert scene.machine.ui_problems()
        events.stop_s3(scene)
        assert {line.severity for line in read_all_monitors(scene.machine) if line.topic == "hold"} == {"unknown"}


def test_a_reported_key_of_a_quiet_cluster_is_unknown_once_the_log_shows_that_it_is_new(scene):
    first, *_ = scene.cluster.hsms
    scene.cloud.obstacles.add("logs denied")
    scene.cluster.create_key(first, "cu_ops")
    assert scene.run("sync check orders").code == ExitCode.NO
    events.end_outages(scene)
    scene.cloud.timeline.sleep(60)
    assert scene.run("sync check orders").code == ExitCode.PARTIAL


def test_a_key_stays_reported_if_its_owner_leaves_with_an_hsm_that_joined_later(scene):
    old_ids = list(scene.cluster.hsms)
    scene.cluster.lose("kek-1", old_ids[:1])
    scene.run("sync check orders")
    events.add_hsm_outside(scene)
    scene.cloud.timeline.sleep(3600)
    *_, new_id = scene.cluster.hsms
    scene.cluster.lose("cu_pay", old_ids)
    scene.cloud.start_deletion(scene.cluster.cluster_id, new_id)
    scene.run("sync check orders --via host")
    assert "kek-1" in named_by_status(scene)


@pytest.mark.parametrize("is_dead", [True, False])
@pytest.mark.parametrize("via", ["login", "each-hsm"])
def test_a_key_stays_reported_if_its_owner_leaves_with_a_degraded_hsm(scene, via, is_dead):
    degraded_id, *active_ids = scene.cluster.hsms
    degrade(scene, degraded_id)
    scene.cluster.set_dead(degraded_id, is_dead=is_dead)
    scene.cluster.lose("kek-1", active_ids[:1])
    scene.run(f"sync check orders --via {via}")
    scene.cluster.lose("cu_pay", active_ids)
    scene.cloud.start_deletion(scene.cluster.cluster_id, degraded_id)
    scene.cloud.timeline.sleep(3600)
    scene.run("sync check orders --via host")
    assert "kek-1" in named_by_status(scene)


def next_commands(scene, line):
    return [text for text in scene.run(line).out.splitlines() if "next:" in text]


def test_a_check_does_not_restart_the_repair_while_the_replacement_has_no_counts():
    with walking(Setting(is_late=True)) as walk:
        scene = Scene(walk)
        first, *_ = scene.cluster.hsms
        scene.cluster.lose("kek-1", [first])
        scene.cloud.timeline.sleep(1500)
        scene.run("sync check orders")
        scene.run("sync hold set orders --reason kek-1")
        scene.run("hsm add orders --zone eu-central-1a")
        assert f"Finish replacing {first}" in scene.run("status orders").out
        advised_by_check = next_commands(scene, "sync check orders")
        assert advised_by_check[0].endswith("--via each-hsm")
        assert next_commands(scene, "status orders") == advised_by_check


def test_counts_that_differ_only_during_a_replacement_stop_it_and_no_second_hsm_is_advised(scene):
    first, *_ = scene.cluster.hsms
    join = scene.cluster.join

    def join_and_lose_a_key(hsm_id):
        join(hsm_id)
        scene.cluster.lose("kek-1", [first])

    scene.cluster.join = join_and_lose_a_key
    refused = scene.run(f"hsm replace {first} --cluster orders --allow-unequal test --confirm {first[-6:]}")
    assert first in scene.cluster.hsms
    (operation_id,) = scene.run("operation list -o name").out.split()
    assert f"hsmctl operation resume {operation_id} --allow-unequal REASON" in refused.err
    abandon = f"operation abandon {operation_id} --reason test"
    assert f"hsmctl hsm remove {first}" in scene.run(abandon).out

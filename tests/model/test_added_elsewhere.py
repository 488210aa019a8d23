"""A repair or replacement names an HSM that somebody has just added, and the printed steps finish with that one."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from support.manual_in_memory import Reader
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded, lacks_key, last_listed_key
from support.model.timeline import MINUTE
from support.model.walk import walking
from support.status.timeline_world import event
from support.world import CLUSTER, HSMS, NOW, ZONES, World

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Denied

OLD, _, ADDED = HSMS
NAMED = f"{ADDED} was just added elsewhere"


def call(name, hsm_id, hours_ago, cluster_id=CLUSTER, **more):
    return replace(event(name, cluster_id, hsm_id, **more), at=NOW - timedelta(hours=hours_ago))


ORDER = call("CreateHsm", ADDED, 3)


@pytest.fixture
def reader(tmp_path):
    return Reader(World(), tmp_path)


def plan(reader, events=(ORDER,), exit_code=0, **values):
    cluster = reader.world.plane.held[CLUSTER]
    added = replace(cluster.hsms[2], **{"zone": ZONES[0], **values})
    reader.world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms[:2], added))
    reader.world.trail.events += events
    return " ".join(reader.type(f"hsmctl hsm replace {OLD} --dry-run", exit_code).split())


def test_the_plan_names_it_and_still_buys_its_own(reader):
    said = plan(reader)
    assert NAMED in said
    assert "create an HSM" in said
    assert "--allow-unequal" not in said


@pytest.mark.parametrize(
    "events",
    [
        pytest.param([call("CreateHsm", ADDED, 25)], id="long ago"),
        pytest.param([call("CreateHsm", ADDED, 3, error="Throttling")], id="refused"),
        pytest.param([ORDER, call("DeleteHsm", "hsm-zzzzzzzzzzz", 2)], id="a finished replacement"),
        pytest.param([ORDER, call("CreateHsm", OLD, 2)], id="older than the HSM to replace"),
    ],
)
def test_other_orders_are_not_named(reader, events):
    assert NAMED not in plan(reader, events)


def test_a_deletion_in_another_cluster_does_not_count(reader):
    assert NAMED in plan(reader, [ORDER, call("DeleteHsm", "hsm-zzzzzzzzzzz", 2, "cluster-zzzzzzzzzzz")])


def test_an_hsm_in_another_az_replaces_no_healthy_one(reader):
    assert NAMED not in plan(reader, zone=ZONES[2])


def test_a_degraded_hsm_replaces_none(reader):
    assert NAMED not in plan(reader, exit_code=5, state=HsmState.DEGRADED)


def test_an_hsm_that_the_settings_ask_for_is_not_spare(reader):
    reader.type("hsmctl config set cluster.orders.min_hsms 3")
    assert NAMED not in plan(reader)


def test_an_hsm_in_creation_is_named_without_cloudtrail(reader):
    reader.world.trail.error = Denied("cloudtrail:LookupEvents denied")
    assert "instead run hsmctl hsm wait" in plan(reader, exit_code=5, state=HsmState.CREATE_IN_PROGRESS)


@pytest.fixture
def scene():
    with walking(SETTINGS["plain"]) as walk:
        scene = FaultyScene(walk)
        scene.run("status")
        scene.zone = scene.cloud.held[scene.cluster.cluster_id].hsms[0].zone
        yield scene


def add_elsewhere(scene):
    scene.cloud.create_hsm(scene.cluster.cluster_id, scene.zone)
    scene.cloud.timeline.sleep(30 * MINUTE)


def repair_plan(scene, fault):
    fault(scene)
    scene.cloud.timeline.sleep(12 * MINUTE)
    ran = scene.change(f"{scene.repair_line} --dry-run")
    return " ".join((ran.out + ran.err).split())


def follow(scene, said):
    steps = re.search(r"instead run hsmctl (.*?),? then, .*? hsmctl (.*?REASON)", said)
    assert steps, said
    check, removal = steps.groups()
    scene.run(check)
    return scene.change(removal.replace("REASON", "faulty"))


@pytest.mark.extended
@pytest.mark.parametrize("fault", [lacks_key, is_dead])
def test_the_printed_steps_finish_the_repair(scene, fault):
    add_elsewhere(scene)
    removal = follow(scene, repair_plan(scene, fault))
    assert scene.faulty not in scene.cluster.hsms, removal.out + removal.err
    assert len(scene.cluster.hsms) == 3


@pytest.mark.extended
def test_the_printed_steps_lose_no_last_copy(scene):
    add_elsewhere(scene)
    said = repair_plan(scene, lacks_key)
    last_listed_key(scene.cluster, scene.faulty)
    follow(scene, said)
    assert scene.lost_items == []


@pytest.mark.extended
def test_an_own_order_is_not_named(scene):
    scene.change(f"hsm add --cluster orders --zone {scene.zone}")
    assert "elsewhere" not in repair_plan(scene, lacks_key)


@pytest.mark.extended
def test_a_repair_names_the_hsm_that_has_joined_since_the_fault_was_seen(scene):
    repair_plan(scene, lacks_key)
    scene.run("sync check orders")
    assert "the repair buys no HSM, because" in repair_plan(scene, add_elsewhere)


@pytest.mark.extended
def test_a_repair_names_the_spare_beside_a_degraded_hsm(scene):
    add_elsewhere(scene)
    assert "the repair buys no HSM, because" in repair_plan(scene, is_degraded)

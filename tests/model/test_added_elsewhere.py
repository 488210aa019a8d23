"""A repair or replacement names the other HSMs of its AZ, and the printed steps finish with one of those."""

import re
from dataclasses import replace

import pytest
from support.changes.meanwhile import interrupt
from support.changes.scenes import END, Scene, hosts_follow, run
from support.manual_in_memory import Reader
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded, lacks_key, last_listed_key
from support.model.timeline import MINUTE
from support.model.walk import walking
from support.world import CLUSTER, HSMS, ZONES, World

from hsmctl.aws.cluster import HsmState

OLD, _, ADDED = HSMS
NAMED = f"{ZONES[0]} also has {ADDED}"


@pytest.fixture
def reader(tmp_path):
    return Reader(World(), tmp_path)


def plan(reader, exit_code=0, *, has_second_zone=True, **values):
    cluster = reader.world.plane.held[CLUSTER]
    added = replace(cluster.hsms[2], **{"zone": ZONES[0], **values})
    reader.world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms[: 1 + has_second_zone], added))
    return " ".join(reader.type(f"hsmctl hsm replace {OLD} --dry-run", exit_code).split())


def test_the_plan_names_it_and_still_buys_its_own(reader):
    said = plan(reader)
    assert f"{NAMED}, and the cluster has 3 HSMs" in said
    assert "create an HSM" in said
    assert "--allow-unequal" not in said


def test_an_hsm_in_another_az_is_not_named(reader):
    assert "also has" not in plan(reader, zone=ZONES[2])


def test_a_degraded_hsm_replaces_none(reader):
    assert NAMED not in plan(reader, exit_code=5, state=HsmState.DEGRADED)


@pytest.mark.parametrize(("size", "is_named"), [(0, True), (2, True), (3, False)])
def test_an_hsm_that_the_settings_ask_for_is_not_spare(reader, size, is_named):
    reader.type(f"hsmctl config set cluster.orders.min_hsms {size}")
    assert (NAMED in plan(reader)) == is_named


def test_the_second_hsm_of_a_cluster_without_a_stated_size_is_named(reader):
    reader.world.consoles.cluster.hsms = (OLD, ADDED)
    assert NAMED in plan(reader, has_second_zone=False)


def test_an_hsm_in_creation_is_awaited_first(reader):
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
def test_a_dead_hsm_is_left_to_aws(scene):
    add_elsewhere(scene)
    assert f"If it needs no new one, instead wait until {scene.faulty} is back" in repair_plan(scene, is_dead)


@pytest.mark.extended
def test_the_printed_steps_finish_the_repair(scene):
    add_elsewhere(scene)
    removal = follow(scene, repair_plan(scene, lacks_key))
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
def test_a_repair_names_the_hsm_that_has_joined_since_the_fault_was_seen(scene):
    repair_plan(scene, lacks_key)
    scene.run("sync check orders")
    assert "the repair adds no HSM, because" in repair_plan(scene, add_elsewhere)


@pytest.mark.extended
def test_a_repair_names_the_spare_beside_a_degraded_hsm(scene):
    add_elsewhere(scene)
    assert "the repair adds no HSM, because" in repair_plan(scene, is_degraded)


def test_the_hsm_of_a_killed_replacement_is_not_taken_for_one_from_elsewhere(tmp_path):
    line = f"hsm replace {OLD} {END}"
    with Scene(line, (hosts_follow,)).set_up(tmp_path / "world") as world:
        resume = interrupt(world, line, number=3)
        ran = run(world, line)
        assert resume.partition(" --")[0] in ran.err
        assert "also has" not in ran.out + ran.err
        assert run(world, resume).code == 0

"""AWS begins a maintenance at any step of a parking, which then waits and goes on with the successor."""

import pytest
from support.model.cloud import Reading
from support.model.last_copies import is_checked, playing, waits
from support.model.timeline import HOUR, MINUTE

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

PARK = "cluster scale orders --to 0 --allow-outage night --confirm 4d5e6f"


def addresses(scene):
    return sorted(hsm.address for hsm in scene.cloud.held[scene.cluster.cluster_id].hsms)


def after_step(scene, number, event):
    def note(kind, fields):
        if (kind, fields.get("number", 0)) in (("step-done", number), ("operation-started", number)):
            scene.cloud.after_record = lambda *_: None
            event()

    scene.cloud.after_record = note


def maintain(scene):
    scene.cloud.maintain(scene.cluster.cluster_id)


def assert_is_parked(scene, ran, old_addresses):
    assert ran.code == ExitCode.OK, ran.out + ran.err
    waits(12 * HOUR)(scene)
    assert not scene.cloud.open_operations
    assert "parked" in scene.run("cluster list").out
    assert scene.run("cluster scale orders --to 3").code == ExitCode.OK
    assert addresses(scene) == old_addresses


@pytest.mark.parametrize("reading", [None, Reading.OLD_GOES_FIRST, Reading.REFUSED_CHANGES])
@pytest.mark.parametrize("number", range(5))
def test_a_maintenance_begins_after_a_step(number, reading):
    with playing("plain") as scene:
        scene.cloud.readings = {reading}
        old_addresses = addresses(scene)
        *_, last_id = scene.cluster.hsms
        after_step(scene, number, lambda: scene.cloud.begin_replacement(scene.cluster.cluster_id, last_id))
        assert_is_parked(scene, scene.run(PARK), old_addresses)


@pytest.mark.parametrize("reading", [None, Reading.OLD_GOES_FIRST])
@pytest.mark.parametrize("minutes", [0, 6, 10])
def test_a_maintenance_of_all_hsms_has_begun_before_the_plan(minutes, reading):
    with playing("unlisted user") as scene:
        scene.cloud.readings = {reading}
        old_addresses = addresses(scene)
        scene.run("status orders")
        maintain(scene)
        waits(minutes * MINUTE)(scene)
        assert_is_parked(scene, scene.run(PARK), old_addresses)


def test_an_hsm_that_a_colleague_adds_meanwhile_stays():
    def add_and_maintain():
        *_, last_id = scene.cluster.hsms
        scene.cloud.begin_replacement(scene.cluster.cluster_id, last_id)
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(MINUTE)(scene)

    with playing("plain") as scene:
        after_step(scene, 2, add_and_maintain)
        ran = scene.run(PARK)
        assert ran.code == ExitCode.PARTIAL
        assert "whose deletion was not confirmed" in ran.err


@pytest.mark.parametrize("is_mute", [False, True])
def test_an_hsm_that_dies_meanwhile_is_not_deleted_last(is_mute):
    def die():
        scene.cluster.hsms[last_id].is_mute = is_mute
        scene.cluster.set_dead(last_id, is_dead=True)

    with playing("plain", is_checked) as scene:
        *_, working_id, last_id = scene.cluster.hsms
        scene.cloud.timeline.later(MINUTE, die)
        scene.run(PARK)
        waits(20 * MINUTE)(scene)
        for operation_id in list(scene.cloud.open_operations):
            scene.run(f"operation resume {operation_id} --confirm 4d5e6f")
        assert not scene.cloud.open_operations
        assert scene.run(f"{PARK} --allow-unequal dead --allow-last-copy dead").code == ExitCode.OK
        assert list(scene.cluster.former_hsms)[-1] == working_id


def test_a_deletion_is_awaited_before_a_failed_hsm_changes_the_plan():
    with playing("plain", is_checked) as scene:
        *_, working_id, last_id = scene.cluster.hsms
        after_step(scene, 1, lambda: scene.cloud.set_state(scene.cluster.cluster_id, last_id, HsmState.DEGRADED))
        ran = scene.run(f"{PARK} --allow-unequal dead")
        assert ran.code == ExitCode.OK, ran.out + ran.err
        assert list(scene.cluster.former_hsms)[-1] == working_id

"""AWS refuses an order, or fails over it. What is printed leads to the HSM, and never to a second one."""

import pytest
from support.model.cloud import INTERNAL_FAILURE, SERVICE_ERROR, Mishaps, Reading
from support.model.faulty_hsm import is_dead
from support.model.last_copies import playing, waits
from support.model.printed_steps import follow_printed_steps
from support.model.timeline import HOUR, MINUTE
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

WORD = "4d5e6f"
ADD = f"hsm add orders --zone {ZONES[0]}"
ERRORS = [INTERNAL_FAILURE, SERVICE_ERROR, "CloudHsmInvalidRequestException", "ThrottlingException"]


def repair(scene):
    return scene.run(f"{scene.repair_line} --confirm {WORD}")


def follow(scene, ran):
    return follow_printed_steps(scene.run, scene.cloud.timeline.sleep, ran, WORD)


def zones(scene):
    hsms = scene.cloud.held[scene.cluster.cluster_id].hsms
    return sorted(hsm.zone for hsm in hsms if hsm.state is HsmState.ACTIVE)


def abandon(scene):
    (operation_id,) = scene.cloud.open_operations
    assert scene.run(f"operation abandon {operation_id} --reason test").code == ExitCode.OK


@pytest.mark.parametrize("code", ERRORS)
def test_after_one_failure_the_printed_step_tries_the_same_zone(code):
    with playing("plain", is_dead) as scene:
        scene.cloud.order_errors = [code]
        transcript = follow(scene, repair(scene))
        assert scene.faulty not in scene.cluster.hsms, transcript
        assert zones(scene) == list(ZONES), transcript


@pytest.mark.parametrize(
    ("code", "reading"), [*((code, None) for code in ERRORS[:3]), (INTERNAL_FAILURE, Reading.DEGRADED_CLUSTER)]
)
def test_after_the_second_failure_it_tries_another_zone(code, reading):
    with playing("plain", is_dead) as scene:
        scene.cloud.readings = {reading}
        scene.cloud.zone_errors = {ZONES[0]: code}
        transcript = follow(scene, repair(scene))
        assert zones(scene) == [ZONES[1], ZONES[1], ZONES[2]], transcript


@pytest.mark.parametrize("code", ERRORS)
def test_a_failed_order_is_no_purchase(code):
    with playing("plain", is_dead) as scene:
        scene.cloud.order_errors = [code]
        repair(scene)
        if scene.cloud.open_operations:
            abandon(scene)
        assert f"next: hsmctl hsm replace {scene.faulty} --repair" in scene.run("status orders").out
        assert repair(scene).code == ExitCode.OK


@pytest.mark.parametrize("code", ERRORS[1:])
def test_a_refusal_leaves_no_operation_open(code):
    with playing("plain") as scene:
        scene.cloud.order_errors = [code]
        scene.run(ADD)
        assert not scene.cloud.open_operations


def test_a_full_quota_leads_to_no_other_zone():
    with playing("plain") as scene:
        scene.cloud.readings = {Reading.FULL_QUOTA}
        scene.run(ADD)
        assert "--zone" not in scene.run(ADD).err


def test_a_failure_of_yesterday_does_not_count():
    with playing("plain") as scene:
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        scene.run(ADD)
        waits(25 * HOUR)(scene)
        assert "try again" in scene.run(ADD).err


@pytest.mark.parametrize(("zone", "code"), [(ZONES[0], ExitCode.OK), (ZONES[1], ExitCode.CONFLICT)])
def test_nothing_is_ordered_while_an_earlier_order_may_arrive(zone, code):
    with playing("plain") as scene:
        scene.run(ADD, Mishaps(arrives=4 * MINUTE))
        abandon(scene)
        assert scene.run(f"hsm add orders --zone {zone}").code == code
        assert len(scene.cloud.purchases) == 1


def test_an_order_waits_only_for_the_rest_of_the_waiting_time():
    with playing("plain") as scene:
        scene.cloud.order_errors = [INTERNAL_FAILURE]
        scene.run(ADD)
        waits(HOUR)(scene)
        abandon(scene)
        assert "earlier order" not in scene.run(ADD).err

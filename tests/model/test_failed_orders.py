"""AWS refuses an order, or fails over it. What is printed leads to the HSM, and never to a second one."""

import re
from dataclasses import replace

import pytest
from support.advice.paster import Paster
from support.model.cloud import INTERNAL_FAILURE, INVALID_REQUEST, SERVICE_ERROR, Mishaps, Reading
from support.model.faulty_hsm import is_dead, is_degraded, is_mute
from support.model.last_copies import PAUSE, falls_silent, gets_new_key, is_checked, lacks, playing, waits
from support.model.timeline import HOUR, MINUTE
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

WORD = "4d5e6f"
ACCEPTED = "--allow-last-copy test"
ADD = f"hsm add orders --zone {ZONES[0]}"
UNPARK = "cluster scale orders --to 3"
SCALE_DEGRADED = "cluster scale orders --to 2 --allow-degraded test"
ANOTHER_ZONE = re.compile("; (or use|for) another AZ.*")
ERRORS = [INTERNAL_FAILURE, SERVICE_ERROR, INVALID_REQUEST, "ThrottlingException"]


def repair(scene):
    """With the override, because these tests are about the order, and end once the dead HSM is gone."""
    return scene.run(f"{scene.repair_line} {ACCEPTED} --confirm {WORD}")


def follow(scene, ran):
    """Of two printed choices, the operator takes the first."""

    def run(line):
        if "--repair" in line:
            line += f" {ACCEPTED}"
        ran = scene.run(line)
        return replace(ran, err=ANOTHER_ZONE.sub("", ran.err))

    operator = Paster(run, scene.cloud.timeline.sleep, WORD)
    return operator.follow_to_green(replace(ran, err=ANOTHER_ZONE.sub("", ran.err)))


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


@pytest.mark.parametrize("code", ERRORS[1:])
def test_an_order_that_has_surely_brought_no_hsm_is_repeated(code):
    with playing("plain") as scene:
        scene.cloud.order_errors = [code]
        assert scene.run(ADD).code == ExitCode.OK
        assert zones(scene) == [ZONES[0], *ZONES]


def test_the_checks_are_repeated_before_the_second_order():
    with playing("plain") as scene:
        scene.cloud.order_errors = [SERVICE_ERROR]
        scene.cloud.timeline.later(5, lambda: is_degraded(scene))
        assert "degraded" in scene.run(ADD).err
        assert not scene.cloud.purchases


def addresses(scene):
    return [hsm.address for hsm in scene.cloud.held[scene.cluster.cluster_id].hsms]


def park(scene):
    """Return the addresses that the clients know."""
    old_addresses = addresses(scene)
    assert scene.run(f"cluster scale orders --to 0 --allow-outage night --confirm {WORD}").code == ExitCode.OK
    return old_addresses


@pytest.mark.parametrize("code", ERRORS)
def test_one_failure_gives_up_no_address(code):
    with playing("plain") as scene:
        old_addresses = park(scene)
        scene.cloud.order_errors = [code]
        follow(scene, scene.run(UNPARK))
        assert addresses(scene) == old_addresses


def test_an_invalid_request_gives_up_the_address_but_not_the_zone():
    with playing("plain") as scene:
        first_address, *_ = park(scene)
        scene.cloud.order_errors = [INVALID_REQUEST, INVALID_REQUEST]
        assert scene.run(UNPARK).code == ExitCode.OK
        assert first_address not in addresses(scene)
        assert zones(scene) == list(ZONES)


@pytest.mark.parametrize(
    "codes", [[SERVICE_ERROR] * 2, [INTERNAL_FAILURE], [None, SERVICE_ERROR, SERVICE_ERROR]], ids=str
)
def test_the_failure_of_one_command_gives_up_no_address(codes):
    with playing("plain") as scene:
        old_addresses = park(scene)
        scene.cloud.order_errors = list(codes)
        assert scene.run(UNPARK).code != ExitCode.OK
        if codes == [INTERNAL_FAILURE]:
            abandon(scene)
        assert scene.run(UNPARK).code == ExitCode.OK
        assert addresses(scene) == old_addresses


def test_the_second_command_that_fails_gives_up_the_address():
    with playing("plain") as scene:
        first_address, *_ = park(scene)
        scene.cloud.order_errors = [SERVICE_ERROR] * 4
        scene.run(UNPARK)
        assert scene.run(UNPARK).code == ExitCode.OK
        assert first_address not in addresses(scene)
        assert zones(scene) == list(ZONES)


def test_the_second_command_that_fails_gives_up_the_zone_too():
    with playing("plain") as scene:
        park(scene)
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        scene.run(UNPARK)
        scene.run(UNPARK)
        assert scene.run(UNPARK).code == ExitCode.OK
        assert ZONES[0] not in zones(scene)


def test_an_address_whose_order_got_no_answer_twice_is_given_up():
    with playing("plain") as scene:
        first_address, *_ = park(scene)
        scene.cloud.order_errors = [INTERNAL_FAILURE] * 2
        scene.run(UNPARK)
        abandon(scene)
        scene.run(UNPARK)
        assert first_address not in scene.run(f"{ADD} --dry-run").out


def test_a_short_disturbance_costs_a_repair_no_zone():
    with playing("plain", is_dead) as scene:
        scene.cloud.order_errors = [SERVICE_ERROR] * 2
        assert f"try again in a minute: hsmctl hsm replace {scene.faulty} --repair" in repair(scene).err
        assert repair(scene).code == ExitCode.OK
        assert zones(scene) == list(ZONES)


@pytest.mark.parametrize("code", [SERVICE_ERROR, INTERNAL_FAILURE])
def test_the_first_hint_names_another_zone_whose_hsm_the_repair_then_uses(code):
    with playing("plain", is_dead) as scene:
        scene.cloud.zone_errors = {ZONES[0]: code}
        failure = repair(scene)
        if scene.cloud.open_operations:
            abandon(scene)
        assert paste_addition(scene, failure).code == ExitCode.OK
        assert repair(scene).code == ExitCode.OK
        assert zones(scene) == [ZONES[1], ZONES[1], ZONES[2]]


def test_an_invalid_request_gives_up_a_zone_at_once():
    with playing("plain", is_dead) as scene:
        scene.cloud.order_errors = [INVALID_REQUEST] * 2
        assert f"to add it in {ZONES[1]} instead" in repair(scene).err


def test_a_success_in_between_makes_the_next_failure_a_first_one():
    with playing("plain") as scene:
        scene.cloud.order_errors = [SERVICE_ERROR, SERVICE_ERROR, None, SERVICE_ERROR, SERVICE_ERROR]
        scene.run(ADD)
        scene.run(ADD)
        assert "run the command again" in scene.run(ADD).err


def test_a_zone_that_was_given_up_gets_no_new_first_failure():
    with playing("plain") as scene:
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        scene.run(ADD)
        scene.run(ADD)
        assert "may be out of service" in scene.run(ADD).err


@pytest.mark.parametrize(("zone_errors", "warns"), [({}, False), ({ZONES[0]: INVALID_REQUEST}, True)])
def test_a_repair_warns_if_one_zone_will_remain(zone_errors, warns):
    with playing("plain") as scene:
        *_, last_id = scene.cluster.hsms
        scene.run(f"hsm remove {last_id} --update-clients --confirm {WORD}")
        held = scene.cloud.held[scene.cluster.cluster_id]
        scene.cloud.held[held.cluster_id] = replace(held, subnets={zone: held.subnets[zone] for zone in ZONES[:2]})
        is_dead(scene)
        waits(10 * MINUTE)(scene)
        scene.cloud.zone_errors = zone_errors
        scene.run(f"{ADD} --allow-degraded test" + " --dry-run" * (not zone_errors))
        planned = scene.run(f"{scene.repair_line} --dry-run")
        assert (f"all working HSMs will be in {ZONES[1]}" in planned.out) == warns


def come_back_degraded(scene):
    """Two HSMs return from parking, and one makes the cluster DEGRADED. Return the addresses from before."""
    old_addresses = park(scene)
    assert scene.run("cluster scale orders --to 2").code == ExitCode.OK
    scene.cloud.readings = {Reading.DEGRADED_CLUSTER}
    scene.cloud.set_state(scene.cluster.cluster_id, next(iter(scene.cluster.hsms)), HsmState.DEGRADED)
    return old_addresses


def test_a_taken_address_is_given_up_in_a_degraded_cluster_too():
    with playing("plain") as scene:
        scene.cloud.taken_addresses = set(come_back_degraded(scene))
        ran = scene.run(SCALE_DEGRADED)
        assert len(addresses(scene)) == 3, ran.err


@pytest.mark.parametrize("last_error", [INVALID_REQUEST, "ThrottlingException"])
def test_a_degraded_cluster_that_refuses_orders_for_a_while_keeps_its_address(last_error):
    with playing("plain") as scene:
        old_addresses = come_back_degraded(scene)
        scene.cloud.order_errors = [INVALID_REQUEST, INVALID_REQUEST, last_error]
        scene.run(SCALE_DEGRADED)
        scene.run(SCALE_DEGRADED)
        assert addresses(scene) == old_addresses


def test_throttling_is_no_first_refusal():
    with playing("plain") as scene:
        old_addresses = park(scene)
        scene.cloud.order_errors = ["ThrottlingException", SERVICE_ERROR]
        scene.run(UNPARK)
        assert addresses(scene) == old_addresses


def test_the_order_without_an_address_is_repeated_too():
    with playing("plain") as scene:
        park(scene)
        scene.cloud.order_errors = [INVALID_REQUEST, INVALID_REQUEST, SERVICE_ERROR]
        assert scene.run(UNPARK).code == ExitCode.OK


def test_a_full_quota_is_no_first_failure_of_a_zone():
    with playing("plain") as scene:
        scene.cloud.readings = {Reading.FULL_QUOTA}
        scene.run(ADD)
        scene.cloud.order_errors = [INTERNAL_FAILURE]
        assert "failed again" not in scene.run(ADD).err


def test_a_full_quota_gives_up_no_address():
    with playing("plain") as scene:
        old_addresses = park(scene)
        scene.cloud.readings = {Reading.FULL_QUOTA}
        scene.cloud.after_record = lambda kind, _: kind == "step-failed" and scene.cloud.readings.clear()
        assert "any free address" not in scene.run(UNPARK).err
        scene.run(UNPARK)
        assert addresses(scene) == old_addresses


def test_a_failure_in_another_zone_does_not_count():
    with playing("plain") as scene:
        scene.cloud.zone_errors = dict.fromkeys(ZONES, INTERNAL_FAILURE)
        scene.run(f"hsm add orders --zone {ZONES[1]}")
        abandon(scene)
        assert "failed again" not in scene.run(ADD).err


@pytest.mark.parametrize("codes", [[INTERNAL_FAILURE], *([code, code] for code in ERRORS[1:])], ids=str)
def test_a_failed_order_is_no_purchase(codes):
    with playing("plain", is_dead) as scene:
        scene.cloud.order_errors = list(codes)
        repair(scene)
        if scene.cloud.open_operations:
            abandon(scene)
        assert f"next: hsmctl hsm replace {scene.faulty} --repair" in scene.run("status orders").out
        assert repair(scene).code == ExitCode.OK


@pytest.mark.parametrize("code", ERRORS[1:])
def test_a_refusal_leaves_no_operation_open(code):
    with playing("plain") as scene:
        scene.cloud.order_errors = [code, code]
        assert scene.run(ADD).code != ExitCode.OK
        assert not scene.cloud.open_operations


def test_a_full_quota_leads_to_no_other_zone():
    with playing("plain") as scene:
        scene.cloud.readings = {Reading.FULL_QUOTA}
        scene.run(ADD)
        assert "--zone" not in scene.run(ADD).err


def test_a_failure_of_yesterday_does_not_count():
    with playing("plain") as scene:
        scene.cloud.zone_errors = {ZONES[0]: INTERNAL_FAILURE}
        scene.run(ADD)
        abandon(scene)
        waits(25 * HOUR)(scene)
        assert "failed again" not in scene.run(ADD).err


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


def paste_addition(scene, printed):
    line = re.findall(r"hsmctl (hsm add.*)", printed.out + printed.err)[-1]
    return scene.run(f"{line} --confirm {WORD}")


def is_refused_twice(scene, check):
    scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
    paste_addition(scene, scene.run(check))
    return paste_addition(scene, scene.run(check))


def test_the_hint_for_another_zone_works_beside_a_failed_hsm():
    with playing("plain", is_checked, gets_new_key, PAUSE, is_dead, waits(30 * MINUTE)) as scene:
        refusal = is_refused_twice(scene, "status orders")
        assert paste_addition(scene, refusal).code == ExitCode.OK


@pytest.mark.parametrize(
    ("options", "updates_by_default"),
    [
        ("", False),
        (" --update-clients", False),
        (" --update-clients --allow-stale-clients off", False),
        (" --no-update-clients", True),
    ],
)
def test_the_hint_for_another_zone_keeps_the_options_for_clients(options, updates_by_default):
    with playing("plain") as scene:
        scene.machine.context = replace(scene.machine.context, update_clients=updates_by_default)
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        assert scene.run(ADD + options).err.endswith(f"--zone {ZONES[1]}{options}\n")


def test_status_does_not_advise_the_zone_that_refuses():
    with playing("plain", is_checked, gets_new_key, PAUSE, is_dead, waits(30 * MINUTE)) as scene:
        is_refused_twice(scene, "status orders")
        assert paste_addition(scene, scene.run("status orders")).code == ExitCode.OK


def test_status_buys_no_further_hsm_while_an_empty_zone_refuses():
    with playing("plain", is_dead) as scene:
        section = replace(scene.machine.context.cluster[scene.cluster.cluster_id], min_azs=3)
        scene.machine.context = replace(scene.machine.context, cluster={scene.cluster.cluster_id: section})
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        repair(scene)
        repair(scene)
        assert repair(scene).code == ExitCode.OK
        printed = scene.run("status orders").out
        assert f"Wait for {ZONES[0]}" in printed
        assert "hsm add" not in printed


def test_one_hsm_in_another_zone_is_enough_for_an_hsm_that_counts_fewer_keys():
    with playing("key store", is_checked, lacks("kek-5"), waits(40 * MINUTE)) as scene:
        scene.run("sync check orders")
        scene.run("sync hold set orders --reason fewer")
        scene.cloud.zone_errors = {ZONES[0]: SERVICE_ERROR}
        addition = f"hsm add orders --zone {ZONES[0]} --confirm {WORD}"
        scene.run(addition)
        paste_addition(scene, scene.run(addition))
        waits(30 * MINUTE)(scene)
        printed = scene.run("sync check orders").out
        assert "hsm add" not in printed
        assert f"next: hsmctl sync dismiss {scene.faulty} " in printed


def test_the_hsm_that_was_added_for_a_mute_one_is_named_once_it_is_needless():
    with playing("plain", is_checked, gets_new_key, PAUSE, is_mute, waits(30 * MINUTE)) as scene:
        scene.run("sync check orders")
        paste_addition(scene, scene.run("status orders"))
        scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)
        waits(HOUR)(scene)
        assert "one HSM too many" in scene.run("status orders").out


def test_an_added_hsm_with_a_last_copy_is_not_called_needless():
    with playing("plain", is_checked, gets_new_key, PAUSE, falls_silent, waits(30 * MINUTE)) as scene:
        faulty, healthy, *_ = scene.cluster.hsms.values()
        scene.cluster.backed_up_hsm = faulty
        paste_addition(scene, scene.run("status orders"))
        waits(30 * MINUTE)(scene)
        scene.cluster.backed_up_hsm = healthy
        scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)
        waits(HOUR)(scene)
        assert "hsm remove" not in scene.run("status orders").out

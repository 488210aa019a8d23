"""AWS replaces the faulty HSM at any step of a repair, whatever it answers meanwhile. The cluster keeps its size."""

from itertools import count, product

import pytest
from support.advice.paster import Paster
from support.model.changes import run_change
from support.model.cloud import INTERNAL_FAILURE, Mishaps, Reading
from support.model.faulty_hsm import FAULTS, is_dead, lacks_key, last_listed_key, with_fault
from support.model.timeline import DAY, HOUR, MINUTE
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

SHORT_FORM = {(is_dead, None, False), (lacks_key, Reading.OLD_GOES_FIRST, True)}
RACES = [
    pytest.param(*race, marks=() if race in SHORT_FORM else pytest.mark.slow)
    for race in product(FAULTS, (None, *Reading), (False, True))
]


def let_aws_replace(scene):
    scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)


def when_bought(scene, event):
    """Let something happen once, while the repair's HSM is being created."""

    def note(_kind, fields):
        if fields.get("action") == "wait-hsm":
            scene.cloud.after_record = lambda *_: None
            event(scene)

    scene.cloud.after_record = note


def kill(scene):
    scene.cloud.mishaps.dies = 1


def follow(scene, ran):
    def run(line):
        answer = scene.change(line.split(" --confirm")[0]) if "--confirm" in line else scene.run(line)
        if "is back or AWS has replaced it" in answer.out:
            let_aws_replace(scene)
        return answer

    return Paster(run, scene.cloud.timeline.sleep, "").follow_to_green(ran)


def states(scene):
    return list(scene.cloud.states(scene.cluster.cluster_id).values())


def leave_hosts_to_hsmctl(scene):
    """The cluster's host knows only the faulty HSM and one other."""
    hosts = scene.machine.consoles
    scene.cloud.configured = {host: hosts.addresses(host)[:2] for host in hosts.names()}


def addresses(scene):
    return {hsm.address for hsm in scene.cloud.held[scene.cluster.cluster_id].hsms}


def stop_repair_after_purchase(scene, hsm_id):
    when_bought(scene, kill)
    scene.change(f"hsm replace {hsm_id} --repair --cluster orders")
    scene.run(f"operation abandon {next(iter(scene.cloud.open_operations))} --reason x")
    scene.cloud.timeline.sleep(10 * MINUTE)
    return list(scene.cluster.hsms)[-1]


def successor(scene):
    return scene.cloud.successors[scene.faulty]


@pytest.mark.parametrize(("fault", "reading", "is_killed"), RACES)
def test_the_cluster_ends_with_its_size_whenever_aws_replaces_the_hsm(fault, reading, is_killed):
    for position in count(1):
        with with_fault(fault, "plain" if fault is lacks_key else "key store") as scene:
            scene.cloud.readings = {reading}
            leave_hosts_to_hsmctl(scene)
            records = []

            def note(kind, fields, position=position, records=records):
                records.append((kind, fields.get("action")))
                if len(records) == position:
                    let_aws_replace(scene)
                    scene.cloud.mishaps.dies = int(is_killed)

            scene.cloud.after_record = note
            ran = scene.change(f"{scene.repair_line} --update-clients")
            if len(records) < position:
                assert position > 3, "the repair does not get under way"
                return
            transcript = f"{records[:position]}\n" + follow(scene, ran)
            assert states(scene) == [HsmState.ACTIVE] * 3, transcript
            assert {*scene.cloud.configured[scene.cluster.host]} <= addresses(scene), transcript
            assert scene.machine.consoles.connects(scene.cluster.host), transcript
            assert scene.run("sync hold list -o json").document["data"] == [], transcript
            assert scene.lost_items == [], transcript
            assert not scene.cluster.differs("kek-1"), transcript
            assert len(scene.cloud.purchases) <= 1, transcript
            assert {*scene.cloud.successors.values()} <= {*scene.cluster.hsms}, transcript
            was_kept = ran.code == ExitCode.PARTIAL and "is kept beside" in ran.err
            assert ran.code == 0 or was_kept or is_killed or reading not in (None, Reading.OLD_GOES_FIRST), transcript


@pytest.mark.parametrize("minutes", [1, 30])
def test_advice_that_is_pasted_too_late_names_the_successor_and_buys_nothing(minutes):
    with with_fault(is_dead, "plain") as scene:
        scene.run("status orders")
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(minutes * MINUTE)
        removal = scene.change(f"hsm remove {scene.faulty} --cluster orders")
        repair = scene.change(scene.repair_line)
        assert successor(scene) in removal.err
        assert repair.code == 0
        assert f"{successor(scene)} has taken the place of {scene.faulty}" in repair.out
        assert not scene.cloud.purchases


def test_a_colleague_who_never_saw_the_old_hsm_learns_its_successor_from_the_teams_checks():
    with with_fault(is_dead, "busy team") as scene:
        scene.walk.machines[1].run("sync check orders")
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(20 * MINUTE)
        assert successor(scene) in scene.change(scene.repair_line).out


def test_the_plan_names_the_ending_and_a_colleagues_hsm_stays():
    def add_and_replace(scene):
        scene.cloud.add_hsm(scene.cluster.cluster_id, ZONES[1])
        let_aws_replace(scene)

    with with_fault(is_dead, "plain") as scene:
        when_bought(scene, add_and_replace)
        ran = scene.change(scene.repair_line)
        assert "If AWS replaces it first, the new HSM is deleted" in ran.err
        assert ran.code == 0
        assert states(scene) == [HsmState.ACTIVE] * 4


def test_the_repairs_hsm_stays_if_that_of_aws_lacks_the_key():
    def replace_from_faulty_backup(scene):
        scene.cloud.timeline.sleep(6 * MINUTE)
        scene.cluster.backed_up_hsm = scene.cluster.hsms[scene.faulty]
        let_aws_replace(scene)

    with with_fault(lacks_key, "plain") as scene:
        when_bought(scene, replace_from_faulty_backup)
        ran = scene.change(scene.repair_line)
        assert "may still be needed" in ran.err
        assert list(scene.cluster.former_hsms) == [scene.faulty]
        scene.cluster.backed_up_hsm = None
        transcript = follow(scene, ran)
        assert states(scene) == [HsmState.ACTIVE] * 3, transcript
        assert len(scene.cloud.purchases) == 1, transcript


def test_the_repairs_hsm_stays_if_another_has_failed_meanwhile():
    def replace_and_fail(scene):
        let_aws_replace(scene)
        scene.cluster.set_dead(list(scene.cluster.hsms)[1], is_dead=True)

    with with_fault(is_dead, "plain") as scene:
        when_bought(scene, replace_and_fail)
        assert "is still needed" in scene.change(scene.repair_line).err
        assert list(scene.cluster.former_hsms) == [scene.faulty]


def test_status_names_the_hsm_that_a_stopped_repair_has_left_over():
    with with_fault(is_dead, "plain") as scene:
        bought = stop_repair_after_purchase(scene, scene.faulty)
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(200 * HOUR)
        status = scene.run("status orders")
        assert status.code == ExitCode.NO
        assert f"{bought} is one HSM too many" in status.out


def test_a_colleague_with_shared_state_sees_the_left_over_hsm():
    with with_fault(is_dead, "busy team") as scene:
        bought = stop_repair_after_purchase(scene, scene.faulty)
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(HOUR)
        assert f"{bought} is one HSM too many" in scene.walk.machines[1].run("status orders").out


@pytest.mark.parametrize("is_repair", [True, False])
def test_the_bought_hsm_is_too_many_once_the_failed_one_is_back(is_repair):
    with with_fault(is_dead, "plain") as scene:
        if is_repair:
            stop_repair_after_purchase(scene, scene.faulty)
        else:
            scene.change(f"hsm add orders --zone {ZONES[0]} --allow-degraded 'replacing {scene.faulty}'")
        assert "too many" not in scene.run("status orders -o json").out
        scene.cluster.set_dead(scene.faulty, is_dead=False)
        scene.cloud.timeline.sleep(HOUR)
        status = scene.run("status orders")
        assert f"it was added for {scene.faulty}, which is healthy now" in status.out
        transcript = follow(scene, status)
        assert states(scene) == [HsmState.ACTIVE] * 3, transcript


@pytest.mark.parametrize("minutes", [1, 10], ids=["during AWS's replacement", "after it"])
def test_an_addition_that_is_resumed_too_late_is_too_many(minutes):
    with with_fault(is_dead, "plain") as scene:
        scene.cloud.order_errors = [INTERNAL_FAILURE]
        scene.change(f"hsm add orders --zone {ZONES[1]} --allow-degraded 'replacing {scene.faulty}'")
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(minutes * MINUTE)
        scene.change(f"operation resume {next(iter(scene.cloud.open_operations))}")
        scene.cloud.timeline.sleep(HOUR)
        assert f"one HSM too many, and is billed: it was added for {scene.faulty}" in scene.run("status orders").out


def test_a_replacement_that_fails_after_its_repair_has_ended_is_repaired_like_any_hsm():
    with with_fault(is_dead, "plain") as scene:
        scene.change(scene.repair_line)
        replacement = list(scene.cluster.hsms)[-1]
        scene.cloud.timeline.sleep(HOUR)
        scene.cluster.set_dead(replacement, is_dead=True)
        scene.cloud.timeline.sleep(12 * MINUTE)
        assert f"next: hsmctl hsm replace {replacement} --repair" in scene.run("status orders").out
        scene.change(f"hsm replace {replacement} --repair --cluster orders")
        scene.cloud.timeline.sleep(2 * DAY)
        assert "2 warnings in 1 cluster" in scene.run("status orders").out


def add_during_hold(scene, zones):
    scene.run("sync check orders")
    scene.run("sync hold set orders --reason keys")
    assert scene.change("hsm add orders" + "".join(f" --zone {zone}" for zone in zones)).code == ExitCode.OK


def let_aws_copy_key(scene):
    scene.cluster.repair("kek-1")
    scene.cloud.timeline.sleep(HOUR)
    scene.run("sync check orders")
    scene.run("sync hold release orders --reason passed")


@pytest.mark.parametrize("added", [1, 2])
def test_hsms_that_were_added_for_a_missing_key_are_too_many_once_aws_has_copied_it(added):
    with with_fault(lacks_key, "plain") as scene:
        add_during_hold(scene, ZONES[:added])
        assert "too many" not in scene.run("status orders -o json").out
        let_aws_copy_key(scene)
        status = scene.run("status orders")
        assert "one HSM too many, and is billed: it was added while keys differed" in status.out
        transcript = follow(scene, status)
        assert states(scene) == [HsmState.ACTIVE] * 3, transcript


def test_an_hsm_for_a_missing_key_is_needed_while_keys_differ_although_aws_has_replaced_its_neighbor():
    with with_fault(lacks_key, "plain") as scene:
        add_during_hold(scene, ZONES[1:2])
        scene.cloud.begin_replacement(scene.cluster.cluster_id, list(scene.cluster.hsms)[1])
        scene.cloud.timeline.sleep(HOUR)
        assert "too many" not in scene.run("status orders -o json").out


def test_a_size_that_is_asked_for_during_a_hold_for_keys_is_wanted():
    with with_fault(lacks_key, "plain") as scene:
        scene.run("sync check orders")
        scene.run("sync hold set orders --reason keys")
        assert scene.change("cluster scale orders --to 4").code == ExitCode.OK
        let_aws_copy_key(scene)
        assert scene.run("status orders").code == ExitCode.OK


def test_an_hsm_that_has_taken_the_faulty_ones_place_is_never_too_many():
    with with_fault(lacks_key, "plain") as scene:
        add_during_hold(scene, ZONES[1:2])
        let_aws_copy_key(scene)
        assert scene.change(f"hsm remove {scene.faulty} --cluster orders").code == ExitCode.OK
        scene.cloud.add_hsm(scene.cluster.cluster_id, ZONES[0])
        scene.cloud.timeline.sleep(HOUR)
        assert "too many" not in scene.run("status orders -o json").out


def test_an_hsm_that_is_added_during_another_hold_is_wanted():
    with with_fault(lambda _: None, "plain") as scene:
        add_during_hold(scene, ZONES[:1])
        scene.cloud.timeline.sleep(HOUR)
        assert "too many" not in scene.run("status orders -o json").out


def test_an_hsm_that_is_added_after_a_hold_for_keys_is_wanted():
    with with_fault(lacks_key, "plain") as scene:
        scene.run("sync check orders")
        scene.run("sync hold set orders --reason keys")
        let_aws_copy_key(scene)
        scene.change(f"hsm add orders --zone {ZONES[0]}")
        scene.cloud.timeline.sleep(HOUR)
        assert scene.run("status orders").code == ExitCode.OK


def test_an_hsm_can_be_added_although_the_holds_cannot_be_read():
    with with_fault(lacks_key, "busy team") as scene:
        scene.run("sync check orders")
        scene.run("sync hold set orders --reason keys")
        let_aws_copy_key(scene)
        scene.walk.bucket.down = True
        scene.run("team offline --reason outage")
        assert scene.change(f"hsm add orders --zone {ZONES[0]}").code == ExitCode.OK


def test_no_deletion_is_advised_for_an_hsm_that_is_back_with_a_last_copy():
    with with_fault(is_dead, "plain") as scene:
        stop_repair_after_purchase(scene, scene.faulty)
        last_listed_key(scene.cluster, scene.faulty)
        scene.cloud.timeline.sleep(HOUR)
        assert "too many" not in scene.run("status orders -o json").out


def test_both_hsms_are_left_over_if_aws_overtakes_two_repairs():
    with with_fault(is_dead, "plain") as scene:
        second = list(scene.cluster.hsms)[2]
        scene.cluster.set_dead(second, is_dead=True)
        scene.cloud.timeline.sleep(12 * MINUTE)
        for hsm_id in (scene.faulty, second):
            stop_repair_after_purchase(scene, hsm_id)
        assert len(states(scene)) == 5
        for hsm_id in (scene.faulty, second):
            scene.cloud.begin_replacement(scene.cluster.cluster_id, hsm_id)
        scene.cloud.timeline.sleep(30 * MINUTE)
        transcript = follow(scene, scene.run("status orders"))
        assert states(scene) == [HsmState.ACTIVE] * 3, transcript


@pytest.mark.parametrize(("reason", "size"), [("replacing {}", 3), ("more load", 4)])
def test_an_hsm_that_was_added_for_the_failed_one_is_left_over_but_no_repair_deletes_it(reason, size):
    with with_fault(is_dead, "plain") as scene:
        scene.change(f"hsm add orders --zone {ZONES[0]} --allow-degraded '{reason.format(scene.faulty)}'")
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(30 * MINUTE)
        scene.change(scene.repair_line)
        assert len(states(scene)) == 4
        transcript = follow(scene, scene.run("status orders"))
        assert states(scene) == [HsmState.ACTIVE] * size, transcript


def test_a_colleagues_later_hsm_is_not_taken_for_an_order_that_got_no_answer():
    with with_fault(is_dead, "plain") as scene:
        run_change(scene, scene.repair_line, Mishaps(lost=True))
        scene.run(f"operation abandon {next(iter(scene.cloud.open_operations))} --reason x")
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(3 * HOUR)
        scene.run("status orders")
        scene.cloud.add_hsm(scene.cluster.cluster_id, ZONES[0])
        scene.cloud.timeline.sleep(30 * MINUTE)
        assert "too many" not in scene.run("status orders").out


def test_the_repairs_hsm_stays_if_a_colleague_removes_another_meanwhile():
    with with_fault(is_dead, "key store") as scene:
        bought = stop_repair_after_purchase(scene, scene.faulty)
        let_aws_replace(scene)
        other = list(scene.cluster.hsms)[2]
        scene.cloud.timeline.later(2 * MINUTE, lambda: scene.cloud.start_deletion(scene.cluster.cluster_id, other))
        assert f"{bought} is still needed" in scene.change(scene.repair_line).err


def test_the_successor_of_another_hsm_does_not_stand_for_a_new_hsm_that_has_failed():
    def maintain_and_fail(scene):
        scene.cloud.begin_replacement(scene.cluster.cluster_id, list(scene.cluster.hsms)[2])
        scene.cloud.timeline.sleep(10 * MINUTE)
        scene.cluster.set_dead(list(scene.cluster.hsms)[-2], is_dead=True)
        scene.cloud.timeline.sleep(20 * MINUTE)

    with with_fault(is_dead, "plain") as scene:
        when_bought(scene, maintain_and_fail)
        assert "the new HSM has failed" in scene.change(scene.repair_line).err
        assert scene.faulty in scene.cluster.hsms


def test_the_deletion_of_the_repairs_hsm_says_what_cannot_be_checked():
    with with_fault(is_dead, "key store") as scene:
        when_bought(scene, let_aws_replace)
        ran = scene.change(scene.repair_line)
        assert "the keys of kmsuser were not listed" in ran.err.partition("    AWS has replaced ")[2]


def test_an_operation_whose_plan_did_not_name_the_ending_only_prints_the_removal():
    with with_fault(is_dead, "plain") as scene:
        when_bought(scene, kill)
        scene.change(scene.repair_line)
        journal = scene.machine.folder / "journal.jsonl"
        as_0_7_0_stored_it = journal.read_text().replace("may_delete_own", "x").replace('"interface"', '"y"')
        journal.write_text(as_0_7_0_stored_it)
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(30 * MINUTE)
        ran = scene.change(f"operation resume {next(iter(scene.cloud.open_operations))}")
        assert ran.code == ExitCode.PARTIAL
        assert "hsmctl hsm remove " in ran.err
        assert len(states(scene)) == 4


def test_an_az_that_refuses_is_no_dead_end():
    with with_fault(is_dead, "plain") as scene:
        scene.cloud.refusing_zones = {ZONES[0]}
        ran = scene.change(scene.repair_line)
        assert "trying again" in ran.err
        assert f"to add it in {ZONES[1]} instead" in ran.err
        transcript = follow(scene, ran)
        assert scene.faulty not in scene.cluster.hsms, transcript
        assert states(scene) == [HsmState.ACTIVE] * 3, transcript


@pytest.mark.parametrize(("reading", "tries"), [(Reading.FULL_QUOTA, 1), (Reading.REFUSED_CHANGES, 4)])
def test_if_aws_refuses_everything_the_advice_is_to_wait_for_it(reading, tries):
    with with_fault(is_dead, "plain") as scene:
        scene.cloud.readings = {reading}
        *_, last_try = [scene.change(scene.repair_line) for _ in range(tries)]
        assert f"wait until AWS has replaced {scene.faulty}" in last_try.err
        assert f"Wait until AWS has replaced {scene.faulty}" in scene.run("status orders").out
        scene.cloud.timeline.sleep(2 * HOUR)
        assert "--repair" in scene.run("status orders").out


def test_a_degraded_cluster_is_repaired():
    with with_fault(is_dead, "plain") as scene:
        scene.cloud.readings = {Reading.DEGRADED_CLUSTER}
        assert "is kept beside its replacement" in scene.change(scene.repair_line).err
        scene.cloud.timeline.sleep(HOUR)
        assert "1 warning in 1 cluster" in scene.run("status orders").out


def test_the_advised_wait_outlasts_a_degraded_cluster():
    with with_fault(is_dead, "plain") as scene:
        scene.cloud.readings = {Reading.DEGRADED_CLUSTER}
        let_aws_replace(scene)
        assert "hsmctl hsm wait" in scene.run("status orders").out
        assert scene.run("hsm wait orders").code == 0


def test_the_advice_says_whether_waiting_is_enough():
    with with_fault(is_dead, "plain") as scene:
        advice = scene.run("status orders").out
        assert "You can also wait for AWS's replacement, which keeps the address: 2 HSMs still work" in advice
        scene.cluster.set_dead(list(scene.cluster.hsms)[1], is_dead=True)
        scene.cloud.timeline.sleep(10 * MINUTE)
        assert "only 1 HSM still works" in scene.run("status orders").out


def test_a_last_copy_is_urgent_and_may_be_lost_once_aws_has_replaced_its_hsm():
    def has_only_copy(scene):
        scene.cluster.lose("kek-2", scene.cluster.hsms.keys() - {scene.faulty})

    with with_fault(has_only_copy, "plain") as scene:
        scene.run("sync check orders --via each-hsm")
        is_dead(scene)
        scene.cloud.timeline.sleep(10 * MINUTE)
        assert "No hold stops AWS" in scene.run("status orders").out
        let_aws_replace(scene)
        scene.cloud.timeline.sleep(20 * MINUTE)
        status = " ".join(scene.run("status orders").out.split())
        assert "Key kek-2 may be lost" in status
        assert "backups that may have it: backup-" in status

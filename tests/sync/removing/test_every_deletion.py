"""Every command that deletes an HSM, and the advice, agree on whether a last copy is at risk."""

import re
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace

import pytest
from support.model.faulty_hsm import SETTINGS, FaultyScene
from support.model.last_copies import (
    AT_RISK,
    PAUSE,
    SAFE,
    falls_silent,
    gets_new_key,
    hides_logs,
    is_checked,
    is_dead,
    lacks,
    others_delete,
    playing,
    waits,
)
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.walk import walking

from hsmctl.app.root import root
from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

pytestmark = pytest.mark.extended

SMALL = "--allow-outage test --allow-single-az test"
DELETIONS = {
    "hsm remove": "hsm remove {faulty}",
    "hsm remove all": f"hsm remove {{faulty}} {{others}} {SMALL}",
    "hsm replace": "hsm replace {faulty}",
    "hsm replace --repair": "hsm replace {faulty} --repair --wait-for-copy 0s",
    "cluster scale": f"cluster scale orders --to 1 {SMALL}",
    "cluster scale to 0": f"cluster scale orders --to 0 {SMALL}",
}
UNEQUAL = "--allow-unequal test"
RISK = re.compile("may hold the last copy|would destroy")


def delete(scene, command, options=""):
    others = " ".join(hsm_id for hsm_id in scene.cluster.hsms if hsm_id != scene.faulty)
    line = DELETIONS[command].format(faulty=scene.faulty, others=others)
    return scene.run(f"{line} {options} --confirm 4d5e6f")


def names_risk(ran):
    return bool(RISK.search(" ".join((ran.out + ran.err).split())))


def test_these_are_all_verbs_that_can_give_up_a_last_copy():
    verbs = set()
    for noun_name in root.list_commands(None):
        noun = root.get_command(None, noun_name)
        for verb_name in noun.list_commands(None) if hasattr(noun, "list_commands") else ():
            verb = noun.get_command(None, verb_name)
            if verb.name == verb_name and any("--allow-last-copy" in option.opts for option in verb.params):
                verbs.add(f"{noun.name} {verb_name}")
    assert verbs - {"operation resume"} == {" ".join(line.split()[:2]) for line in DELETIONS.values()}


@pytest.mark.sample(law=10, cases=["it is behind-hsm re*", "a deletion explains only one-hsm remove"])
@pytest.mark.parametrize("command", DELETIONS)
@pytest.mark.parametrize("scene_name", AT_RISK)
def test_no_command_loses_a_last_copy(scene_name, command):
    with playing(*AT_RISK[scene_name]) as scene:
        last_copies = {*scene.cluster.last_copies(scene.faulty)} | scene.cluster.hsms[scene.faulty].users.keys() & {
            "cu_new"
        }
        assert last_copies
        for options in ("", UNEQUAL):
            ran = delete(scene, command, options)
            # Scaling chooses its HSMs, and may keep this one or restore the cluster from its backup.
            if command.startswith("cluster scale") and not re.search(rf"1 delete {scene.faulty}", ran.out + ran.err):
                kept_hsms = scene.cluster.hsms or dict(list(scene.cluster.former_hsms.items())[-1:])
                assert scene.faulty in kept_hsms
                if ran.code == ExitCode.OK:
                    break
                continue
            may_keep = "--repair" in command and has_failed(scene)
            assert ran.code == ExitCode.CONFLICT or (may_keep and ran.code == ExitCode.PARTIAL), ran.err
            assert names_risk(ran), ran.out + ran.err
            assert scene.faulty in scene.cluster.hsms


@pytest.mark.parametrize("scene_name", AT_RISK)
def test_once_a_removal_was_refused_the_advice_deletes_no_failed_hsm(scene_name):
    with playing(*AT_RISK[scene_name]) as scene:
        delete(scene, "hsm remove", UNEQUAL)
        for line in ("sync check orders", "status orders"):
            for advice in re.findall(r"next: hsmctl (hsm re.*)", scene.run(line).out):
                scene.run(f"{advice} --confirm 4d5e6f")
        assert scene.faulty in scene.cluster.hsms


def advice_of(scene, line="status orders"):
    return " ".join(scene.run(line).out.split())


def let_aws_replace(scene):
    scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)
    waits(HOUR)(scene)


def has_failed(scene):
    return scene.faulty in scene.cloud.failed_ids(scene.cluster.cluster_id)


@pytest.mark.sample(law=10, cases=["it has a key of KMS and is dead-status*", "it is silent-status*"])
@pytest.mark.parametrize("line", ["status orders", "sync check orders"])
@pytest.mark.parametrize("scene_name", AT_RISK | SAFE)
def test_the_advice_and_the_preview_agree_and_a_risk_outlives_its_hsm(scene_name, line):
    with playing(*(AT_RISK | SAFE)[scene_name]) as scene:
        advice = advice_of(scene, line)
        is_reported = bool(RISK.search(advice))
        if is_reported:
            assert "You can also wait" not in advice
            assert "--repair" not in advice
        if has_failed(scene):  # a working HSM has no preview: its plan lists the keys, and then refuses
            assert "hsmctl hsm add" in advice or "--repair" in advice
            assert is_reported == names_risk(delete(scene, "hsm replace --repair", "--dry-run")), advice
        else:
            is_reported = names_risk(delete(scene, "hsm replace --repair", "--dry-run"))
        let_aws_replace(scene)
        if is_reported:
            later = advice_of(scene)
            assert "may be lost" in later or any(f" {name} " in later for name in scene.lost_items), later


@pytest.mark.parametrize("scene_name", SAFE)
def test_a_harmless_hsm_leaves_no_problem_behind(scene_name):
    with playing(*SAFE[scene_name]) as scene:
        for line in ("status orders", "sync check orders"):
            scene.run(line)
        let_aws_replace(scene)
        assert scene.run("sync check orders").code == ExitCode.OK
        assert scene.run("status orders").code == ExitCode.OK


@pytest.mark.parametrize("command", ["hsm remove", "hsm replace", "hsm replace --repair", "cluster scale to 0"])
@pytest.mark.parametrize("scene_name", SAFE)
def test_only_a_lack_of_proof_keeps_an_hsm_without_a_last_copy(scene_name, command):
    with playing(*SAFE[scene_name]) as scene:
        options = "" if "--repair" in command else UNEQUAL
        if has_failed(scene):
            kept = delete(scene, command, options)
            assert kept.code == (ExitCode.PARTIAL if "--repair" in command else ExitCode.CONFLICT)
            assert f": {scene.faulty} has failed, and its keys were not listed" in kept.err.rpartition("hsmctl: ")[2]
            options += " --allow-last-copy test"
        ran = delete(scene, command, options)
        assert ran.code == ExitCode.OK, ran.out + ran.err
        assert scene.faulty not in scene.cluster.hsms


@pytest.mark.parametrize("scene_name", SAFE)
def test_the_advice_repairs_an_hsm_without_a_last_copy(scene_name):
    with playing(*SAFE[scene_name]) as scene:
        scene.run("sync check orders")
        assert f"next: hsmctl hsm replace {scene.faulty} --repair" in scene.run("status orders").out


def test_a_deletion_that_no_log_shows_explains_nothing():
    with playing("plain", is_checked, falls_silent, others_delete("kek-2"), hides_logs) as scene:
        assert names_risk(delete(scene, "hsm replace --repair"))


def test_a_surplus_that_was_noted_before_the_log_showed_the_deletion_is_explained_later():
    with playing("plain", is_checked, falls_silent, others_delete("kek-2"), hides_logs) as scene:
        delete(scene, "hsm remove")
        scene.cloud.obstacles.clear()
        assert "is billed: " + f"{scene.faulty} has failed, and" in delete(scene, "hsm replace --repair").err


def test_a_deletion_explains_nothing_while_a_working_hsm_is_not_reached():
    def cut_off_another(scene):
        *_, hsm = scene.cluster.hsms.values()
        hsm.is_cut_off = True

    with playing("plain", is_checked, falls_silent, others_delete("kek-2"), cut_off_another) as scene:
        assert names_risk(delete(scene, "hsm remove", UNEQUAL))


@pytest.mark.parametrize("command", ["hsm remove", "hsm replace --repair"])
def test_the_plan_names_the_newest_backup_from_before_the_failure(command):
    with playing("plain", waits(DAY), PAUSE) as scene:
        earlier = max(scene.cloud.backups(scene.cluster.cluster_id), key=lambda backup: backup.created)
        is_dead(scene)
        waits(2 * DAY)(scene)
        plan = " ".join(delete(scene, command, f"{UNEQUAL} --dry-run").out.split())
        assert f"The newest backup from before the failure is {earlier.backup_id}" in plan


def others_die(scene):
    for hsm_id in scene.cluster.hsms.keys() - {scene.faulty}:
        scene.cluster.set_dead(hsm_id, is_dead=True)


def test_a_cluster_that_is_left_with_failed_hsms_has_lost_its_keys():
    with playing("plain", others_die) as scene:
        refused = delete(scene, "hsm remove", f"{UNEQUAL} {SMALL}")
        assert "no working HSM would be left" in refused.err
        assert "wait until AWS" not in refused.err


def others_are_deleted(scene):
    for hsm_id in scene.cluster.hsms.keys() - {scene.faulty}:
        scene.cloud.start_deletion(scene.cluster.cluster_id, hsm_id)


@pytest.mark.parametrize("command", ["hsm remove all", "cluster scale to 0"])
@pytest.mark.parametrize("others", [others_die, others_are_deleted])
def test_a_dead_hsm_parks_no_cluster(others, command):
    with playing("plain", others, waits(DAY), is_dead) as scene:
        refused = delete(scene, command, UNEQUAL)
        assert "no working HSM would be left" in refused.err
        assert "restores them" not in refused.out + refused.err
        assert delete(scene, command, f"{UNEQUAL} --allow-last-copy test").code == ExitCode.OK


def test_a_replacement_waits_for_no_counts_of_a_dead_hsm():
    with playing("plain", others_are_deleted, waits(DAY), is_dead, waits(HOUR)) as scene:
        assert delete(scene, "hsm replace", f"{UNEQUAL} {SMALL} --allow-last-copy test").code == ExitCode.OK


def test_a_dead_only_hsm_stays_if_its_replacement_counts_fewer_keys():
    with playing("plain", others_are_deleted, waits(DAY), PAUSE) as scene:
        scene.cluster.backed_up_hsm = deepcopy(scene.cluster.hsms[scene.faulty])
        for event in (gets_new_key, PAUSE, is_dead, waits(HOUR)):
            event(scene)
        assert "would destroy 1 key" in delete(scene, "hsm replace", f"{UNEQUAL} {SMALL} --allow-last-copy test").err


def test_a_surplus_counts_although_cloudwatch_answers_only_the_check():
    with playing(*AT_RISK["it has an unlisted key and works"]) as scene:
        cloudwatch = scene.machine.hsmctl().use(AwsMetrics)
        read = cloudwatch.samples

        def throttle_key_counts(cluster_id, hsm_ids, metric, span):
            if metric == KEY_METRIC:
                raise Unreachable("cloudwatch:GetMetricData", "rate exceeded")
            return read(cluster_id, hsm_ids, metric, span)

        cloudwatch.samples = throttle_key_counts  # the check itself reads with `samples_across`
        assert "would destroy 1 key" in delete(scene, "hsm remove", UNEQUAL).err


def test_parking_stops_if_its_last_hsm_dies_on_the_way():
    with playing("plain") as scene:
        *_, second_id, last_id = scene.cluster.hsms

        def kill_last(_, hsm_id):
            if hsm_id == second_id:
                scene.cluster.set_dead(last_id, is_dead=True)

        scene.cloud.before_deletion = kill_last
        assert "no working HSM would be left" in delete(scene, "hsm remove all").err


def test_a_parking_whose_last_hsm_fails_ends_by_waiting_for_aws():
    with playing("plain") as scene:
        *_, second_id, last_id = scene.cluster.hsms

        def kill_last(_, hsm_id):
            if hsm_id == second_id:
                scene.cluster.set_dead(last_id, is_dead=True)

        scene.cloud.before_deletion = kill_last
        stopped = delete(scene, "cluster scale to 0")
        assert "wait until AWS has replaced it, and then continue" in stopped.err
        scene.cloud.begin_replacement(scene.cluster.cluster_id, last_id)
        waits(HOUR)(scene)
        (resume,) = re.findall(r"to continue: hsmctl (operation resume \w+)", stopped.err)
        assert scene.run(f"{resume} --confirm 4d5e6f").code == ExitCode.OK
        assert not scene.cluster.hsms


def test_the_last_hsm_of_a_parking_is_searched_if_another_has_joined():
    with playing("plain") as scene:
        *_, last_id = scene.cluster.hsms

        def die_before_last_deletion(kind, fields):
            if kind == "step-done" and fields["number"] == 4:
                scene.cloud.mishaps.dies = 1

        scene.cloud.after_record = die_before_last_deletion
        delete(scene, "hsm remove all", UNEQUAL)
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(DAY)(scene)
        scene.cluster.create_key(last_id, "cu_ops")
        PAUSE(scene)
        (operation_id,) = scene.cloud.open_operations
        assert names_risk(scene.run(f"operation resume {operation_id} {UNEQUAL} --confirm 4d5e6f"))


def test_a_replacement_that_fails_while_each_hsm_is_read_does_not_stay():
    with playing("plain", lacks("kek-1"), waits(DAY)) as scene:
        old_ids = {*scene.cluster.hsms}
        copies = scene.cluster.copies

        def fail_when_read_alone(name, among=None):
            if among is not None and len(among) == 1 and not old_ids.issuperset(among):
                scene.cloud.set_state(scene.cluster.cluster_id, *among, HsmState.DEGRADED)
            return copies(name, among)

        scene.cluster.copies = fail_when_read_alone
        assert "the new HSM has failed" in delete(scene, "hsm replace --repair").err


@pytest.mark.parametrize("seed", [1, 9])
def test_a_replacement_on_a_busy_cluster_waits_until_the_new_hsm_has_enough_counts(seed):
    with walking(replace(SETTINGS["key store"], seed=seed, changes_an_hour=600)) as walk:
        scene = FaultyScene(walk)
        scene.cloud.before_deletion = lambda *_: None
        waits(2 * HOUR)(scene)
        ran = delete(scene, "hsm replace")
        assert ran.code == ExitCode.OK, ran.err


@contextmanager
def just_enlarged(seed, own_keys):
    """A busy cluster whose new HSM has only a few counts."""
    with walking(replace(SETTINGS["key store"], seed=seed, changes_an_hour=600)) as walk:
        scene = FaultyScene(walk)
        scene.cloud.before_deletion = lambda *_: None
        for event in (waits(HOUR), *[gets_new_key] * own_keys, waits(30 * MINUTE)):
            event(scene)
        scene.run("hsm add orders --zone eu-central-1a")
        waits(3 * MINUTE)(scene)
        yield scene


def test_the_few_counts_of_a_new_hsm_hide_no_surplus():
    with just_enlarged(1, own_keys=12) as scene:
        assert names_risk(delete(scene, "hsm remove", UNEQUAL))


@pytest.mark.parametrize("seed", [1, 2])
def test_the_few_counts_of_a_new_hsm_do_not_keep_a_healthy_one(seed):
    with just_enlarged(seed, own_keys=0) as scene:
        removed = delete(scene, "hsm remove")
        assert removed.code == ExitCode.OK, removed.err


def test_without_a_password_a_silent_hsm_stays_although_it_has_missed_no_key():
    with playing("plain", falls_silent) as scene:
        scene.machine.context = replace(scene.machine.context, user="", crypto_users=(), password=None)
        assert delete(scene, "hsm remove").code == ExitCode.CONFLICT


def test_an_hsm_that_aws_could_not_create_does_not_keep_the_cluster_from_being_restored():
    with playing("plain", others_are_deleted, waits(DAY)) as scene:
        cluster_id = scene.cluster.cluster_id
        scene.cloud.full_zones = {"eu-central-1b"}
        scene.run("hsm add orders --zone eu-central-1b")
        assert len(scene.cloud.states(cluster_id)) == 2
        assert delete(scene, "hsm remove", SMALL).code == ExitCode.OK


def test_a_dead_hsm_is_not_among_the_three_that_keeping_an_address_needs():
    with playing("plain", is_dead) as scene:
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1b")
        waits(DAY)(scene)
        *_, new_id = scene.cluster.hsms
        assert "only 2 ACTIVE HSMs would remain" in scene.run(f"hsm replace {new_id} --keep-ip --dry-run").err


@pytest.mark.parametrize("size", [1, 2])
def test_scaling_down_takes_the_failed_hsm_first(size):
    def add_to_its_zone(scene):
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(DAY)(scene)
        *_, scene.faulty = scene.cluster.hsms

    for events in ((is_dead,), (add_to_its_zone, is_dead)):
        with playing("plain", *events) as scene:
            scene.run(f"cluster scale orders --to {size} {UNEQUAL} {SMALL} --allow-last-copy test --confirm 4d5e6f")
            assert len(scene.cluster.hsms) == size
            assert scene.faulty not in scene.cluster.hsms


@pytest.mark.parametrize(("options", "problem"), [("", "would remain"), ("--allow-outage test", "only 1 AZ")])
def test_a_dead_hsm_does_not_count_as_one_that_stays(options, problem):
    with playing("plain", is_dead) as scene:
        *_, working_id = scene.cluster.hsms
        assert problem in scene.run(f"hsm remove {working_id} {UNEQUAL} {options} --confirm 4d5e6f").err

"""A surplus that was reported is an open problem, which outlives its HSM."""

import re
from dataclasses import replace

import pytest
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded, is_mute
from support.model.last_copies import (
    PAUSE,
    UNLISTED_KEYS,
    alone_has,
    falls_silent,
    gets_new_key,
    gets_new_user,
    is_checked,
    is_planned,
    lacks,
    loses_its_counts,
    others_get_new_key,
    playing,
    waits,
)
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import OWNERS
from support.model.walk import Setting, Step, violation, walking

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

CONFIRM = "--confirm 4d5e6f"
HAS_SURPLUS = ("unlisted user", gets_new_key, waits(HOUR))


def status(scene):
    return " ".join(scene.run("status orders").out.split())


def is_replaced(scene):
    scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)
    waits(HOUR)(scene)


@pytest.mark.parametrize("end", [PAUSE, is_degraded, is_dead])
@pytest.mark.parametrize(("event", "what"), [(gets_new_key, "A key"), (gets_new_user, "A user")])
def test_what_status_has_counted_may_be_lost_with_the_hsm(event, what, end):
    with playing("unlisted user", event, waits(HOUR), end) as scene:
        status(scene)
        is_replaced(scene)
        assert f"{what} may be lost: {scene.faulty} counted more" in status(scene)


def test_a_plain_status_remembers_the_surplus_of_an_hsm_that_has_gone_mute():
    with playing("plain", is_checked, gets_new_key, waits(4 * MINUTE), is_mute, waits(30 * MINUTE)) as scene:
        status(scene)
        is_replaced(scene)
        assert f"A key may be lost: {scene.faulty} counted more" in status(scene)


@pytest.mark.parametrize("checks", [[], [Step("check_host", 535, machine=1)]], ids=["no check", "a check without keys"])
def test_equal_totals_are_not_called_a_surplus_because_of_a_key_that_was_copied_unseen(checks):
    setting = Setting(
        seed=10,
        reads_each_hsm=True,
        is_late=True,
        changes_an_hour=12,
        owners=(OWNERS, OWNERS),
        minutes_ahead=(0, 4),
        has_unlisted_owner=True,
    )
    steps = [
        Step("wait_minutes", 308),
        Step("lose_key", 615, machine=1),
        Step("remove_hsm", 327, machine=1),
        Step("repair_cluster", 414),
        Step("lose_user", 890),
        Step("wait_minutes", 170),
        Step("remove_hsm", 410, machine=1),
        *checks,
        Step("replace_hsm_outside", 303),
    ]
    assert violation(setting, steps, monitors_every=40) == ""


def is_planned_for_removal(scene):
    scene.run(f"hsm remove {scene.faulty} --dry-run")


GETS_LAST_COPY = (gets_new_key, waits(HOUR))


@pytest.mark.parametrize(
    "events",
    [
        pytest.param((*GETS_LAST_COPY, is_checked), id="a new listing"),
        pytest.param((*GETS_LAST_COPY, is_checked, status), id="a status after that listing"),
        pytest.param((*GETS_LAST_COPY, *GETS_LAST_COPY, status), id="a higher total"),
    ],
)
def test_a_surplus_is_counted_on_an_hsm_that_was_only_out_of_step(events):
    with playing("unlisted user", lacks("kek-1"), waits(HOUR), is_planned_for_removal, *events, is_replaced) as scene:
        assert f"A key may be lost: {scene.faulty} counted more" in status(scene)


def test_the_printed_dismissal_ends_it():
    with playing(*HAS_SURPLUS, is_dead, status, is_replaced) as scene:
        assert scene.run("sync check orders").code == ExitCode.NO
        (dismissal,) = re.findall("hsmctl (sync dismiss .*)", scene.run("status orders").out)
        assert scene.run(dismissal).code == ExitCode.OK
        findings = scene.run("sync check orders -o json").document["data"]["findings"]
        assert [finding["cause"] for finding in findings] == ["not listed"]
        assert scene.run("status orders").code == ExitCode.OK


def test_no_backup_from_after_its_death_is_named():
    with playing(*HAS_SURPLUS, waits(DAY), PAUSE) as scene:
        earlier = max(scene.cloud.backups(scene.cluster.cluster_id), key=lambda backup: backup.created)
        for event in (is_dead, waits(2 * DAY), status, is_replaced):
            event(scene)
        assert f"(backups that may have it: {earlier.backup_id}" in status(scene)


def test_equal_counts_end_it_while_the_hsm_works():
    with playing(*HAS_SURPLUS, status) as scene:
        (label,) = scene.cluster.last_copies(scene.faulty)
        scene.cluster.repair(label)
        for event in (PAUSE, status, is_replaced):
            event(scene)
        assert scene.run("status orders").code == ExitCode.OK


def heals(scene):
    for name in (*scene.cluster.last_copies(scene.faulty), "cu_new"):
        scene.cluster.repair(name)
    PAUSE(scene)


def recovers(scene):
    scene.cluster.set_dead(scene.faulty, is_dead=False)
    PAUSE(scene)


def others_get_key_of_kms(scene):
    _, second, third = scene.cluster.hsms
    label = scene.cluster.create_key(second, scene.cluster.key_makers[-1])
    scene.cluster.hsms[third].keys[label] = scene.cluster.hsms[second].keys[label]
    scene.cluster.record(third)


@pytest.mark.parametrize(
    "events", [(recovers, heals), (others_get_key_of_kms, PAUSE, recovers)], ids=["copied", "outgrown"]
)
def test_equal_counts_after_a_recovery_show_neither_a_loss_nor_a_copy(events):
    with playing("key store", gets_new_key, PAUSE, is_dead, PAUSE, status, *events, waits(DAY), is_checked) as scene:
        refused = scene.run(f"hsm replace {scene.faulty} --dry-run")
        assert refused.code == ExitCode.CONFLICT
        assert "would destroy" not in refused.out
        assert "--allow-last-copy" in refused.out
        assert scene.run(f"hsm replace {scene.faulty} --allow-last-copy known {CONFIRM}").code == ExitCode.OK


def test_waiting_is_not_called_enough_for_a_dead_hsm_without_counts():
    with playing("plain", gets_new_user, PAUSE, is_dead, loses_its_counts, PAUSE) as scene:
        advice = status(scene)
        assert "You can also wait" not in advice
        assert "the counts do not show whether a key or user would be lost" in advice


def all_are_replaced(scene):
    scene.cloud.maintain(scene.cluster.cluster_id)
    waits(3 * HOUR)(scene)


def others_are_replaced(scene):
    for hsm_id in list(scene.cluster.hsms)[1:]:
        scene.cloud.begin_replacement(scene.cluster.cluster_id, hsm_id)
    waits(HOUR)(scene)


@pytest.mark.parametrize("check", ["status orders", "sync check orders", "sync check orders --via each-hsm"])
@pytest.mark.parametrize(
    "events",
    [
        pytest.param((is_replaced,), id="at once"),
        pytest.param((waits(3 * DAY), is_replaced, waits(20 * DAY)), id="weeks ago"),
        pytest.param((is_dead, waits(2 * DAY), is_replaced), id="after its death"),
        pytest.param((all_are_replaced,), id="in a maintenance"),
        pytest.param((others_are_replaced, all_are_replaced, all_are_replaced), id="beside HSMs that were never seen"),
    ],
)
def test_a_surplus_that_has_healed_unseen_is_no_loss(events, check):
    with playing(*HAS_SURPLUS, status, heals, *events) as scene:
        assert "may be lost" not in scene.run(check).out


def test_that_end_is_stored():
    with playing(*HAS_SURPLUS, status, heals, is_replaced, status) as scene:
        scene.cloud.obstacles.add("metrics denied")
        assert "may be lost" not in status(scene)


def denies_metrics(scene):
    scene.cloud.obstacles.add("metrics denied")


def is_unhealthy(scene):
    """It still reports its counts."""
    scene.cluster.hsms[scene.faulty].is_unhealthy = True


@pytest.mark.parametrize(
    "events",
    [
        pytest.param((heals, is_replaced, denies_metrics), id="CloudWatch cannot be read"),
        pytest.param((heals, gets_new_key, waits(HOUR), is_replaced), id="it has a new surplus"),
        pytest.param((heals, gets_new_user, waits(HOUR), is_replaced), id="it has a user more"),
        pytest.param((is_dead, PAUSE, others_get_new_key, PAUSE, is_replaced), id="the others outgrow a dead one"),
        pytest.param((is_unhealthy, others_get_new_key, waits(HOUR), is_replaced), id="they outgrow an unhealthy one"),
        pytest.param((is_degraded, status, others_get_new_key, waits(HOUR), is_replaced), id="or a DEGRADED one"),
    ],
)
def test_a_surplus_stays_unless_the_last_counts_of_the_working_hsm_are_equal(events):
    with playing(*HAS_SURPLUS, status, *events) as scene:
        assert "A key may be lost" in status(scene)


def test_totals_that_a_missing_key_has_made_equal_end_no_surplus():
    events = (gets_new_key, lacks("kek-1"), waits(HOUR), is_checked, is_planned, is_replaced, is_checked)
    with playing("key store", *events) as scene:
        assert "A key may be lost" in status(scene)


def test_equal_counts_do_not_end_it_on_a_failed_hsm():
    with playing(*HAS_SURPLUS, falls_silent, status, others_get_new_key, waits(2 * HOUR), status, is_replaced) as scene:
        assert "A key may be lost" in status(scene)


def test_a_surplus_that_the_others_have_outgrown_unseen_was_still_counted():
    with playing("plain", gets_new_key, falls_silent, PAUSE, others_get_new_key, waits(20 * MINUTE)) as scene:
        is_planned_for_removal(scene)
        is_replaced(scene)
        assert f"A key may be lost: {scene.faulty} counted more" in status(scene)


def test_a_surplus_that_only_a_plan_has_reported_counts_too():
    with playing("unlisted user", gets_new_key) as scene:
        scene.run("cluster scale orders --to 1 --dry-run")
        scene.run(f"hsm remove {scene.faulty} --dry-run")
        is_replaced(scene)
        assert "A key may be lost" in status(scene)


def test_a_loss_that_the_operator_has_accepted_is_not_reported_again():
    with playing(*HAS_SURPLUS, status) as scene:
        removal = scene.run(f"hsm remove {scene.faulty} --allow-unequal test --allow-last-copy test {CONFIRM}")
        assert removal.code == ExitCode.OK
        assert "may be lost" not in status(scene)


def test_a_repair_does_not_end_it_if_somebody_else_has_deleted_the_hsm():
    def delete_after_creation(kind, fields):
        if (kind, fields.get("number")) == ("step-done", 2):
            scene.cloud.start_deletion(scene.cluster.cluster_id, scene.faulty)
            waits(10 * MINUTE)(scene)

    with playing(*HAS_SURPLUS, is_dead, status) as scene:
        scene.cloud.after_record = delete_after_creation
        scene.run(f"{scene.repair_line} {CONFIRM}")
        assert "A key may be lost" in status(scene)


def test_a_listed_key_is_reported_once():
    with playing("plain", alone_has("kek-2"), waits(HOUR), status) as scene:
        scene.run("sync check orders")
        is_replaced(scene)
        assert status(scene).count("may be lost") == 1


def test_a_copy_in_progress_is_no_surplus():
    with playing("unlisted user", gets_new_key, status, is_replaced) as scene:
        assert "may be lost" not in status(scene)


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("end", [is_dead, is_degraded])
def test_the_lag_of_a_busy_cluster_is_no_surplus(seed, end):
    with walking(replace(SETTINGS["key store"], seed=seed, changes_an_hour=600)) as walk:
        scene = FaultyScene(walk)
        for event in (waits(20 * MINUTE), waits(20 * MINUTE), end, *[waits(3 * MINUTE), status] * 4, is_replaced):
            event(scene)
        assert "may be lost" not in status(scene)


def test_unread_counts_end_nothing():
    with playing(*HAS_SURPLUS, is_degraded, status) as scene:
        scene.cloud.obstacles.add("metrics denied")
        assert "may hold the last copy" in status(scene)
        scene.cloud.obstacles.clear()
        is_replaced(scene)
        assert "A key may be lost" in status(scene)


def test_waiting_is_not_called_enough_while_the_counts_are_unread():
    with playing("plain", is_degraded) as scene:
        scene.cloud.obstacles.add("metrics denied")
        assert "the counts do not show whether a key or user would be lost" in status(scene)


@pytest.mark.parametrize("end", [PAUSE, is_dead])
def test_counts_of_7_7_and_6_keep_an_hsm_with_7(end):
    with playing("unlisted user", lacks(UNLISTED_KEYS[0]), waits(HOUR)) as scene:
        _, scene.faulty, _ = scene.cluster.hsms
        for event in (end, waits(HOUR)):
            event(scene)
        removal = scene.run(f"hsm remove {scene.faulty} --allow-unequal test --dry-run")
        assert "than an HSM that remains" in removal.out


def test_status_leads_to_the_repair_of_a_mute_hsm():
    with playing("plain", is_mute, waits(HOUR)) as scene:
        assert "hsmctl sync check" in status(scene)
        assert f"hsm replace {scene.faulty} --repair" in scene.run("sync check orders").out
        assert f"hsm replace {scene.faulty} --repair" in status(scene)
        assert scene.run(f"{scene.repair_line} {CONFIRM}").code == ExitCode.PARTIAL
        waits(HOUR)(scene)
        assert "1 warning in 1 cluster" in status(scene)


@pytest.mark.parametrize("end", [is_dead, is_degraded])
def test_status_forgets_the_hsm_that_a_check_has_missed_once_aws_has_replaced_it(end):
    with playing("plain", end) as scene:
        scene.run("sync check orders")
        is_replaced(scene)
        assert scene.faulty not in status(scene)

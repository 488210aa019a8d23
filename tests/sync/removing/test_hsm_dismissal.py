"""`sync dismiss HSM` accepts the loss of keys that cannot be listed: once, and only for the faults that it names."""

from dataclasses import replace

import pytest
from support.model.faulty_hsm import is_dead, is_degraded, is_mute
from support.model.last_copies import (
    CONFIRM,
    HALF_HOUR,
    LACKED,
    PAUSE,
    SOLE,
    alone_has,
    dismiss,
    falls_silent,
    gets_new_key,
    has_no_host,
    is_checked,
    is_copied,
    lacks,
    others_delete,
    others_get_new_key,
    playing,
    remove,
    returns,
    waits,
)
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import USERS
from support.outcomes.shapes import SHAPES, site_of

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

UNEQUAL = "--allow-unequal test"


def repair(scene):
    return scene.run(f"{scene.repair_line} {CONFIRM}")


def is_dismissed(scene):
    dismissed = dismiss(scene)
    assert dismissed.code == ExitCode.OK, dismissed.err
    assert "the loss of any key that cannot be listed" in dismissed.err


def is_active(scene):
    scene.cloud.set_state(scene.cluster.cluster_id, scene.faulty, HsmState.ACTIVE)


FAULTS = {
    "a gap that has closed": ((lacks(LACKED), HALF_HOUR, is_copied, HALF_HOUR), remove),
    "an absence": ((is_mute, PAUSE, others_get_new_key, HALF_HOUR, is_copied, returns, HALF_HOUR), remove),
    "a gap": ((lacks(LACKED), HALF_HOUR), lambda scene: remove(scene, UNEQUAL)),
    "a gap, and a repair": ((lacks(LACKED), HALF_HOUR), repair),
    "a listed key that is missing": ((lacks("kek-1"), HALF_HOUR, is_checked), repair),
    "a dead HSM": ((is_dead, PAUSE), repair),
    "a dead HSM that was behind": ((lacks(LACKED), HALF_HOUR, is_dead, HALF_HOUR), repair),
    "a DEGRADED HSM": ((is_degraded,), repair),
    "an HSM that may be dead": ((has_no_host, is_mute, HALF_HOUR), lambda scene: remove(scene, UNEQUAL)),
}


@pytest.mark.sample(law=10, cases=["a gap that has closed-0"])
@pytest.mark.parametrize("days", [0, 3])
@pytest.mark.parametrize("fault", FAULTS)
def test_one_dismissal_lifts_each_doubt_for_as_long_as_its_fault_lasts(fault, days):
    events, delete = FAULTS[fault]
    with playing("key store", *events) as scene:
        refused = delete(scene)
        assert scene.faulty in scene.cluster.hsms
        assert f"sync dismiss {scene.faulty}" in refused.err
        for event in (is_dismissed, waits(days * DAY), is_checked):
            event(scene)
        assert dismiss(scene).code == ExitCode.CONFLICT
        deleted = delete(scene)
        assert deleted.code == ExitCode.OK, deleted.err
        assert scene.faulty not in scene.cluster.hsms


def test_it_covers_a_gap_beside_an_hsm_that_joins_later():
    with playing("key store", lacks(LACKED), HALF_HOUR, is_dismissed) as scene:
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        for event in (waits(2 * HOUR), is_checked):
            event(scene)
        assert remove(scene, UNEQUAL).code == ExitCode.OK


def others_keep_a_key_briefly(scene):
    label = others_get_new_key(scene)
    PAUSE(scene)
    others_delete(label)(scene)


HOUR_PASSES = waits(HOUR)
LATER_FAULTS = {
    "a new gap": (lacks(LACKED), HALF_HOUR, is_copied, HALF_HOUR, is_dismissed, lacks(LACKED), HALF_HOUR, gets_new_key),
    "a key that closes the gap": (lacks(LACKED), HALF_HOUR, is_dismissed, PAUSE, gets_new_key),
    "a key that narrows it": (lacks(LACKED), lacks(SOLE), HALF_HOUR, is_dismissed, PAUSE, gets_new_key, HALF_HOUR),
    "the gap again": (lacks(LACKED), HALF_HOUR, is_dismissed, gets_new_key, HALF_HOUR, lacks(SOLE), HALF_HOUR),
    "a failure": (lacks(LACKED), HALF_HOUR, is_copied, HALF_HOUR, is_dismissed, lacks(LACKED), gets_new_key, is_dead),
    "a second death": (is_dead, PAUSE, is_dismissed, returns, PAUSE, lacks(LACKED), gets_new_key, is_dead),
    "the others lose a key": (is_dead, PAUSE, is_dismissed, PAUSE, alone_has(SOLE), PAUSE, others_get_new_key),
    "the others gain a key and lose one": (
        is_dead,
        PAUSE,
        is_dismissed,
        others_get_new_key,
        HOUR_PASSES,
        alone_has(SOLE),
    ),
    "a second degradation": (
        *(is_degraded, is_dismissed, is_active, PAUSE, is_checked),
        *(lacks(LACKED), gets_new_key, is_degraded),
    ),
    "a gap while it is DEGRADED": (is_degraded, is_dismissed, lacks(LACKED), HALF_HOUR, gets_new_key),
    "another missing key": (lacks("kek-1"), HALF_HOUR, is_checked, is_dismissed, lacks("kek-2"), gets_new_key),
}


@pytest.mark.parametrize("fault", LATER_FAULTS)
def test_anything_later_is_new(fault):
    with playing("key store", *LATER_FAULTS[fault], PAUSE) as scene:
        assert scene.cluster.last_copies(scene.faulty)
        remove(scene, UNEQUAL)
        repair(scene)
        assert scene.faulty in scene.cluster.hsms


@pytest.mark.parametrize("events", [(others_get_new_key, HOUR_PASSES), (HOUR_PASSES, others_keep_a_key_briefly, PAUSE)])
def test_a_new_or_short_lived_key_on_the_others_ends_no_dismissal(events):
    with playing("key store", is_dead, PAUSE, is_dismissed, *events) as scene:
        repair(scene)
        assert scene.faulty not in scene.cluster.hsms


NEVER_COVERED = {
    "a located key": (lacks("kek-1"), alone_has("kek-2"), HALF_HOUR, is_checked),
    "a located user": (lacks(LACKED), alone_has(USERS[-1]), HALF_HOUR, is_checked),
    "an extra key": (gets_new_key, HALF_HOUR, is_checked),
    "an extra key of a dead HSM": (gets_new_key, PAUSE, is_dead, PAUSE),
    "a listed key that the others lose later": (is_checked, is_dead, PAUSE, alone_has("kek-1")),
    "such a key, and a new one": (is_checked, falls_silent, PAUSE, others_get_new_key, alone_has("kek-1")),
    "a listed user whom the others lose later": (is_checked, is_dead, PAUSE, alone_has(USERS[-1])),
}


@pytest.mark.parametrize("risk", NEVER_COVERED)
def test_it_never_covers_what_is_located_or_counted(risk):
    with playing("key store", *NEVER_COVERED[risk], dismiss) as scene:
        assert "sync dismiss" not in remove(scene, UNEQUAL).err
        repair(scene)
        assert scene.faulty in scene.cluster.hsms


def test_a_logged_deletion_beside_the_dead_hsm_is_no_loss():
    with playing("key store", is_checked, is_dead, PAUSE, others_delete("kek-1"), PAUSE, is_dismissed) as scene:
        assert repair(scene).code == ExitCode.OK


def test_a_repair_waits_for_counts_from_after_the_dismissal():
    with playing("key store", is_degraded, repair, is_dismissed, waits(HOUR)) as scene:
        gets_new_key(scene)
        repair(scene)
        assert scene.faulty in scene.cluster.hsms


def test_with_nothing_to_dismiss_nothing_is_stored():
    with playing("key store") as scene:
        assert "nothing to dismiss" in dismiss(scene).err
        assert not (scene.machine.folder / "journal.jsonl").exists()
        for event in (is_dead, PAUSE):
            event(scene)
        assert repair(scene).code == ExitCode.PARTIAL


def test_an_extra_key_stays_a_problem():
    with playing("key store", gets_new_key, PAUSE, is_dead, PAUSE, is_checked, is_dismissed) as scene:
        assert "no dismissal covers that" in dismiss(scene).err
        scene.cloud.begin_replacement(scene.cluster.cluster_id, scene.faulty)
        waits(HOUR)(scene)
        assert "may be lost" in scene.run("status orders").out


@pytest.mark.parametrize("shares_state", [True, False])
def test_it_holds_for_a_team_or_else_in_one_state_folder(shares_state):
    with site_of(replace(SHAPES["key store"], shares_state=shares_state), has_spare=True) as site:
        site.cluster.lose(LACKED, [site.faulty])
        site.wait(30 * MINUTE)
        site.cluster.repair(LACKED)
        site.wait(HOUR)
        removal = f"hsm remove {site.faulty} --update-clients {CONFIRM}"
        assert ("this state folder" in site.run(removal, site.new_runner()).err) is not shares_state
        assert site.run(f"sync dismiss {site.faulty} --reason copied").code == ExitCode.OK
        assert (site.run(removal, site.new_runner()).code == ExitCode.OK) is shares_state


@pytest.mark.parametrize(("name", "loss"), [("kek-2", "the key kek-2"), (USERS[-1], f"the user {USERS[-1]}")])
@pytest.mark.parametrize("verb", ["hsm remove", "hsm replace"])
def test_a_plan_that_destroys_what_is_located_says_so_first(name, loss, verb):
    with playing("key store", alone_has(name), HALF_HOUR) as scene:
        planned = scene.run(f"{verb} {scene.faulty} {UNEQUAL} --allow-last-copy test --dry-run")
        assert f"destroys {loss}" in planned.out.splitlines()[0]

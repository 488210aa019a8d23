"""An HSM that was out of step stays in doubt when the HSMs beside it are replaced, and no other comes into doubt."""

import pytest
from support.model.faulty_hsm import is_mute
from support.model.last_copies import (
    PAUSE,
    UNLISTED_KEYS,
    alone_has,
    gets_new_key,
    hides_logs,
    is_checked,
    lacks,
    others_get_new_key,
    playing,
    waits,
)
from support.model.timeline import DAY, HOUR, MINUTE

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

CONFIRM = "--confirm 4d5e6f"
LACKED, SOLE = UNLISTED_KEYS


def returns(scene):
    scene.cluster.set_dead(scene.faulty, is_dead=False)


def replaced_by_aws(scene, hsm_id):
    scene.cloud.begin_replacement(scene.cluster.cluster_id, hsm_id)


def replace_others(scene):
    """No new HSM is restored from the faulty one."""
    other_ids = [hsm_id for hsm_id in scene.cluster.hsms if hsm_id != scene.faulty]
    scene.cluster.backed_up_hsm = scene.cluster.hsms[other_ids[0]]
    for hsm_id in other_ids:
        replaced_by_aws(scene, hsm_id)
        waits(2 * DAY)(scene)


HIDDEN = {
    "it stood apart": (lacks(LACKED), waits(30 * MINUTE), gets_new_key),
    "it was away": (is_mute, PAUSE, alone_has(SOLE), PAUSE, lacks(LACKED), returns),
}


@pytest.mark.parametrize("history", HIDDEN)
def test_replacing_the_others_ends_no_doubt(history):
    with playing("unlisted user", is_checked, *HIDDEN[history], waits(HOUR)) as scene:
        replace_others(scene)
        assert scene.cluster.last_copies(scene.faulty)
        assert "--allow-last-copy" in scene.run(f"hsm remove {scene.faulty} {CONFIRM}").err
        assert scene.run(f"cluster scale orders --to 2 {CONFIRM}").code == ExitCode.OK
        assert scene.faulty in scene.cluster.hsms


def test_a_former_hsm_that_shared_the_key_ends_no_doubt():
    with playing("unlisted user", is_checked) as scene:
        _, sharing_id, staying_id = scene.cluster.hsms
        scene.cluster.lose(LACKED, [scene.faulty, sharing_id])
        waits(30 * MINUTE)(scene)
        scene.cluster.lose(SOLE, [staying_id])
        waits(HOUR)(scene)
        scene.cluster.backed_up_hsm = scene.cluster.hsms[staying_id]
        replaced_by_aws(scene, sharing_id)
        waits(HOUR)(scene)
        assert scene.cluster.last_copies(scene.faulty) == [SOLE]
        assert "--allow-last-copy" in scene.run(f"hsm remove {scene.faulty} {CONFIRM}").err


def test_a_key_that_is_made_before_the_successors_are_counted_raises_no_doubt():
    with playing("unlisted user", is_checked, hides_logs) as scene:
        scene.cloud.first_metrics_after = 25 * MINUTE
        for hsm_id in scene.cluster.hsms.keys() - {scene.faulty}:
            replaced_by_aws(scene, hsm_id)
        waits(15 * MINUTE)(scene)
        scene.cluster.repair(others_get_new_key(scene))
        waits(HOUR)(scene)
        removed = scene.run(f"hsm remove {scene.faulty} {CONFIRM}")
        assert removed.code == ExitCode.OK, removed.err

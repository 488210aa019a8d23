"""The model's cluster with one faulty HSM, and the ways in which that HSM can come to hold a last copy."""

from contextlib import contextmanager
from dataclasses import replace

from support.model import changes
from support.model.cloud import Mishaps
from support.model.timeline import MINUTE
from support.model.true_cluster import OWNERS, USERS
from support.model.walk import Scene, Setting, walking

from hsmctl.aws.cluster import HsmState
from hsmctl.host.rules.user import KMS_USER

_PLAIN = Setting(reads_each_hsm=True, is_late=True, owners=(USERS, USERS))
SETTINGS = {
    "key store": replace(_PLAIN, has_unlisted_owner=True, unlisted_owner=KMS_USER),
    "plain": _PLAIN,
    "no reading": replace(_PLAIN, reads_each_hsm=False),
    "busy team": replace(_PLAIN, shares_state=True, changes_an_hour=120),
}


class FaultyScene(Scene):
    def __init__(self, walk):
        super().__init__(walk)
        self.faulty, healthy, _ = self.cluster.hsms
        self.cluster.backed_up_hsm = self.cluster.hsms[healthy]
        self.repair_line = f"hsm replace {self.faulty} --repair --cluster orders"

    def change(self, line):
        ran = changes.run_change(self, line, Mishaps())
        self.judge.follow_truth()
        return ran

    @property
    def lost_items(self):
        return [name for name in self.cluster.items if not self.cluster.copies(name)]


@contextmanager
def with_fault(fault, setting):
    with walking(SETTINGS[setting]) as walk:
        scene = FaultyScene(walk)
        fault(scene)
        scene.cloud.timeline.sleep(12 * MINUTE)
        yield scene


def lacks_key(scene):
    scene.cluster.lose("kek-1", [scene.faulty])


def is_degraded(scene):
    scene.cloud.set_state(scene.cluster.cluster_id, scene.faulty, HsmState.DEGRADED)


def is_dead(scene):
    scene.cluster.set_dead(scene.faulty, is_dead=True)


def is_mute(scene):
    scene.cluster.hsms[scene.faulty].is_mute = True
    is_dead(scene)


def _leave_last_copy(cluster, hsm_id, name):
    """A dead HSM returns with it; otherwise no check could see it."""
    cluster.set_dead(hsm_id, is_dead=False)
    cluster.lose(name, cluster.hsms.keys() - {hsm_id})


def last_listed_key(cluster, hsm_id):
    _leave_last_copy(cluster, hsm_id, "kek-2")


def last_new_key(cluster, hsm_id):
    _leave_last_copy(cluster, hsm_id, cluster.create_key(hsm_id, OWNERS[0]))


def last_key_of_kms(cluster, hsm_id):
    """Without a key store, it is another user's."""
    _leave_last_copy(cluster, hsm_id, cluster.create_key(hsm_id, cluster.key_makers[-1]))


def last_user(cluster, hsm_id):
    _leave_last_copy(cluster, hsm_id, USERS[-1])


FAULTS = (lacks_key, is_dead, is_degraded)
LAST_COPIES = (last_key_of_kms, last_listed_key, last_new_key, last_user)

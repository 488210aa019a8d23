"""Scenes in which the first HSM of the model's cluster has a last copy that a check can see, or only seems to."""

from contextlib import contextmanager
from dataclasses import replace

from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import CRYPTO_USER, OWNERS, USERS
from support.model.walk import walking

UNLISTED_KEYS = LACKED, SOLE = ("kek-5", "kek-6")
CONFIRM = "--confirm 4d5e6f"
_SETTINGS = SETTINGS | {"unlisted user": replace(SETTINGS["plain"], has_unlisted_owner=True)}


def _others(scene):
    return [hsm_id for hsm_id in scene.cluster.hsms if hsm_id != scene.faulty]


def waits(seconds):
    return lambda scene: scene.cloud.timeline.sleep(seconds)


def alone_has(name):
    return lambda scene: scene.cluster.lose(name, _others(scene))


def lacks(name):
    return lambda scene: scene.cluster.lose(name, [scene.faulty])


def others_delete(name):
    return lambda scene: scene.cluster.delete(name, _others(scene))


def all_delete(name):
    return lambda scene: scene.cluster.delete(name, scene.cluster.hsms)


def gets_new_key(scene):
    scene.cluster.create_key(scene.faulty, scene.cluster.key_makers[-1])


def gets_new_user(scene):
    scene.cluster.hsms[scene.faulty].users["cu_new"] = CRYPTO_USER
    scene.cluster.record(scene.faulty, "CN_CREATE_USER", "cu_new")


def all_get_new_user(scene):
    for hsm_id, hsm in scene.cluster.hsms.items():
        hsm.users["cu_new"] = hsm.users["admin"]
        scene.cluster.record(hsm_id, "CN_CREATE_CO", "cu_new")


def others_get_unlisted_key(scene):
    return others_get_new_key(scene, scene.cluster.key_makers[-1])


def others_get_new_key(scene, owner=OWNERS[0]):
    first, *rest = _others(scene)
    label = scene.cluster.create_key(first, owner)
    for hsm_id in rest:
        scene.cluster.hsms[hsm_id].keys[label] = scene.cluster.hsms[first].keys[label]
        scene.cluster.record(hsm_id)
    return label


def others_make_and_delete_a_key(scene):
    others_delete(others_get_new_key(scene))(scene)


def falls_silent(scene):
    """It still reports its counts."""
    is_degraded(scene)
    scene.cluster.hsms[scene.faulty].is_cut_off = True


def is_checked(scene):
    scene.run("sync check orders")


def is_planned(scene):
    scene.run(f"{scene.repair_line} --dry-run")


def loses_its_counts(scene):
    scene.cluster.hsms[scene.faulty].counts[:] = [(0, None)]


def has_no_host(scene):
    scene.cluster.obstacles.add("host down")


def hides_logs(scene):
    scene.cloud.obstacles.add("logs denied")


def is_copied(scene):
    for label in scene.cluster.owners:
        scene.cluster.repair(label)


def returns(scene):
    scene.cluster.set_dead(scene.faulty, is_dead=False)


def remove(scene, options=""):
    return scene.run(f"hsm remove {scene.faulty} {options} {CONFIRM}")


def dismiss(scene):
    return scene.run(f"sync dismiss {scene.faulty} --cluster orders --reason accepted")


PAUSE = waits(10 * MINUTE)
HALF_HOUR = waits(30 * MINUTE)
_USER = USERS[-1]
_ENDS = {
    "works": (),
    "is degraded": (is_degraded,),
    "is silent": (falls_silent,),
    "is dead": (is_dead,),
    "is long dead": (is_dead, waits(40 * DAY)),
}
_LAST_COPIES = {
    "a listed key": ("plain", alone_has("kek-2")),
    "a user": ("plain", alone_has(_USER)),
    "an unlisted key": ("unlisted user", alone_has(UNLISTED_KEYS[0])),
    "a key of KMS": ("key store", gets_new_key),
}
AT_RISK = {
    f"it has {name} and {end}": (setting, event, PAUSE, *events)
    for name, (setting, event) in _LAST_COPIES.items()
    for end, events in _ENDS.items()
} | {
    "equal counts hide a listed key": ("plain", alone_has("kek-2"), lacks("kek-1")),
    "a missing key hides one of KMS": ("key store", gets_new_key, lacks("kek-1")),
    "it is behind": ("unlisted user", gets_new_key, *map(lacks, UNLISTED_KEYS)),
    "it is behind and dies": ("unlisted user", gets_new_key, *map(lacks, UNLISTED_KEYS), PAUSE, is_dead),
    "a known key is on no other": ("plain", alone_has("kek-2"), lacks("kek-1"), waits(HOUR), is_checked, is_dead),
    "a missing key hides a new one": ("plain", lacks("kek-1"), waits(HOUR), is_checked, gets_new_key, PAUSE, is_dead),
    "a missing user hides a new one": ("plain", lacks(_USER), waits(HOUR), is_checked, gets_new_user, PAUSE, is_dead),
    "the others outgrow it": ("plain", gets_new_key, falls_silent, PAUSE, others_get_new_key, waits(2 * HOUR)),
    "the others outgrow a dead one": ("plain", gets_new_key, PAUSE, is_dead, PAUSE, others_get_new_key, waits(DAY)),
    "the others outgrow its key of KMS": ("key store", gets_new_key, is_degraded, PAUSE, others_get_new_key, PAUSE),
    "CloudWatch has dropped its counts": ("plain", gets_new_key, PAUSE, is_dead, PAUSE, is_planned, loses_its_counts),
    "deletions hide that it is behind": (
        "unlisted user",
        *(is_checked, falls_silent, PAUSE, others_get_new_key, PAUSE, others_get_new_key, PAUSE),
        *(alone_has(UNLISTED_KEYS[0]), PAUSE, others_delete("kek-1"), others_delete("kek-2")),
    ),
    "a rotation hides the loss of a listed key": (
        "plain",
        *(is_checked, falls_silent, PAUSE, others_get_new_key, PAUSE, others_delete("kek-2"), PAUSE),
        alone_has("kek-1"),
    ),
    "it has since followed a deletion": (
        "plain",
        *(is_checked, falls_silent, PAUSE, others_delete("kek-2"), PAUSE, is_checked),
        *(all_delete("kek-2"), PAUSE, gets_new_key, PAUSE, has_no_host),
    ),
    "its count drops after a surplus": (
        "plain",
        *(gets_new_key, falls_silent, PAUSE, is_planned, others_get_new_key, PAUSE),
        *(all_delete("kek-2"), PAUSE, is_dead, waits(2 * HOUR)),
    ),
    "a deletion explains only one": ("plain", is_checked, falls_silent, gets_new_key, PAUSE, others_delete("kek-2")),
    "it has followed the deletion": (
        "plain",
        is_checked,
        falls_silent,
        PAUSE,
        all_delete("kek-2"),
        PAUSE,
        alone_has("kek-1"),
    ),
    "it had lost the deleted key": (
        "plain",
        is_checked,
        falls_silent,
        PAUSE,
        lacks("kek-2"),
        PAUSE,
        gets_new_key,
        others_delete("kek-2"),
    ),
    "the deleted key was never listed": (
        "plain",
        is_checked,
        falls_silent,
        alone_has("kek-1"),
        PAUSE,
        others_make_and_delete_a_key,
    ),
    "the deletion came after its death": (
        "plain",
        is_checked,
        gets_new_key,
        PAUSE,
        is_dead,
        PAUSE,
        others_delete("kek-2"),
    ),
    "a deleted user explains no key": ("plain", is_checked, falls_silent, gets_new_key, others_delete(_USER)),
}
"""The setting, and then what happens."""
SAFE = {
    "it only lacks a key": ("plain", lacks("kek-1"), waits(HOUR)),
    "it is dead": ("key store", is_dead),
    "it is silent": ("plain", falls_silent),
    "it lacked a key and is dead": ("plain", lacks("kek-1"), waits(HOUR), is_checked, is_dead),
    "it has missed a deletion": ("plain", is_checked, falls_silent, PAUSE, others_delete("kek-2")),
    "it has missed two": ("key store", is_checked, falls_silent, others_delete("kek-2"), PAUSE, others_delete("kek-1")),
    "it has missed that of a user": (
        "plain",
        all_get_new_user,
        PAUSE,
        is_checked,
        falls_silent,
        PAUSE,
        others_delete("cu_new"),
    ),
    "it has followed one and missed one": (
        "plain",
        is_checked,
        PAUSE,
        all_delete("kek-1"),
        falls_silent,
        PAUSE,
        others_delete("kek-2"),
    ),
    "it has missed one and died days ago": (
        "plain",
        is_checked,
        falls_silent,
        PAUSE,
        others_delete("kek-2"),
        PAUSE,
        is_dead,
        waits(3 * DAY),
    ),
    "it has missed one and a new key": (
        "plain",
        is_checked,
        falls_silent,
        PAUSE,
        others_delete("kek-2"),
        PAUSE,
        others_get_new_key,
    ),
}


@contextmanager
def playing(setting, *events, **noise):
    with walking(replace(_SETTINGS[setting], **noise)) as walk:
        scene = FaultyScene(walk)
        scene.cloud.before_deletion = lambda *_: None
        scene.cloud.timeline.sleep(2 * HOUR)
        for event in events:
            event(scene)
        scene.cloud.timeline.sleep(6 * MINUTE)
        yield scene

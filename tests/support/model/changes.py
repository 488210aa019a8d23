"""The steps of a walk in which an operator changes something with hsmctl. One change in four has a mishap."""

from dataclasses import replace

from support.model import events
from support.model.cloud import Mishaps
from support.model.judge import SETTLED, Change, wrong_items
from support.model.timeline import MINUTE
from support.model.true_cluster import OWNERS, USERS, is_key
from support.sample_cluster import ZONES, aes

from hsmctl.aws.cluster import HsmState
from hsmctl.base.settings.entries import TokenEntry

SMALL_CLUSTER = "--allow-outage x --allow-single-az x"
CREATE_CLUSTER = "cluster create --subnet subnet-a --subnet subnet-b --mode fips"
_WAIVERS = ("", "", *["--allow-unequal x"] * 4, "--allow-unequal x --allow-last-copy x")


def add_hsm(scene):
    zones = " ".join(f"--zone {zone}" for zone in scene.chance.choices(ZONES, k=scene.chance.choice((1, 1, 2))))
    run_change(scene, f"hsm add {scene.cluster.name} {zones}", _mishaps(scene))


def remove_hsm(scene):
    hsm_ids = {scene.hsm()}
    if scene.chance.random() < 0.15:
        hsm_ids.add(scene.chance.choice(list(scene.cloud.states(scene.cluster.cluster_id))))
    _remove(scene, "hsm remove", sorted(hsm_ids))


def remove_hsm_that_was_cut_off(scene):
    """It has missed some keys, and has the only copy of one that this machine cannot list, if there is such a key."""
    cluster = scene.cluster
    hsm_id = scene.hsm()
    listed = [label for label, owner in cluster.owners.items() if owner in scene.machine.owners]
    unlisted = [label for label in cluster.owners if label not in listed]
    if listed and unlisted:
        cluster.lose(scene.chance.choice(unlisted), [other_id for other_id in cluster.hsms if other_id != hsm_id])
        for label in scene.chance.choices(listed, k=scene.chance.randint(1, 2)):
            cluster.lose(label, [hsm_id])
        scene.judge.follow_truth()
        scene.cloud.timeline.sleep(SETTLED + MINUTE)
        scene.judge.follow_truth()
    _remove(scene, "hsm remove", [hsm_id])


def replace_hsm(scene):
    keep_ip = scene.chance.choice(("", "--keep-ip"))
    _remove(scene, f"hsm replace {keep_ip} --allow-degraded x", [scene.hsm()])


def repair_hsm(scene):
    """Mostly one that has failed or lacks a key. A cluster that is in order first gets such a fault."""
    cluster = scene.cluster
    if len(cluster.reached) == len(cluster.hsms) and not wrong_items(cluster):
        scene.chance.choice((events.lose_key, events.break_hsm))(scene)
    scene.judge.follow_truth()
    scene.cloud.timeline.sleep(scene.chance.choice((0, 12, 12, 40)) * MINUTE)
    scene.judge.follow_truth()
    states = scene.cloud.states(cluster.cluster_id)
    faulty_ids = [
        hsm_id
        for hsm_id, hsm in cluster.hsms.items()
        if hsm.is_dead
        or states[hsm_id] is HsmState.DEGRADED
        or any(label not in hsm.keys and cluster.copies(label) for label in cluster.owners)
    ]
    hsm_id = scene.chance.choice([*faulty_ids * 5, scene.hsm()])
    line = f"hsm replace {hsm_id} --repair --cluster {cluster.name} {scene.chance.choice(('', '--wait-for-copy 0s'))}"
    change = Change(scene.machine, line, scene.cloud.timeline.now)
    at_stake = scene.judge.knowable_last_copies(change, cluster, hsm_id)
    scene.walk.situations["a repair met a last copy"] += bool(at_stake)
    bought_before = len(scene.cloud.purchases)
    run_change(scene, line, _mishaps(scene))
    assert len(scene.cloud.purchases) <= bought_before + 1, f"a repair buys several HSMs: {line}"


def scale(scene, size=None):
    if size is None:
        size = scene.chance.choice((0, 1, 2, 2, 3, 3, 4))
    waivers = f"{SMALL_CLUSTER} --allow-degraded x {scene.chance.choice(_WAIVERS)}"
    ran = run_change(scene, f"cluster scale {scene.cluster.name} --to {size} {waivers}", _mishaps(scene))
    states = scene.cloud.states(scene.cluster.cluster_id)
    staying = [state for state in states.values() if state is not HsmState.DELETE_IN_PROGRESS]
    assert ran.code or len(staying) == size, f"scaling ends with another size: {size} is not {states}"
    unnamed = [hsm_id for hsm_id, state in states.items() if state is HsmState.DEGRADED and hsm_id not in ran.out]
    assert ran.code or not unnamed, f"scaling does not name a DEGRADED HSM: {unnamed}"


def create_cluster(scene):
    run_change(scene, CREATE_CLUSTER, _mishaps(scene))


def resume(scene):
    for operation in open_operations(scene):
        resume_operation(scene, operation, _mishaps(scene))


def abandon(scene):
    for operation in open_operations(scene):
        scene.run(f"operation abandon {operation['operation_id']} --reason x")


def set_hold(scene):
    if scene.run(f"sync hold set {scene.cluster.name} --reason x").code == 0:
        scene.judge.holds |= {(member.name, scene.cluster) for member in scene.judge.team(scene.machine)}


def release_hold(scene):
    if scene.judge.holds and scene.run(f"sync hold release {scene.cluster.name} --reason x").code == 0:
        scene.judge.holds -= {(member.name, scene.cluster) for member in scene.judge.team(scene.machine)}


def repair_user(scene):
    run_change(scene, f"user repair {scene.user()} {scene.cluster.name} --role crypto-user", Mishaps())


def delete_user(scene):
    name = scene.item(USERS[len(OWNERS) :])
    ran = run_change(scene, f"user delete {name} {scene.cluster.name}", Mishaps())
    scene.walk.situations["hsmctl deleted a user"] += ran.code == 0


def delete_key(scene):
    """Through the cluster's PKCS#11 library, to which the HSMs that it reaches are one token."""
    cluster = scene.cluster
    label = scene.key()
    handles = {copy.handle for copy in cluster.copies(label, cluster.reached).values()}
    keys = [aes(label, key_id=handle.to_bytes(4)) for handle in handles]
    scene.machine.tokens.held = {"library": keys}
    module = "/opt/cloudhsm/lib/libcloudhsm_pkcs11.so"
    token = TokenEntry(name="library", module=module, cluster=cluster.cluster_id, user=cluster.owners[label])
    line = f"key delete {label} --cluster {cluster.name} --now x --confirm {cluster.cluster_id[-6:]}"
    scene.machine.run(line, replace(scene.machine.context, tokens=(token,)))
    if handles and not keys:
        scene.walk.situations["hsmctl deleted a key"] += 1
        cluster.delete(label, cluster.reached)


def run_change(scene, line, mishaps):
    scene.judge.change = Change(scene.machine, line, scene.cloud.timeline.now)
    ran = scene.run(f"{line} --confirm {scene.cluster.cluster_id[-6:]}", mishaps)
    for operation_id in scene.cloud.open_operations:
        scene.walk.first_lines.setdefault(operation_id, line)
    return ran


def open_operations(scene):
    if not scene.cloud.open_operations:
        return []
    listing = scene.run("operation list -o json")
    operations = listing.document["data"] if listing.out else []
    return [operation for operation in operations if operation["state"] == "open"]


def resume_operation(scene, operation, mishaps):
    operation_id = operation["operation_id"]
    first_line = scene.walk.first_lines.get(operation_id, "")
    scene.judge.change = Change(scene.machine, first_line, scene.cloud.timeline.now)
    ran = scene.run(f"operation resume {operation_id} --confirm {operation['target'][-6:]}", mishaps)
    scene.walk.situations["an interrupted change was finished"] += ran.code == 0
    return ran


def _remove(scene, verb, hsm_ids):
    cluster = scene.cluster
    line = f"{verb} {' '.join(hsm_ids)} --cluster {cluster.name} {SMALL_CLUSTER} {scene.chance.choice(_WAIVERS)}"
    change = Change(scene.machine, line, scene.cloud.timeline.now)
    at_stake = [name for hsm_id in hsm_ids for name in scene.judge.knowable_last_copies(change, cluster, hsm_id)]
    situations = scene.walk.situations
    situations["a removal was tried"] += 1
    if at_stake and "--allow-last-copy" not in line:
        situations["a last copy was at stake"] += 1
        situations["the last copy of a key was at stake"] += any(map(is_key, at_stake))
        situations["the last copy of a user was at stake"] += not all(map(is_key, at_stake))
        hidden_keys = [scene.judge.keys_behind_equal_counts(change, cluster, hsm_id) for hsm_id in hsm_ids]
        situations["the last copy of an unlisted key was at stake"] += any(hidden_keys)
    run_change(scene, line, _mishaps(scene))


def _mishaps(scene):
    chance = scene.chance
    if chance.random() > 0.25:
        return Mishaps()
    values = {
        "arrives": chance.randint(1, 140),
        "lost": True,
        "silent": chance.randint(1, 4),
        "dies": chance.randint(1, 40),
        "sleeps": chance.randint(1, 40),
    }
    return Mishaps(**{name: values[name] for name in chance.choices([*values, "dies"], k=2)})


WEIGHTS = {
    add_hsm: 3,
    remove_hsm: 14,
    remove_hsm_that_was_cut_off: 3,
    replace_hsm: 3,
    scale: 2,
    create_cluster: 0.3,
    resume: 5,
    abandon: 2,
    set_hold: 1,
    release_hold: 3,
    repair_user: 2,
    delete_user: 1.5,
    delete_key: 2,
}

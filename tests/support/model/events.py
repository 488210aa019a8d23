"""The steps of a walk that happen without hsmctl: faults, repairs, other people's changes, and time."""

from functools import partial

from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import OWNERS, USERS
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState

_USER_FAULTS = ({"failures": 5}, {"role": "admin"}, {"mfa": True}, {"quorum": True})


def lose_key(scene):
    scene.cluster.lose(scene.key(), [scene.hsm()])


def leave_one_key_copy(scene):
    scene.cluster.lose(scene.key(), scene.all_hsms_but_one())


def hide_sole_key_from_counts(scene):
    """One HSM has the only copy of a key, and lacks one or two others."""
    cluster = scene.cluster
    holder = scene.hsm()
    sole_key, *other_keys = scene.chance.sample(list(cluster.owners), scene.chance.randint(2, 3))
    cluster.lose(sole_key, [hsm_id for hsm_id in cluster.hsms if hsm_id != holder])
    for label in other_keys:
        cluster.lose(label, [holder])


def alter_key(scene):
    changes = scene.chance.choice(({"is_genuine": False}, {"extractable": True}))
    scene.cluster.alter(scene.key(), scene.hsm(), **changes)


def create_key(scene):
    """It is copied at once, slowly, or never."""
    label = scene.cluster.create_key(scene.hsm(), scene.chance.choice(scene.cluster.key_makers))
    if seconds := scene.chance.choice((0.1, 40, 10 * MINUTE, None)):
        scene.cloud.timeline.later(seconds, partial(scene.cluster.repair, label))


def create_sole_key_soon(scene):
    """Perhaps while a removal runs."""
    cluster = scene.cluster
    hsm_id = scene.hsm()

    def create():
        if hsm_id in cluster.reached:
            cluster.create_key(hsm_id, OWNERS[0])

    scene.cloud.timeline.later(scene.chance.uniform(0, 10 * MINUTE), create)


def delete_key_outside(scene):
    hsm_ids = scene.chance.choice((scene.cluster.reached, scene.cluster.reached, [scene.hsm()]))
    scene.cluster.delete(scene.key(), hsm_ids)


def lose_user(scene):
    scene.cluster.lose(scene.user(), scene.chance.choice(([scene.hsm()], scene.all_hsms_but_one())))


def alter_user(scene):
    scene.cluster.alter(scene.user(), scene.hsm(), **scene.chance.choice(_USER_FAULTS))


def change_password(scene):
    scene.cluster.alter(scene.chance.choice(OWNERS), scene.hsm(), password="another one")


def delete_user_outside(scene):
    scene.cluster.delete(scene.item(USERS[len(OWNERS) :]), scene.cluster.reached)


def alter_policy(scene):
    scene.cluster.policy_faults.add(scene.chance.choice(("anchor", "quorum")))


def repair_item(scene):
    scene.cluster.repair(scene.item(scene.cluster.items))


def repair_cluster(scene):
    scene.cluster.policy_faults.clear()
    for name in scene.cluster.items:
        scene.cluster.repair(name)


def add_hsm_outside(scene):
    scene.cloud.add_hsm(scene.cluster.cluster_id, scene.chance.choice(ZONES))
    scene.cloud.timeline.sleep(scene.chance.choice((5, 5 * MINUTE)))


def delete_hsm_outside(scene):
    if len(scene.cluster.hsms) > 1:
        scene.cloud.start_deletion(scene.cluster.cluster_id, scene.hsm())
        scene.cloud.timeline.sleep(scene.chance.choice((0, 3 * MINUTE)))


def replace_hsm_outside(scene):
    scene.cloud.replace_hsm(scene.cluster.cluster_id, scene.hsm())


def break_hsm(scene):
    """It dies, or AWS calls it DEGRADED, or both."""
    hsm_id = scene.hsm()
    is_dead, is_degraded = scene.chance.choice(((True, False), (True, True), (False, True)))
    scene.cluster.set_dead(hsm_id, is_dead=is_dead)
    if is_degraded:
        scene.cloud.set_state(scene.cluster.cluster_id, hsm_id, HsmState.DEGRADED)


def cut_off_hsm(scene):
    scene.cluster.hsms[scene.hsm()].is_cut_off = True


def stop_host(scene):
    scene.cluster.obstacles.add("host down")


def deny_reading(scene):
    scene.cloud.obstacles.add(scene.chance.choice(("metrics denied", "logs denied", "logs denied", "kms denied")))


def fill_zone(scene):
    scene.cloud.full_zones.add(scene.chance.choice(ZONES))


def stop_s3(scene):
    scene.walk.bucket.down = True


def end_outages(scene):
    cloud = scene.cloud
    cloud.obstacles.clear()
    cloud.full_zones.clear()
    for cluster in cloud.true.values():
        cluster.obstacles.clear()
        for hsm_id, hsm in cluster.hsms.items():
            hsm.is_cut_off = False
            if hsm.is_dead or cloud.states(cluster.cluster_id)[hsm_id] is HsmState.DEGRADED:
                cluster.set_dead(hsm_id, is_dead=False)
                cloud.set_state(cluster.cluster_id, hsm_id, HsmState.ACTIVE)
    if scene.walk.bucket.down:
        scene.walk.bucket.down = False
        cloud.timeline.sleep(10 * MINUTE)
        for machine in scene.walk.machines:
            machine.run("status")  # sends what it has stored meanwhile


def damage_breaker(scene):
    name = scene.chance.choice(("breaker.key", "breaker.json"))
    (scene.machine.folder / name).write_text(scene.chance.choice(("", "{")))
    scene.machine.has_damaged_breaker = True


def set_clock(scene):
    scene.machine.clock.ahead = scene.chance.randint(-4, 4) * MINUTE


def wait_minutes(scene):
    scene.cloud.timeline.sleep(scene.chance.choice((1, 5, 16, 35)) * MINUTE)


def wait_long(scene):
    scene.cloud.timeline.sleep(scene.chance.choice((2 * HOUR, 25 * HOUR, 3 * DAY, 40 * DAY)))


WEIGHTS = {
    lose_key: 8,
    leave_one_key_copy: 6,
    hide_sole_key_from_counts: 4,
    alter_key: 4,
    create_key: 6,
    create_sole_key_soon: 2,
    delete_key_outside: 4,
    lose_user: 6,
    alter_user: 2,
    change_password: 1,
    delete_user_outside: 2,
    alter_policy: 1,
    repair_item: 8,
    repair_cluster: 6,
    add_hsm_outside: 3,
    delete_hsm_outside: 3,
    replace_hsm_outside: 4,
    break_hsm: 2,
    cut_off_hsm: 2,
    stop_host: 1,
    deny_reading: 2,
    fill_zone: 0.5,
    stop_s3: 1,
    end_outages: 12,
    damage_breaker: 0.2,
    set_clock: 1,
    wait_minutes: 14,
    wait_long: 5,
}

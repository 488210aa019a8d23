"""An HSM in doubt is deleted only on proof, a repair without proof keeps it, and routine work needs no override."""

from dataclasses import replace

import pytest
from support.advice.paster import Paster
from support.model.faulty_hsm import is_dead, is_degraded, is_mute
from support.model.keyboard import Keyboard
from support.model.last_copies import (
    PAUSE,
    UNLISTED_KEYS,
    alone_has,
    gets_new_key,
    has_no_host,
    hides_logs,
    is_checked,
    lacks,
    others_get_new_key,
    playing,
    waits,
)
from support.model.team import FIRST_HOST
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import UNLISTED_OWNER, USERS
from support.outcomes.jobs import PARK_LINE
from support.outcomes.shapes import SHAPES, site_of

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

CONFIRM = "--confirm 4d5e6f"
HALF_HOUR = waits(30 * MINUTE)
DAYS = waits(3 * DAY)
LACKED, SOLE = UNLISTED_KEYS


def is_copied(scene):
    for label in scene.cluster.owners:
        scene.cluster.repair(label)


def returns(scene):
    scene.cluster.set_dead(scene.faulty, is_dead=False)


def others_are_deleted(scene):
    for hsm_id in scene.cluster.hsms.keys() - {scene.faulty}:
        scene.cloud.start_deletion(scene.cluster.cluster_id, hsm_id)


def misses_counts(scene):
    """CloudWatch gets nothing from it for a quarter of an hour, in which all HSMs get a key."""
    for event in (is_mute, PAUSE):
        event(scene)
    scene.cluster.repair(others_get_new_key(scene))
    for event in (waits(5 * MINUTE), returns):
        event(scene)


def remove(scene, options=""):
    return scene.run(f"hsm remove {scene.faulty} {options} {CONFIRM}")


HIDDEN = {
    "it lacked a key, and then alone got one": (lacks(LACKED), HALF_HOUR, gets_new_key),
    "it alone got a key, and then lost one": (gets_new_key, PAUSE, lacks(LACKED)),
    "it alone got a key, and then the others one": (gets_new_key, PAUSE, others_get_new_key),
    "it lacked a key, and then the others lost one": (lacks(LACKED), HALF_HOUR, alone_has(SOLE)),
    "it was away": (is_mute, PAUSE, alone_has(SOLE), PAUSE, others_get_new_key, PAUSE, returns),
    "it was away for days": (is_mute, DAYS, alone_has(SOLE), PAUSE, others_get_new_key, DAYS, returns),
    "it came back with a new key": (is_mute, PAUSE, others_get_new_key, PAUSE, gets_new_key, returns),
}
HARMLESS = {
    "AWS has copied what it lacked": (lacks(LACKED), HALF_HOUR, is_copied),
    "AWS has copied what it alone had": (gets_new_key, HALF_HOUR, is_copied),
    "AWS has copied two keys in turn": (
        *(lacks(LACKED), HALF_HOUR, lacks(SOLE), HALF_HOUR),
        *(lambda scene: scene.cluster.repair(SOLE), HALF_HOUR, is_copied),
    ),
    "it was away while nothing changed": (is_mute, HALF_HOUR, returns),
    "it was away, and then got the new key": (is_mute, PAUSE, others_get_new_key, PAUSE, returns, PAUSE, is_copied),
    "only its counts were away": (misses_counts,),
    "a copy took three minutes": (gets_new_key, waits(3 * MINUTE), is_copied, hides_logs),
}


@pytest.mark.sample(law=10, cases=["it lacked a key, and then alone got one-3600"])
@pytest.mark.parametrize("age", [HOUR, 7 * DAY])
@pytest.mark.parametrize("history", HIDDEN)
def test_equal_counts_do_not_clear_an_hsm_that_was_out_of_step(history, age):
    with playing("unlisted user", *HIDDEN[history], waits(age)) as scene:
        assert scene.cluster.last_copies(scene.faulty)
        refused = remove(scene, "--allow-unequal test")
        assert refused.code == ExitCode.CONFLICT
        assert f"cannot list the keys of {UNLISTED_OWNER}" in refused.err
        assert remove(scene, "--allow-last-copy test").code == ExitCode.OK


@pytest.mark.parametrize("age", [0, HOUR])
@pytest.mark.parametrize("history", HARMLESS)
def test_a_gap_that_a_copy_has_closed_is_forgiven(history, age):
    with playing("unlisted user", *HARMLESS[history], waits(15 * MINUTE + age)) as scene:
        removed = remove(scene)
        assert removed.code == ExitCode.OK, removed.err


def test_nothing_is_forgiven_without_the_audit_logs_until_two_weeks_have_passed():
    with playing("unlisted user", lacks(LACKED), HALF_HOUR, is_copied, hides_logs, waits(13 * DAY)) as scene:
        assert "had another key count" in remove(scene).err
        waits(2 * DAY)(scene)
        assert remove(scene).code == ExitCode.OK


def test_at_a_terminal_the_missing_password_gives_proof():
    with playing("unlisted user", lacks(LACKED), HALF_HOUR, is_copied, hides_logs, waits(HOUR)) as scene:
        keyboard = Keyboard(scene.machine)
        assert keyboard.run(f"hsm remove {scene.faulty} {CONFIRM}").code == ExitCode.OK
        assert keyboard.asked == [UNLISTED_OWNER]


def test_a_passed_listing_of_all_keys_ends_past_doubts():
    with playing("plain", lacks("kek-1"), HALF_HOUR, is_copied, hides_logs, waits(HOUR)) as scene:
        with_passwords = scene.machine.context
        one_password = replace(with_passwords, crypto_users=(), passwords={})
        scene.machine.context = one_password
        assert remove(scene).code == ExitCode.CONFLICT
        scene.machine.run("sync check orders", with_passwords)
        is_checked(scene)
        assert remove(scene).code == ExitCode.OK


@pytest.mark.parametrize("place", range(3))
def test_scaling_down_keeps_the_hsm_in_doubt(place):
    def choose(scene):
        scene.faulty = list(scene.cluster.hsms)[place]

    with playing("unlisted user", choose, lacks(LACKED), HALF_HOUR, gets_new_key, waits(HOUR)) as scene:
        assert scene.run(f"cluster scale orders --to 2 {CONFIRM}").code == ExitCode.OK
        assert scene.faulty in scene.cluster.hsms


@pytest.mark.parametrize("is_in_doubt", [0, 1])
def test_scaling_down_keeps_the_hsm_in_doubt_of_two_in_one_az(is_in_doubt):
    def add_to_its_zone(scene):
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(HOUR)(scene)
        scene.faulty = list(scene.cluster.hsms)[-is_in_doubt]

    with playing("unlisted user", add_to_its_zone, lacks(LACKED), HALF_HOUR, gets_new_key, waits(HOUR)) as scene:
        assert scene.run(f"cluster scale orders --to 3 {CONFIRM}").code == ExitCode.OK
        assert scene.faulty in scene.cluster.hsms


def test_an_hsm_that_has_just_died_is_not_deleted_as_merely_unchecked():
    with playing("plain", lacks("kek-1"), alone_has("kek-2")) as scene:
        is_dead(scene)
        assert remove(scene, "--allow-unequal test").code == ExitCode.CONFLICT


@pytest.mark.parametrize(("fault", "is_parked"), [(lambda _: None, True), (is_mute, False), (is_dead, False)])
def test_without_a_host_the_last_hsm_needs_a_metric_from_after_the_start(fault, is_parked):
    with playing("plain", others_are_deleted, waits(DAY), has_no_host) as scene:
        fault(scene)
        scene.run(f"{PARK_LINE} {CONFIRM}")
        assert (not scene.cluster.hsms) is is_parked


@pytest.mark.parametrize("lost_reads", [1, 5])
@pytest.mark.parametrize(("fault", "is_parked"), [(lambda _: None, True), (is_dead, False)])
def test_an_outage_of_cloudwatch_does_not_end_the_wait_for_that_metric(fault, is_parked, lost_reads):
    with playing("plain", others_are_deleted, waits(DAY), has_no_host) as scene:
        fault(scene)
        scene.cloud.timeline.later(1, lambda: setattr(scene.cloud, "metric_reads_to_lose", lost_reads))
        scene.run(f"{PARK_LINE} {CONFIRM}")
        assert (not scene.cluster.hsms, scene.cloud.metric_reads_to_lose) == (is_parked, 0)


def test_a_new_hsm_gets_no_key_that_only_a_dead_one_has():
    with playing("plain", others_are_deleted, waits(DAY), gets_new_key, is_dead) as scene:
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(HOUR)(scene)
        assert scene.cluster.last_copies(scene.faulty) == ["kek-5"]


def repair(site, options=CONFIRM):
    return site.run(f"hsm replace {site.faulty} --repair --update-clients {options}")


@pytest.fixture
def site():
    """Two HSMs, of which one is dead."""
    with site_of(SHAPES["2 AZs"]) as site:
        site.run("sync check orders")
        site.cluster.set_dead(site.faulty, is_dead=True)
        site.wait(10 * MINUTE)
        yield site


def follow_status(site):
    site.run("sync check orders")
    return Paster(site.run, site.wait, "4d5e6f").follow_to_green(site.run("status orders"))


def test_the_plan_of_a_repair_says_that_it_may_keep_the_hsm(site):
    planned = repair(site, "--dry-run")
    assert planned.code == ExitCode.OK
    for words in ("is kept", "billed", "key checks stay incomplete", "users are refused", "--allow-last-copy REASON"):
        assert words in " ".join(planned.out.split())


@pytest.mark.sample(law=10)
def test_a_repair_without_proof_restores_the_service_once(site):
    for _ in range(2):
        assert repair(site).code == ExitCode.PARTIAL
        assert len(site.cluster.hsms) == 3
        assert not site.cloud.open_operations
        assert {*site.team.hosts[FIRST_HOST].addresses} == {*site.team.addresses(site.cluster, site.cluster.hsms)}
    assert repair(site, "--dry-run").code == ExitCode.OK
    assert repair(site, f"--allow-last-copy test {CONFIRM}").code == ExitCode.OK
    assert site.faulty not in site.cluster.hsms


@pytest.mark.parametrize(("options", "code"), [("", ExitCode.PARTIAL), ("--allow-last-copy test", ExitCode.OK)])
def test_a_resumed_repair_ends_in_the_same_way(site, options, code):
    def die_before_deletion(kind, fields):
        if kind == "step-done" and fields["number"] == 3:
            site.cloud.after_record = lambda *_: None
            site.cloud.mishaps.dies = 1

    site.cloud.after_record = die_before_deletion
    repair(site)
    site.cloud.mishaps.dies = 0
    (operation_id,) = site.cloud.open_operations
    assert site.run(f"operation resume {operation_id} {options} {CONFIRM}").code == code
    assert (site.faulty in site.cluster.hsms) is (code == ExitCode.PARTIAL)
    assert not site.cloud.open_operations


def test_status_only_warns_of_a_kept_hsm_and_after_a_day_offers_a_choice(site):
    repair(site)
    for wait, step in ((HOUR, "Wait until"), (DAY, "--allow-last-copy REASON")):
        site.wait(wait)
        for line in ("sync check orders", "client check --cluster orders"):
            site.run(line)
        for options in ("", "--host"):
            monitored = site.run(f"status orders {options} -o nagios")
            assert "WARNING" in monitored.out.splitlines()[0], monitored.out
        status = site.run("status orders").out
        assert step in status
        assert ("AWS Support" in status) is (wait == DAY)


def test_a_kept_hsm_hides_no_host_that_misses_the_new_one(site):
    old_ids = {*site.cluster.hsms}
    site.host.is_blocked = lambda hsm_id: hsm_id not in old_ids
    assert f"hsmctl: {FIRST_HOST} cannot reach the new HSM" in repair(site).err
    assert FIRST_HOST in site.run("status orders").out


def test_a_kept_hsm_stays_critical_while_too_few_work(site):
    repair(site)
    site.cloud.start_deletion(site.cluster.cluster_id, site.other)
    site.wait(HOUR)
    assert "critical" in site.run("status orders").out


def test_once_aws_has_replaced_the_kept_hsm_the_bought_one_goes(site):
    repair(site)
    *_, bought_id = site.cluster.hsms
    site.wait(3 * DAY)
    site.cloud.begin_replacement(site.cluster.cluster_id, site.faulty)
    site.wait(HOUR)
    assert f"$ hsmctl hsm remove {bought_id}" in follow_status(site)
    assert {*site.cluster.hsms} == {site.other, site.cloud.successors[site.faulty]}


def test_the_bought_hsm_is_needed_if_the_successor_lacks_a_key(site):
    repair(site)
    site.cloud.begin_replacement(site.cluster.cluster_id, site.faulty)
    site.wait(6 * MINUTE)
    site.cluster.lose("kek-1", [site.cloud.successors[site.faulty]])
    site.wait(HOUR)
    status = site.run("status orders")
    assert status.code == ExitCode.NO
    assert "too many" not in status.out


@pytest.mark.parametrize("shape", ["1 HSM", "2 AZs", "key store", "no login"])
def test_once_the_kept_hsm_is_back_the_steps_lead_to_the_old_size(shape):
    with site_of(SHAPES[shape]) as site:
        site.cluster.set_dead(site.faulty, is_dead=True)
        site.wait(10 * MINUTE)
        assert repair(site).code == ExitCode.PARTIAL
        site.cluster.set_dead(site.faulty, is_dead=False)
        site.wait(HOUR)
        follow_status(site)
        assert len(site.cluster.hsms) == len(site.shape.zones)
        assert (site.faulty in site.cluster.hsms) is not site.shape.lists_all_keys


def test_an_hsm_that_has_replaced_the_bought_one_is_as_needless():
    with site_of(SHAPES["1 HSM"]) as site:
        site.cluster.create_key(site.faulty, USERS[0])  # after the last backup, so the bought HSM lacks it
        site.wait(HOUR)
        site.cluster.set_dead(site.faulty, is_dead=True)
        site.wait(10 * MINUTE)
        assert repair(site).code == ExitCode.PARTIAL
        site.cluster.set_dead(site.faulty, is_dead=False)
        site.cluster.backed_up_hsm = site.cluster.hsms[site.faulty]
        site.wait(HOUR)
        assert "lacks the key kek-5" in follow_status(site)
        assert (len(site.cluster.hsms), len(site.cluster.copies("kek-5"))) == (1, 1)


def test_a_bought_hsm_that_the_operator_has_replaced_is_still_one_too_many(site):
    repair(site)
    *_, bought_id = site.cluster.hsms
    site.cloud.begin_replacement(site.cluster.cluster_id, site.faulty)
    site.wait(HOUR)
    assert site.run(f"hsm replace {bought_id} --update-clients {CONFIRM}").code == ExitCode.OK
    site.wait(HOUR)
    assert "one HSM too many" in follow_status(site)
    assert {*site.cluster.hsms} == {site.other, site.cloud.successors[site.faulty]}


def test_both_hsms_too_many_are_named_if_the_bought_one_was_kept_too(site):
    repair(site)
    *_, bought_id = site.cluster.hsms
    site.wait(HOUR)
    site.cluster.set_dead(bought_id, is_dead=True)
    site.wait(12 * MINUTE)
    assert site.run(f"hsm replace {bought_id} --repair --update-clients {CONFIRM}").code == ExitCode.PARTIAL
    for kept_id in (site.faulty, bought_id):
        site.cloud.begin_replacement(site.cluster.cluster_id, kept_id)
        site.wait(HOUR)
    assert follow_status(site).count("$ hsmctl hsm remove") == 2
    assert len(site.cluster.hsms) == 2


def test_a_repair_deletes_no_hsm_that_is_back_without_proof():
    with playing("unlisted user", lacks(LACKED), alone_has(SOLE), is_dead) as scene:
        scene.run(f"{scene.repair_line} {CONFIRM}")
        for event in (returns, waits(HOUR)):
            event(scene)
        assert scene.run(f"{scene.repair_line} {CONFIRM}").code == ExitCode.CONFLICT


def test_a_degraded_hsm_that_answers_goes_on_proof_and_only_then():
    for setting, code in (("plain", ExitCode.OK), ("key store", ExitCode.PARTIAL)):
        with playing(setting, is_degraded) as scene:
            assert scene.run(f"{scene.repair_line} {CONFIRM}").code == code


def give_mfa(site):
    for hsm_id in site.cluster.hsms:
        site.cluster.alter(USERS[-1], hsm_id, mfa=True)
    passwords = {user: place for user, place in site.laptop.context.passwords.items() if user != USERS[-1]}
    site.settings.update(crypto_users=USERS[1:-1], passwords=passwords, count_only_users=USERS[-1:])


def test_an_hsm_that_was_alone_between_two_neighbors_is_not_in_doubt():
    with site_of(SHAPES["1 HSM"]) as site:
        give_mfa(site)

        def change(line):
            ran = site.run(f"{line} --update-clients {CONFIRM}")
            assert ran.code == ExitCode.OK, ran.err
            site.wait(HOUR)

        for label in ("kek-1", "kek-2"):
            change("cluster scale orders --to 2")
            change(f"hsm remove {list(site.cluster.hsms)[-1]} --allow-outage night")
            site.cluster.delete(label, site.cluster.hsms)
            site.wait(HOUR)
        change(f"hsm replace {site.faulty} --allow-outage small")


def test_the_only_hsm_is_refused_for_a_past_doubt_before_another_is_bought():
    with site_of(SHAPES["1 HSM"]) as site:
        site.cluster.create_key(site.faulty, USERS[-1])
        give_mfa(site)
        site.run(f"cluster scale orders --to 2 --update-clients {CONFIRM}")
        site.wait(HOUR)
        *_, neighbor_id = site.cluster.hsms
        site.cluster.lose("kek-1", [neighbor_id])
        site.wait(HOUR)
        overrides = "--allow-outage small --allow-unequal test --allow-last-copy test"
        assert site.run(f"hsm remove {neighbor_id} {overrides} --update-clients {CONFIRM}").code == ExitCode.OK
        site.wait(DAY)
        refused = site.run(f"hsm replace {site.faulty} --allow-outage small --update-clients {CONFIRM}")
        assert "had another key count" in refused.err
        assert list(site.cluster.hsms) == [site.faulty]


def lose_hosts(site):
    context = site.laptop.context
    sections = {name: replace(section, clients=()) for name, section in context.cluster.items()}
    site.settings.update(clients=(), cluster=sections)
    site.team.hosts.clear()


def maintain(site):
    site.cloud.maintain(site.cluster.cluster_id)
    site.wait(7 * DAY)


TEAMS = {
    "a key store": ("key store", lambda _: None),
    "a user with MFA": ("2 AZs", give_mfa),
    "no password": ("no login", lambda _: None),
    "no host": ("no login", lose_hosts),
    "one HSM": ("1 HSM", give_mfa),
    "one HSM and no host": ("1 HSM", lose_hosts),
    "a busy application": ("no login", lambda site: site.cluster.keep_busy(120)),
    "a week after a maintenance": ("no login", maintain),
}


@pytest.mark.parametrize("nights", [2, pytest.param(20, marks=pytest.mark.slow)])
@pytest.mark.parametrize("team", TEAMS)
def test_routine_jobs_need_no_new_override(team, nights):
    shape, prepare = TEAMS[team]
    with site_of(SHAPES[shape], may_be_parked=True) as site:
        prepare(site)
        size = len(site.shape.zones)
        small = " --allow-outage small" * (size == 1)

        def change(line, hsm_count, pause=HOUR):
            ran = site.run(f"{line} --update-clients {CONFIRM}")
            assert ran.code == ExitCode.OK, ran.err
            assert len(site.cluster.hsms) == hsm_count
            site.wait(pause)

        for _ in range(nights):
            site.cluster.repair(site.cluster.create_key(next(iter(site.cluster.hsms)), site.cluster.key_makers[-1]))
            change(f"cluster scale orders --to {size + 1}", size + 1)
            change(f"cluster scale orders --to {size}{small}", size)
            change(f"hsm replace {next(iter(site.cluster.hsms))}{small}", size)
            if not site.shape.has_key_store:  # KMS forbids parking
                change(PARK_LINE, 0, 12 * HOUR)
                change(f"cluster scale orders --to {size}", size, 8 * HOUR)
        assert all(map(site.cluster.copies, site.cluster.items))
        assert "too many" not in site.run("status orders").out

"""`hsm replace --repair` on the model's cluster, which knows what each HSM really holds."""

import re
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.model.keyboard import Keyboard
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import CRYPTO_USER, USERS, KeyCopy
from support.model.walk import Scene, Setting, walking
from support.sample_cluster import ZONES

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.state.remember import remember_deletion, store

pytestmark = pytest.mark.extended

KMS_KEY = "kek-90"
ACCEPTED = "--allow-last-copy accepted"


class Incident:
    """The first HSM of `orders` gets a fault. New HSMs are filled from the second."""

    def __init__(self, walk, unlisted_owner):
        scene = Scene(walk)
        self.run = scene.run
        self.machine = scene.machine
        self.cloud = scene.cloud
        self.cluster = scene.cluster
        self.sleep = scene.cloud.timeline.sleep
        self.faulty, *self.others = self.cluster.hsms
        self.after_joining = lambda hsm_id: None
        self.cloud.before_deletion = lambda *_: None
        self.join_from_any_hsm = self.cluster.join
        self.cluster.join = self._join_from_healthy_hsm
        if unlisted_owner:
            for hsm_id, hsm in self.cluster.hsms.items():
                hsm.users[unlisted_owner] = CRYPTO_USER
                hsm.keys[KMS_KEY] = KeyCopy(90, unlisted_owner)
                self.cluster.record(hsm_id)
            self.sleep(2 * HOUR)

    def _join_from_healthy_hsm(self, hsm_id):
        self.join_from_any_hsm(hsm_id)
        source = self.cluster.hsms[self.others[-1]]
        self.cluster.hsms[hsm_id].keys = dict(source.keys)
        self.cluster.hsms[hsm_id].users = dict(source.users)
        self.cluster.record(hsm_id)
        self.after_joining(hsm_id)

    def lose_key(self):
        self.cluster.lose("kek-1", [self.faulty])
        self.sleep(6 * MINUTE)

    def die(self):
        self.cluster.set_dead(self.faulty, is_dead=True)
        self.sleep(6 * MINUTE)

    def degrade(self):
        self.cloud.set_state(self.cluster.cluster_id, self.faulty, HsmState.DEGRADED)

    def leave_sole_copy(self, name):
        self.cluster.lose(name, self.cluster.hsms.keys() - {self.faulty})

    def repair(self, options=""):
        return self.run(f"hsm replace {self.faulty} --repair --confirm 4d5e6f {options}")

    def advice(self, line="sync check orders"):
        return re.findall(r"next: hsmctl (.*)", self.run(line).out)

    @property
    def is_held(self):
        return bool(self.run("sync hold list -o name").out)

    def assert_repaired(self, ran):
        assert ran.code == ExitCode.OK, ran.err
        assert self.faulty not in self.cluster.hsms
        assert len(self.cluster.hsms) == 3
        assert not self.is_held

    def assert_stopped(self, ran, why, *, bought):
        assert ran.code == ExitCode.CONFLICT, ran.err
        assert why in ran.err
        assert self.faulty in self.cluster.hsms
        assert len(self.cloud.purchases) == bought
        assert not self.cloud.open_operations

    def assert_kept(self, ran, why, *, bought):
        assert ran.code == ExitCode.PARTIAL, ran.err
        assert why in ran.err
        assert self.faulty in self.cluster.hsms
        assert len(self.cloud.purchases) == bought
        assert not self.cloud.open_operations

    def assert_only_proof_is_missing(self):
        """The repair keeps the HSM without naming a risk, and deletes it with the override."""
        ran = self.repair()
        assert ran.code == ExitCode.PARTIAL, ran.err
        assert re.search(f"is billed: {self.faulty} has failed, and (its keys|hsmctl cannot list)", ran.err), ran.err
        assert self.faulty in self.cluster.hsms
        assert not self.is_held
        self.assert_repaired(self.repair(ACCEPTED))


@contextmanager
def incident_with(unlisted_owner="", **setting):
    with walking(Setting(**{"reads_each_hsm": True, "is_late": True, "owners": (USERS, USERS), **setting})) as walk:
        yield Incident(walk, unlisted_owner)


@pytest.fixture
def incident():
    with incident_with() as started:
        yield started


@pytest.fixture
def beside_kms():
    with incident_with("kmsuser") as started:
        yield started


@pytest.mark.sample(law=9, cases=["{}-*"])
@pytest.mark.parametrize("fault", [Incident.lose_key, Incident.die, Incident.degrade])
@pytest.mark.parametrize(
    "setting",
    [
        {},
        {"reads_each_hsm": False},
        {"shares_state": True},
        {"unlisted_owner": "kmsuser"},
        {"unlisted_owner": "kmsuser", "changes_an_hour": 600},
    ],
    ids=str,
)
def test_the_first_advice_leads_to_a_healthy_cluster(fault, setting):
    with incident_with(**setting) as incident:
        fault(incident)
        line = incident.advice()[0]
        if "each-hsm" in line:
            line = incident.advice(line)[0]
        if fault is Incident.lose_key and "unlisted_owner" in setting:
            assert "--repair" not in line
            incident.assert_stopped(incident.repair(), "cannot list the keys of kmsuser", bought=0)
            incident.assert_repaired(incident.repair(ACCEPTED))
            return
        assert line.startswith(f"hsm replace {incident.faulty} --repair")
        assert "--allow" not in line
        if fault is Incident.die or "unlisted_owner" in setting:
            incident.assert_only_proof_is_missing()
        else:
            incident.assert_repaired(incident.repair())
        status = incident.run("status orders")
        assert status.code == ExitCode.OK, status.out


def delete_the_others(incident):
    incident.cluster.join = incident.join_from_any_hsm
    for hsm_id in incident.others:
        incident.cloud.start_deletion(incident.cluster.cluster_id, hsm_id)
    incident.sleep(HOUR)


@pytest.mark.parametrize("age", [0, 3 * DAY])
def test_the_only_hsm_gets_a_replacement_without_an_override(incident, age):
    delete_the_others(incident)
    incident.die()
    incident.sleep(age)
    incident.assert_kept(incident.repair(), "its keys were not listed", bought=1)


@pytest.mark.sample(law=10)
def test_the_only_hsm_stays_if_its_backup_lacks_a_key(incident):
    def join_from_an_old_backup(hsm_id):
        incident.join_from_any_hsm(hsm_id)
        incident.cluster.lose("kek-2", [hsm_id])

    delete_the_others(incident)
    incident.cluster.join = join_from_an_old_backup
    incident.die()
    incident.assert_kept(incident.repair(), "is kept", bought=1)
    incident.sleep(20 * MINUTE)
    assert "may hold the last copy" in incident.run("status orders").out


def test_the_advice_buys_no_second_hsm_for_a_dead_one_that_must_stay(incident):
    for zone in ("eu-central-1b", "eu-central-1c"):
        incident.cloud.add_hsm(incident.cluster.cluster_id, zone)
    incident.sleep(HOUR)
    incident.leave_sole_copy("kek-2")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.repair()
    incident.sleep(3 * DAY)
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)
    assert incident.advice()[0].startswith("sync evidence")


@pytest.mark.parametrize(("was_tried", "why"), [(True, "would destroy 1 key"), (False, "its keys were not listed")])
def test_a_surplus_outlasts_the_hsms_that_showed_it(incident, was_tried, why):
    incident.leave_sole_copy("kek-2")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.cluster.repair(incident.cluster.create_key(incident.others[0], "cu_ops"))
    if was_tried:
        incident.repair()
    for zone in ("eu-central-1b", "eu-central-1c"):
        incident.cloud.add_hsm(incident.cluster.cluster_id, zone)
    incident.sleep(HOUR)
    delete_the_others(incident)
    incident.assert_kept(incident.repair(), why, bought=1)


def test_a_missing_key_hides_no_last_copy_on_a_dead_hsm_that_was_never_read(incident):
    incident.lose_key()
    incident.sleep(HOUR)
    incident.run("sync check orders")
    incident.cluster.create_key(incident.faulty, "cu_ops")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.assert_kept(incident.repair(), "lacked more keys than", bought=1)


def lack_and_check(incident, names, hsm_ids):
    for name in names:
        incident.cluster.lose(name, hsm_ids)
    incident.sleep(HOUR)
    incident.run("sync check orders")


@pytest.mark.parametrize(("labels", "peers"), [(["kek-1", "kek-3"], 0), (["kek-1"], 1)])
def test_unequal_counts_hide_no_last_copy_behind_missing_keys(incident, labels, peers):
    lack_and_check(incident, labels, [incident.faulty, *incident.others[:peers]])
    incident.cluster.create_key(incident.faulty, "cu_ops")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.assert_kept(incident.repair(), "lacked more keys than", bought=1)


def test_a_missing_user_hides_no_last_copy_on_a_dead_hsm(incident):
    lack_and_check(incident, ["cu_report"], [incident.faulty])
    incident.cluster.hsms[incident.faulty].users["cu_new"] = CRYPTO_USER
    incident.cluster.record(incident.faulty)
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.assert_kept(incident.repair(), "lacked more users than", bought=1)
    assert not any("--repair" in line for line in incident.advice())


@pytest.mark.parametrize("names", [["kek-1", "kek-3"], ["cu_report"]])
def test_a_dead_hsm_whose_counts_fit_what_it_lacked_shows_no_risk(incident, names):
    lack_and_check(incident, names, [incident.faulty])
    incident.die()
    incident.assert_only_proof_is_missing()


def test_a_dead_hsm_stays_if_the_other_holder_of_a_key_loses_it(incident):
    lack_and_check(incident, ["kek-2"], incident.others[:1])
    incident.die()
    incident.leave_sole_copy("kek-2")
    incident.assert_kept(incident.repair(), "no longer list the key kek-2", bought=1)
    assert not any("--repair" in line for line in incident.advice())


def test_a_dead_hsm_is_not_kept_for_a_deleted_key_that_it_lacked(incident):
    lack_and_check(incident, ["kek-2"], [incident.faulty])
    incident.die()
    incident.cluster.delete("kek-2", incident.others)
    assert "no longer list" not in incident.repair().err


def test_a_key_that_only_the_dead_hsm_had_is_named_once(incident):
    lack_and_check(incident, ["kek-2"], incident.others)
    incident.die()
    ran = incident.repair()
    incident.assert_kept(ran, "kek-2", bought=1)
    assert "no longer list" not in ran.err


def test_a_surplus_beside_a_missing_key_is_named_once(incident):
    lack_and_check(incident, ["kek-1"], [incident.faulty])
    for label in ("kek-2", "kek-3"):
        incident.leave_sole_copy(label)
    incident.sleep(5 * MINUTE)
    incident.die()
    ran = incident.repair()
    incident.assert_kept(ran, "would destroy", bought=1)
    assert "lacked more" not in ran.err


def assert_no_hidden_copy_after_death(incident):
    incident.die()
    ran = incident.repair()
    assert "waiting for the key check" in ran.err
    assert not re.findall("lacked more|no longer list the key", ran.err)


@pytest.mark.parametrize("name", ["kek-2", "cu_report"])
def test_what_another_hsm_lacks_is_no_hidden_copy(incident, name):
    lack_and_check(incident, [name], incident.others[:1])
    assert_no_hidden_copy_after_death(incident)


@pytest.mark.parametrize("name", ["kek-2", "cu_report"])
def test_what_had_vanished_before_is_no_hidden_copy(incident, name):
    lack_and_check(incident, [name], [incident.faulty])
    lack_and_check(incident, [name], incident.others)
    assert_no_hidden_copy_after_death(incident)


def test_a_locked_user_is_no_hidden_copy(incident):
    incident.cluster.alter("cu_report", incident.faulty, failures=5)
    log = incident.cluster.hsms[incident.faulty].log
    for _ in range(5):
        incident.cluster.record(incident.faulty, "CN_LOGIN", "cu_report")
        log[-1] = replace(log[-1], code=163)
    incident.sleep(30 * MINUTE)
    incident.run("sync check orders")
    assert_no_hidden_copy_after_death(incident)


def test_a_repaired_user_is_no_hidden_copy(incident):
    lack_and_check(incident, ["cu_report"], [incident.faulty])
    assert incident.run("user repair cu_report orders --role crypto-user --confirm 4d5e6f").code == ExitCode.OK
    incident.sleep(HOUR)
    assert_no_hidden_copy_after_death(incident)


def test_a_key_that_hsmctl_has_deleted_is_no_hidden_copy(incident):
    incident.cluster.alter("kek-2", incident.others[0], extractable=True)
    incident.run("sync check orders")
    incident.die()
    incident.cluster.delete("kek-2", incident.others)
    machine = incident.machine
    history = machine.hsmctl(machine.context, folder=machine.folder).history
    remember_deletion(history, incident.cluster.cluster_id, machine.clock.now(), lambda finding: bool(finding.key))
    incident.sleep(HOUR)
    incident.assert_only_proof_is_missing()


def test_a_user_that_came_after_the_failure_is_no_hidden_copy(incident):
    incident.die()
    for hsm_id in incident.others:
        incident.cluster.hsms[hsm_id].users["cu_new"] = CRYPTO_USER
        incident.cluster.record(hsm_id)
    incident.sleep(5 * MINUTE)
    incident.run("sync check orders")
    incident.assert_only_proof_is_missing()


def test_an_hsm_that_answers_has_no_hidden_copy(incident):
    lack_and_check(incident, ["kek-1"], [incident.faulty])
    incident.leave_sole_copy("kek-2")
    incident.sleep(HOUR)
    ran = incident.repair()
    incident.assert_stopped(ran, "kek-2", bought=0)
    assert "lacked more" not in ran.err


def test_a_monitor_that_reports_the_key_late_does_not_keep_the_hold(incident):
    incident.lose_key()
    incident.run("sync check orders")
    machine = incident.machine
    history = machine.hsmctl(machine.context, folder=machine.folder).history
    cluster_id = incident.cluster.cluster_id
    late_reports = [check for check in history.memory(cluster_id).observations if check.findings]
    assert late_reports
    copies = incident.cluster.copies

    def report_during_last_listing(*arguments):
        if late_reports and incident.faulty not in incident.cluster.hsms:
            store(history, cluster_id, [late_reports.pop()])
        return copies(*arguments)

    incident.cluster.copies = report_during_last_listing
    incident.assert_repaired(incident.repair())
    assert not late_reports


@pytest.mark.sample(law=10)
def test_a_healthy_hsm_is_refused(incident):
    incident.assert_stopped(incident.repair(), "is not known to be faulty", bought=0)


def test_an_hsm_that_only_the_host_misses_gets_a_probe(incident):
    incident.cluster.hsms[incident.faulty].is_cut_off = True
    incident.assert_stopped(incident.repair(), "net probe", bought=0)


def test_probably_is_not_enough_to_buy():
    with incident_with(reads_each_hsm=False) as incident:
        incident.lose_key()
        incident.assert_stopped(incident.repair("--wait-for-copy 0s"), "only probably", bought=0)


def test_it_ends_early_if_aws_copies_the_key(incident):
    incident.lose_key()
    incident.cloud.timeline.later(3 * MINUTE, lambda: incident.cluster.repair("kek-1"))
    ran = incident.repair()
    assert "Done: Every HSM has the key now" in ran.out, ran.err
    assert not incident.cloud.purchases
    assert not incident.is_held


def test_the_wait_blocks_no_other_change(incident):
    incident.lose_key()
    codes = []
    incident.cloud.timeline.later(MINUTE, lambda: codes.append(incident.run("cluster tag orders a=b").code))
    incident.repair()
    assert codes == [ExitCode.OK]


@pytest.mark.parametrize("fault", [Incident.lose_key, Incident.die])
@pytest.mark.parametrize("minutes", [1, 20])
def test_it_uses_an_hsm_that_somebody_has_added(incident, fault, minutes):
    fault(incident)
    incident.run("sync check orders")
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1a")
    incident.sleep(minutes * MINUTE)
    incident.assert_repaired(incident.repair(ACCEPTED if fault is Incident.die else ""))
    assert not incident.cloud.purchases


def test_an_hsm_that_is_added_in_another_az_during_the_wait_is_used(incident):
    incident.lose_key()
    incident.cloud.timeline.later(MINUTE, lambda: incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1b"))
    incident.assert_stopped(incident.repair(), "the HSMs have changed", bought=0)
    incident.assert_repaired(incident.repair())


def test_a_dead_hsm_beside_an_older_one_of_its_az_gets_a_new_one(incident):
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1a")
    incident.sleep(HOUR)
    incident.die()
    assert incident.repair().code == ExitCode.PARTIAL
    assert len(incident.cluster.hsms) == 5


@pytest.mark.sample(law=10)
def test_if_the_new_hsm_lacks_the_key_too_it_stops_and_later_goes_on(incident):
    incident.lose_key()
    incident.after_joining = lambda hsm_id: incident.cluster.lose("kek-1", [hsm_id])
    incident.assert_stopped(incident.repair(), "the new HSM is billed too; the hold stays", bought=1)
    incident.assert_stopped(incident.repair(), "the new HSM lacks a key too", bought=1)
    *_, new_id = incident.cluster.hsms
    assert "adds only one HSM" in incident.run(f"hsm replace {new_id} --repair --dry-run").err
    assert incident.is_held
    incident.cluster.repair("kek-1")
    incident.sleep(6 * MINUTE)
    incident.assert_repaired(incident.repair())


@pytest.mark.parametrize("is_dead", [False, True])
def test_two_faulty_hsms_are_repaired_in_turn(incident, is_dead):
    for hsm_id in (incident.faulty, incident.others[0]):
        if is_dead:
            incident.cluster.set_dead(hsm_id, is_dead=True)
        else:
            incident.cluster.lose("kek-1", [hsm_id])
    incident.sleep(HOUR)
    assert incident.repair().code == ExitCode.PARTIAL
    incident.faulty = incident.others[0]
    assert incident.advice()[0].startswith(f"hsm replace {incident.faulty} --repair")
    if is_dead:
        incident.assert_kept(incident.repair(), "its keys were not listed", bought=2)
    else:
        incident.assert_repaired(incident.repair())


@pytest.mark.parametrize(
    ("name", "why"), [("kek-2", "lacks a key too"), ("cu_batch", "last copy"), (KMS_KEY, "would destroy 1 key")]
)
def test_a_last_copy_that_appears_after_the_purchase_stops_it(beside_kms, name, why):
    beside_kms.lose_key()
    beside_kms.after_joining = lambda _: beside_kms.leave_sole_copy(name)
    beside_kms.assert_stopped(beside_kms.repair(ACCEPTED), why, bought=1)


@pytest.mark.sample(law=10)
def test_a_last_copy_that_appears_during_the_wait_stops_the_purchase(beside_kms):
    beside_kms.lose_key()
    beside_kms.cloud.timeline.later(MINUTE, lambda: beside_kms.leave_sole_copy(KMS_KEY))
    beside_kms.assert_stopped(beside_kms.repair(ACCEPTED), "would destroy 1 key", bought=0)


@pytest.mark.parametrize(
    ("setting", "can_be_asked"),
    [({"unlisted_owner": "cu_vault"}, True), ({"unlisted_owner": "kmsuser", "reads_each_hsm": False}, False)],
    ids=str,
)
def test_keys_that_cannot_be_compared_refuse_it_before_the_purchase(setting, can_be_asked):
    with incident_with(**setting) as incident:
        incident.lose_key()
        incident.assert_stopped(incident.repair(), "has already missed a key", bought=0)
        assert any("--repair" in line for line in incident.advice()) is can_be_asked


def test_a_gap_that_nobody_can_list_is_refused_only_for_a_possible_last_copy(beside_kms):
    beside_kms.cluster.lose(KMS_KEY, [beside_kms.faulty])
    beside_kms.sleep(HOUR)
    beside_kms.assert_stopped(beside_kms.repair(), "cannot list the keys of kmsuser", bought=0)
    beside_kms.assert_repaired(beside_kms.repair("--allow-last-copy accepted"))


def test_a_gap_that_a_listing_of_all_keys_refutes_is_no_fault(incident):
    counts = incident.cluster.hsms[incident.faulty].counts
    at, (keys, users) = counts[-1]
    counts[-1] = (at, (keys - 1, users))
    incident.assert_stopped(incident.repair("--allow-last-copy accepted"), "is not known to be faulty", bought=0)


def test_a_missing_key_of_kms_could_hide_a_last_copy(beside_kms):
    beside_kms.cluster.lose(KMS_KEY, [beside_kms.faulty])
    beside_kms.lose_key()
    beside_kms.assert_stopped(beside_kms.repair(), "has already missed a key", bought=0)
    assert not any("--repair" in line for line in beside_kms.advice())


@pytest.mark.sample(law=10)
@pytest.mark.parametrize("age", [0, 3 * HOUR, 40 * DAY])
@pytest.mark.parametrize(("name", "why"), [("kek-2", "would destroy 1 key"), ("cu_batch", "counted more users")])
def test_the_surplus_of_a_dead_hsm_never_ages_and_stops_only_the_deletion(incident, name, why, age):
    incident.leave_sole_copy(name)
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.cluster.repair(incident.cluster.create_key(incident.others[0], "cu_ops"))
    incident.sleep(age)
    incident.assert_kept(incident.repair(), why, bought=1)
    assert not any("--repair" in line for line in incident.advice())
    assert incident.advice("status orders")[0].startswith("sync evidence")


def test_an_extra_key_does_not_vanish_in_merged_counts(incident):
    incident.sleep(HOUR - incident.cloud.timeline.now % HOUR + 10 * MINUTE)
    incident.leave_sole_copy("kek-2")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.sleep(70 * DAY)
    incident.assert_kept(incident.repair(), "CloudWatch has merged", bought=1)
    assert not any("--repair" in line for line in incident.advice())


def test_an_extra_user_does_not_vanish_in_merged_counts(incident):
    incident.sleep(HOUR - incident.cloud.timeline.now % HOUR + 10 * MINUTE)
    incident.cluster.hsms[incident.faulty].users["cu_new"] = CRYPTO_USER
    incident.cluster.record(incident.faulty)
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.sleep(70 * DAY)
    incident.assert_kept(incident.repair(), "CloudWatch has merged", bought=1)


def test_merged_counts_that_were_steady_show_no_risk(incident):
    incident.sleep(2 * HOUR)
    incident.die()
    incident.sleep(70 * DAY)
    incident.assert_only_proof_is_missing()


def test_merged_counts_hide_no_key_of_kms_on_a_failed_hsm_that_answers(beside_kms):
    beside_kms.sleep(HOUR - beside_kms.cloud.timeline.now % HOUR + 10 * MINUTE)
    beside_kms.leave_sole_copy(KMS_KEY)
    beside_kms.sleep(5 * MINUTE)
    beside_kms.die()
    beside_kms.cluster.hsms[beside_kms.faulty].is_dead = False
    beside_kms.sleep(70 * DAY)
    beside_kms.assert_kept(beside_kms.repair(), "CloudWatch has merged", bought=1)


def fall_silent(incident):
    incident.degrade()
    incident.cluster.hsms[incident.faulty].is_cut_off = True
    incident.sleep(6 * MINUTE)


def degrade_with_a_sole_key(incident):
    incident.leave_sole_copy("kek-2")
    fall_silent(incident)


def degrade_with_a_new_key(incident):
    incident.cluster.create_key(incident.faulty, "cu_ops")
    fall_silent(incident)


def copy_a_key_late(incident, seconds):
    label = incident.cluster.create_key(incident.faulty, "cu_ops")
    incident.sleep(seconds)
    incident.cluster.repair(label)
    incident.sleep(HOUR)


def degrade_after_a_late_copy(incident):
    copy_a_key_late(incident, MINUTE)
    degrade_with_a_sole_key(incident)


def create_key_on_the_others(incident, owner="cu_ops"):
    label = incident.cluster.create_key(incident.others[0], owner)
    for hsm_id in incident.cluster.hsms.keys() - {incident.faulty}:
        incident.cluster.hsms[hsm_id].keys[label] = incident.cluster.hsms[incident.others[0]].keys[label]
        incident.cluster.record(hsm_id)


@pytest.mark.parametrize(("lasted", "age"), [(0, 10 * MINUTE), (0, 3 * DAY), (2 * DAY, 70 * DAY)])
@pytest.mark.parametrize("fail", [degrade_with_a_sole_key, degrade_with_a_new_key, degrade_after_a_late_copy])
def test_new_keys_hide_no_surplus_that_nobody_saw(incident, fail, lasted, age):
    incident.run("sync check orders")
    fail(incident)
    incident.sleep(lasted)
    create_key_on_the_others(incident)
    incident.sleep(age)
    incident.run("sync check orders")
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)


def test_new_keys_hide_no_surplus_of_a_degraded_hsm_whose_counts_end_later(incident):
    degrade_with_a_new_key(incident)
    create_key_on_the_others(incident)
    incident.sleep(2 * HOUR)
    incident.die()
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)


def test_new_keys_hide_no_surplus_of_an_unhealthy_hsm_that_still_counts(incident):
    incident.cluster.create_key(incident.faulty, "cu_ops")
    incident.cluster.hsms[incident.faulty].is_unhealthy = True
    incident.cluster.hsms[incident.faulty].is_cut_off = True
    incident.sleep(6 * MINUTE)
    create_key_on_the_others(incident)
    incident.sleep(2 * HOUR)
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)


@pytest.mark.parametrize("look", ["status", "sync check"])
def test_a_new_key_of_kms_hides_no_surplus_of_a_degraded_hsm_that_answers(beside_kms, look):
    beside_kms.leave_sole_copy(KMS_KEY)
    beside_kms.degrade()
    beside_kms.sleep(20 * MINUTE)
    create_key_on_the_others(beside_kms, "kmsuser")
    beside_kms.sleep(2 * HOUR)
    beside_kms.run(f"{look} orders")
    beside_kms.assert_kept(beside_kms.repair(), "would destroy 1 key", bought=1)


def test_a_check_that_only_counts_the_keys_of_kms_clears_no_surplus(beside_kms):
    beside_kms.leave_sole_copy(KMS_KEY)
    beside_kms.sleep(5 * MINUTE)
    beside_kms.die()
    beside_kms.repair("--dry-run")
    create_key_on_the_others(beside_kms, "kmsuser")
    beside_kms.cluster.set_dead(beside_kms.faulty, is_dead=False)
    beside_kms.sleep(2 * HOUR)
    assert beside_kms.run("sync check orders").code == ExitCode.OK
    beside_kms.die()
    beside_kms.assert_kept(beside_kms.repair(), "would destroy 1 key", bought=1)


def test_the_return_of_a_dead_hsm_clears_no_surplus_of_kms(beside_kms):
    beside_kms.leave_sole_copy(KMS_KEY)
    beside_kms.sleep(5 * MINUTE)
    beside_kms.die()
    beside_kms.repair()
    create_key_on_the_others(beside_kms, "kmsuser")
    beside_kms.cluster.set_dead(beside_kms.faulty, is_dead=False)
    beside_kms.sleep(HOUR)
    ran = beside_kms.repair()
    beside_kms.assert_stopped(ran, "counted 1 more key than the others", bought=1)
    assert "hint: keep the HSM, and ask AWS Support" in ran.err


def note_surplus(incident, label):
    incident.leave_sole_copy(label)
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.repair()


def remove_after_return(incident):
    incident.cluster.set_dead(incident.faulty, is_dead=False)
    incident.sleep(HOUR)
    incident.run("sync check orders")
    return incident.run(f"hsm remove {incident.faulty} --confirm 4d5e6f")


def test_a_plain_removal_knows_the_surplus_that_a_repair_has_found(beside_kms):
    note_surplus(beside_kms, KMS_KEY)
    create_key_on_the_others(beside_kms, "kmsuser")
    beside_kms.assert_stopped(remove_after_return(beside_kms), "counted 1 more key than the others", bought=1)


def remove_unequal(incident):
    return incident.run(f"hsm remove {incident.faulty} --confirm 4d5e6f --allow-unequal faulty")


@pytest.mark.parametrize(("name", "why"), [("kek-2", "would destroy 1 key"), ("cu_report", "counted more users")])
def test_accepting_unequal_counts_accepts_no_loss_that_a_repair_has_found(incident, name, why):
    note_surplus(incident, name)
    incident.sleep(DAY)
    incident.assert_stopped(remove_unequal(incident), why, bought=1)


def note_surplus_that_is_copied_later(incident, name):
    note_surplus(incident, name)
    incident.cluster.set_dead(incident.faulty, is_dead=False)
    source = incident.cluster.hsms[incident.faulty]
    for hsm_id, hsm in incident.cluster.hsms.items():
        hsm.keys = dict(source.keys)
        hsm.users = dict(source.users)
        incident.cluster.record(hsm_id)
    incident.sleep(HOUR)


@pytest.mark.parametrize("name", ["kek-2", "cu_report"])
def test_a_plain_removal_trusts_its_own_listing_although_the_check_fails(incident, name):
    note_surplus_that_is_copied_later(incident, name)
    incident.lose_key()
    new_label = incident.cluster.create_key(incident.faulty, "cu_ops")  # its count is the noted one again
    incident.cluster.repair(new_label)
    incident.sleep(HOUR)
    incident.assert_repaired(remove_unequal(incident))


@pytest.mark.parametrize("name", ["kek-2", "cu_report"])
def test_a_plain_removal_forgets_a_surplus_after_a_passed_check(incident, name):
    note_surplus_that_is_copied_later(incident, name)
    incident.run("sync check orders")
    incident.die()
    incident.assert_stopped(remove_unequal(incident), "key: " + f"{incident.faulty} has failed, and its", bought=1)


def test_a_plain_removal_forgets_a_surplus_once_the_count_has_changed(beside_kms):
    note_surplus(beside_kms, KMS_KEY)
    beside_kms.cluster.set_dead(beside_kms.faulty, is_dead=False)
    beside_kms.cluster.delete(KMS_KEY, [beside_kms.faulty])
    beside_kms.assert_repaired(remove_after_return(beside_kms))


def test_a_listing_of_all_keys_clears_the_surplus_of_an_hsm_that_has_returned(incident):
    incident.leave_sole_copy("kek-2")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.repair()
    incident.cluster.set_dead(incident.faulty, is_dead=False)
    incident.cluster.repair("kek-2")
    incident.sleep(HOUR)
    incident.assert_repaired(incident.repair())


def create_a_batch(incident):
    """The others count each key a minute later."""
    for _ in range(3):
        label = incident.cluster.create_key(incident.faulty, "cu_ops")
        incident.sleep(MINUTE)
        incident.cluster.repair(label)


def test_the_lead_during_a_batch_of_new_keys_is_no_surplus():
    with incident_with(is_late=False) as incident:
        create_a_batch(incident)
        incident.sleep(3 * HOUR)
        incident.degrade()
        incident.die()
        incident.assert_only_proof_is_missing()


@pytest.mark.parametrize(("age", "missed_keys"), [(HOUR, 1), (0, 2)])
def test_a_batch_of_new_keys_hides_no_surplus(age, missed_keys):
    with incident_with(is_late=False) as incident:
        incident.cluster.create_key(incident.faulty, "cu_ops")
        incident.sleep(age)
        create_a_batch(incident)
        for _ in range(missed_keys):
            create_key_on_the_others(incident)
        fall_silent(incident)
        incident.assert_kept(incident.repair(), "would destroy", bought=1)


def test_a_new_user_hides_no_surplus_that_nobody_saw(incident):
    incident.leave_sole_copy("cu_batch")
    fall_silent(incident)
    for hsm_id in incident.others:
        incident.cluster.hsms[hsm_id].users["cu_new"] = CRYPTO_USER
        incident.cluster.record(hsm_id)
    incident.sleep(2 * HOUR)
    incident.assert_kept(incident.repair(), "counted more users", bought=1)


def test_a_degraded_hsm_stays_if_its_earlier_counts_cannot_be_read(incident):
    fall_silent(incident)
    incident.cloud.obstacles.add("old metrics denied")
    incident.assert_kept(incident.repair(), "GetMetricData", bought=1)


@pytest.mark.parametrize(
    ("seconds", "is_checked", "fail"),
    [(MINUTE, False, fall_silent), (HOUR, True, fall_silent), (HOUR, False, Incident.die)],
)
def test_a_key_that_was_copied_late_is_no_surplus(incident, seconds, is_checked, fail):
    copy_a_key_late(incident, seconds)
    if is_checked:
        incident.run("sync check orders")
    fail(incident)
    create_key_on_the_others(incident)
    incident.assert_only_proof_is_missing()


def test_a_busy_cluster_shows_no_surplus_of_a_degraded_hsm():
    with incident_with("kmsuser", changes_an_hour=600) as incident:
        fall_silent(incident)
        incident.assert_only_proof_is_missing()


def test_a_surplus_that_was_seen_outlasts_the_merging_of_its_counts(incident):
    incident.sleep(HOUR - incident.cloud.timeline.now % HOUR + 10 * MINUTE)
    degrade_with_a_sole_key(incident)
    incident.repair("--dry-run")
    create_key_on_the_others(incident)
    incident.sleep(70 * DAY)
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)


def test_a_surplus_is_forgotten_once_a_check_has_passed(incident):
    incident.leave_sole_copy("kek-2")
    incident.sleep(5 * MINUTE)
    incident.die()
    incident.repair("--dry-run")
    incident.cluster.set_dead(incident.faulty, is_dead=False)
    incident.cluster.repair("kek-2")
    incident.sleep(HOUR)
    incident.run("sync check orders")
    incident.die()
    assert "--repair" in incident.advice()[0]
    incident.assert_only_proof_is_missing()


def test_a_new_key_hides_no_surplus_of_a_failed_hsm_that_still_counts(incident):
    degrade_with_a_sole_key(incident)
    incident.cloud.timeline.later(MINUTE, lambda: create_key_on_the_others(incident))
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)
    incident.sleep(3 * DAY)
    incident.assert_kept(incident.repair(), "would destroy 1 key", bought=1)


def test_a_surplus_is_forgotten_once_the_failed_hsm_follows_the_others_again(incident):
    degrade_with_a_sole_key(incident)
    incident.repair()
    incident.cluster.repair("kek-2")
    incident.cluster.repair(incident.cluster.create_key(incident.others[0], "cu_ops"))
    incident.sleep(HOUR)
    incident.assert_only_proof_is_missing()


def test_a_dead_hsm_that_was_behind_stays_while_keys_are_unlisted(beside_kms):
    beside_kms.lose_key()
    beside_kms.die()
    beside_kms.assert_kept(beside_kms.repair(), "has already missed a key", bought=1)
    assert beside_kms.advice()[0].startswith("sync evidence")


def test_the_override_keeps_its_meaning(beside_kms):
    beside_kms.leave_sole_copy(KMS_KEY)
    beside_kms.lose_key()
    beside_kms.assert_repaired(beside_kms.repair("--allow-last-copy unused"))


@pytest.mark.parametrize(
    ("obstacle", "why"),
    [
        (lambda incident: incident.cluster.alter("cu_pay", incident.others[0], password="new"), "rejected"),
        (lambda incident: setattr(incident.cluster.hsms[incident.others[0]], "is_cut_off", True), "2 of 4 HSMs"),
        (lambda incident: incident.cloud.obstacles.add("metrics denied"), "GetMetricData"),
    ],
    ids=["login", "network", "counts"],
)
def test_a_repair_that_keeps_a_dead_hsm_says_what_else_is_wrong(incident, obstacle, why):
    incident.die()
    incident.degrade()
    obstacle(incident)
    incident.assert_kept(incident.repair(), why, bought=1)


def test_a_dead_hsm_that_returns_is_judged_anew(beside_kms):
    def return_with_a_sole_key(_):
        beside_kms.cluster.set_dead(beside_kms.faulty, is_dead=False)
        beside_kms.leave_sole_copy(KMS_KEY)

    beside_kms.die()
    beside_kms.after_joining = return_with_a_sole_key
    beside_kms.repair()
    beside_kms.sleep(20 * MINUTE)
    beside_kms.assert_stopped(beside_kms.repair(), "would destroy 1 key", bought=1)


def test_an_hsm_that_fails_during_its_repair_is_kept(incident):
    def fail(_):
        incident.cluster.set_dead(incident.faulty, is_dead=True)
        incident.degrade()

    incident.lose_key()
    incident.after_joining = fail
    incident.assert_only_proof_is_missing()


def test_without_a_password_a_dead_hsm_that_has_missed_no_key_shows_no_risk(incident):
    incident.machine.context = replace(incident.machine.context, user="", crypto_users=(), password=None)
    incident.die()
    incident.assert_only_proof_is_missing()


def test_it_uses_an_hsm_that_was_added_beside_one_that_still_counts(incident):
    incident.degrade()
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1a")
    incident.sleep(20 * MINUTE)
    incident.assert_repaired(incident.repair())


def test_a_degraded_hsm_beside_an_older_one_of_its_az_gets_a_new_one(incident):
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1a")
    incident.sleep(2 * HOUR)
    incident.degrade()
    assert "create an HSM" in incident.repair("--dry-run").out


@pytest.mark.parametrize(
    ("fault", "zone", "age"),
    [
        (Incident.die, "eu-central-1c", MINUTE),
        (Incident.die, "eu-central-1c", 3 * DAY),
        (fall_silent, "eu-central-1a", 3 * HOUR),
        (fall_silent, "eu-central-1c", 3 * HOUR),
    ],
)
def test_it_uses_an_hsm_that_was_added_outside_hsmctl_since_the_last_good_check(incident, fault, zone, age):
    incident.run("sync check orders")
    fault(incident)
    incident.cloud.add_hsm(incident.cluster.cluster_id, zone)
    incident.sleep(age)
    incident.run("sync check orders")
    incident.assert_only_proof_is_missing()
    assert not incident.cloud.purchases


@pytest.mark.parametrize("history", ["ordered", "checked", "old", "replaces another"])
def test_an_hsm_that_was_added_for_another_reason_is_no_replacement(incident, history):
    incident.run("sync check orders --via each-hsm")
    if history == "ordered":
        incident.run("hsm add orders --zone eu-central-1c")
    elif history == "replaces another":
        incident.cloud.replace_hsm(incident.cluster.cluster_id, incident.others[0])
    else:
        incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1c")
    incident.sleep(2 * DAY if history == "old" else 2 * HOUR)
    if history == "checked":
        incident.run("sync check orders")
    incident.degrade()
    assert "create an HSM" in incident.repair("--dry-run").out


def test_an_hsm_that_leaves_only_one_az_is_no_replacement(incident):
    incident.cloud.start_deletion(incident.cluster.cluster_id, incident.others[0])
    incident.sleep(HOUR)
    incident.run("sync check orders")
    incident.die()
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1c")
    incident.sleep(HOUR)
    assert "create an HSM" in incident.repair("--dry-run").out


def test_it_uses_an_hsm_that_was_added_in_another_az_days_ago(incident):
    incident.die()
    incident.run("hsm add orders --zone eu-central-1c --allow-degraded outage")
    incident.sleep(3 * DAY)
    incident.assert_only_proof_is_missing()


def test_a_hold_for_the_key_of_another_hsm_keeps_a_dead_one(incident):
    incident.cluster.lose("kek-1", incident.others[:1])
    incident.sleep(HOUR)
    incident.run("sync check orders --via each-hsm")
    incident.run("sync hold set orders --reason freeze")
    incident.die()
    incident.assert_stopped(incident.repair(), "is on hold", bought=1)
    assert incident.advice()[0].startswith("sync hold release")


def test_an_hsm_that_was_added_for_an_earlier_failure_does_not_serve_twice(incident):
    incident.die()
    incident.run("hsm add orders --zone eu-central-1c --allow-degraded outage")
    incident.assert_only_proof_is_missing()
    incident.sleep(HOUR)
    incident.faulty = incident.others[0]
    incident.die()
    incident.assert_only_proof_is_missing()


@pytest.mark.parametrize("is_needed", [False, True])
def test_the_hsm_of_an_old_repair_serves_only_while_the_cluster_can_spare_one(incident, is_needed):
    incident.die()
    incident.run("sync hold set orders --reason audit")
    incident.assert_stopped(incident.repair(), "is on hold", bought=1)
    incident.run("sync hold release orders --reason over")
    incident.cluster.set_dead(incident.faulty, is_dead=False)
    for hsm_id in incident.others if is_needed else ():
        incident.cloud.start_deletion(incident.cluster.cluster_id, hsm_id)
    incident.sleep(3 * DAY)
    incident.die()
    assert ("create an HSM" in incident.repair("--dry-run").out) == is_needed


def test_the_surplus_of_a_dead_hsm_shows_while_its_busy_counts_leave_the_last_hour():
    with incident_with("kmsuser", changes_an_hour=600) as incident:
        for _ in range(6):
            incident.cluster.create_key(incident.faulty, "kmsuser")
        for _ in range(3):
            incident.sleep(20 * MINUTE)
        incident.die()
        assert "would destroy" in incident.repair("--dry-run").out
        incident.sleep(40 * MINUTE)
        assert "would destroy" in incident.repair("--dry-run").out


def add_and_check_then_forget_the_passwords(incident):
    incident.lose_key()
    incident.run("sync check orders --via each-hsm")
    incident.cloud.add_hsm(incident.cluster.cluster_id, "eu-central-1a")
    incident.sleep(40 * MINUTE)
    incident.run("sync check orders --via each-hsm")
    incident.machine.context = replace(incident.machine.context, user="", crypto_users=(), password=None)


def test_without_a_stored_password_only_a_typed_one_clears_the_deletion(incident):
    add_and_check_then_forget_the_passwords(incident)
    incident.assert_stopped(incident.repair(), "type the passwords at a terminal", bought=0)
    incident.assert_repaired(Keyboard(incident.machine).run(f"hsm replace {incident.faulty} --repair"))


@pytest.mark.parametrize("command", ["replace --repair", "remove --allow-unequal lacking"])
def test_without_a_stored_password_the_missing_key_hides_no_later_last_copy(incident, command):
    add_and_check_then_forget_the_passwords(incident)
    incident.cluster.create_key(incident.faulty, "cu_ops")
    incident.sleep(6 * MINUTE)
    ran = incident.run(f"hsm {command} {incident.faulty} --confirm 4d5e6f")
    incident.assert_stopped(ran, "would destroy 1 key", bought=0)
    assert "type the passwords at a terminal" in ran.err


def test_without_a_stored_password_an_uncounted_hsm_that_answers_stays(incident):
    add_and_check_then_forget_the_passwords(incident)
    incident.cluster.hsms[incident.faulty].counts.clear()
    incident.sleep(HOUR)
    incident.assert_stopped(incident.repair(), "cannot list the keys of cu_ops", bought=0)


def test_a_dead_hsm_stays_if_its_replacement_dies_too(incident):
    def die(hsm_id):
        incident.cluster.set_dead(hsm_id, is_dead=True)

    incident.die()
    incident.after_joining = die
    incident.assert_stopped(incident.repair(), "deleted nothing", bought=1)
    incident.sleep(6 * MINUTE)
    incident.assert_stopped(incident.repair(), "adds only one HSM", bought=1)


def test_if_all_hsms_are_dead_two_must_work_before_one_is_deleted(incident):
    for hsm_id in incident.others:
        incident.cluster.set_dead(hsm_id, is_dead=True)
    incident.die()
    incident.assert_kept(incident.repair(ACCEPTED), "another failed HSM needs its replacement first", bought=1)
    assert incident.advice("status orders")[0].startswith(f"hsm replace {incident.others[0]} --repair")


def test_a_hold_that_is_set_during_the_last_check_stops_it():
    def hold():
        incident.run("sync hold release orders --reason mine")
        incident.run("sync hold set orders --reason stop")

    with incident_with("kmsuser", is_late=False) as incident:
        incident.lose_key()
        incident.after_joining = lambda _: incident.cloud.timeline.later(0.5, hold)
        incident.assert_stopped(incident.repair(ACCEPTED), "is on hold", bought=1)


def test_a_hold_for_the_key_is_named_and_released(incident):
    incident.lose_key()
    incident.run("sync check orders")
    incident.run("sync hold set orders --reason ticket-7")
    ran = incident.repair()
    assert "(ticket-7)" in ran.err
    incident.assert_repaired(ran)


@pytest.mark.parametrize("earlier_losses", [[], ["kek-2"]])
def test_an_earlier_hold_is_not_passed(incident, earlier_losses):
    for label in earlier_losses:
        incident.cluster.lose(label, incident.others[:1])
    incident.run("sync check orders")
    incident.run("sync hold set orders --reason audit")
    incident.cluster.repair("kek-2")
    incident.sleep(HOUR)
    incident.lose_key()
    incident.assert_stopped(incident.repair(), "is on hold", bought=0)


def test_a_hold_that_takes_the_place_of_its_own_is_not_passed(incident):
    def hold_anew(_):
        incident.run("sync hold release orders --reason mine")
        incident.run("sync hold set orders --reason stop")

    incident.lose_key()
    incident.after_joining = hold_anew
    incident.assert_stopped(incident.repair(), "is on hold", bought=1)


def test_one_incident_has_one_deadline_and_a_proof_lasts(incident):
    def deadline():
        return re.search(r"wait until (\S+) UTC", incident.repair("--dry-run").out)[1]

    incident.lose_key()
    first = deadline()
    incident.sleep(2 * MINUTE)
    assert "probably" not in incident.run("sync check orders").out
    assert "probably" not in incident.run("status orders").out
    incident.cluster.lose("kek-2", [incident.faulty])
    assert deadline() == first


def test_each_single_command_has_a_next_step_and_is_not_advised_again(incident, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "case.json").write_text("of last year")
    incident.lose_key()
    repair, evidence = incident.advice()
    for line in (evidence, "sync hold set orders --reason x", "sync hold release orders --reason x"):
        (check,) = incident.advice(line)
        assert incident.advice(check) == [repair]
    assert (tmp_path / "case-2.json").exists()
    incident.run("hsm add orders --zone eu-central-1a")
    assert incident.advice("status orders") == [repair]


def test_a_script_finds_every_action(incident):
    incident.lose_key()
    (finding,) = incident.run("sync check orders -o json").document["data"]["findings"]
    actions = {step["action"] for step in finding["next_steps"]}
    assert actions == {"hold", "wait", "evidence", "replace", "release", "check"}


def test_a_repair_in_a_full_zone_names_a_step_that_its_hold_allows(incident):
    incident.lose_key()
    incident.cloud.full_zones.add(ZONES[0])
    step = re.search(r"hint: .*hsmctl (.*)", incident.repair("--wait-for-copy 0s").err)[1]
    assert incident.run(f"{step} --confirm 4d5e6f").code == ExitCode.OK
    incident.sleep(20 * MINUTE)
    incident.assert_repaired(incident.repair())

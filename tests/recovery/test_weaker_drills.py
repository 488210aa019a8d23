"""Only a passed restore test of what failed ends a failure: every kind of failure, crossed with every later test."""

import re
import shlex
from copy import deepcopy
from dataclasses import replace
from datetime import timedelta

import pytest
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.recovery.drill_world import BACKUP, CONFIRM, DrillWorld
from support.sync.applications import hold_keys, owned_key, stored_password
from support.world import CLUSTER, REGION, ZONES, lab_context

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.recovery.rules.manifest import Mismatch

pytestmark = pytest.mark.extended

WEST = "eu-west-1"
OLD_KEYS = (owned_key(1, "kek", "crypto_user"), owned_key(2, "tokens", "payments"), owned_key(3, "jobs", "batch"))
OLD_CARDS = owned_key(4, "cards", "payments", check_value="0x000001", attributes={"extractable": True})
CARDS = replace(OLD_CARDS, check_value="0x000002", attributes={"extractable": False})
COUNTED_KEY = owned_key(5, "more jobs", "batch")

CARDS_IN_A_BAD_BACKUP = {
    Mismatch.MISSING: (),
    Mismatch.DIFFERENT: (replace(CARDS, check_value=OLD_CARDS.check_value),),
    Mismatch.ATTRIBUTES: (replace(CARDS, attributes=OLD_CARDS.attributes),),
}
USER, COUNT, NO_HSM = "user missing", "too few counted keys", "no HSM"
KINDS = (*Mismatch, USER, COUNT, NO_HSM)
IN_EVERY_RUN = (Mismatch.MISSING, COUNT)


class Team:
    """Three machines with one journal. The backup `bad` lacks the change that the colleague's manifest predates."""

    def __init__(self, folder, kind):
        self.folder = folder
        self.kind = kind
        self.world = DrillWorld(folder)
        self.cluster = self.world.consoles.cluster
        write_key(folder / "key.pem")
        self.hold(is_changed=False)
        self.before_change = deepcopy(self.cluster)
        self.contents = {BACKUP: self.before_change}
        self.sign("colleague")
        self.hold(is_changed=True)
        self.sign("own")
        self.bad = self.take_backup(is_good=False)

    def hold(self, *, is_changed):
        cards = (CARDS,) if is_changed else CARDS_IN_A_BAD_BACKUP.get(self.kind, (CARDS,))
        counted = (COUNTED_KEY,) if is_changed or self.kind != COUNT else ()
        hold_keys(self.world, *OLD_KEYS, *cards, *counted)
        if is_changed or self.kind != USER:
            for users in self.cluster.users.values():
                users["alice"] = Stored("admin", ADMIN_PASSWORD)

    def run(self, machine, *words, password=ADMIN_PASSWORD, region=REGION):
        """Run a command with this password of the user payments, or with none."""
        passwords = {"payments": stored_password(self.folder, "payments", password)} if password else {}
        context = replace(lab_context(), passwords=passwords, region=region)
        self.world.plane.region = region
        ran = hsmctl(self.world, *map(str, words), folder=self.folder / machine, context=context)
        self.world.plane.region = REGION
        return ran

    def sign(self, machine, **more):
        self.pass_an_hour("CN_LOGIN")
        assert self.run(machine, "recovery", "manifest", CLUSTER, "--sign", self.folder / "key.pem", **more).code == 0

    def pass_an_hour(self, opcode):
        self.world.clock.sleep(timedelta(hours=1).total_seconds())
        self.world.log(self.world.clock.now(), opcode)

    def take_backup(self, *, is_good):
        self.pass_an_hour("CN_BACKUP_BEGIN")
        name = f"backup-{len(self.contents):011}"
        backup = Backup(backup_id=name, state=BackupState.READY, cluster_id=CLUSTER, created=self.world.clock.now())
        self.world.plane.backup_list += (backup,)
        bad_contents = None if self.kind == NO_HSM else self.before_change
        self.contents[name] = deepcopy(self.cluster) if is_good else bad_contents
        return name

    def copy(self, name, *, is_good):
        (original,) = (backup for backup in self.world.plane.backup_list if backup.backup_id == name)
        copy = replace(original, backup_id=f"{name}c", cluster_id="", source_cluster=CLUSTER, source_backup=name)
        self.world.plane.backup_list = (copy, *self.world.plane.backup_list)
        self.contents[copy.backup_id] = deepcopy(self.cluster) if is_good else self.contents[name]
        return copy.backup_id

    def prepare_restore(self, name, *, is_counted=True):
        contents = self.contents[name]
        self.world.plane.full_zones = set() if contents else set(ZONES)
        self.world.backup = deepcopy(contents)
        counts = (float(len(contents.keys)),) if contents and is_counted else ()
        self.world.estate.keys |= {f"hsm-new{number:08}": counts for number in range(9)}

    def drill(self, machine, name, *words, is_counted=True, **more):
        self.prepare_restore(name, is_counted=is_counted)
        return self.run(machine, "backup", "drill", "--backup", name, *CONFIRM, *words, **more)

    def problem(self, machine):
        problems = self.run(machine, "status", CLUSTER, "-o", "json").document["data"]["clusters"][0]["findings"]
        return next((problem for problem in problems if "restore test" in problem["says"]), None)

    def readers(self):
        """Whether each command that reports a failed test does so, on a machine that has run none."""
        problem = self.problem("reader")
        check = self.run("reader", "backup", "check", CLUSTER, "-o", "json").document["data"][0]
        report = self.run("reader", "recovery", "report", CLUSTER, "-o", "json").document["data"]["home"]
        return {
            "status": bool(problem) and problem["severity"] == "critical",
            "backup check": bool(check["failed_drill"]),
            "recovery report": any(finding["topic"] == "failed drill" for finding in report),
        }

    def is_warned_of(self, name):
        return "failed" in self.run("reader", "backup", "show", name).err

    def paste(self, machine, name):
        """Run the commands that `status` prints; the drill among them restores the backup `name`."""
        blanks = {"KEY": self.folder / "key.pem", "FILE": self.folder / "new.json", "SUBNET": ""}
        fix = self.problem(machine)["way_out"]
        self.pass_an_hour("CN_LOGIN")
        for line in re.findall(r"hsmctl ([^#]+)", fix):
            words = [blanks.get(word, word) for word in shlex.split(line)]
            if words[:2] == ["backup", "copy"]:
                name = self.copy(words[2], is_good=False)
            elif words[:2] == ["backup", "drill"]:
                self.prepare_restore(name)
                self.run(machine, *words, *CONFIRM, region=WEST if WEST in words else REGION)
            else:
                self.run(machine, *words)


def same_manifest(team, backup):
    return team.drill("own", backup)


def newer_manifest(team, backup):
    team.sign("new")
    return team.drill("new", backup)


def older_manifest(team, backup):
    return team.drill("colleague", backup)


def no_manifest(team, backup):
    return team.drill("new", backup)


def fewer_users(team, backup):
    team.sign("new", password=None)
    return team.drill("new", backup, password=None, is_counted=False)


def no_password(team, backup):
    return team.drill("own", backup, password=None)


def another_password(team, backup):
    return team.drill("own", backup, password="another one")


def no_count(team, backup):
    return team.drill("own", backup, is_counted=False)


def good_copy_elsewhere(team, backup):
    return team.drill("own", team.copy(backup, is_good=True), region=WEST)


def older_backup(team, _):
    return team.drill("colleague", BACKUP)


def earlier_release(team, backup):
    ran = team.drill("colleague", backup)
    for record in team.world.journal.written:
        record.pop("rechecked", None)
    return ran


PROVES = {
    same_manifest: KINDS,
    newer_manifest: KINDS,
    # It sees the key or user, although its manifest does not ask for it. Against the key's old value it fails.
    older_manifest: (Mismatch.MISSING, Mismatch.ATTRIBUTES, USER, NO_HSM),
    # It takes one itself, and sees the key or user as the failed test expected it.
    no_manifest: (*Mismatch, USER, NO_HSM),
    fewer_users: (USER, NO_HSM),
    no_password: (),
    another_password: (),
    no_count: (*Mismatch, USER, NO_HSM),
    good_copy_elsewhere: (),
    older_backup: (),
    earlier_release: (NO_HSM,),
}
"""The later tests, each with the kinds of failure whose cure it proves."""


@pytest.fixture(params=[pytest.param(kind, marks=() if kind in IN_EVERY_RUN else pytest.mark.slow) for kind in KINDS])
def team(request, tmp_path):
    made = Team(tmp_path, request.param)
    assert made.drill("own", made.bad).code == 1
    return made


@pytest.mark.parametrize("later_test", PROVES)
@pytest.mark.parametrize("tested", ["same backup", "newer backup"])
def test_without_the_cure_no_test_ends_the_failure(team, tested, later_test):
    later_test(team, team.bad if tested == "same backup" else team.take_backup(is_good=False))
    assert all(team.readers().values())
    assert team.is_warned_of(team.bad)


@pytest.mark.parametrize("later_test", PROVES)
def test_after_the_cure_exactly_the_tests_that_prove_it_end_the_failure(team, later_test):
    later_test(team, team.take_backup(is_good=True))
    assert set(team.readers().values()) == {team.kind not in PROVES[later_test]}
    assert team.is_warned_of(team.bad)


@pytest.mark.parametrize("machine", ["own", "colleague", "new"])
def test_after_the_cure_the_printed_step_ends_the_failure(team, machine):
    good = team.take_backup(is_good=True)
    if machine != "own":
        (team.folder / "own").rename(team.folder / "out of reach")
    team.paste(machine, good)
    assert not any(team.readers().values())


@pytest.fixture
def lacks_key(tmp_path):
    made = Team(tmp_path, Mismatch.MISSING)
    assert made.drill("own", made.bad).code == 1
    return made


def test_a_weaker_test_passes_and_says_that_the_failure_remains(lacks_key):
    ran = older_manifest(lacks_key, lacks_key.bad)
    assert ran.code == 0
    assert "does not end an earlier failure" in ran.err


def test_a_test_that_ends_the_failure_does_not_warn(lacks_key):
    assert "earlier failure" not in same_manifest(lacks_key, lacks_key.take_backup(is_good=True)).err


def test_a_newer_manifest_without_the_key_clears_the_backup(lacks_key):
    hold_keys(lacks_key.world, *OLD_KEYS, COUNTED_KEY)
    newer_manifest(lacks_key, lacks_key.bad)
    assert not any(lacks_key.readers().values())
    assert not lacks_key.is_warned_of(lacks_key.bad)


def test_a_newer_manifest_without_the_owner_ends_the_failure(lacks_key):
    hold_keys(lacks_key.world, OLD_KEYS[0], OLD_KEYS[2], COUNTED_KEY)
    for users in lacks_key.cluster.users.values():
        del users["payments"]
    fewer_users(lacks_key, lacks_key.bad)
    assert not any(lacks_key.readers().values())


def test_a_logged_deletion_before_a_newer_backup_ends_the_failure(lacks_key):
    hold_keys(lacks_key.world, *OLD_KEYS, COUNTED_KEY)
    lacks_key.world.log(lacks_key.world.clock.now(), "CN_TOMBSTONE_OBJECT", handles=(4,))
    lacks_key.paste("own", lacks_key.take_backup(is_good=True))
    assert not any(lacks_key.readers().values())


def test_a_key_that_was_changed_after_the_backup_was_not_checked(tmp_path):
    team = Team(tmp_path, Mismatch.ATTRIBUTES)
    team.drill("own", team.bad)
    team.pass_an_hour("CN_LOGIN")
    team.world.log(team.world.clock.now(), "CN_MODIFY_OBJECT", handles=(4,))
    assert newer_manifest(team, team.bad).code == 0
    assert all(team.readers().values())


def test_the_deletion_of_another_counted_key_does_not_clear_the_backup(tmp_path):
    team = Team(tmp_path, COUNT)
    team.drill("own", team.bad)
    hold_keys(team.world, *OLD_KEYS[:2], CARDS, COUNTED_KEY)
    assert newer_manifest(team, team.bad).code == 0
    assert all(team.readers().values())


def test_the_failure_of_a_copy_needs_a_test_in_its_region(tmp_path):
    team = Team(tmp_path, Mismatch.MISSING)
    assert team.drill("own", team.copy(team.bad, is_good=False), region=WEST).code == 1
    good = team.take_backup(is_good=True)
    assert same_manifest(team, good).code == 0
    assert all(team.readers().values())
    team.paste("own", good)
    assert not any(team.readers().values())


def test_a_manifest_that_was_replaced_is_not_advised(lacks_key):
    (file,) = (lacks_key.folder / "own" / "manifests" / CLUSTER).glob("*.json")
    file.write_text("{}")
    assert "with the password of payments: hsmctl recovery manifest" in lacks_key.problem("own")["way_out"]


def test_the_printed_steps_end_a_failure_although_the_cluster_lacks_the_key_too(lacks_key):
    hold_keys(lacks_key.world, *OLD_KEYS, COUNTED_KEY)
    lacks_key.paste("own", lacks_key.take_backup(is_good=True))
    newest = lacks_key.take_backup(is_good=True)
    assert "if the cluster lacks it too, get it back" in lacks_key.problem("own")["way_out"]
    lacks_key.paste("own", newest)
    assert not any(lacks_key.readers().values())


def test_a_second_failure_of_the_same_backup_keeps_the_manifest(lacks_key):
    same_manifest(lacks_key, lacks_key.bad)
    assert "recovery manifest" not in lacks_key.problem("own")["way_out"]


def test_a_failure_of_an_earlier_release_ends_with_any_pass(lacks_key):
    for record in lacks_key.world.journal.written:
        record.pop("faults", None)
    older_manifest(lacks_key, lacks_key.bad)
    assert not any(lacks_key.readers().values())

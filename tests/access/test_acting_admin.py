"""Advice names an admin who can log in. If none is left, it names the backups from before the lock."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, NOW, World, lab_context

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.command import ADMIN_VERBS, Command, ShellContext
from hsmctl.base.errors import Denied
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.user import HsmUser, Role, acting_admin, check_may_log_in

ADVISERS = ("user list", "status --host", "sync check --via host", "posture check -o wide", "user unlock admin")
REFUSALS = ("user repair admin", "user create ann --role admin", "user change-password crypto_user")


def backup(letter: str, days: int, **fields) -> Backup:
    ready = Backup(backup_id=f"backup-{letter * 11}", state=BackupState.READY, cluster_id=CLUSTER)
    return replace(ready, created=NOW - timedelta(days=days), **fields)


NEW = backup("n", 1)
OLD = backup("o", 3)


class LockedWorld(World):
    """The only admin was locked two days ago, between two backups."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.context = lab_context()
        self.cluster = self.consoles.cluster
        self.plane.held[CLUSTER] = replace(self.plane.held[CLUSTER], backup_retention_days=7)
        self.plane.backup_list = (OLD, NEW)
        self.lock("admin", days=2)

    def lock(self, name: str, days: float = 0, hsms=HSMS) -> None:
        failure = AuditEntry(
            at=NOW - timedelta(days=days), sequence=0, opcode="CN_LOGIN", code=1, response="", user=name
        )
        for hsm in hsms:
            self.cluster.users[hsm][name] = replace(self.cluster.users[hsm][name], failures=5)
            log = self.audit.logs.setdefault(hsm, [])
            log += [replace(failure, sequence=len(log) + number) for number in range(5)]

    def add_admin(self, name: str) -> None:
        for users in self.cluster.users.values():
            users[name] = replace(users["admin"], failures=0)

    def says(self, line: str) -> str:
        self.clock.sleep(1)
        ran = hsmctl(self, *line.split(), context=self.context, folder=self.folder)
        return " ".join((ran.out + ran.err).split())


@pytest.fixture
def world(tmp_path: Path) -> LockedWorld:
    return LockedWorld(tmp_path)


@pytest.mark.parametrize("line", ADVISERS + REFUSALS)
def test_without_an_admin_the_backups_from_before_the_lock_are_named(world, line):
    said = world.says(line)
    assert "no admin can log in" in said
    assert f"{OLD.backup_id} (expires {NOW + timedelta(days=4):%Y-%m-%d})" in said
    assert f"hsmctl backup retain {OLD.backup_id}" in said
    assert f"{NEW.backup_id} (expires" not in said
    assert not [verb for verb in ADMIN_VERBS if f"hsmctl {verb}" in said]
    assert "retired_users" not in said
    assert {users["admin"].failures for users in world.cluster.users.values()} == {5}


@pytest.mark.parametrize("line", ADVISERS + REFUSALS)
def test_an_admin_who_is_not_locked_is_named(world, line):
    world.add_admin("alice")
    world.add_admin("bob")
    world.lock("alice")
    world.context = replace(world.context, retired_users=("alice",))
    said = world.says(line)
    assert "--admin bob" in said
    assert "--admin alice" not in said


@pytest.mark.parametrize("line", ["user list", "status --host", "user unlock crypto_user"])
def test_nobody_is_asked_to_unlock_a_crypto_user_without_an_admin(world, line):
    world.lock("crypto_user")
    said = world.says(line)
    assert "hsmctl user " not in said.replace("hsmctl user list", "")
    assert said.count("backup retain") == 1


def test_status_follows_the_last_listing(world):
    world.add_admin("alice")
    world.cluster.values.update(user=2)
    world.says("user list")
    assert "user unlock admin --admin alice --bundle" in world.says("status")
    world.add_admin("bob")
    world.lock("alice")
    world.says("user list")
    assert "--admin alice" not in world.says("status")
    world.lock("bob")
    world.says("user list")
    said = world.says("status")
    assert "user unlock" not in said
    assert f"backup retain {NEW.backup_id}" in said


def test_the_repair_of_a_trust_anchor_names_the_admin_too(world):
    world.add_admin("alice")
    world.cluster.anchors["0x01"] = (world.clients.ca, {HSMS[0]})
    assert "mtls register FILE --admin alice" in world.says("sync check --via host")


def test_a_lock_of_unknown_time_promises_no_backup(world):
    world.audit.errors[""] = Denied("logs", "not allowed")
    said = world.says("user list")
    assert f"unknown, so these may be too new: {NEW.backup_id}" in said
    assert "--from-backup BACKUP" in said


def test_a_log_that_is_cut_short_does_not_date_the_lock(world):
    entries = world.audit.entries
    world.audit.entries = lambda *arguments, **options: replace(entries(*arguments, **options), cut_at=NOW)
    assert "time of the lock is unknown" in world.says("user list")


def test_unreadable_backups_are_not_called_absent(world):
    def deny(*_):
        raise Denied("cloudhsm:DescribeBackups", "not allowed")

    world.plane.backups = deny
    assert "The backups could not be read" in world.says("user list")


def test_a_deleted_backup_is_not_advised(world):
    world.plane.backup_list = (replace(OLD, state=BackupState.PENDING_DELETION), NEW)
    assert "has no such backup" in world.says("user list")


def test_a_restored_cluster_can_go_back_to_its_source(world):
    world.plane.backup_list = (replace(OLD, cluster_id="cluster-original"),)
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], source_backup_id=OLD.backup_id)
    assert f"{OLD.backup_id} (expiry unknown)" in world.says("user list")


def test_a_retained_backup_is_not_retained_again(world):
    world.plane.backup_list = (replace(OLD, never_expires=True),)
    said = world.says("user list")
    assert "(never expires)" in said
    assert "backup retain" not in said


def test_a_lock_on_one_hsm_needs_no_restore(world):
    world.add_admin("admin")
    world.audit.logs.clear()
    world.lock("admin", hsms=HSMS[1:2])
    assert f"hsmctl hsm remove {HSMS[1]}" in world.says("user unlock admin")


@pytest.mark.parametrize("logged", [(), HSMS])
def test_no_hsm_is_removed_on_a_guess(world, logged):
    world.cluster.users[HSMS[0]]["admin"] = replace(world.cluster.users[HSMS[0]]["admin"], failures=0)
    world.audit.logs = {hsm: world.audit.logs[hsm] for hsm in logged}
    assert "Do not guess" in world.says("user list")


@pytest.mark.parametrize(
    ("fields", "name"),
    [({"locked": "unknown"}, "ann"), ({"quorum": "inconsistent"}, "ann"), ({"coverage": "inconsistent"}, None)],
)
def test_only_a_known_obstacle_rules_an_admin_out(fields, name):
    admin = HsmUser(name="ann", role=Role.ADMIN, locked="false", coverage="full")
    assert acting_admin([replace(admin, **fields)]) == name


def test_a_refused_login_names_the_admin(world):
    world.add_admin("alice")
    with pytest.raises(Denied) as refusal:
        check_may_log_in(
            HsmUser(name="ann", role=Role.CRYPTO_USER, locked="true"), Role.CRYPTO_USER, world.cluster.listing()
        )
    assert refusal.value.hint == "hsmctl user unlock ann --admin alice"


@pytest.mark.parametrize(
    ("hint", "admin"),
    [
        (Command("user repair", "ann", cluster=None), "alice"),
        (Command("user repair", "alice", cluster=None), None),
        (Command("user repair", "ann", cluster=None, options={"--admin": "bob"}), "bob"),
        (Command("user repair", "Alice", cluster=None), None),
        (Command("mtls enforce", cluster=None), None),
    ],
)
def test_a_hint_keeps_the_admin_that_was_typed(hint, admin):
    typed = Command("user create", "ann", cluster=None, options={"--admin": ("alice",)})
    assert hint.in_context(ShellContext(typed=typed)).options.get("--admin") == admin


@pytest.mark.parametrize("verb", sorted(ADMIN_VERBS))
def test_each_admin_verb_takes_the_option(world, verb):
    assert "--admin NAME" in world.says(f"{verb} --help")


def test_later_tries_do_not_date_an_old_lock(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], backup_retention_days=90)
    world.audit.logs.clear()
    world.lock("admin", days=40)
    world.lock("admin", days=2)
    assert "has no such backup" in world.says("user list")


@pytest.mark.parametrize("line", ["user list", "status --host"])
def test_a_user_who_is_locked_on_one_hsm_is_to_be_unlocked(world, line):
    world.add_admin("alice")
    world.add_admin("bob")
    world.lock("bob", hsms=HSMS[:1])
    assert "hsmctl user unlock bob" in world.says(line)


@pytest.mark.parametrize("locked_count", [1, 2])
def test_a_removal_that_leaves_one_hsm_names_the_outage(world, locked_count):
    world.add_admin("admin")
    world.audit.logs.clear()
    world.lock("admin", hsms=HSMS[:locked_count])
    assert ("Applications stop" in world.says("user list")) == (locked_count == 2)

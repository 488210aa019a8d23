"""Typical situations of an operator: a cluster in memory, what has happened to it, and the command that is typed."""

import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path

from support.command_run import Ran
from support.healthy.shaped_world import USER, ShapedWorld
from support.healthy.shapes import Shape
from support.world import CLUSTER, NOW, aes

from hsmctl.base.errors import Denied
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, RootUser

FIRST, SECOND, THIRD = (f"hsm-{number:011d}" for number in range(3))
"""The HSMs of the plain shape."""
TWO_HOSTS = Shape(hosts=("app1", "app2"))
BESIDE_COUNTED_USER = replace(TWO_HOSTS, has_other_team=True)
"""The password of the crypto user `payments` is not stored."""
BUSY_BESIDE_COUNTED_USER = replace(BESIDE_COUNTED_USER, is_busy=True)
_HOLDER = re.compile(r"on hold by [^,]+")
_OPERATION_ID = re.compile(r"\b[0-9A-Z]{26}\b")


@dataclass(frozen=True)
class Situation:
    """A command line, and the events before it."""

    line: str
    events: tuple[Callable[[ShapedWorld], object], ...] = ()
    shape: Shape = TWO_HOSTS
    most_words: int = field(kw_only=True)
    """How long the default answer may be."""

    def world(self, folder: Path) -> ShapedWorld:
        world = ShapedWorld(self.shape, folder)
        world.plane.stuck = False
        if self.shape.has_other_team:
            world.run("config", "set", "count_only_users", "payments")
        for event in self.events:
            event(world)
        return world

    def answer(self, folder: Path, *more_words: str) -> Ran:
        """Run the command, and replace what differs between runs."""
        ran = self.world(folder).run(*shlex.split(self.line), *more_words)
        return Ran(ran.code, _steady(ran.out), _steady(ran.err))


def _steady(text: str) -> str:
    return _HOLDER.sub("on hold by USER", _OPERATION_ID.sub("OPERATION", text))


def change_key(world: ShapedWorld, label: str, **changes: object) -> None:
    world.contents.keys = tuple(replace(key, **changes) if key.label == label else key for key in world.contents.keys)


def change_count(world: ShapedWorld, hsm_id: str, difference: int) -> None:
    world.estate.keys[hsm_id] = [count + difference for count in world.estate.keys[hsm_id]]


def miss_key(world: ShapedWorld) -> None:
    change_key(world, "db-kek", coverage="inconsistent")
    change_count(world, SECOND, -1)


def miss_counted_key(world: ShapedWorld) -> None:
    change_count(world, SECOND, -1)


def change_attribute(world: ShapedWorld) -> None:
    change_key(world, "db-kek", differing=("extractable",))


def copy_new_key(world: ShapedWorld) -> None:
    world.run("sync", "check")
    world._add_key(aes("job-kek"))
    change_key(world, "job-kek", coverage="inconsistent")


def lock_user(world: ShapedWorld) -> None:
    world._add_user("billing")
    world._add_key(aes("invoices"), "billing")
    for hsm_id in world.contents.hsms:
        change_count(world, hsm_id, 1)
    world.run("config", "set", "passwords.billing", f"file:{world.folder / 'password'}", "crypto_users", "billing")
    users = world.contents.users[THIRD]
    users["billing"] = replace(users["billing"], failures=5)


def miss_user(world: ShapedWorld) -> None:
    for hsm_id in (FIRST, THIRD):
        world.contents.users[hsm_id]["auditor"] = world.contents.users[hsm_id]["admin"]
    world.estate.free_users = {FIRST: [1019.0] * 20, SECOND: [1020.0] * 20, THIRD: [1019.0] * 20}


def fall_sick(world: ShapedWorld) -> None:
    world.estate.sick.add(SECOND)


def deny_metrics(world: ShapedWorld) -> None:
    hint = "allow cloudwatch:GetMetricData"
    world.estate.keys_error = world.estate.sick_error = Denied("cloudwatch:GetMetricData denied", "", hint)


def age_backup(world: ShapedWorld) -> None:
    backups = world.plane.backup_list
    world.plane.backup_list = tuple(replace(backup, created=NOW - timedelta(hours=50)) for backup in backups)


def outdate_client(world: ShapedWorld) -> None:
    world.clients.hosts["app2"] = ("10.0.1.99",)


def replace_client_ca(world: ShapedWorld) -> None:
    world.clients.ca = "another CA"


def leave_group(world: ShapedWorld) -> None:
    """Take the cluster's security group from the last client host."""
    interface = world.network.snapshot["NetworkInterfaces"][-1]
    interface["Groups"] = interface["Groups"][:1]


def neglect_account(world: ShapedWorld) -> None:
    """Leave the account as it is before its first audit."""
    account = world.account
    account.root_user = RootUser(has_mfa=False, has_access_keys=True)
    old_key = (NOW - timedelta(days=400),)
    account.people = tuple(
        IamUser(name=name, has_password=True, has_mfa=False, keys_since=old_key) for name in ("alice", "bob")
    )
    for principal in ("user/alice", "user/bob", "role/deploy"):
        account.policies[principal] = (PolicyStatement(allows=True, actions=("*",)),)
    account.trail = replace(account.trail, is_logging=False, is_validated=False)
    account.alarm = replace(account.alarm, recipients=())
    account.kept_days = 30


def add_weak_keys(world: ShapedWorld) -> None:
    for label in ("export-a", "export-b", "export-c"):
        key = aes(label, key_id=label.encode())
        world._add_key(replace(key, attributes=key.attributes | {"extractable", "wrap", "unwrap", "decrypt"}), USER)


def copy_slowly(world: ShapedWorld) -> None:
    """Let a new HSM lack a key for 20 minutes."""
    sleep = world.clock.sleep

    def sleep_and_copy(seconds: float) -> None:
        sleep(seconds)
        has_all_keys = world.clock.monotonic() >= 20 * 60
        world.estate.keys["hsm-new00000003"] = [2.0 if has_all_keys else 1.0] * 20
        world.contents.users["hsm-new00000003"] = world.contents.users[FIRST]
        world.contents.hsms = [hsm.hsm_id for hsm in world.cluster.active_hsms]
        world.contents.connected = set(world.contents.hsms)

    world.clock.sleep = sleep_and_copy


def check_keys(world: ShapedWorld) -> None:
    world.run("sync", "check")


def hold(world: ShapedWorld) -> None:
    world.run("sync", "hold", "set", "orders", "--reason", "key db-kek differs")


_REPLACE = f"hsm replace {SECOND} --update-clients"
_REMOVE = f"hsm remove {SECOND} --update-clients"
_UNEQUAL = "--allow-unequal 'it lacks a key'"

SITUATIONS = {
    "plan-add": Situation("hsm add --update-clients --dry-run", most_words=80),
    "plan-remove": Situation(f"{_REMOVE} --dry-run", most_words=80),
    "plan-replace": Situation(f"{_REPLACE} --dry-run", most_words=90),
    "plan-replace-without-clients": Situation(f"hsm replace {SECOND} --dry-run", most_words=120),
    "plan-scale-down": Situation("cluster scale --to 2 --update-clients --dry-run", most_words=80),
    "plan-remove-beside-counted-user": Situation(f"{_REMOVE} --dry-run", (), BESIDE_COUNTED_USER, most_words=120),
    "plan-replace-busy": Situation(f"{_REPLACE} --dry-run", (), BUSY_BESIDE_COUNTED_USER, most_words=120),
    "plan-remove-hsm-that-lacks-a-key": Situation(f"{_REMOVE} {_UNEQUAL} --dry-run", (miss_key,), most_words=120),
    "plan-remove-last-copy": Situation(
        f"{_REMOVE} {_UNEQUAL} --dry-run", (miss_key,), BESIDE_COUNTED_USER, most_words=160
    ),
    "plan-remove-too-many": Situation(f"hsm remove {FIRST} {SECOND} --update-clients --dry-run", most_words=160),
    "plan-delete-backup": Situation("backup delete backup-00000000000 --dry-run", most_words=80),
    "run-refused": Situation(f"{_REMOVE} {_UNEQUAL}", (miss_counted_key,), BESIDE_COUNTED_USER, most_words=145),
    "plan-retention": Situation("cluster modify --retention 30 --dry-run", most_words=80),
    "run-replace": Situation(f"{_REPLACE} --confirm {CLUSTER[-6:]}", (copy_slowly,), most_words=250),
    "status-healthy": Situation("status", most_words=30),
    "status-busy": Situation("status", (), BUSY_BESIDE_COUNTED_USER, most_words=30),
    "status-missing-key": Situation("status", (miss_key, check_keys), most_words=73),
    "status-counts-differ": Situation("status", (miss_counted_key,), most_words=70),
    "status-missing-user": Situation("status --host", (miss_user,), most_words=70),
    "status-unhealthy-hsm": Situation("status", (fall_sick,), most_words=70),
    "status-old-backup": Situation("status", (age_backup,), most_words=70),
    "status-blocked-client": Situation("status", (leave_group,), most_words=70),
    "status-metrics-denied": Situation("status", (deny_metrics,), most_words=70),
    "status-held": Situation("status", (miss_key, check_keys, hold), most_words=130),
    "all-healthy": Situation("status --all", most_words=30),
    "all-beside-counted-user": Situation("status --all", (), BUSY_BESIDE_COUNTED_USER, most_words=30),
    "all-three-faults": Situation("status --all", (miss_key, lock_user, outdate_client), most_words=150),
    "sync-healthy": Situation("sync check", most_words=30),
    "sync-busy": Situation("sync check", (copy_new_key,), BUSY_BESIDE_COUNTED_USER, most_words=70),
    "sync-missing-key": Situation("sync check", (miss_key,), most_words=70),
    "sync-missing-key-held": Situation("sync check", (miss_key, check_keys, hold), most_words=70),
    "sync-attribute": Situation("sync check", (change_attribute,), most_words=70),
    "sync-locked-user": Situation("sync check", (lock_user,), most_words=70),
    "sync-counted-key-missing": Situation("sync check", (miss_counted_key,), BESIDE_COUNTED_USER, most_words=70),
    "sync-counted-key-missing-held": Situation(
        "sync check", (miss_counted_key, check_keys, hold), BESIDE_COUNTED_USER, most_words=100
    ),
    "sync-mail": Situation("sync check --all-clusters --require-keys", (miss_key, lock_user), most_words=130),
    "client-healthy": Situation("client check", most_words=30),
    "client-outdated": Situation("client check", (outdate_client,), most_words=70),
    "client-other-ca": Situation("client check", (replace_client_ca,), most_words=70),
    "net-healthy": Situation("net explain", most_words=30),
    "net-blocked": Situation("net explain", (leave_group,), most_words=100),
    "posture-first-audit": Situation("posture check", (neglect_account,), most_words=450),
    "recovery-report": Situation("recovery report", most_words=80),
    "what-if": Situation("cluster what-if", most_words=180),
    "lint-weak-keys": Situation("key lint", (add_weak_keys,), most_words=220),
}

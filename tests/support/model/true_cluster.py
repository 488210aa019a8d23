"""What each HSM of a cluster really holds. Keys and users are both *items*, known by a name that is used once."""

import re
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count, islice
from random import Random

from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.model.timeline import HOUR, LONG_AGO, MINUTE, moment

from hsmctl.cluster.rules.audit_log import AuditEntry

OWNERS = ("cu_ops", "cu_pay")
UNLISTED_OWNER = "cu_vault"
"""No machine has its password."""
USERS = (*OWNERS, "cu_batch", "cu_report")
ITEM_NAME = re.compile(r"\b(?:kek-\d+|tmp-\d+|cu_[a-z]+)\b")
CRYPTO_USER = Stored("crypto-user", ADMIN_PASSWORD)
_BUSY_SECONDS = 20 * MINUTE
"""Of a long pause, applications work only in this last part."""
LONGEST_COPY = 14 * MINUTE
_LONGEST_CATCHING_UP = 25 * MINUTE
_SESSION_KEY_HANDLE = 1 << 20


@dataclass(frozen=True)
class KeyCopy:
    """One key on one HSM."""

    handle: int
    owner: str
    is_genuine: bool = True
    """Whether it has the value with which the key was made."""
    extractable: bool = False


@dataclass
class TrueHsm:
    keys: dict[str, KeyCopy]
    users: dict[str, Stored]
    log: list[AuditEntry] = field(default_factory=list)
    counts: list[tuple[float, tuple[int, int] | None]] = field(default_factory=list)
    """From when it had how many keys and users; None while it was dead."""
    is_dead: bool = False
    is_unhealthy: bool = False
    """Whether CloudWatch says so although the HSM still reports its counts."""
    is_mute: bool = False
    """Whether CloudWatch gets no value at all while the HSM is dead."""
    measured_from: float = LONG_AGO
    """When CloudWatch begins to get its values."""
    left_at: float = float("inf")
    """When its deletion began, which ends its metrics."""
    is_cut_off: bool = False
    """Whether the client host cannot reach it."""

    def is_measured(self, at):
        """Whether it had joined by then, and CloudWatch had begun to get its values."""
        return max(self.counts[0][0], self.measured_from) <= at

    def shelf(self, name):
        return self.keys if is_key(name) else self.users


def is_key(name):
    return "-" in name


class TrueCluster:
    def __init__(self, cluster_id, name, hsm_ids, timeline, chance):
        self.cluster_id = cluster_id
        self.name = name
        self.host = f"{name}-host"
        self._timeline = timeline
        self._chance = chance
        self._handles = count(5)
        self._temporary_handles = count(1000)
        keys = {f"kek-{handle}": KeyCopy(handle, OWNERS[handle % 2]) for handle in range(1, 5)}
        users = {"admin": Stored("admin", ADMIN_PASSWORD), "app_user": Stored("internal(APPLIANCE_USER)", "")}
        users |= dict.fromkeys(USERS, CRYPTO_USER)
        self.hsms = {
            hsm_id: TrueHsm(dict(keys), dict(users), counts=[(LONG_AGO, (len(keys), len(users)))]) for hsm_id in hsm_ids
        }
        self.former_hsms = {}
        self._backup = TrueHsm(keys, users)
        self.backed_up_hsm = None
        """The HSM from which new ones are filled, if a test decides that."""
        self.owners = {label: copy.owner for label, copy in keys.items()}
        """Of every key that ever existed, apart from the short-lived ones of applications."""
        self.key_makers = OWNERS
        self.made_at = {}
        self.seen_too_early = set()
        """The keys that a machine has listed before their creation, going by its slow clock."""
        self.deleted_at = {}
        """When somebody deleted an item on purpose, from some or all HSMs."""
        self.wholly_deleted = set()
        """The items whose last copy went that way."""
        self.harmed_at = {}
        """When an item last lost a copy unnoticed, or was made without all its copies."""
        self.changed_at = LONG_AGO
        """When an HSM or an item last came, went or changed, apart from the work of applications."""
        self.obstacles = set()
        self.policy_faults = set()
        self.is_busy = False
        self.is_noisy = False
        self.logs_logins = False
        """Whether hsmctl's own logins are logged. Without them no log is known to be whole, and no key is lost."""
        self.copied_at = LONG_AGO
        """When the last copy ends that takes more than a minute."""
        self._noise = Random(f"noise {cluster_id} {chance.getstate()[1][1]}")
        self._temporary_keys = []

    @property
    def items(self):
        return (*self.owners, *USERS)

    @property
    def reached(self):
        """The HSMs that the client host is connected to."""
        return [hsm_id for hsm_id, hsm in self.hsms.items() if not hsm.is_dead and not hsm.is_cut_off]

    def add_unlisted_owner(self, owner=UNLISTED_OWNER):
        """It has always been there, with two keys."""
        self.key_makers = (*OWNERS, owner)
        keys = {f"kek-{handle}": KeyCopy(handle, owner) for handle in islice(self._handles, 2)}
        self.owners |= dict.fromkeys(keys, owner)
        for hsm in self.hsms.values():
            hsm.keys |= keys
            hsm.users[owner] = CRYPTO_USER
            hsm.counts = [(LONG_AGO, (len(hsm.keys), len(hsm.users)))]
        self._backup.keys |= keys
        self._backup.users[owner] = CRYPTO_USER

    def copies(self, name, among=None):
        hsm_ids = self.hsms if among is None else among
        shelves = {hsm_id: self.hsms[hsm_id].shelf(name) for hsm_id in hsm_ids}
        return {hsm_id: shelf[name] for hsm_id, shelf in shelves.items() if name in shelf}

    def differs(self, name, among=None):
        """Whether the item is not the same on all HSMs. Passwords do not count, because no listing shows them."""
        hsm_ids = self.hsms if among is None else among
        copies = list(self.copies(name, among).values())
        if not is_key(name):
            copies = [(user.role, user.failures >= 5, user.mfa, user.quorum) for user in copies]
        return bool(copies) and (len(copies) < len(hsm_ids) or len(set(copies)) > 1)

    def is_locked(self, name):
        return not is_key(name) and any(user.failures >= 5 for user in self.copies(name).values())

    def last_copies(self, hsm_id):
        """The wanted items that would be gone without this HSM."""
        names = []
        for name in self.items:
            holders = [holder for holder, copy in self.copies(name).items() if not is_key(name) or copy.is_genuine]
            if holders == [hsm_id] and name not in self.deleted_at:
                names.append(name)
        return names

    def lost_with(self, hsm_id):
        """The last copies that the HSM's deletion destroys. The last HSM makes a backup, unless it is dead."""
        if len(self.hsms) > 1:
            return self.last_copies(hsm_id)
        is_dead = hsm_id in self.hsms and self.hsms[hsm_id].is_dead
        return [name for name in self.last_copies(hsm_id) if is_dead and name not in self._backup.shelf(name)]

    def back_up(self, hsm_ids):
        """The first of these HSMs that lives makes a backup."""
        for hsm in (self.hsms[hsm_id] for hsm_id in hsm_ids if not self.hsms[hsm_id].is_dead):
            self._backup = TrueHsm(dict(hsm.keys), dict(hsm.users))
            return

    def join(self, hsm_id):
        """AWS restores a new HSM from the backup of a living member that nobody can choose, or from the last backup."""
        members = [hsm for hsm in self.hsms.values() if not hsm.is_dead]
        source = self.backed_up_hsm
        if source is None or any(source is hsm and hsm.is_dead for hsm in self.hsms.values()):
            source = self._chance.choice(members or [self._backup])
        self.hsms[hsm_id] = TrueHsm(dict(source.keys), dict(source.users))
        if self.is_noisy and members:
            self._catch_up_slowly(hsm_id)
        self.record(hsm_id, "CN_RESTORE_END")

    def _catch_up_slowly(self, hsm_id):
        """The backup is older than the keys of the last hour, and AWS copies those one by one."""
        keys = self.hsms[hsm_id].keys
        for label in [label for label, at in self.made_at.items() if self._timeline.now - at < HOUR]:
            if not self.differs(label) and (copy := keys.pop(label, None)):
                delay = self._noise.uniform(MINUTE, _LONGEST_CATCHING_UP)
                self._timeline.later(delay, partial(self._copy_to, hsm_id, label, copy))

    def _copy_to(self, hsm_id, label, copy):
        if hsm_id in self.hsms and label not in self.hsms[hsm_id].keys and self.copies(label):
            self.hsms[hsm_id].keys[label] = copy
            self.record(hsm_id, "CN_INSERT_MASKED_OBJECT_USER", label, copy.handle)

    def leave(self, hsm_id):
        if hsm_id in self.hsms:
            self.back_up([hsm_id])
            self.set_dead(hsm_id, is_dead=True)
            self.hsms[hsm_id].left_at = self._timeline.now
            self.former_hsms[hsm_id] = self.hsms.pop(hsm_id)

    def set_dead(self, hsm_id, *, is_dead):
        self.hsms[hsm_id].is_dead = is_dead
        self.record(hsm_id)

    def create_key(self, hsm_id, owner, prefix="kek"):
        handle = next(self._handles if prefix == "kek" else self._temporary_handles)
        label = f"{prefix}-{handle}"
        self.hsms[hsm_id].keys[label] = KeyCopy(handle, owner)
        if prefix == "kek":
            self.owners[label] = owner
            self.made_at[label] = self._timeline.now
            self.harmed_at[label] = self._timeline.now
        self.record(hsm_id, "CN_GENERATE_KEY", label, handle)
        self.record(hsm_id, "CN_EXTRACT_MASKED_OBJECT_USER", label, handle)
        return label

    def repair(self, name):
        """Give every HSM the right copy of an item, if one is left."""
        copies = list(self.copies(name).values())
        if not copies:
            return
        self.deleted_at.pop(name, None)
        right_copy = CRYPTO_USER
        if is_key(name):
            right_copy = max(copies, key=lambda copy: copy.is_genuine)
        for hsm_id, hsm in self.hsms.items():
            if hsm.shelf(name).get(name) == right_copy:
                continue
            hsm.shelf(name)[name] = right_copy
            if is_key(name):
                self.record(hsm_id, "CN_INSERT_MASKED_OBJECT_USER", name, right_copy.handle)
            else:
                self.record(hsm_id, "CN_CREATE_USER", name)

    def lose(self, name, hsm_ids):
        for hsm_id in self.copies(name, hsm_ids):
            del self.hsms[hsm_id].shelf(name)[name]
            self.harmed_at[name] = self._timeline.now
            self.record(hsm_id)

    def alter(self, name, hsm_id, **changes):
        shelf = self.hsms[hsm_id].shelf(name)
        if name in shelf:
            shelf[name] = replace(shelf[name], **changes)
            self.harmed_at[name] = self._timeline.now
            self.record(hsm_id)

    def delete(self, name, hsm_ids):
        was_lost = is_key(name) and not any(copy.is_genuine for copy in self.copies(name).values())
        for hsm_id, copy in self.copies(name, hsm_ids).items():
            del self.hsms[hsm_id].shelf(name)[name]
            self.deleted_at[name] = self._timeline.now
            if not self.copies(name) and not was_lost:
                self.wholly_deleted.add(name)
            if is_key(name):
                self.record(hsm_id, "CN_TOMBSTONE_OBJECT", name, copy.handle)
            else:
                self.record(hsm_id, "CN_DELETE_USER", name)

    def record(self, hsm_id, opcode="", name="", handle=0):
        """Count what an HSM holds after a change, and log the change if it has an opcode."""
        now = self._timeline.now
        hsm = self.hsms[hsm_id]
        hsm.counts.append((now, None if hsm.is_dead else (len(hsm.keys), len(hsm.users))))
        if not name.startswith("tmp"):
            self.changed_at = now
        if opcode:
            self._log(hsm, opcode, **({"handles": (handle,)} if handle else {"user": name}))

    def log_login(self, hsm_ids, user):
        for hsm_id in hsm_ids if self.logs_logins else ():
            self._log(self.hsms[hsm_id], "CN_LOGIN", user=user)

    def _log(self, hsm, opcode, **subject):
        at = moment(self._timeline.now)
        hsm.log.append(AuditEntry(at=at, sequence=len(hsm.log), opcode=opcode, code=0, response="", **subject))

    def keep_busy(self, changes_an_hour):
        """Let applications create and delete keys from now on."""
        self.is_busy = True
        if len(self._temporary_keys) > self._chance.randrange(8):
            self.delete(self._temporary_keys.pop(0), self.hsms)
        elif self.reached:
            label = self.create_key(self._chance.choice(self.reached), self._chance.choice(self.key_makers), "tmp")
            self._temporary_keys.append(label)
            self._timeline.later(self._chance.uniform(0.02, 2), partial(self.repair, label))
        rest = max(0, self._timeline.wakes_at - self._timeline.now - _BUSY_SECONDS)
        pause = rest + self._chance.expovariate(changes_an_hour / HOUR)
        self._timeline.later(pause, partial(self.keep_busy, changes_an_hour))

    def be_noisy(self):
        """From now on an application uses session keys and short-lived keys, and a new HSM catches up slowly."""
        self.is_noisy = True
        self._repeat(self._use_session_key, 2 * MINUTE)
        self._repeat(self._use_short_lived_key, 20 * MINUTE)

    def copy_slowly(self, label):
        """Most copies take seconds, and one in five up to 14 minutes.

        No slow copy begins within ten minutes of another: a chain of them has the counts of a lost key.
        """
        is_slow = self._noise.random() < 1 / 5 and self._timeline.now > self.copied_at + 10 * MINUTE
        seconds = self._noise.uniform(0.02, LONGEST_COPY if is_slow else 2)
        if seconds > MINUTE:
            self.copied_at = max(self.copied_at, self._timeline.now + seconds)
        self._timeline.later(seconds, partial(self.repair, label))

    def _repeat(self, work, mean_pause):
        if self.reached:
            work(self._noise.choice(self.reached))
        rest = max(0, self._timeline.wakes_at - self._timeline.now - _BUSY_SECONDS)
        self._timeline.later(rest + self._noise.expovariate(1 / mean_pause), partial(self._repeat, work, mean_pause))

    def _use_session_key(self, hsm_id):
        hsm = self.hsms[hsm_id]
        self._log(hsm, "CN_LOGIN", user=OWNERS[0])
        for opcode in ("CN_UNWRAP_KEY", "CN_DESTROY_OBJECT"):
            self._log(hsm, opcode, handles=(_SESSION_KEY_HANDLE,))

    def _use_short_lived_key(self, hsm_id):
        label = self.create_key(hsm_id, self._noise.choice(self.key_makers), "tmp")
        self.copy_slowly(label)
        self._timeline.later(self._noise.uniform(MINUTE, 30 * MINUTE), lambda: self.delete(label, self.hsms))

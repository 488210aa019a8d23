"""Lets only one process of a whole team change a cluster at a time.

A process takes two locks on its *target* (the cluster, host or token): this machine's file lock, and a *lease* in the
team's S3 bucket. A lease is an object that is written conditionally and expires unless it is renewed, so a crashed
machine does not block the others for long.

A living process can lose its lease too, for example if its laptop sleeps or a colleague runs `team unlock`. An
operation therefore calls `confirm` before each step, and stops if the lease is gone.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from secrets import token_hex
from threading import Event, Lock, Thread

from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.text_format import age, elapsed_text
from hsmctl.change.storage import Locks
from hsmctl.state.bucket_access import BucketAccess
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.rules.lease import LIFE, LOCKS, RENEWAL, Lease, lease_key, lease_target, parse_lease
from hsmctl.state.shared_journal import OUT_OF_DATE, SharedJournal

_TRIES = 4


class HeldLease:
    """This process's lease on a target. The caller must already hold this machine's file lock on that target."""

    def __init__(self, target: str, lease: Lease, bucket: BucketAccess, clock: Clock) -> None:
        self._target = target
        self._lease = lease
        self._bucket = bucket
        self._clock = clock
        self._version: str | None = None
        self._write_lock = Lock()

    def renew(self) -> None:
        """Take the lease, or extend it.

        Raises:
            Conflict: another machine holds it, or it was broken or taken over since this process took it.
        """
        with self._write_lock:
            if not self._lease.ended:
                self._write()

    @contextmanager
    def keep_renewing(self) -> Iterator[None]:
        """Renew the lease in the background during the `with` block, and release it at the end."""
        stop = Event()
        Thread(target=self._renew_until, args=(stop,), name="lease", daemon=True).start()
        try:
            yield
        finally:
            stop.set()
            self._release()

    def _renew_until(self, stop: Event) -> None:
        while not stop.wait(RENEWAL.total_seconds()):
            with suppress(HsmctlError):  # the next step renews it too, and stops on an error
                self.renew()

    def _release(self) -> None:
        with self._write_lock, suppress(HsmctlError):  # it is lost already, or expires by itself
            self._lease = replace(self._lease, ended="released")
            if self._version:
                self._write()

    def _write(self) -> None:
        """Write the lease with a conditional put, and remember its new version.

        `put` returns None if the object no longer has the expected version. The object is then read again, and the
        write is repeated unless `_version_to_replace` raises Conflict because the lease is lost or held elsewhere.
        """
        key = lease_key(self._target)
        self._lease = replace(self._lease, renewals=self._lease.renewals + 1)
        version = self._version or self._version_to_replace(self._bucket.get(key))
        for _ in range(_TRIES):
            if new_version := self._bucket.put(key, self._lease.encoded(), version):
                self._version = new_version
                return
            version = self._version_to_replace(self._bucket.get(key))
        raise Conflict(f"{self._target} is being changed", "other machines keep taking its lock", "try again")

    def _version_to_replace(self, stored: BucketObject | None) -> str | None:
        """Return the version that this process may overwrite, or None if no lease is stored.

        A version is the ETag of the lease's object, and `_version` is set once this process has written it. A lease is
        valid for 60 seconds after its last write, unless `ended` says that it was released or broken.

        Raises Conflict if this process has lost its lease, or another machine holds a valid one.
        """
        stored_lease = parse_lease(stored.body) if stored else None
        if self._version and (
            stored_lease is None or stored_lease.ended or stored_lease.lease_id != self._lease.lease_id
        ):
            raise Conflict(
                f"the lock on {self._target} was lost",
                self._describe_loss(stored_lease),
                Command("team status", cluster=None),
            )
        # Another lease of this machine belongs to a dead process: a living one would hold the machine's own lock.
        if stored and stored_lease and stored_lease.valid(stored.age) and stored_lease.machine != self._lease.machine:
            raise self._busy_error(stored_lease, stored)
        return stored.version if stored else None

    def _describe_loss(self, stored_lease: Lease | None) -> str:
        if stored_lease is None:
            return "it was deleted"
        if stored_lease.lease_id == self._lease.lease_id:
            return stored_lease.ended
        return f"{stored_lease} has taken it"

    def _busy_error(self, stored_lease: Lease, stored: BucketObject) -> Conflict:
        unlock = Command("team unlock", self._target, cluster=None, options={"--reason": Blank("TEXT")})
        return Conflict(
            f"{self._target} is being changed",
            f"by {stored_lease} for {age(self._clock.now(), stored_lease.since)}, "
            f"last seen {elapsed_text(stored.age)} ago",
            f"wait (the lock expires {elapsed_text(LIFE)} after its process stops), or break it: " + unlock,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class TeamLock:
    """A lease that was not released, as `team status` shows it."""

    target: str
    owner: str
    machine: str
    pid: int | None
    since: datetime | None
    renewed_at: datetime
    expired: bool
    """Whether its holder has stopped renewing it, so that the next change takes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedLocks:
    """The locks of a team: this machine's own lock and a lease in the bucket."""

    clock: Clock
    bucket: BucketAccess
    journal: SharedJournal
    local: Locks
    user: Callable[[], str]
    _held: dict[str, HeldLease] = field(default_factory=dict)

    @contextmanager
    def hold(self, name: str, account: str = "") -> Iterator[None]:  # noqa: ARG002 - the interface
        """Hold both locks on the target `name` during the `with` block, for all accounts: a bucket has one lease.

        The journal is synchronized once the lease is taken, so the block sees all that
        earlier holders have sent. `running_change` only postpones saving the journal's summary until the end.

        A failure of the bucket is raised, unless the operator has run `team offline`. `unless_offline` then turns it
        into a warning, and the block runs with this machine's lock alone.

        Raises Conflict if another machine holds the lease.
        """
        held_lease = HeldLease(name, self._new_lease(), self.bucket, self.clock)
        with self.journal.log.running_change(), self.local.hold(name), held_lease.keep_renewing():
            self._held[name] = held_lease
            with self.bucket.unless_offline():
                held_lease.renew()
                self.journal.synchronize()
            yield

    def confirm(self, name: str) -> None:
        """Renew the lease; raise Conflict if this process has lost it. Call it only inside `hold`."""
        with self.bucket.unless_offline():
            self._held[name].renew()

    def holder(self, name: str, account: str = "") -> int | None:
        """Return the id of the process of this machine that holds the lock, or None."""
        return self.local.holder(name, account)

    def holder_elsewhere(self, name: str) -> str:
        """Return "USER on MACHINE" if another machine holds the lock; empty if none does, or the bucket fails."""
        stored = None
        with self.bucket.optional(OUT_OF_DATE):
            stored = self.bucket.get(lease_key(name))
        if stored and (lease := parse_lease(stored.body)).valid(stored.age) and lease.machine != self.journal.machine():
            return str(lease)
        return ""

    def all(self) -> tuple[TeamLock, ...]:
        """Return the locks that were not released, including expired ones, sorted by target."""
        keys = [key for key in self.bucket.versions(LOCKS) if key.endswith(".json")]
        objects_by_target = {
            lease_target(key): stored for batch in self.bucket.batches(keys) for key, stored in batch.items()
        }
        return tuple(
            self._describe_lock(name, objects_by_target[name])
            for name in sorted(objects_by_target)
            if not parse_lease(objects_by_target[name].body).ended
        )

    def unlock(self, name: str, reason: str) -> TeamLock:
        """Break a lock and return it; a holder that is still running stops before its next step.

        Raises:
            Conflict: there is no lock, or it was written meanwhile.
        """
        stored = self.bucket.get(lease_key(name))
        if stored is None or (lease := parse_lease(stored.body)).ended:
            raise Conflict(f"{name} is not locked", "there is no lock to break", Command("team status", cluster=None))
        self.journal.append("lock-break", {"cluster": name, "holder": str(lease), "reason": reason})
        broken = replace(lease, ended=f"broken by {self._new_lease()}: {reason}")
        if not self.bucket.put(lease_key(name), broken.encoded(), stored.version):
            raise Conflict(
                f"the lock on {name} was not broken",
                "its holder has just renewed it",
                Command("team status", cluster=None),
            )
        return self._describe_lock(name, stored)

    def _new_lease(self) -> Lease:
        machine = self.journal.machine()
        now = self.clock.now()
        return Lease(lease_id=token_hex(16), owner=self.user(), machine=machine, pid=os.getpid(), since=now)

    def _describe_lock(self, name: str, stored: BucketObject) -> TeamLock:
        lease = parse_lease(stored.body)
        return TeamLock(
            target=name,
            owner=lease.owner,
            machine=lease.machine,
            pid=lease.pid,
            since=lease.since,
            renewed_at=self.clock.now() - stored.age,
            expired=not lease.valid(stored.age),
        )

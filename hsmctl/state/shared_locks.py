"""Locks that let only one process of all machines change a cluster."""

from __future__ import annotations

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
from hsmctl.base.text_format import age, lasting
from hsmctl.change.storage import Locks
from hsmctl.state.bucket_access import BucketAccess
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.rules.lease import LIFE, LOCKS, RENEWAL, Lease, lease_key, lease_target, parse_lease
from hsmctl.state.shared_journal import OUT_OF_DATE, SharedJournal

_TRIES = 4


class HeldLease:
    """The lease of this process on a target; the caller holds this machine's own lock on it."""

    def __init__(self, target: str, lease: Lease, bucket: BucketAccess, clock: Clock) -> None:
        self._target = target
        self._lease = lease
        self._bucket = bucket
        self._clock = clock
        self._version: str | None = None
        self._writing = Lock()

    def renew(self) -> None:
        """Take the lease, or extend it.

        Raises:
            Conflict: another machine holds it, or it was broken or taken over since this process took it.
        """
        with self._writing:
            if not self._lease.ended:
                self._write()

    @contextmanager
    def renewed(self) -> Iterator[None]:
        """Renew the lease in the background, and end it with the context."""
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
        with self._writing, suppress(HsmctlError):  # it is lost already, or expires by itself
            self._lease = replace(self._lease, ended="released")
            if self._version:
                self._write()

    def _write(self) -> None:
        key = lease_key(self._target)
        self._lease = replace(self._lease, renewals=self._lease.renewals + 1)
        version = self._version or self._replaceable(self._bucket.get(key))
        for _ in range(_TRIES):
            if written := self._bucket.put(key, self._lease.encoded(), version):
                self._version = written
                return
            version = self._replaceable(self._bucket.get(key))
        raise Conflict(f"{self._target} is being changed", "other machines keep taking its lock", "try again")

    def _replaceable(self, found: BucketObject | None) -> str | None:
        """The version of the stored lease, if this process may replace it."""
        there = parse_lease(found.body) if found else None
        if self._version and (there is None or there.ended or there.lease_id != self._lease.lease_id):
            raise Conflict(
                f"the lock on {self._target} was lost", self._how_lost(there), Command("team status", cluster=None)
            )
        # Another lease of this machine belongs to a dead process: a living one would hold the machine's own lock.
        if found and there and there.valid(found.age) and there.machine != self._lease.machine:
            raise self._busy(there, found)
        return found.version if found else None

    def _how_lost(self, there: Lease | None) -> str:
        if there is None:
            return "it was deleted"
        if there.lease_id == self._lease.lease_id:
            return there.ended
        return f"{there} has taken it"

    def _busy(self, there: Lease, found: BucketObject) -> Conflict:
        unlock = Command("team unlock", self._target, cluster=None, options={"--reason": Blank("TEXT")})
        return Conflict(
            f"{self._target} is being changed",
            f"by {there} for {age(self._clock.now(), there.since)}, last seen {lasting(found.age)} ago",
            f"wait (the lock expires {lasting(LIFE)} after its process stops), or break it: " + unlock,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class TeamLock:
    """A lock that was not released."""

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
    def hold(self, name: str) -> Iterator[None]:
        """Hold the lock while the context lasts; the journal then has all that earlier holders have sent."""
        held = HeldLease(name, self._new_lease(), self.bucket, self.clock)
        with self.journal.log.running_change(), self.local.hold(name), held.renewed():
            self._held[name] = held
            with self.bucket.unless_offline():
                held.renew()
                self.journal.synchronize()
            yield

    def confirm(self, name: str) -> None:
        """Check that this process still holds the lock."""
        with self.bucket.unless_offline():
            self._held[name].renew()

    def holder(self, name: str) -> int | None:
        """The id of the process of this machine that holds the lock, or None."""
        return self.local.holder(name)

    def holder_elsewhere(self, name: str) -> str:
        """The user and machine that hold the lock; empty unless another machine is seen to hold it."""
        found = None
        with self.bucket.optional(OUT_OF_DATE):
            found = self.bucket.get(lease_key(name))
        if found and (lease := parse_lease(found.body)).valid(found.age) and lease.machine != self.journal.machine():
            return str(lease)
        return ""

    def all(self) -> tuple[TeamLock, ...]:
        """The locks that were not released, sorted by target."""
        keys = [key for key in self.bucket.versions(LOCKS) if key.endswith(".json")]
        found = {lease_target(key): each for batch in self.bucket.batches(keys) for key, each in batch.items()}
        return tuple(self._lock(name, found[name]) for name in sorted(found) if not parse_lease(found[name].body).ended)

    def unlock(self, name: str, reason: str) -> TeamLock:
        """Break a lock and return it; a holder that is still running stops before its next step.

        Raises:
            Conflict: there is no lock, or it was written meanwhile.
        """
        found = self.bucket.get(lease_key(name))
        if found is None or (lease := parse_lease(found.body)).ended:
            raise Conflict(f"{name} is not locked", "there is no lock to break", Command("team status", cluster=None))
        self.journal.append("lock-break", {"cluster": name, "holder": str(lease), "reason": reason})
        broken = replace(lease, ended=f"broken by {self._new_lease()}: {reason}")
        if not self.bucket.put(lease_key(name), broken.encoded(), found.version):
            raise Conflict(
                f"the lock on {name} was not broken",
                "its holder has just renewed it",
                Command("team status", cluster=None),
            )
        return self._lock(name, found)

    def _new_lease(self) -> Lease:
        machine = self.journal.machine()
        now = self.clock.now()
        return Lease(lease_id=token_hex(16), owner=self.user(), machine=machine, pid=os.getpid(), since=now)

    def _lock(self, name: str, found: BucketObject) -> TeamLock:
        lease = parse_lease(found.body)
        return TeamLock(
            target=name,
            owner=lease.owner,
            machine=lease.machine,
            pid=lease.pid,
            since=lease.since,
            renewed_at=self.clock.now() - found.age,
            expired=not lease.valid(found.age),
        )

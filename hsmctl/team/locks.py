"""Locks that let only one process of all machines change a cluster."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime
from secrets import token_hex

from hsmctl.base.errors import Conflict
from hsmctl.base.ports import Clock
from hsmctl.change.ports import Locks
from hsmctl.team.bucket_access import BucketAccess
from hsmctl.team.held_lease import HeldLease
from hsmctl.team.journal import OUT_OF_DATE, SharedJournal
from hsmctl.team.ports import BucketObject
from hsmctl.team.rules.lease import LOCKS, Lease, lease_key, lease_target, parse_lease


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
    """Implements Locks with this machine's own lock and a lease in the bucket."""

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
        with self.local.hold(name), held.renewed():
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
            raise Conflict(f"{name} is not locked", "there is no lock to break", "hsmctl team status")
        self.journal.append("lock-break", {"cluster": name, "holder": str(lease), "reason": reason})
        broken = replace(lease, ended=f"broken by {self._new_lease()}: {reason}")
        if not self.bucket.put(lease_key(name), broken.encoded(), found.version):
            raise Conflict(f"the lock on {name} was not broken", "its holder has just written it", "hsmctl team status")
        return self._lock(name, found)

    def _new_lease(self) -> Lease:
        machine, now = self.journal.machine(), self.clock.now()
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

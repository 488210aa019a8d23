"""Takes, renews and ends one lease. Each write names the version that was read, so only one writer succeeds."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from threading import Event, Lock, Thread

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.ports import Clock
from hsmctl.base.text_format import age, lasting, shell_word
from hsmctl.team.bucket_access import BucketAccess
from hsmctl.team.ports import BucketObject
from hsmctl.team.rules.lease import LIFE, RENEWAL, Lease, lease_key, parse_lease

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
            raise Conflict(f"the lock on {self._target} was lost", self._how_lost(there), "hsmctl team status")
        # Another lease of this machine belongs to a dead process: a living one would hold the machine's own lock.
        if found and there and there.valid(found.age) and there.machine != self._lease.machine:
            raise self._busy(there, found)
        return found.version if found else None

    def _how_lost(self, there: Lease | None) -> str:
        if there is None:
            return "it was deleted"
        return there.ended if there.lease_id == self._lease.lease_id else f"{there} has taken it"

    def _busy(self, there: Lease, found: BucketObject) -> Conflict:
        unlock = f"hsmctl team unlock {shell_word(self._target)} --reason TEXT"
        return Conflict(
            f"{self._target} is being changed",
            f"by {there} for {age(self._clock.now(), there.since)}, last seen {lasting(found.age)} ago",
            f"wait: the lock ends at most {lasting(LIFE)} after its process; to break it: {unlock}",
        )

"""Test keys that check replication: create a key, wait until every replica lists it, destroy it.

Each key is journaled before it is created. Only a journaled key is destroyed: exactly one object with its label and id,
read again just before. If a run is interrupted or killed, the next run there destroys its keys.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import counted
from hsmctl.base.time_limit import end_of_limit, patience, seconds_left
from hsmctl.connection import Service
from hsmctl.sync.key_coverage import Coverage, KeyCoverage
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.replica import Reading, Replica

MAX_KEYS = 3
"""The largest number of test keys in one run."""
LABEL = "hsmctl-canary-"
"""The start of every test key's label."""
_SHORTEST_CLEANUP_SECONDS = 30.0
"""The time for destroying a test key on all replicas, even with a shorter --timeout."""
_POLL_SECONDS = 0.2
_SEEN_BY_ALL = (ObjectClass.PUBLIC, ObjectClass.CERTIFICATE)
_INTENDED = "canary-intended"
_GONE = "canary-gone"


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary:
    """One test key that was created and destroyed."""

    label: str
    made_on: str
    seconds: float | None
    """Until every HSM or token had it; None if that did not happen in time, or is unknown."""
    missing_on: tuple[str, ...]
    coverage: Coverage | None = None
    """For a cluster that PKCS#11 shows as one token: whether every HSM had it."""

    @property
    def late(self) -> bool:
        """Whether an HSM or token did not have it in time."""
        return bool(self.missing_on) or (self.coverage is not None and self.coverage.everywhere is False)


@dataclass(frozen=True, slots=True, kw_only=True)
class CanaryRun:
    """The result of one run."""

    canaries: tuple[Canary, ...]
    cleared: tuple[str, ...]
    """Labels of test keys from earlier runs that were destroyed now."""
    left: tuple[str, ...]
    """Labels of test keys that could not be destroyed; the next run tries again."""
    joining: tuple[str, ...]
    """HSMs that are still being created, and were not checked."""


class Canaries(Service):
    """Creates test keys and waits for their replication."""

    def run(self, replicas: Sequence[Replica], *, count: int, seconds: float) -> CanaryRun:
        """Create `count` test keys one after the other, each on another replica, and destroy them.

        Raises:
            Conflict: no replica can be read, or another run is active.
            Denied: the user has other keys; outside the lab a separate crypto user is needed.
        """
        with self.connection.locks.hold("canary"):
            return self._test_keys(replicas, count, seconds)

    def _test_keys(self, replicas: Sequence[Replica], count: int, seconds: float) -> CanaryRun:
        ready = [replica for replica in replicas if not replica.absent]
        if not ready:
            raise Conflict(
                "no test key created", "no HSM or token can be read", Command("hsm list", cluster=SAME_CLUSTER)
            )
        self._check_user(ready[0])
        cleared = tuple(self._destroy_leftovers(ready))
        makers = [ready[number % len(ready)] for number in range(min(count, MAX_KEYS))]
        canaries = tuple([self._test_key(maker, ready, seconds) for maker in makers])
        leftovers = tuple(identity.label.decode() for identity in self._leftovers(ready))
        joining = tuple(replica.name for replica in replicas if replica.absent)
        return CanaryRun(canaries=canaries, cleared=cleared, left=leftovers, joining=joining)

    def _check_user(self, replica: Replica) -> None:
        """Refuse a user who has other keys, because a mistake could destroy them. Every user sees all public keys."""
        if self.context.conveniences.sample_keys:
            return
        with self.connection.tokens.open(replica, self.connection.login(replica), end_of_limit(self.clock)) as token:
            inventory = token.inventory()
        identities = (key.identity for key in inventory.keys if key.identity.object_class not in _SEEN_BY_ALL)
        other_objects = sum(not identity.label.startswith(LABEL.encode()) for identity in identities)
        if other_objects:
            raise Denied(
                f"no test key created as {inventory.user}",
                f"this user can see {counted(other_objects, 'other object')}",
                "create a crypto user that is used only for sync canary, and give --crypto-user NAME",
            )

    def _test_key(self, maker: Replica, replicas: Sequence[Replica], seconds: float) -> Canary:
        """Create one test key, wait for its replication and destroy it."""
        identity = Identity(ObjectClass.SECRET, secrets.token_bytes(8), f"{LABEL}{secrets.token_hex(8)}".encode())
        spec = KeySpec(kind=KeyKind.AES, size="256", label=identity.label, key_id=identity.key_id)
        login = self.connection.login(maker)
        began = self.clock.monotonic()
        where = {"on": maker.name, "place": maker.cluster_id or maker.name, "crypto_user": login.user.lower()}
        self.journal.append(_INTENDED, {"label": identity.label.hex(), "id": identity.key_id.hex(), **where})
        try:
            with self.connection.tokens.open(maker, login, began + seconds) as token:
                token.generate(spec)
            copied_by = min(began + seconds, self.clock.monotonic() + patience())
            missing = self._missing(identity, replicas, copied_by, began + seconds)
            coverage = None
            took = None
            if not missing:
                coverage = self.use(KeyCoverage).wait(replicas, [identity], copied_by)
                if coverage is None or coverage.everywhere:
                    took = self.clock.monotonic() - began
        finally:
            self._destroy(identity, replicas)
        return Canary(
            label=identity.label.decode(), made_on=maker.name, seconds=took, missing_on=missing, coverage=coverage
        )

    def _missing(
        self, identity: Identity, replicas: Sequence[Replica], copied_by: float, deadline: float
    ) -> tuple[str, ...]:
        """Return the replicas that lack the key at `copied_by`; a search is waited for until the `deadline`."""
        while True:
            seconds = max(0.5, deadline - self.clock.monotonic())
            holders = {
                reading.replica.name
                for reading in self._search(replicas, identity, seconds)
                if isinstance(reading.outcome, Ok) and reading.outcome.value.keys
            }
            missing = tuple(replica.name for replica in replicas if replica.name not in holders)
            if not missing or self.clock.monotonic() >= copied_by:
                return missing
            self.clock.sleep(_POLL_SECONDS)

    def _destroy_leftovers(self, replicas: Sequence[Replica]) -> Iterator[str]:
        """Destroy the test keys of earlier runs; yields their labels."""
        for identity in self._leftovers(replicas):
            if self._destroy(identity, replicas):
                yield identity.label.decode()

    def _leftovers(self, replicas: Sequence[Replica]) -> list[Identity]:
        """The journaled test keys that may still exist on these replicas, oldest first."""
        # Older records have no place and no user. Another user does not see the key, and would call it gone.
        users = {None, *(self.connection.login(replica).user.lower() for replica in replicas)}
        places = {None, *(replica.cluster_id or replica.name for replica in replicas)}
        return [
            _journaled_identity(record)
            for record in self.journal.summary().records
            if record["kind"] == _INTENDED and record.get("place") in places and record.get("crypto_user") in users
        ]

    def _destroy(self, identity: Identity, replicas: Sequence[Replica]) -> bool:
        """Destroy the test key on every replica that lists it. Returns whether it existed and is now gone."""
        gone = True
        existed = False
        end = self.clock.monotonic() + max(_SHORTEST_CLEANUP_SECONDS, seconds_left())
        for replica in replicas:
            try:
                halfway = (self.clock.monotonic() + end) / 2  # one that hangs leaves time for the others
                with self.connection.tokens.open(replica, self.connection.login(replica), halfway) as token:
                    for key in _find_only(identity, KeySearch.on(token)):
                        existed = True
                        token.objects.destroy(key)
            except HsmctlError:
                gone = False
        gone = gone and not any(
            isinstance(reading.outcome, Failed) or reading.outcome.value.keys
            for reading in self._search(replicas, identity, end - self.clock.monotonic())
        )
        if gone:
            self.journal.append(_GONE, {"label": identity.label.hex(), "id": identity.key_id.hex()})
        return gone and existed

    def _search(self, replicas: Sequence[Replica], identity: Identity, seconds: float) -> Iterator[Reading]:
        return self.use(ReplicaChecks).search(replicas, partial(_find_only, identity), seconds=seconds)


def _find_only(identity: Identity, search: KeySearch) -> list[Key]:
    """The object with this identity, if there is exactly one."""
    keys = search.find_identities([identity])
    return keys if len(keys) == 1 else []


def _journaled_identity(record: Mapping[str, object]) -> Identity:
    return Identity(ObjectClass.SECRET, bytes.fromhex(str(record["id"])), bytes.fromhex(str(record["label"])))

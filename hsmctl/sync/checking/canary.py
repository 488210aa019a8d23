"""Tests replication for `sync canary`: creates a key, waits until every HSM has it, and destroys it.

Such a test key is called a canary. If one token stands for a whole cluster, cloudhsm-cli is asked whether every HSM has
the key.

No other key must ever be destroyed. So each test key is written to the journal before it is created. Only a journaled
key is destroyed, and only if a search just before finds exactly one object with its label and id. If a run is
interrupted or killed, the next run on the same cluster or token destroys its keys.
"""

import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import answer_timeout, end_of_limit, seconds_left
from hsmctl.connection import Service
from hsmctl.sync.replicas.key_coverage import KeyCoverage
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.replicas.key_presence import MAX_KEYS, Canary
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.replica import Reading, Replica

LABEL = "hsmctl-canary-"
"""The start of every test key's label."""
_SHORTEST_CLEANUP_SECONDS = 30.0
"""The time for destroying a test key on all replicas, even with a shorter --timeout."""
_POLL_SECONDS = 0.2
_VISIBLE_TO_ALL_USERS = (ObjectClass.PUBLIC, ObjectClass.CERTIFICATE)
_INTENDED = "canary-intended"
"""The kind of the journal record that is written before a test key is created."""
_GONE = "canary-gone"
"""The kind of the journal record that is written once no replica lists the test key any more."""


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
        """Create `count` test keys one after the other, each on the next replica in turn, and destroy them.

        Raises Conflict if no replica can be read, or another run is active.

        Raises Denied if the user has other keys; outside the lab a separate crypto user is needed.

        Args:
            count: The number of test keys; at most `MAX_KEYS` are created.
            seconds: The time limit for creating and replicating each key. Destroying it has a limit of its own.
        """
        with self.connection.locks.hold("canary"):
            return self._test_keys(replicas, count, seconds)

    def _test_keys(self, replicas: Sequence[Replica], count: int, seconds: float) -> CanaryRun:
        # `absent` says why a replica cannot be read yet, such as an HSM that is being created.
        ready = [replica for replica in replicas if not replica.absent]
        if not ready:
            raise Conflict(
                "no test key created", "no HSM or token can be read", Command("hsm list", cluster=SAME_CLUSTER)
            )
        self._check_user(ready[0])
        cleared = tuple(self._destroy_leftovers(ready))
        origins = [ready[number % len(ready)] for number in range(min(count, MAX_KEYS))]
        canaries = tuple([self._test_key(origin, ready, seconds) for origin in origins])
        leftovers = tuple(identity.label.decode() for identity in self._leftovers(ready))
        joining = tuple(replica.name for replica in replicas if replica.absent)
        return CanaryRun(canaries=canaries, cleared=cleared, left=leftovers, joining=joining)

    def _check_user(self, replica: Replica) -> None:
        """Refuse a crypto user who has other keys, because a mistake could destroy them.

        Public keys and certificates do not count, because every user sees them. The check is skipped in the lab, where
        all keys are samples (`sample_keys`).
        """
        if self.context.conveniences.sample_keys:
            return
        with self.connection.tokens.open(
            replica, self.connection.logins.get(replica), end_of_limit(self.clock)
        ) as token:
            inventory = token.inventory()
        identities = (key.identity for key in inventory.keys if key.identity.object_class not in _VISIBLE_TO_ALL_USERS)
        other_objects = sum(not identity.label.startswith(LABEL.encode()) for identity in identities)
        if other_objects:
            raise Denied(
                f"no test key created as {inventory.user}",
                f"this user can see {pluralize(other_objects, 'other object')}",
                "create a crypto user that is used only for sync canary, and give --crypto-user NAME",
            )

    def _test_key(self, origin: Replica, replicas: Sequence[Replica], seconds: float) -> Canary:
        """Create one test key on `origin`, wait for its replication, and destroy it.

        The wait has two stages. First every replica must list the key. Then, if a replica is the token of a whole
        cluster, cloudhsm-cli must report the key on every HSM; without such a token `coverage` is None.

        Both stages together get `answer_timeout()`, which is 30 s or the rest of a longer --timeout. They end no later
        than `seconds` after the start.
        """
        identity = Identity(ObjectClass.SECRET, secrets.token_bytes(8), f"{LABEL}{secrets.token_hex(8)}".encode())
        spec = KeySpec(kind=KeyKind.AES, size="256", label=identity.label, key_id=identity.key_id)
        login = self.connection.logins.get(origin)
        began = self.clock.monotonic()
        location = {"on": origin.name, "place": origin.cluster_id or origin.name, "crypto_user": login.user.lower()}
        self.journal.append(_INTENDED, {"label": identity.label.hex(), "id": identity.key_id.hex(), **location})
        try:
            with self.connection.tokens.open(origin, login, began + seconds) as token:
                token.generate(spec)
            copied_by = min(began + seconds, self.clock.monotonic() + answer_timeout())
            missing_on = self._wait_for_copies(identity, replicas, copied_by, began + seconds)
            coverage = None
            seconds_taken = None
            if not missing_on:
                coverage = self.use(KeyCoverage).wait(replicas, [identity], copied_by)
                if coverage is None or coverage.everywhere:
                    seconds_taken = self.clock.monotonic() - began
        finally:
            self._destroy(identity, replicas)
        return Canary(
            label=identity.label.decode(),
            made_on=origin.name,
            seconds=seconds_taken,
            missing_on=missing_on,
            coverage=coverage,
        )

    def _wait_for_copies(
        self, identity: Identity, replicas: Sequence[Replica], copied_by: float, deadline: float
    ) -> tuple[str, ...]:
        """Poll until every replica lists the key, and return the names of those that still lack it.

        Args:
            copied_by: The monotonic time after which no further search starts.
            deadline: The monotonic time until which a running search is awaited.
        """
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
        """Destroy the test keys of earlier runs, and yield their labels."""
        for identity in self._leftovers(replicas):
            if self._destroy(identity, replicas):
                yield identity.label.decode()

    def _leftovers(self, replicas: Sequence[Replica]) -> list[Identity]:
        """Return the journaled test keys that may still exist on these replicas, oldest first.

        The journal's summary keeps an `_INTENDED` record only until its `_GONE` record follows. The record has the
        key's `label` and `id` in hex, the `crypto_user` who created it, and as `place` the cluster's id, or the name of
        a token outside a cluster.
        """
        # Older records have no place and no user. Another user does not see the key, and would call it gone.
        users = {None, *(self.connection.logins.get(replica).user.lower() for replica in replicas)}
        places = {None, *(replica.cluster_id or replica.name for replica in replicas)}
        return [
            _journaled_identity(record)
            for record in self.journal.summary().records
            if record["kind"] == _INTENDED and record.get("place") in places and record.get("crypto_user") in users
        ]

    def _destroy(self, identity: Identity, replicas: Sequence[Replica]) -> bool:
        """Destroy the test key on every replica that lists it. Return whether it existed and is now gone.

        The key counts as gone only if no replica failed, and a second search then reads every replica and finds no
        copy. Only then is `_GONE` journaled, even if the key never existed. In all other cases the key stays a leftover
        for the next run.
        """
        gone = True
        existed = False
        end = self.clock.monotonic() + max(_SHORTEST_CLEANUP_SECONDS, seconds_left())
        for replica in replicas:
            try:
                halfway = (self.clock.monotonic() + end) / 2  # one that hangs leaves time for the others
                with self.connection.tokens.open(replica, self.connection.logins.get(replica), halfway) as token:
                    for key in _find_if_unique(identity, KeySearch.for_token(token)):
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
        """Read every object with this identity from each replica, so that a duplicate never counts as gone."""
        return self.use(ReplicaChecks).search(
            replicas, lambda search: search.find_identities([identity]), seconds=seconds
        )


def _find_if_unique(identity: Identity, search: KeySearch) -> list[Key]:
    """Return the object with this class, id and label, or nothing unless there is exactly one."""
    keys = search.find_identities([identity])
    return keys if len(keys) == 1 else []


def _journaled_identity(record: Mapping[str, object]) -> Identity:
    return Identity(ObjectClass.SECRET, bytes.fromhex(str(record["id"])), bytes.fromhex(str(record["label"])))

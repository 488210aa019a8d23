"""Generates a key on a cluster or token, and waits until every HSM has a new key.

A real cluster is usually a single replica, because PKCS#11 shows it as one token. In that case `KeyCoverage` finds out
whether every HSM has the key.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass, field
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.time_limit import answer_timeout
from hsmctl.connection import Service
from hsmctl.key.creating.excess_rights import restrict_to_spec
from hsmctl.key.creating.interruption import is_uncertain, track_creation_request
from hsmctl.key.creating.labels import (
    LabelChecks,
    read_back,
)
from hsmctl.key.rules.change_steps import new_identities
from hsmctl.key.rules.key_access import OWNER_ONLY, KeyAccess
from hsmctl.key.token_errors import generate_or_explain
from hsmctl.sync.replicas.key_coverage import CoverageWatch, KeyCoverage
from hsmctl.sync.rules.replicas.key_presence import KeyPresence
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, Key, KeySpec, Material, check_spec, text
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris
from hsmctl.token.rules.replica import Reading, Replica
from hsmctl.token.token_opener import no_hsm_error


@dataclass(frozen=True, slots=True, kw_only=True)
class CreatedKeys:
    """New objects, and the replicas that listed them afterwards."""

    keys: tuple[Key, ...]
    made_on: str
    seen_on: tuple[str, ...]
    missing_on: tuple[str, ...]
    """Replicas that did not list them in time, or could not be read."""
    fingerprints: Mapping[tuple[Identity, Material | None], str] = field(default_factory=dict)
    """The `x-fingerprint` values for the URIs of keys that share their name with another key."""
    coverage: KeyPresence | None = None
    """What is known about the HSMs of a cluster that is seen as one token."""
    namesakes: tuple[Key, ...] = ()
    """The objects that the search for the new ones has found: all with their ids, or without an id their labels."""

    @property
    def late(self) -> bool:
        """Whether an HSM or token is known not to have listed the new objects in time."""
        return bool(self.missing_on) or (self.coverage is not None and self.coverage.everywhere is False)

    def fingerprint(self, key: Key) -> str:
        """Return the fingerprint that makes this key's URI unique; empty if none is needed."""
        return self.fingerprints.get((key.identity, key.material), "")


class NewKeys(Service):
    """Generates keys on the first of `replicas`; `seconds` includes the wait for a key to reach the others."""

    def generate(
        self,
        replicas: Sequence[Replica],
        spec: KeySpec,
        *,
        seconds: float,
        allow_duplicate: bool = False,
        access: KeyAccess = OWNER_ONLY,
    ) -> CreatedKeys:
        """Create a key on the first replica, and wait until all replicas list it, as `wait_for_replicas` does.

        A key that arrives late is no error; the result says so.

        Raises UsageError if CloudHSM does not support such a key, and Denied if the context does not allow changes or
        the login was refused.

        Raises Conflict if an object with this label or id exists, there is no replica, or the token gave the key a
        right that `spec` denies and that cannot be removed. Such a key is deleted again.

        Raises HsmctlError if an HSM or the token could not be read, so that the label may be in use.

        Args:
            access: Its quorum is given to the key; sharing the key is left to `NewKeyAccess.share`.
        """
        check_spec(spec)
        break_glass = self.connection.check_may_write()
        if not replicas:
            raise no_hsm_error()
        first_replica = replicas[0]
        login = self.connection.logins.get(first_replica)
        deadline = self.clock.monotonic() + seconds
        journal_fields = {"on": first_replica.name, "cluster_id": first_replica.cluster_id or None}
        with closing(self.use(KeyCoverage).watch(replicas)) as watch, ExitStack() as open_token:
            token = open_token.enter_context(self._open_token(first_replica, login, deadline))
            # `watch` runs cloudhsm-cli in the background. It may log in now that the token has accepted the password.
            if watch.session:
                watch.session.log_in()
            if not allow_duplicate:
                self._check_name(spec, token, replicas, watch, deadline - self.clock.monotonic())
            self.journal.append("key-generate", {"spec": spec, **journal_fields, "break_glass": break_glass})
            keys, holders = self._generate_on_token(first_replica, token, spec, access, allow_duplicate=allow_duplicate)
            seen_on: tuple[str, ...] = (first_replica.name,)
            try:
                copied_by = self._replication_deadline(deadline)
                coverage = watch.ask([key.identity for key in keys], copied_by)
                listed = {first_replica.name: holders}
                open_token.close()  # another token may wait for its SoftHSM folder
                created = self._wait_until_listed(keys, replicas, listed, coverage, copied_by, deadline)
                seen_on = created.seen_on
            finally:
                self.journal.append("key-generated", {"label": spec.label, "seen_on": seen_on})
        return created

    def _open_token(self, replica: Replica, login: Login, deadline: float) -> AbstractContextManager[Token]:
        if replica.absent:
            raise Unreachable(replica.name, replica.absent, Command("hsm list", cluster=SAME_CLUSTER))
        return self.connection.tokens.open(replica, login, deadline)

    def _check_name(
        self, spec: KeySpec, token: Token, replicas: Sequence[Replica], watch: CoverageWatch, seconds: float
    ) -> None:
        """Refuse a label or id that is in use, or that could not be checked; `token` is the first replica.

        Any ACTIVE HSM may have the label. In a lab each HSM can be opened by itself (`is_single_hsm`), so all are
        searched, except those that cannot be read yet (`absent`). If the HSMs cannot be read one by one, cloudhsm-cli
        asks them all.
        """
        first, *others = replicas
        namesakes = [(first, _find_namesakes(spec, KeySearch.for_token(token)))]
        errors = []
        single_hsms = [other for other in others if other.is_single_hsm and not other.absent]
        for reading in self._search_each(single_hsms, partial(_find_namesakes, spec), seconds):
            if isinstance(reading.outcome, Ok):
                namesakes.append((reading.replica, reading.outcome.value.keys))
            else:
                namesakes.append((reading.replica, ()))
                errors.append(reading.outcome.error)
        self.use(LabelChecks).check_generating(new_identities(spec), namesakes, watch.session)
        for error in errors:
            raise Unreachable(f"cannot check that label {text(spec.label)!r} is free", str(error), error.hint)

    def _search_each(
        self, replicas: Sequence[Replica], find: Callable[[KeySearch], Sequence[Key]], seconds: float
    ) -> Iterable[Reading]:
        if not replicas:
            return ()
        from hsmctl.sync.replicas.replica_check import (
            ReplicaChecks,  # it loads the comparison, which one token does not need
        )

        return self.use(ReplicaChecks).search(replicas, find, seconds=seconds)

    def _generate_on_token(
        self, replica: Replica, token: Token, spec: KeySpec, access: KeyAccess, *, allow_duplicate: bool
    ) -> tuple[tuple[Key, ...], list[Key]]:
        """Return the new objects, and all with their labels. After a failure, record whether they may exist."""
        try:
            with track_creation_request(spec.label):
                if access.has_quorum:
                    from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess  # slow to import, and rarely needed

                    generated = self.use(NewKeyAccess).generate(replica, token, spec, access)
                else:
                    generated = generate_or_explain(replica, token, spec)
                keys = restrict_to_spec(token, generated, spec)
                return keys, read_back(replica, token, keys, None if allow_duplicate else ())
        except (HsmctlError, KeyboardInterrupt) as error:
            kind = "key-generate-unknown" if is_uncertain(error) else "key-not-generated"
            self.journal.append(kind, {"label": spec.label, "error": str(error) or "interrupted"})
            raise

    def wait_for_replicas(self, keys: tuple[Key, ...], replicas: Sequence[Replica], *, seconds: float) -> CreatedKeys:
        """Wait until every replica lists the new objects with the same fingerprints, or the time is up.

        The objects must be listed as the first replica shows them.
        """
        with closing(self.use(KeyCoverage).watch(replicas)) as watch:
            deadline = self.clock.monotonic() + seconds
            copied_by = self._replication_deadline(deadline)
            coverage = watch.ask([key.identity for key in keys], copied_by)
            return self._wait_until_listed(keys, replicas, {}, coverage, copied_by, deadline)

    def _replication_deadline(self, deadline: float) -> float:
        """Return the time until which a replica that lacks a new key is asked again."""
        return min(deadline, self.clock.monotonic() + answer_timeout())

    def _wait_until_listed(
        self,
        keys: tuple[Key, ...],
        replicas: Sequence[Replica],
        listed: Mapping[str, Sequence[Key]],
        coverage: Callable[[], KeyPresence | None],
        copied_by: float,
        deadline: float,
    ) -> CreatedKeys:
        """Search the replicas repeatedly until all of them list the new objects.

        Args:
            listed: The objects that some replicas have already listed since the creation, by replica name.
            coverage: Waits for the cluster's coverage and returns it.
            copied_by: The time after which no further search starts.
            deadline: The time after which no running search is waited for.
        """
        wanted = {(key.identity, key.material) for key in keys}
        keys_by_replica = dict(listed)

        def lacks_keys(replica: Replica) -> bool:
            return not wanted <= {(key.identity, key.material) for key in keys_by_replica.get(replica.name, ())}

        waiting = [*filter(lacks_keys, replicas)]
        while True:
            seconds = max(0.5, deadline - self.clock.monotonic())
            for reading in self._search_each(waiting, partial(_find_again, keys), seconds):
                if isinstance(reading.outcome, Ok):
                    keys_by_replica[reading.replica.name] = reading.outcome.value.keys
            waiting = [*filter(lacks_keys, waiting)]
            if not waiting or self.clock.monotonic() >= copied_by:
                break
            self.clock.sleep(0.2)
        # One replica's result is enough to show whether older keys have the same class, id and label.
        namesakes = next(iter(keys_by_replica.values()), ())
        return CreatedKeys(
            keys=keys,
            made_on=replicas[0].name,
            seen_on=tuple(replica.name for replica in replicas if replica not in waiting),
            missing_on=tuple(replica.name for replica in waiting),
            fingerprints=fingerprints_for_uris(namesakes),
            coverage=coverage(),
            namesakes=tuple(namesakes),
        )


def _find_again(keys: Sequence[Key], search: KeySearch) -> Sequence[Key]:
    search.find_identities(key.identity for key in keys)
    return search.keys


def _find_namesakes(spec: KeySpec, search: KeySearch) -> Sequence[Key]:
    """Return the objects that have a label or the id of a new key."""
    names = [*(("label", identity.label) for identity in new_identities(spec)), ("id", spec.key_id)]
    return search.find_each({name: value} for name, value in names)

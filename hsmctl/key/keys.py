"""List and create keys on a cluster or token, and check that every replica has them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.connection import Service
from hsmctl.key.creation import creating, is_uncertain
from hsmctl.key.key_problems import KeyProblems
from hsmctl.key.new_keys import narrowed_to_spec
from hsmctl.key.refusals import generate_or_explain
from hsmctl.key.rules.key_access import OWNER_ONLY, KeyAccess
from hsmctl.sync.key_coverage import Coverage, KeyCoverage
from hsmctl.token.login import Login
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.key import Identity, Key, KeySpec, Material, ObjectClass, check_spec, text
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris
from hsmctl.token.rules.replica import Inventory, Reading, Replica
from hsmctl.token.token_opener import no_hsm_error, time_share


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """The keys on one replica."""

    replica: Replica
    inventory: Inventory
    no_library: NoLibrary | None = None
    """Why cloudhsm-cli has listed them instead."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CreatedKeys:
    """New objects, and the replicas that listed them afterwards."""

    keys: tuple[Key, ...]
    made_on: str
    seen_on: tuple[str, ...]
    missing_on: tuple[str, ...]
    """Replicas that did not list them in time, or could not be read."""
    fingerprints: Mapping[tuple[Identity, Material | None], str] = field(default_factory=dict)
    """The `x-fingerprint` of URIs (`fingerprints_for_uris`)."""
    coverage: Coverage | None = None
    """What is known about the HSMs of a cluster that is seen as one token."""

    @property
    def late(self) -> bool:
        """Whether an HSM or token is known not to have listed them in time."""
        return bool(self.missing_on) or (self.coverage is not None and self.coverage.everywhere is False)

    def fingerprint(self, key: Key) -> str:
        """What the URI of this key needs."""
        return self.fingerprints.get((key.identity, key.material), "")


class Keys(Service):
    """Key operations on the replicas of one cluster or token."""

    def list(self, replicas: Sequence[Replica], *, seconds: float, skip_unreadable: bool = False) -> Listing:
        """List the keys of the first replica that answers; PKCS#11 shows a cluster as one token.

        Each replica gets half of the remaining time, so that one that hangs does not use all of it. A caller
        that asks to `skip_unreadable` objects must show the inventory's `gap`.

        Raises:
            Denied: A replica refused the login; the PIN is not tried on another.
            HsmctlError: No replica answered; this is the last one's error.
        """
        error: Exception = no_hsm_error()
        opener = self.connection.token_opener
        deadline = opener.deadline(replicas, seconds)
        for index, replica in enumerate(replicas):
            share = time_share(deadline, self.clock, len(replicas) - index - 1)
            try:
                return opener.look(
                    [replica],
                    share,
                    lambda opened_replica, token: Listing(
                        replica=opened_replica, inventory=token.inventory(skip_unreadable=skip_unreadable)
                    ),
                )
            except (Conflict, DeviceError, Unreachable) as failed:
                error = failed
                if replica.absent:
                    error = Unreachable(replica.name, replica.absent, Command("hsm list", cluster=SAME_CLUSTER))
        raise error

    def list_or_ask_cli(self, replicas: Sequence[Replica], *, seconds: float, skip_unreadable: bool = False) -> Listing:
        """As `list`; if no client host has the cluster's PKCS#11 library, cloudhsm-cli lists the keys."""
        try:
            return self.list(replicas, seconds=seconds, skip_unreadable=skip_unreadable)
        except NoLibrary as no_library:
            from hsmctl.key.cluster_keys import ClusterKeys  # slow to import, and rarely needed

            replica = replicas[0]
            keys = self.use(ClusterKeys).listed(replica, seconds)
            inventory = Inventory(keys=keys, taken_at=self.clock.now(), user=self.connection.login(replica).user)
            return Listing(replica=replica, inventory=inventory, no_library=no_library)

    def generate(
        self,
        replicas: Sequence[Replica],
        spec: KeySpec,
        *,
        seconds: float,
        allow_duplicate: bool = False,
        access: KeyAccess = OWNER_ONLY,
    ) -> CreatedKeys:
        """Create a key on the first replica, and check for up to `seconds` that all replicas list it.

        It gets the quorum of `access`; sharing it is left to `NewKeyAccess.share`.

        Raises:
            UsageError: CloudHSM does not support such a key.
            Denied: The context does not allow changes, or the login was refused.
            Conflict: An object with this label or id exists, there is no replica, or the key got more rights.
            HsmctlError: An HSM or the token could not be read, so the label may be in use.
        """
        check_spec(spec)
        break_glass = self.connection.check_may_write()
        if not replicas:
            raise no_hsm_error()
        login = self.connection.login(replicas[0])
        deadline = self.clock.monotonic() + seconds
        if not allow_duplicate:
            self._check_name(spec, replicas, seconds)
            self.use(KeyProblems).check_label(replicas[0], ObjectClass.SECRET, spec.label)
        where = {"on": replicas[0].name, "cluster_id": replicas[0].cluster_id or None}
        self.journal.append("key-generate", {"spec": spec, **where, "break_glass": break_glass})
        keys = self._make(replicas[0], login, spec, access, deadline)
        seen_on: tuple[str, ...] = (replicas[0].name,)
        try:
            created = self.seen(keys, replicas, seconds=deadline - self.clock.monotonic())
            seen_on = created.seen_on
        finally:
            self.journal.append("key-generated", {"label": spec.label, "seen_on": seen_on})
        return created

    def _check_name(self, spec: KeySpec, replicas: Sequence[Replica], seconds: float) -> None:
        """Refuse a label or id that is in use, or that could not be looked for.

        One token of a cluster shows all its keys. Where HSMs are read singly, each ACTIVE one may have the label.
        """
        first, *others = replicas
        asked = [first, *(other for other in others if other.is_single_hsm and not other.absent)]
        errors: dict[str, HsmctlError] = {}
        for reading in self._readings(asked, seconds):
            if isinstance(reading.outcome, Ok):
                _check_name_is_free(spec, reading.outcome.value, reading.replica)
            else:
                errors[reading.replica.name] = reading.outcome.error
        if first.name in errors:
            raise errors[first.name]
        for error in errors.values():
            raise Unreachable(f"cannot check that label {text(spec.label)!r} is free", str(error), error.hint)

    def _readings(self, replicas: Sequence[Replica], seconds: float) -> Iterable[Reading]:
        from hsmctl.sync.replica_check import ReplicaChecks  # it loads the comparison, which a listing does not need

        return self.use(ReplicaChecks).readings(replicas, seconds=seconds)

    def _make(
        self, replica: Replica, login: Login, spec: KeySpec, access: KeyAccess, deadline: float
    ) -> tuple[Key, ...]:
        """Create the objects, and record in the journal whether they exist or whether that is unknown."""
        request_sent = False
        try:
            with self.connection.tokens.open(replica, login, deadline) as token, creating(spec.label):
                request_sent = True
                if access.has_quorum:
                    from hsmctl.key.new_key_access import NewKeyAccess  # slow to import, and rarely needed

                    return narrowed_to_spec(token, self.use(NewKeyAccess).generate(replica, token, spec, access), spec)
                return narrowed_to_spec(token, generate_or_explain(replica, token, spec), spec)
        except (HsmctlError, KeyboardInterrupt) as error:
            kind = "key-generate-unknown" if request_sent and is_uncertain(error) else "key-not-generated"
            self.journal.append(kind, {"label": spec.label, "error": str(error) or "interrupted"})
            raise

    def seen(self, keys: tuple[Key, ...], replicas: Sequence[Replica], *, seconds: float) -> CreatedKeys:
        """Wait until every replica lists the new objects with the same fingerprints, or the time is up.

        The objects must be listed as the first replica shows them.
        """
        deadline = self.clock.monotonic() + seconds
        wanted = {(key.identity, key.material) for key in keys}
        while True:
            seconds_left = max(0.5, deadline - self.clock.monotonic())
            readings = [*self._readings(replicas, seconds_left)]
            seen_on = {
                reading.replica.name
                for reading in readings
                if isinstance(reading.outcome, Ok)
                and wanted <= {(key.identity, key.material) for key in reading.outcome.value.keys}
            }
            if len(seen_on) == len(replicas) or self.clock.monotonic() >= deadline:
                names = [replica.name for replica in replicas]
                all_keys = next(
                    (reading.outcome.value.keys for reading in readings if isinstance(reading.outcome, Ok)), ()
                )
                return CreatedKeys(
                    keys=keys,
                    made_on=replicas[0].name,
                    seen_on=tuple(name for name in names if name in seen_on),
                    missing_on=tuple(name for name in names if name not in seen_on),
                    fingerprints=fingerprints_for_uris(all_keys),
                    coverage=self.use(KeyCoverage).wait(replicas, [key.identity for key in keys], deadline),
                )
            self.clock.sleep(0.2)


def _check_name_is_free(spec: KeySpec, inventory: Inventory, replica: Replica) -> None:
    """Reject a label or id that is in use: PKCS#11 would create a second key that cannot be told apart."""
    for key in inventory.keys:
        if key.identity.label == spec.label:
            name = f"label {text(spec.label)!r}"
        elif key.identity.key_id == spec.key_id:
            name = f"id {spec.key_id.hex()}"
        else:
            continue
        raise Conflict(
            f"{name} is already in use", f"{replica.name} has {key.algorithm} {key.identity}", "choose another"
        )

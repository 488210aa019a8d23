"""The plan step that waits until every HSM of a cluster lists the keys that a copy or rotation has created.

CloudHSM spreads a new key to the other HSMs by itself, but that can lag or fail.

CloudHSM's library shows a whole cluster as one token, so a listing does not tell which HSMs have a key. For such a
cluster, cloudhsm-cli is asked for the keys' coverage.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, override

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Partial
from hsmctl.base.polling import Wait
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.interlock import DISCONNECTED_WAIVER
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.finding.listing import Keys
from hsmctl.key.planned_tokens import token_uses
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.token.replicas import with_crypto_user
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.replica import Replica

DISABLING = "disable the old key"
"""The following change that has no override: an HSM that lacks the new key would be left with no usable one."""


def replication_check(
    keys: Sequence[Key], target: Replica, cluster_id: str | None, needed_for: str | None = None
) -> tuple[Step, ...]:
    """Return the step that checks keys created on `target`; no step if that belongs to no cluster.

    Args:
        needed_for: A later change that is safe only if every HSM has the keys, such as "disable the old key". With it,
            the step also fails if the coverage is unknown.
    """
    if cluster_id is None:
        return ()
    identities = (key.identity for key in keys)
    names = tuple(
        f"{identity.object_class.value}:{identity.key_id.hex()}:{identity.label.hex()}" for identity in identities
    )
    wait = WaitForKeys(
        keys=names, to=target.name, to_cluster=cluster_id, to_chosen_user=target.user or None, needed_for=needed_for
    )
    noun = "key" if len(keys) == 1 else "keys"
    return (wait.step(f"check that every HSM of {cluster_id} lists the {noun}"),)


@dataclass(frozen=True, kw_only=True)
class WaitForKeys(Action[Service]):
    """Checks that every HSM of a cluster lists the new keys, which were created on the HSM or token `to`."""

    action = KeyAction.WAIT_KEYS
    effect = Effect.WAIT
    impact = Impact.NONE
    reasons: ClassVar = {DISCONNECTED_WAIVER: "allow_disconnected"}

    keys: tuple[str, ...]
    """Each key as `class:id:label`, with id and label in hex."""
    to: str
    to_cluster: str
    to_chosen_user: str | None = None
    """The crypto user who logs in instead of the configured one; None for the configured one."""
    needed_for: str | None = None
    """The following change, such as "disable the old key", if it requires evidence that every HSM has the keys."""
    allow_disconnected: str | None = None
    """The operator's reason for sharing the keys on only the connected HSMs."""

    @override
    def uses(self, results: StepResults) -> Uses:
        return token_uses(self.planned, results)

    @override
    def to_finish(self, plan: Plan) -> str:
        if self.needed_for == DISABLING:
            return ""
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Wait until every HSM lists the keys, and return where they were seen.

        The coverage is None if the HSMs are read one by one, so that the listings suffice.

        Raises Conflict if the HSM on which the keys were created does not list them.

        Raises Partial if another HSM does not list them in time or cannot be read, or if required evidence is missing.
        """
        cluster_id = self.to_cluster
        target = self.service.connection.replicas.planned(self.to, cluster_id, self.to_chosen_user or "")
        replicas = self.service.connection.replicas.for_keys(self.service.account.cluster(cluster_id), target.user)
        cluster_replicas = [replica for replica in replicas if replica.cluster_id == cluster_id]
        others = [replica for replica in with_crypto_user(cluster_replicas, target.user) if replica != target]
        yield f"checking {', '.join(replica.name for replica in (target, *others))}"
        listed = self.service.use(Keys).search(
            [target], lambda _, search: search.find_identities(self._identities), seconds=seconds_left()
        )
        keys = _find_keys(self._identities, listed, target)
        created = self.service.use(NewKeys).wait_for_replicas(keys, (target, *others), seconds=seconds_left())
        if created.missing_on:
            what = f"not every HSM of {cluster_id} lists the copied keys"
            present_on = ", ".join(created.seen_on) or "none"
            why = f"present on {present_on}; timed out waiting for {', '.join(created.missing_on)}"
            raise Partial(what, why, Command("sync check", cluster=cluster_id))
        # Being listed is a report by the HSM, not a proof.
        seen = {"seen_on": f"{', '.join(created.seen_on)} (reported)"}
        coverage = created.coverage
        if coverage is None:
            return seen
        # `late`: an HSM is known to lack the keys. Unknown coverage (None) stops only a change that depends on it.
        if created.late or (self._needs_evidence and not coverage.everywhere):
            if self.needed_for:
                what = f"cannot {self.needed_for} yet"
            else:
                what = f"new keys of {cluster_id}"
            raise Partial(what, coverage.says, coverage.fix)
        return {**seen, "coverage": coverage.says}

    @property
    def _needs_evidence(self) -> bool:
        if self.allow_disconnected:
            return self.needed_for == DISABLING
        return bool(self.needed_for)

    @property
    def _identities(self) -> list[Identity]:
        parts = (name.split(":") for name in self.keys)
        return [
            Identity(ObjectClass(kind), bytes.fromhex(key_id), bytes.fromhex(label)) for kind, key_id, label in parts
        ]


def _find_keys(wanted: Sequence[Identity], keys: Sequence[Key], replica: Replica) -> tuple[Key, ...]:
    """Return the wanted keys from a replica's listing, or raise Conflict if one is missing."""
    new_keys = tuple(key for key in keys if key.identity in wanted)
    missing = {*wanted} - {key.identity for key in new_keys}
    if missing:
        raise Conflict(
            f"{missing.pop()} no longer exists",
            f"{replica.name} does not list it",
            Command("key list", cluster=SAME_CLUSTER),
        )
    return new_keys

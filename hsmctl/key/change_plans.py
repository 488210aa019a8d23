"""Delete, disable, enable and change keys: plans for the objects that were shown."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from hsmctl.aws.cluster import Backup
from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Failed, Grade, Ok, Outcome
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Reader
from hsmctl.change.ports import Holds, Journal
from hsmctl.change.rules.hold import Hold
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.safety_checks import no_hold
from hsmctl.key.cluster_attributes import KeyAttributes
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.key.rules.change_steps import (
    QUARANTINE,
    ChangedToken,
    change_step,
    delete_step,
    disabled_record,
    is_only_unwrapper,
)
from hsmctl.key.rules.key_age import KeyOrigins
from hsmctl.key.rules.kms_keys import check_no_backing_key, import_warnings
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.way_back import backup_warnings
from hsmctl.token.ports import Token
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.pkcs11_uri import exact_uris, fingerprints_for_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import TokenOpener, permanent_identity

ChooseKeys = Callable[[Sequence[Key]], Sequence[Key]]
"""Chooses keys from a token's objects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeScope:
    """The replicas to change, and details for the plan."""

    replicas: tuple[Replica, ...]
    cluster_id: str | None
    account: str
    region: str
    backups: tuple[Backup, ...] = ()
    retention_days: int | None = None


class _Chosen(NamedTuple):
    """The token's objects when a change was planned."""

    replica: Replica
    """The replica that answered."""
    at: ChangedToken
    keys: tuple[Key, ...]
    """All objects on it."""
    chosen: tuple[Key, ...]
    """The chosen objects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyChange:
    """Plans changes to keys."""

    clock: Clock
    door: TokenOpener
    planned: PlannedTokens
    journal: Journal
    attributes: KeyAttributes
    holds: Callable[[], Holds]
    origins: Callable[[Replica, Sequence[str]], KeyOrigins | Doubt]
    """What this machine knows of the ages of the keys on these HSMs."""

    def plan_delete(self, scope: ChangeScope, choose: ChooseKeys, *, now: str, seconds: float) -> Plan:
        """Delete objects; `now` is the reason for deleting keys that were not disabled for a week.

        Raises:
            Conflict: No key was chosen, or one is the only key that can unwrap.
        """
        replica, at, keys, chosen = self._chosen(scope, choose, seconds)
        gone = set(chosen)
        left = [each for each in keys if each not in gone and "unwrap" in each.attributes][:1]
        for key in chosen:
            if is_only_unwrapper(key, [key, *left]):
                raise Conflict(
                    f"{key.identity} cannot be deleted",
                    "it is the only key here that can unwrap, so every key that it wrapped would be lost",
                    "first wrap those keys again with another key",
                )
        uri = exact_uris(keys)
        steps = tuple(delete_step(key, at, uri(key)) for key in chosen)
        held = (self._not_on_hold(scope.cluster_id),) if scope.cluster_id else ()
        must = (*held, *(self._disabled_long_enough(key, uri(key), at, now) for key in chosen))
        warnings = (*self._way_back(scope, keys, chosen), *import_warnings(self.journal.records(), chosen))
        return self.make_plan(f"delete {_count_or_name(chosen)}", scope, replica, steps, must, warnings)

    def plan_disable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Remove all uses from keys, so that remaining users notice; the journal keeps the uses.

        Raises:
            Conflict: No key was chosen, or none has any uses.
        """
        replica, at, keys, chosen = self._chosen(scope, choose, seconds)
        usable = [key for key in chosen if key.attributes & {*USES}]
        if not usable:
            raise Conflict(f"cannot disable {_count_or_name(chosen)}", "no permitted uses are left", "hsmctl key show")
        uri = exact_uris(keys)
        steps = tuple(
            change_step(
                key,
                at,
                dict.fromkeys((use for use in USES if use in key.attributes), False),
                f"disable {key.identity.object_class} {uri(key)}",
                "disable",
            )
            for key in usable
        )
        return self._attribute_plan(f"disable {_count_or_name(usable)}", scope, replica, steps)

    def plan_enable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Restore the uses of disabled keys.

        Raises:
            Conflict: No key was chosen, or this machine's journal has no record of a key's uses.
        """
        replica, at, keys, chosen = self._chosen(scope, choose, seconds)
        steps, uri = [], exact_uris(keys)
        for key in chosen:
            known = disabled_record(self.journal.records(), key, at.place)
            if known is None:
                why = "this machine's journal has no record that it was disabled"
                raise Conflict(
                    f"cannot enable {key.identity}",
                    why,
                    "set its uses one by one, such as hsmctl key set KEY sign=true",
                )
            says = f"enable {key.identity.object_class} {uri(key)}: {', '.join(known.uses)}"
            steps.append(change_step(key, at, dict.fromkeys(known.uses, True), says, "enable"))
        return self._attribute_plan(f"enable {_count_or_name(chosen)}", scope, replica, tuple(steps))

    def plan_set(
        self, scope: ChangeScope, choose: ChooseKeys, wanted: Mapping[str, bool | bytes], *, seconds: float
    ) -> Plan:
        """Change attributes or the label of an object.

        Raises:
            Conflict: No object matches, or several do.
        """
        replica, at, keys, chosen = self._chosen(scope, choose, seconds)
        told = ", ".join(
            f"{name} {text(value) if isinstance(value, bytes) else str(value).lower()}"
            for name, value in wanted.items()
        )
        uri = exact_uris(keys)
        steps = tuple(change_step(key, at, wanted, f"set {told} of {uri(key)}") for key in chosen)
        return self._attribute_plan(f"change {_count_or_name(chosen)}", scope, replica, steps)

    @property
    def readers(self) -> Mapping[str, Reader]:
        """How to check again, before a deletion starts, whether the cluster is on hold."""
        return {SafetyCheck.HOLD: lambda before, _: self._not_on_hold(before.inputs["cluster_id"])}

    def _chosen(self, scope: ChangeScope, choose: ChooseKeys, seconds: float) -> _Chosen:
        """The chosen objects on the first replica that answers."""

        def look(replica: Replica, token: Token) -> _Chosen:
            keys = token.inventory().keys
            place, inputs = permanent_identity(replica, token), self.planned.inputs(replica, token)
            at = ChangedToken(name=replica.name, place=place, inputs=inputs)
            return _Chosen(replica, at, keys, tuple(choose(keys)))

        found = self.door.look(scope.replicas, seconds, look)
        if not found.chosen:
            raise Conflict("no matching key", f"no key on {found.replica.name} matches", "hsmctl key list")
        check_no_backing_key(found.chosen)
        return found

    def _way_back(self, scope: ChangeScope, keys: Sequence[Key], chosen: Sequence[Key]) -> tuple[str, ...]:
        if scope.cluster_id is None:
            return ("hsmctl knows of no backup of this token",)
        known = self.origins(scope.replicas[0], [each.name for each in scope.replicas])
        shared = {identity for identity, _ in fingerprints_for_uris(keys)}
        origins = {} if isinstance(known, Doubt) else {name: known[name] for name in known.keys() - shared}
        return tuple(backup_warnings(scope.backups, scope.retention_days, chosen, origins))

    def _not_on_hold(self, cluster_id: str) -> Precondition:
        """Whether the cluster is on hold, which forbids deletions."""
        hold: Outcome[Hold | None]
        try:
            hold = Ok(self.holds().of(cluster_id))
        except Conflict as error:
            hold = Failed(error)
        return replace(no_hold(cluster_id, hold), inputs={"cluster_id": cluster_id})

    def _disabled_long_enough(self, key: Key, uri: str, at: ChangedToken, now: str) -> Precondition:
        """Whether the key has been disabled for a week."""
        what = f"{uri} disabled for {QUARANTINE.days} days"
        if key.identity.object_class not in (ObjectClass.PRIVATE, ObjectClass.SECRET):
            return Precondition(what=f"{uri} has no secret value", holds=True)
        known = disabled_record(self.journal.records(), key, at.place)
        if known and not key.attributes & {*USES} and self.clock.now() - known.at >= QUARANTINE:
            return Precondition(what=what, holds=True, why=f"since {known.at:%Y-%m-%d %H:%M} UTC")
        why = (
            f"since {known.at:%Y-%m-%d %H:%M} UTC only" if known else "this machine has no record that it was disabled"
        )
        way_out = "hsmctl key disable KEY, or --now REASON"
        return Precondition(
            what=what, holds=False, grade=Grade.REPORTED, why=why, way_out=way_out, waiver="--now", waived=now
        )

    def _attribute_plan(self, title: str, scope: ChangeScope, replica: Replica, steps: tuple[Step, ...]) -> Plan:
        """A plan that changes attributes: over PKCS#11, or for a cluster with cloudhsm-cli."""
        if replica.realm:
            steps, must = self.attributes.add_references(replica, steps)
            return self.make_plan(title, scope, replica, steps, must)
        what = f"{replica.name} can change attributes over PKCS#11"
        offered = Precondition(what=what, holds=True, grade=Grade.INFERRED, why="it is not a CloudHSM")
        return self.make_plan(title, scope, replica, steps, (offered,))

    def make_plan(
        self,
        title: str,
        scope: ChangeScope,
        replica: Replica,
        steps: tuple[Step, ...],
        preconditions: tuple[Precondition, ...] = (),
        warnings: tuple[str, ...] = (),
    ) -> Plan:
        """A plan for keys, of the cluster or of the token that answered."""
        return Plan(
            title=title,
            region=scope.region,
            account=scope.account,
            made_at=self.clock.now(),
            cluster_id=scope.cluster_id,
            steps=steps,
            preconditions=preconditions,
            noun="key",
            subject="" if scope.cluster_id else replica.name,
            warnings=tuple(warning for warning in warnings if warning),
        )


def _count_or_name(keys: Sequence[Key]) -> str:
    return str(keys[0].identity) if len(keys) == 1 else f"{len(keys)} keys"

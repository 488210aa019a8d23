"""The step that sets attributes of one object, for `key disable`, `enable`, `set`, `rename` and `rotate`.

PKCS#11 cannot change the attributes of a cluster's keys, so cloudhsm-cli does that.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import override

from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Grade
from hsmctl.base.polling import Wait
from hsmctl.change.rules.impact import REPEAT, Impact, finish_by_sync_check
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.key.changing.cli_attributes import ClusterAttributes
from hsmctl.key.changing.label_claim import ClaimStep
from hsmctl.key.changing.planning import ChangePlanning, ChangeScope
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creating.labels import LabelChecks, certificate_conflicts
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.attribute_limits import (
    IRREVERSIBLE_VALUES,
    change_refusals,
    in_safe_order,
    track_attributes,
)
from hsmctl.key.rules.change_steps import (
    ChangedToken,
    ChangeInputs,
    KeyAction,
    allows_duplicate,
    attributes_of_inputs,
    identity_after,
    kind_of,
    rename_record,
    search_inputs,
)
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.cloudhsm import CloudHsmToken
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.key_record import key_inputs, key_of_inputs
from hsmctl.token.rules.replica import Replica


class AttributeSteps(Service):
    """Joins such steps to a plan."""

    def check_changeable(self, scope: ChangeScope) -> None:
        """Raise UsageError for a CloudHSM token without a cluster setting, which cloudhsm-cli needs."""
        self.use(CloudHsmLimits).check(scope.replicas, "change the attributes of keys", CloudHsmToken.change_limit)

    def plan(
        self,
        title: str,
        scope: ChangeScope,
        replica: Replica,
        keys: Sequence[Key],
        steps: tuple[Step, ...],
        *warnings: str,
    ) -> Plan:
        """Return the plan of these steps, one for each of `keys`, with a failed check for what is known to fail.

        On a cluster, each step for a key gets its key-reference. Certificates are changed over PKCS#11 there too.
        """
        checks: tuple[Precondition, ...] = ()
        certificate_steps = tuple(step for step in steps if key_of_inputs(step.inputs).is_certificate)
        key_steps = tuple(step for step in steps if step not in certificate_steps)
        if not replica.cluster_id:
            for key, step in zip(keys, steps, strict=True):
                checks += tuple(change_refusals(key, attributes_of_inputs(step.inputs), on_cluster=False))
            what = f"{replica.name} can change attributes over PKCS#11"
            checks += (Precondition(what=what, holds=True, grade=Grade.INFERRED, why="it is not a CloudHSM"),)
        elif key_steps:
            key_steps, checks = self.use(ClusterAttributes).add_references(replica, key_steps, scope.bundle)
            # UNCONFIRMED: that CloudHSM changes a certificate's id. If it refuses, the key must keep the old one too.
            sets_id = any("id" in attributes_of_inputs(step.inputs) for step in certificate_steps)
            steps = (*certificate_steps, *key_steps) if sets_id else (*key_steps, *certificate_steps)
        return self.use(ChangePlanning).make_plan(title, scope, replica, steps, checks, warnings)


@dataclass(frozen=True, kw_only=True)
class ChangeKey(ClaimStep):
    """Sets attributes of one object. The object, its token and the new values add inputs."""

    action = KeyAction.CHANGE_KEY

    change: ChangeInputs

    @property
    @override
    def impact(self) -> Impact:
        wanted = attributes_of_inputs(self.planned.inputs)
        impact = Impact.NONE
        if self.change.reference is not None:
            impact |= Impact.THROUGH_CLI
        if any(IRREVERSIBLE_VALUES.get(name) is value for name, value in wanted.items()):
            impact |= Impact.FINAL
        return impact

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Check the owners, copies and quorums of a cluster's keys again, and that disabling leaves a key no use."""
        disabling = [step for step in steps if ChangeInputs.of(step.inputs).why == "disable"]
        if disabling:
            self._check_no_new_uses(disabling, operation.found)
        cli_steps = tuple(step for step in steps if ChangeInputs.of(step.inputs).reference is not None)
        if not cli_steps:
            return ()
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, operation.plan.cluster_id)
        bundle = ChangeInputs.of(cli_steps[0].inputs).bundle or ""
        _steps, checks = self.service.use(ClusterAttributes).add_references(replica, cli_steps, bundle)
        if not replica.is_cli_only:
            checks += tuple(self._certificate_conflicts(cli_steps, operation.found))
        return checks

    @override
    def uses(self, results: StepResults) -> Uses:
        return change_uses(self.planned, results)

    @override
    def to_finish(self, plan: Plan) -> str:
        """Advise a sync check after a renaming, because the same command would not find the key."""
        if attributes_of_inputs(self.planned.inputs).keys().isdisjoint({"label", "id"}):
            return REPEAT
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Write the journal first, so that the previous uses survive an interruption."""
        key = key_of_inputs(self.planned.inputs)
        wanted = in_safe_order(attributes_of_inputs(self.planned.inputs))
        yield f"setting {', '.join(wanted)}"
        checks_label = "label" in wanted and not allows_duplicate(self.planned)
        if self.change.reference is not None:
            replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
            self._record_change()
            yield from self.service.use(ClusterAttributes).set(
                replica,
                self.change.reference,
                key.identity,
                wanted,
                self.change.bundle or "",
                checks_label=checks_label,
            )
        else:
            with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (replica, token):
                if checks_label:
                    self.service.use(LabelChecks).check_renaming(
                        replica, token, key, identity_after(key.identity, wanted)
                    )
                self._record_change()
                _set_on_token(token, key, wanted)
                if key.identity.object_class is ObjectClass.CERTIFICATE:
                    self.service.use(CertificateNotes).note_stored(replica, token)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        wanted = attributes_of_inputs(self.planned.inputs)
        key = key_of_inputs(self.planned.inputs)
        if key.reference:
            replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
            return {} if self.service.use(ClusterAttributes).is_set(replica, key.reference, wanted) else None
        identity = identity_after(key.identity, wanted)
        changed_key = self.service.use(ChangePlanning).find_same(
            self.planned, results, Key(identity=identity, key_type="", material=key.material)
        )
        flags = {name: value for name, value in wanted.items() if isinstance(value, bool)}
        if changed_key and all((name in changed_key.attributes) is value for name, value in flags.items()):
            return {}
        return None

    def _certificate_conflicts(self, steps: Sequence[Step], results: StepResults) -> Iterator[Precondition]:
        """Refuse a new label that an unrelated certificate has, which the step cannot see through cloudhsm-cli."""
        for step in steps:
            wanted = attributes_of_inputs(step.inputs)
            if "label" not in wanted or allows_duplicate(step):
                continue
            key = key_of_inputs(step.inputs)
            identity = identity_after(key.identity, wanted)
            with self.service.use(PlannedTokens).open_step_token(step, results) as (replica, token):
                yield from certificate_conflicts(replica, token, key, identity)

    def _check_no_new_uses(self, steps: Sequence[Step], results: StepResults) -> None:
        """Refuse to disable a key that has gained a use, which the step would neither remove nor record."""
        planned_uses = {}
        for step in steps:
            key = key_of_inputs(step.inputs)
            planned_uses[key.identity, key.material] = ChangeInputs.of(step.inputs).uses
        with self.service.use(PlannedTokens).open_step_token(steps[0], results) as (_, token):
            keys = KeySearch.for_token(token).find_again([key_of_inputs(step.inputs) for step in steps])
        namesakes = Counter((key.identity, key.material) for key in keys)
        for key in keys:
            new_uses = key.attributes.intersection(USES).difference(planned_uses[key.identity, key.material])
            if new_uses and namesakes[key.identity, key.material] == 1:
                why = f"since the plan was made, it has gained: {', '.join(sorted(new_uses))}"
                raise Conflict(f"{key.identity} was not disabled", why, PLAN_AGAIN)

    def _record_change(self) -> None:
        """Write to the journal that a key is disabled, enabled or renamed.

        A later deletion or `enable` reads that. In the step's inputs, `uses` are the key's uses before the change, and
        `place` is the token's cluster id, serial number or name; plans of earlier versions lack it.
        """
        key = key_of_inputs(self.planned.inputs)
        wanted = attributes_of_inputs(self.planned.inputs)
        token_field = {} if self.change.place is None else {"place": self.change.place}
        if self.change.reference:
            token_field["reference"] = self.change.reference
        if self.change.why:
            timestamp = self.service.clock.now().isoformat()
            uses = " ".join(self.change.uses)
            self.service.journal.append(
                f"key-{self.change.why}d", {**key_inputs(key), **token_field, "at": timestamp, "uses": uses}
            )
        if identity_after(key.identity, wanted) != key.identity:
            self.service.journal.append("key-renamed", {**rename_record(key, wanted), **token_field})


def change_step(key: Key, token: ChangedToken, wanted: Mapping[str, bool | bytes], says: str, why: str = "") -> Step:
    """Return a step that changes an object's attributes; `why` is `disable`, `enable` or empty.

    Each new value is stored under `set:NAME`: a label or an id in hex, a flag as `True` or `False`.
    """
    change = ChangeInputs(place=token.identity, why=why, uses=tuple(sorted(key.attributes & {*USES})))
    inputs = {**key_inputs(key), **token.inputs, **change.stored(), **search_inputs(key)}
    for name, value in wanted.items():
        inputs[f"set:{name}"] = value.hex() if isinstance(value, bytes) else str(value)
    group = f"{why} {kind_of(key)}" if why else ""
    return replace(ChangeKey(change=change).step(says), inputs=inputs, group=group, key_label=key.title)


def _set_on_token(token: Token, key: Key, wanted: Mapping[str, bool | bytes]) -> None:
    """Set one attribute after the other, because a token that refuses one of several may have set the others."""
    with track_attributes(key.identity) as done:
        for name, value in wanted.items():
            key = token.objects.change(key, {name: value})
            done.append(name)


def change_uses(step: Step, results: StepResults) -> Uses:
    """Return the resources that an attribute change needs: its token, and its approval bundle file."""
    uses = token_uses(step, results)
    if bundle := ChangeInputs.of(step.inputs).bundle:
        return replace(uses, files=(bundle,))
    return uses

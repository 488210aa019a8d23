"""Rotates keys: creates a key of the same type, size and uses under a new label and id, and can disable the old key.

The id is chosen when the plan is made, so that a resumed operation finds the key instead of creating a second one.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Mapping
from dataclasses import replace

from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.connection import Service
from hsmctl.key.change import ChangeScope, KeyChange
from hsmctl.key.keys import Keys
from hsmctl.key.new_keys import narrowed_to_spec
from hsmctl.key.planned_tokens import PlannedTokens, step_seconds, token_uses
from hsmctl.key.replication_check import replication_check
from hsmctl.key.rules.change_steps import KeyAction, create_step, new_identities, spec_of_inputs
from hsmctl.key.rules.rights import restrictions_of
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import PAIRED, SIZES, Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import group_of
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.pkcs11_uri import uri_of, uri_to_type
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one

_KINDS = {
    "RSA": KeyKind.RSA,
    "EC": KeyKind.EC,
    "AES": KeyKind.AES,
    "GENERIC": KeyKind.GENERIC,
    "EDWARDS": KeyKind.ED25519,
}
_OTHER_HALF = {"sign": "verify", "decrypt": "encrypt", "unwrap": "wrap"}
_HELD = (ObjectClass.SECRET, ObjectClass.PRIVATE)


class KeyRotate(Service):
    """Plans and runs rotations."""

    def plan(self, scope: ChangeScope, name: KeyName, label: str, *, disable: bool, seconds: float) -> Plan:
        """Plan to create a replacement key and check that every HSM has it; with `disable`, then disable the old key.

        Raises:
            Conflict: No key matches, hsmctl cannot create a key of its type or size, or it has no uses.
        """

        def look(replica: Replica, token: Token) -> tuple[Replica, Step, Key, tuple[Key, ...]]:
            key = find_one(token, name, _HELD, replica.name)
            spec = replacement_spec(token, key, label)
            step = create_step(spec, key, self.use(PlannedTokens).inputs(replica, token))
            return replica, step, key, token.objects.find({"label": spec.label})

        replica, create, old, taken = self.connection.token_opener.look(scope.replicas, seconds, look)
        new = [Key(identity=each, key_type="") for each in new_identities(spec_of_inputs(create.inputs))]
        steps = (create, *replication_check(new, replica, scope.cluster_id, "disable the old key" if disable else None))
        why = f"{replica.name} has {taken[0].algorithm} {taken[0].identity}" if taken else ""
        free = Precondition(what=f"the label {label} is free", holds=not taken, why=why, fix="choose another --label")
        if disable:
            rest = self.use(KeyChange).plan_disable(
                scope, lambda keys: [each for each in keys if each == old], seconds=seconds
            )
            plan = replace(rest, steps=(*steps, *rest.steps), preconditions=(free, *rest.preconditions))
        else:
            named = shlex.quote(uri_to_type(old.identity, name.uri.fingerprint))
            said = f"the old key is not changed. When all programs use {label}: hsmctl key disable {named}"
            plan = self.use(KeyChange).make_plan("", scope, replica, steps, (free,), (said,))
        return replace(plan, title=f"rotate {old.identity} to {label}")

    @property
    def runners(self) -> Mapping[str, Runner]:
        """How to run the steps of these plans."""
        return {KeyAction.MAKE_KEY: Runner(run=self._make, look=self._look, uses=token_uses)}

    def _make(self, step: Step, results: StepResults) -> Wait[StepResults]:
        spec = spec_of_inputs(step.inputs)
        yield f"creating {text(spec.label)}"
        with self.use(PlannedTokens).opened_for(step, results) as (replica, _):
            replicas = [replica]
        self.use(Keys).generate(replicas, spec, seconds=step_seconds(self.connection))
        return {"made": uri_of(new_identities(spec)[0])}

    def _look(self, step: Step, results: StepResults) -> StepResults | None:
        """Check by id and label whether the key was created, check its rights, and record it in the journal."""
        spec = spec_of_inputs(step.inputs)
        with self.use(PlannedTokens).opened_for(step, results) as (replica, token):
            listed = token.objects.find({"label": spec.label, "id": spec.key_id})
            made = [key for key in listed if key.identity in new_identities(spec)]
            # Programs can have used the key since the operation was interrupted, so it is never deleted here.
            if len(narrowed_to_spec(token, made, spec, delete=False)) < len(new_identities(spec)):
                return None
        self.journal.append("key-generated", {"label": spec.label, "seen_on": [replica.name]})
        return {"made": uri_of(new_identities(spec)[0])}


def replacement_spec(token: Token, key: Key, label: str) -> KeySpec:
    """The specification of a key's replacement.

    Raises:
        Conflict: hsmctl cannot create a key of this type or size.
    """
    kind = KeyKind.X25519 if key.curve == "X25519" else _KINDS.get(key.key_type)
    size = key.curve or (str(key.bits) if key.bits else "")
    if kind is None or size not in SIZES[kind]:
        why = f"hsmctl cannot create {key.algorithm} keys" if kind else f"hsmctl cannot create {key.key_type} keys"
        raise Conflict(f"cannot rotate {key.identity}", why, "create another type of key: hsmctl key generate")
    return KeySpec(
        kind=kind,
        size=size,
        label=label.encode(errors="surrogateescape"),
        key_id=secrets.token_bytes(8),
        extractable="extractable" in key.attributes,
        attributes=_attributes(token, key, kind),
    )


def _attributes(token: Token, key: Key, kind: KeyKind) -> dict[str, dict[str, bool]]:
    """The uses and restrictions of a key and of its public key."""
    own = _rights(key)
    if kind not in PAIRED:
        return {"secret": own}
    halves = group_of(key, token.inventory().keys).public
    if len(halves) == 1:
        return {"private": own, "public": _rights(halves[0])}
    fitting = (other for use, other in _OTHER_HALF.items() if use in own)
    public = {use: True for use in fitting if all(use in half.attributes for half in halves)}
    return {"private": own, "public": public}


def _rights(key: Key) -> dict[str, bool]:
    return {**{use: True for use in USES if use in key.attributes}, **restrictions_of(key)}

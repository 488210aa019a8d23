"""Runs the steps that delete and change keys.

Before each step the object is found again by class, id, label and fingerprint; if it is not the same, it is not
changed. PKCS#11 cannot change attributes of a cluster's keys, so cloudhsm-cli does that.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from hsmctl.base.polling import Wait
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Runner
from hsmctl.change.ports import Journal
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Step
from hsmctl.key.cluster_attributes import KeyAttributes
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import (
    attributes_of_inputs,
    identity_after,
    key_inputs,
    key_of_inputs,
    rename_record,
)
from hsmctl.token.ports import Token
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.pkcs11_uri import uri_of

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyChangeRunners:
    """Deletes and changes keys."""

    clock: Clock
    planned: PlannedTokens
    journal: Journal
    attributes: KeyAttributes
    seconds: float
    """The time limit of a step."""

    @property
    def runners(self) -> Mapping[Action, Runner]:
        """How to run the steps of these plans."""
        return {
            Action.DELETE_KEY: Runner(run=self._delete, look=self._look_deleted, uses=token_uses),
            Action.CHANGE_KEY: Runner(run=self._change, look=self._look_changed, uses=token_uses),
        }

    def _delete(self, step: Step, found: Found) -> Wait[Found]:
        key = key_of_inputs(step.inputs)
        yield f"deleting {uri_of(key.identity)}"
        self._with_token(step, found, lambda token: token.objects.destroy(key))
        self.journal.append("key-deleted", {**key_inputs(key), "on": step.inputs["on"]})
        return {}

    def _look_deleted(self, step: Step, found: Found) -> Found | None:
        return None if self._find_same(step, found, key_of_inputs(step.inputs)) else {}

    def _change(self, step: Step, found: Found) -> Wait[Found]:
        key, wanted = key_of_inputs(step.inputs), attributes_of_inputs(step.inputs)
        yield f"setting {', '.join(wanted)}"
        if "reference" in step.inputs:
            replica = self.planned.replica(step.inputs, found.get("cluster_id"))
            self._record_change(step)
            self.attributes.set(replica, step.inputs["reference"], key.identity, wanted)
        else:
            with self.planned.opened(step.inputs, found.get("cluster_id"), self.seconds) as (_, token):
                self._record_change(step)
                token.objects.change(key, wanted)
        return {}

    def _record_change(self, step: Step) -> None:
        key, wanted, why = key_of_inputs(step.inputs), attributes_of_inputs(step.inputs), step.inputs["why"]
        # Plans of earlier versions do not store the token's permanent identity.
        there = {"place": step.inputs["place"]} if "place" in step.inputs else {}
        if why:
            at = self.clock.now().isoformat()
            self.journal.append(f"key-{why}d", {**key_inputs(key), **there, "at": at, "uses": step.inputs["uses"]})
        if identity_after(key.identity, wanted) != key.identity:
            self.journal.append("key-renamed", {**rename_record(key, wanted), **there})

    def _look_changed(self, step: Step, found: Found) -> Found | None:
        wanted, key = attributes_of_inputs(step.inputs), key_of_inputs(step.inputs)
        identity = identity_after(key.identity, wanted)
        same = self._find_same(step, found, Key(identity=identity, key_type="", material=key.material))
        flags = {name: value for name, value in wanted.items() if isinstance(value, bool)}
        done = same and all((name in same.attributes) is value for name, value in flags.items())
        return {} if done else None

    def _find_same(self, step: Step, found: Found, key: Key) -> Key | None:
        """The object as the token lists it, or None."""
        identity = key.identity
        template = {"label": identity.label, "id": identity.key_id}

        def look(token: Token) -> Key | None:
            listed = token.objects.find(template)
            return next((each for each in listed if (each.identity, each.material) == (identity, key.material)), None)

        return self._with_token(step, found, look)

    def _with_token(self, step: Step, found: Found, work: Callable[[Token], T]) -> T:
        with self.planned.opened(step.inputs, found.get("cluster_id"), self.seconds) as (_, token):
            return work(token)

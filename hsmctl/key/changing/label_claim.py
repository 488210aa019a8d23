"""Stops a rotation if an unrelated key has taken the label that it gives its new key."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import override

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.change.action import Action
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.connection import Service
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.token.rules.key import ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import uri_of

ROTATABLE = (ObjectClass.SECRET, ObjectClass.PRIVATE)


@dataclass(frozen=True, kw_only=True)
class _LabelClaim(Inputs):
    """The label that a rotation gives its new key, and which keys may have it meanwhile."""

    claimed_label: str = ""
    """The label in hex; empty in steps that do not check it, and in the plans of earlier versions."""
    allowed_ids: tuple[str, ...] = ()
    """The ids, as `0x` and hex, of the new key and of the objects that had the label when the plan was made."""


class ClaimStep(Action[Service]):
    """A step that may have a claim among its inputs, which is checked when it starts."""

    @override
    def before(self, results: StepResults) -> StepResults:
        self._check_claim(results)
        return {}

    def _check_claim(self, results: StepResults) -> None:
        """Refuse to go on if another key has got the label that this rotation gives its new key."""
        claim = _LabelClaim.of(self.planned.inputs)
        if not claim.claimed_label:
            return
        label = bytes.fromhex(claim.claimed_label)
        with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (_, token):
            holders = token.objects.find({"label": label})
        for holder in holders:
            if holder.identity.object_class in ROTATABLE and _id_text(holder.identity.key_id) not in claim.allowed_ids:
                why = f"{uri_of(holder.identity)} is new since this plan was made, as after another rotation"
                listing = Command("key list", cluster=SAME_CLUSTER)
                fix = "see which keys have the label, and abandon this operation if it is open: " + listing
                raise Conflict(f"another key has got the label {text(label)}", why, fix)


def add_label_claim(step: Step, label: bytes, allowed_ids: Iterable[bytes]) -> Step:
    """Return the step with the check that only keys with these ids have this label."""
    claim = _LabelClaim(claimed_label=label.hex(), allowed_ids=tuple(map(_id_text, allowed_ids)))
    return step.with_inputs(claim)


def _id_text(key_id: bytes) -> str:
    """Return an id as `0x` and hex, so that an empty id is not stored as an empty string."""
    return f"0x{key_id.hex()}"

"""Asks the guard about a deletion that the advice is about to print, with the stored checks and the recent counts."""

from typing import NamedTuple

from hsmctl.host.rules.user import KMS_USER
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction
from hsmctl.sync.rules.removing.hsm_dismissal import ACCEPTED_LOSS, dismissal_command
from hsmctl.sync.rules.removing.proof import own_doubt, shared_doubt


class GuardRefusal(NamedTuple):
    """Why the guard would refuse a deletion."""

    says: str
    hsm_to_dismiss: str = ""
    """The HSM whose dismissal would lift it; empty if none would."""


def refusal_of(hsm_id: str, situation: Situation, *, is_repair: bool) -> GuardRefusal | None:
    """Return what is known to stop the deletion of an HSM that works.

    What the deletion can find out by itself is left to it: where a key is, and what a listing of all keys shows. A
    repair asks for the passwords that this needs.
    """
    hsm = situation.leaving(hsm_id)
    for copy in hsm.decision.copies_at_risk(situation.now):
        if copy.is_located:
            return GuardRefusal(copy.says)
    if situation.lists_every_owner or (is_repair and can_list_all_keys(situation)):
        return None
    for copy in hsm.copies_at_risk():
        if not copy.hsm_to_dismiss:
            return GuardRefusal(copy.says)
    doubt = own_doubt(hsm, is_repair=is_repair) or shared_doubt(hsm.decision)
    return GuardRefusal(*doubt) if doubt else None


def can_list_all_keys(situation: Situation) -> bool:
    """Return whether the right passwords would list the keys of every owner."""
    return situation.can_list_keys and not situation.barred_owners and KMS_USER not in situation.unlisted_owners


def dismissal_step(hsm_id: str, situation: Situation) -> NextStep:
    """Return the step after which equal counts suffice for a deletion."""
    command = dismissal_command(hsm_id, situation.cluster.cluster_id)
    return NextStep(StepAction.REPLACE, f"Dismiss {hsm_id}", f"That accepts {ACCEPTED_LOSS}.", command)

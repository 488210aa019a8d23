"""Finds the HSMs that a repair has bought and that are needless, because AWS has replaced the faulty HSM too."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Hsm
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.state.rules.observation import RECENT
from hsmctl.sync.rules.advice.situation import Purchase, Situation


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftOver:
    """An HSM too many."""

    hsm: Hsm
    faulty_id: str
    """The HSM for which it was bought."""
    successor: Hsm
    """AWS's own replacement of that one."""


def left_over_hsms(situation: Situation) -> Iterator[LeftOver]:
    """Yield the repairs' HSMs without which the cluster has its size from before the fault, plus later orders."""
    present_ids = {hsm.hsm_id for hsm in existing_hsms(situation.cluster)}
    for purchase in situation.actions.purchases:
        successor = _successor(purchase, situation) if purchase.replaces else None
        bought = _bought_hsm(purchase, successor, situation) if successor else None
        later_purchases = (later for later in situation.actions.purchases if later.began > purchase.began)
        added_since = sum(later.enlarges or later.replaces in present_ids for later in later_purchases)
        if successor and bought and len(present_ids) > len(purchase.original) + added_since:
            yield LeftOver(hsm=bought, faulty_id=purchase.replaces, successor=successor)


def _successor(purchase: Purchase, situation: Situation) -> Hsm | None:
    """Return what has replaced the faulty HSM. For a day, that may also be a stranger on another interface."""
    if successor := situation.roster.successor_of(purchase.replaces, situation.cluster, purchase.faulty_place):
        return successor
    is_explained = purchase.replaces in (
        *situation.actions.deleted_ids,
        *(hsm.hsm_id for hsm in situation.cluster.hsms),
    )
    if is_explained or situation.now - purchase.ended > RECENT:
        return None
    return _only_stranger(purchase, existing_hsms(situation.cluster, purchase.zone), situation)


def _bought_hsm(purchase: Purchase, successor: Hsm, situation: Situation) -> Hsm | None:
    """Return the HSM of a purchase, or its own successor. If the order got no answer, it is the AZ's only new one."""
    hsms = [hsm for hsm in existing_hsms(situation.cluster, purchase.zone) if hsm != successor]
    if not purchase.hsm_id:
        return _only_stranger(purchase, hsms, situation)
    return next((hsm for hsm in hsms if purchase.hsm_id in situation.roster.line_of(hsm.hsm_id)), None)


def _only_stranger(purchase: Purchase, hsms: Sequence[Hsm], situation: Situation) -> Hsm | None:
    """Return the one of these HSMs that has come since the repair was planned, without a known order."""
    known_ids = {*purchase.original, *(other.hsm_id for other in situation.actions.purchases)}
    strangers = [hsm for hsm in hsms if known_ids.isdisjoint(situation.roster.line_of(hsm.hsm_id))]
    return strangers[0] if len(strangers) == 1 else None

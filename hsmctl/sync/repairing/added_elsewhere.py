"""Tells a replacement about an HSM that was just added elsewhere, as by a colleague whose machine died during it.

Without that machine's journal nobody knows what the HSM is for, so the plan only names it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from functools import partial

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.interlock import UNCHECKED_WAIVER
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.parked import intended_size
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cloudtrail_event import UNKNOWN_ACTIVITY
from hsmctl.cluster.rules.hsm_steps import HsmDeletion, hsm_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service
from hsmctl.state.rules.observation import NEVER, RECENT
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.advice.situation import Situation, repaired_hsm


class AddedElsewhere(Service):
    """Finds the HSMs by which a cluster has grown within a day, and of which the journal has no order."""

    def add_warning(self, plan: Plan) -> Plan:
        """Return the plan with a warning, if it buys an HSM for another whose place such an HSM could take."""
        deletions = hsm_deletions(plan.steps)
        purchase_count = sum(step.action == ClusterAction.CREATE_HSM for step in plan.steps)
        if (len(deletions), purchase_count) != (1, 1):
            return plan
        cluster = self.account.cluster(plan.target)
        if len(existing_hsms(cluster)) <= intended_size(self.connection.context_of(cluster)).hsms:
            return plan
        situation = self.use(EvidenceChecks).stored_situation(cluster)
        is_repair = repaired_hsm(plan) is not None
        warnings = list(plan.warnings)
        try:
            added = _find(situation, deletions[0], partial(self._calls, situation), is_repair=is_repair)
        except HsmctlError as error:
            added = _find(situation, deletions[0], lambda _: {}, is_repair=is_repair)
            warnings.append(f"{UNKNOWN_ACTIVITY}: {error}")
        if added:
            warnings.append(_warning(added, deletions[0].hsm, situation, is_repair=is_repair))
        return replace(plan, warnings=tuple(dict.fromkeys(warnings)))

    def _calls(self, situation: Situation, name: str) -> dict[str, datetime]:
        """Return by HSM when this call has succeeded, according to CloudTrail."""
        read = partial(self.use(AwsCloudTrail).operation_events, name, situation.now - RECENT, situation.now)
        lookup = run_within(read, "CloudTrail", clock=self.clock, deadline=deadline_for_extras(self.clock))
        events = (
            event for event in lookup.events if situation.cluster.cluster_id in event.mentions and not event.error
        )
        return {word: event.at for event in events for word in event.mentions if word.startswith("hsm-")}


def _find(
    situation: Situation, old: HsmDeletion, calls: Callable[[str], dict[str, datetime]], *, is_repair: bool
) -> Hsm | None:
    """Only a repair buys in another AZ. If the old HSM is new too, that is rather the cluster's creation."""
    roster = situation.roster
    since = situation.now - RECENT
    successor_ids = {new.hsm_id for _, new in roster.replacements()}
    arrivals = {seen.hsm_id: seen.joined_after or NEVER for seen in roster.hsms if seen.hsm_id not in successor_ids}
    arrivals = {hsm_id: at for hsm_id, at in arrivals.items() if at >= since}
    arrivals.update(calls("CreateHsm"))
    own_ids = {purchase.hsm_id for purchase in situation.purchases}
    any_zone = is_repair and old.hsm not in arrivals
    candidates = [
        hsm
        for hsm in existing_hsms(situation.cluster)
        if arrivals.get(hsm.hsm_id, NEVER) > arrivals.get(old.hsm, NEVER)
        and hsm.hsm_id not in own_ids
        and hsm.state is not HsmState.DEGRADED
        and (any_zone or hsm.zone == old.zone)
    ]
    if not candidates:
        return None
    staying_ids = {line_id for hsm in existing_hsms(situation.cluster) for line_id in roster.line_of(hsm.hsm_id)}
    departed_ids = {seen.hsm_id for seen in roster.hsms if seen.last_seen >= since} - staying_ids - successor_ids
    departed_ids.update(calls("DeleteHsm"))
    if len(departed_ids) >= len(arrivals):  # each has taken a place already
        return None
    return max(candidates, key=lambda hsm: (hsm.zone == old.zone, arrivals[hsm.hsm_id]))


def _warning(added: Hsm, old_id: str, situation: Situation, *, is_repair: bool) -> str:
    cluster_id = situation.cluster.cluster_id
    options: dict[str, OptionValue] = {"--update-clients": situation.has_client_hosts}
    if is_repair:  # a faulty HSM never has the others' count; the check for last copies stays
        options[UNCHECKED_WAIVER] = Blank("REASON")
    check: str = Command("sync check", cluster=cluster_id)
    if added.state is not HsmState.ACTIVE:
        check = Command("hsm wait", cluster=cluster_id) + ", then " + check
    removal = Command("hsm remove", old_id, cluster=cluster_id, options=options)
    says = f"{added.hsm_id} was just added elsewhere. If it is to replace {old_id}, buy no other, and instead run "
    return says + check + f", then, if that finds nothing wrong with {added.hsm_id}, " + removal

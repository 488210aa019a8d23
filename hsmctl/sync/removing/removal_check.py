"""Adds the check for last copies to a plan that deletes HSMs, and repeats it before each deletion.

`last_copy_search.py` gathers the facts, and `rules/removing/decision.py` judges them.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.evidence import Ok
from hsmctl.base.secret import is_stored
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import remaining_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import failed_hsm_ids, staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.connection import Service
from hsmctl.sync.removing.last_copy_search import BEFORE_DELETION, LastCopySearch
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.removing.last_copy import LastCopyInputs, RemovalRisks, awaiting_new_counts, no_last_copy
from hsmctl.sync.rules.removing.listed_copies import connection_shortfall
from hsmctl.sync.rules.repairing.repair_guard import RepairGuard, RepairTerms

_COUNTS_SETTLE_WITHIN = timedelta(minutes=30)
"""How long a repair waits until its new HSM has enough counts."""


class RemovalCheck(Service):
    """Keeps plans from deleting the last copy of a key or user. It never asks for a password."""

    def add_last_copy_check(self, plan: Plan, waivers: Waivers) -> Plan:
        """Add the check as a precondition to the deletions of a plan.

        The risks are searched once, for all HSMs that the plan deletes. Some keys may be known only from CloudWatch's
        counts (`rests_on_counts`), which outside the lab arrive minutes late (`late_counts`). Each deletion then also
        waits for new counts.

        Args:
            waivers: The operator's reasons by safety check. That for `LAST_COPY` accepts the loss of the keys and users
                at risk. Either it or that for `COUNTS` also accepts that the keys cannot be checked.
        """
        deletions = [step for step in plan.steps if remaining_deletions(step, plan)]
        if not deletions:
            return plan
        cluster = self.account.cluster(plan.cluster_id or "")
        if not has_keys(cluster):
            return plan
        earlier_steps = plan.steps[: plan.steps.index(deletions[0])]
        gains_hsm = any(step.action == ClusterAction.CREATE_HSM for step in earlier_steps)
        risks = self._risks(cluster, _leaving_hsm_ids(deletions[0], plan), gains_hsm=gains_hsm)
        last_copy_reason = waivers.get(SafetyCheck.LAST_COPY, "")
        unchecked_reason = waivers.get(SafetyCheck.COUNTS) or last_copy_reason
        steps = list(plan.steps)
        for step in deletions:
            inputs = LastCopyInputs(leaving=_leaving_hsm_ids(step, plan), unchecked_reason=unchecked_reason)
            step_risks = risks if inputs.leaving else self._risks(cluster, ())
            if inputs.leaving or step_risks.copies:
                check = no_last_copy(cluster.cluster_id, step_risks, inputs)
                if step_risks.rests_on_counts and self.context.conveniences.late_counts:
                    check = awaiting_new_counts(check, unchecked_reason)
                steps[steps.index(step)] = _with_check(step, check)
        return replace(plan, steps=tuple(steps)).with_waivers({LAST_COPY_WAIVER: last_copy_reason})

    def added_to(self, playbook: Playbook) -> Playbook:
        """Teach a playbook to repeat this check, and to add it to every deletion that lacks it."""
        recheck = partial(self._recheck, self.clock.now())
        playbook = playbook.with_required_check(
            ClusterAction.DELETE_HSM, SafetyCheck.LAST_COPY, recheck, _add_missing_check
        )
        return replace(playbook, readers={**playbook.readers, SafetyCheck.MOST_KEYS: self._await_counts})

    def reads_keys(self, cluster: Cluster) -> bool:
        """Return whether the check lists the keys itself, which needs a stored login and a client host."""
        context = self.connection.context_of(cluster)
        return bool(context.user and is_stored(context.password) and self.connection.host_names(cluster))

    def levels(self, cluster: Cluster) -> frozenset[EvidenceLevel]:
        """Return the evidence that can be read without a prompt."""
        levels = {EvidenceLevel.CONTROL}
        if self.connection.host_names(cluster):
            levels.add(EvidenceLevel.HOST)
        if self.reads_keys(cluster):
            levels.add(EvidenceLevel.LOGIN)
        return frozenset(levels)

    def examine(self, cluster: Cluster, hsm: Hsm, *, is_preview: bool = False) -> RepairGuard:
        """Search a faulty HSM for last copies; with `is_preview`, only in what AWS and earlier checks show."""
        levels = self.levels(cluster)
        search = LastCopySearch(self.connection, cluster, (hsm.hsm_id,), levels, gains_hsm=True, is_preview=is_preview)
        (leaving,) = search.decision.hsms
        risks = search.risks()
        return RepairGuard(
            faulty=search.faulty(hsm, leaving.counts.keys),
            leaving=leaving,
            risks=replace(risks, failure=risks.failure or search.unchecked_staying),
        )

    def failed_ids(self, cluster: Cluster, faulty: Hsm) -> frozenset[str]:
        """Return the HSMs with keys that AWS reports as DEGRADED or unhealthy; raise if it is unknown for `faulty`."""
        health = self.use(SafetyChecks).unhealthy(cluster)
        if isinstance(health, Ok):
            return failed_hsm_ids(cluster, health.value)
        if not faulty.is_degraded_member:
            raise health.error
        return failed_hsm_ids(cluster, ())

    def _recheck(self, started: datetime, planned: Precondition, results: StepResults) -> Precondition:
        """Repeat the check just before a deletion. If it rests on counts, they must be newer than the run."""
        inputs = LastCopyInputs.of(planned.inputs)
        terms = RepairTerms.of(planned.inputs)
        may_wait = planned.marks.awaits_counts is not None and self.context.conveniences.late_counts
        counted_since = None
        if may_wait:
            counted_since = self.clock.now() if terms.fault else started
        cluster = self.account.cluster(results["cluster_id"])
        if counted_since and (not terms.fault or terms.hidden_keys is not None):
            self.use(SafetyChecks).await_counts(cluster, counted_since)
        while terms.fault and (
            hsm := next((hsm for hsm in existing_hsms(cluster) if hsm.hsm_id in inputs.leaving), None)
        ):
            guard = self.examine(cluster, hsm)
            old_counts = guard.leaving.decision.why_counts_are_old(counted_since)
            can_improve = bool(old_counts) if guard.check(inputs, terms).holds else guard.may_pass_later(terms)
            if not (counted_since and can_improve) or self.clock.now() - counted_since > _COUNTS_SETTLE_WITHIN:
                risks = replace(guard.risks, failure=guard.risks.failure or old_counts)
                return replace(guard, risks=risks).check_deletion(inputs, terms)
            self.clock.sleep(max(1.0, self.connection.poll_interval))
            self.use(SafetyChecks).await_counts(cluster, counted_since if old_counts else self.clock.now())
            cluster = self.account.cluster(cluster.cluster_id)
        return no_last_copy(cluster.cluster_id, self._risks(cluster, inputs.leaving, counted_since), inputs)

    def _await_counts(self, planned: Precondition, results: StepResults) -> Precondition:
        """Make only the wait of an earlier release's check; the check for last copies follows it."""
        if planned.marks.awaits_counts is not None:
            self.use(SafetyChecks).await_counts(self.account.cluster(results["cluster_id"]), self.clock.now())
        return replace(planned, holds=True)

    def _risks(
        self,
        cluster: Cluster,
        hsm_ids: Collection[str],
        counted_since: datetime | None = None,
        *,
        gains_hsm: bool = False,
    ) -> RemovalRisks:
        """Return what the removal of these HSMs can destroy; without any, what that of the cluster's last HSM can.

        Unlike a repair, it accepts no HSM whose keys are not listed or no longer counted.
        """
        ids_with_keys = {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}
        leaving = ids_with_keys.intersection(hsm_ids or ids_with_keys)
        if not leaving or not has_keys(cluster):
            return RemovalRisks(basis="it holds no keys")
        if not hsm_ids and staying_hsms(cluster, (), self.use(SafetyChecks).known_unhealthy(cluster)):
            return RemovalRisks(basis="the cluster is restored from its backup")
        search = LastCopySearch(self.connection, cluster, leaving, self.levels(cluster), gains_hsm=gains_hsm)
        risks = search.risks()
        decision = search.decision
        failures = [risks.failure]
        if self.reads_keys(cluster) and not decision.evidence.reaches_all:
            failures.append(connection_shortfall(decision.evidence))
        for hsm in decision.hsms:
            if decision.staying_ids and not hsm.is_counted:
                failures.append(hsm.counts.error or f"CloudWatch has no key count for {hsm.hsm_id}")
            failures += (hsm.doubt, search.unchecked_staying if hsm.is_silent else "")
        failures.append(decision.why_counts_are_old(counted_since))
        return replace(risks, failure=next(filter(None, failures), ""))


def _leaving_hsm_ids(step: Step, plan: Plan) -> tuple[str, ...]:
    """Return the HSMs that this step and the later ones delete; none for another kind of step.

    The last HSM of a cluster counts as remaining, because the cluster is restored from its backup.
    """
    return tuple(deletion.hsm for deletion in remaining_deletions(step, plan) if not deletion.last)


def _with_check(step: Step, check: Precondition) -> Step:
    return replace(step, preconditions=(*step.preconditions, check))


def _add_missing_check(step: Step, plan: Plan) -> Step:
    """Add the check to a deletion that was planned without it; a waiver of the counts still covers unknown keys."""
    if not remaining_deletions(step, plan):
        return step
    reasons = {precondition.key: precondition.waived for precondition in step.preconditions}
    reason = reasons.get(SafetyCheck.COUNTS) or reasons.get(SafetyCheck.MOST_KEYS, "")
    inputs = LastCopyInputs(leaving=_leaving_hsm_ids(step, plan), unchecked_reason=reason)
    return _with_check(step, no_last_copy(plan.target, RemovalRisks(basis=BEFORE_DELETION), inputs))

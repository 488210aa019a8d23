"""The key check before HSMs are deleted: when the change is planned, and again before each deletion."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmDeletion
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.cluster.safety_checks import Waivers
from hsmctl.connection import Service, is_stored
from hsmctl.state.recall import recall_problems
from hsmctl.state.rules.observation import Subject
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.observed import subjects_seen
from hsmctl.sync.rules.last_copy import (
    LAST_COPY_WAIVER,
    KeyAtRisk,
    KeyRisks,
    LastCopyInputs,
    at_risk_earlier,
    at_risk_now,
    no_last_copy,
    why_incomplete,
    with_earlier_waiver,
)

_SECONDS = 120.0
"""The time limit of one listing; two of them must fit into the five minutes for which safety checks are valid."""


class RemovalCheck(Service):
    """Keeps plans from deleting the last copy of a key. It never asks for a password."""

    def guarded(self, plan: Plan, waivers: Waivers) -> Plan:
        """The plan with the check as a precondition of each deletion after which an HSM remains."""
        deletions = [step for step in plan.steps if _leaving(step, plan)]
        if not deletions:
            return plan
        cluster = self.account.cluster(plan.cluster_id or "")
        if not has_keys(cluster):
            return plan
        risks = self._risks(cluster, _leaving(deletions[0], plan))
        last_copy_reason = waivers.get(SafetyCheck.LAST_COPY, "")
        unchecked_reason = waivers.get(SafetyCheck.COUNTS) or last_copy_reason
        steps = []
        for step in plan.steps:
            if step in deletions:
                inputs = LastCopyInputs(leaving=_leaving(step, plan), unchecked_reason=unchecked_reason)
                steps.append(_with_check(step, no_last_copy(cluster.cluster_id, risks, inputs)))
            else:
                steps.append(step)
        return replace(plan, steps=tuple(steps)).waiving({LAST_COPY_WAIVER: last_copy_reason})

    def added_to(self, playbook: Playbook) -> Playbook:
        """The playbook for clusters with the reader of this check, which plans of earlier versions also get."""
        delete = replace(playbook.runners[ClusterAction.DELETE_HSM], upgrade=_upgraded)
        return replace(
            playbook,
            runners={**playbook.runners, ClusterAction.DELETE_HSM: delete},
            readers={**playbook.readers, SafetyCheck.LAST_COPY: self._read},
        )

    def reads_keys(self, cluster: Cluster) -> bool:
        """Whether the check lists the keys itself, which needs a stored login and a client host."""
        context = self.connection.context_of(cluster)
        return bool(context.user and is_stored(context.password) and self.connection.host_names(cluster))

    def _read(self, planned: Precondition, results: StepResults) -> Precondition:
        cluster = self.account.cluster(results["cluster_id"])
        inputs = LastCopyInputs.of(planned.inputs)
        risks = KeyRisks()
        if has_keys(cluster):
            risks = self._risks(cluster, inputs.leaving)
        return with_earlier_waiver(no_last_copy(cluster.cluster_id, risks, inputs), planned)

    def _risks(self, cluster: Cluster, hsm_ids: Collection[str]) -> KeyRisks:
        """Check the keys if a login is stored, and add what earlier checks found where this one has not looked."""
        leaving = {*hsm_ids} - {hsm.hsm_id for hsm in cluster.hsms if hsm.creation_failed}
        if not leaving:
            return KeyRisks(basis="AWS could not create it, so it holds no keys")
        risks, rechecked = self._checked(cluster, leaving)
        try:
            earlier = self._earlier(cluster, leaving, rechecked)
        except HsmctlError as error:
            return replace(risks, failure=risks.failure or f"earlier checks cannot be read: {error}")
        names = {key.name for key in risks.keys}
        return replace(risks, keys=(*risks.keys, *(key for key in earlier if key.name not in names)))

    def _checked(self, cluster: Cluster, leaving: Collection[str]) -> tuple[KeyRisks, Collection[Subject]]:
        """The result of a new check, and the subjects whose stored problems it supersedes."""
        if not self.reads_keys(cluster):
            basis = "keys were not checked now, which needs a stored login and a client host; run hsmctl sync check"
            return KeyRisks(basis=basis), ()
        try:
            report = self._check(cluster)
        except HsmctlError as error:
            return KeyRisks(failure=str(error)), ()
        keys = at_risk_now(report, leaving)
        if failure := why_incomplete(report, leaving):
            return KeyRisks(keys=tuple(keys), failure=failure), ()
        if keys:
            keys = self._lasting(cluster, leaving, keys)
        return KeyRisks(keys=tuple(keys), basis=report.checked.removesuffix(".")), subjects_seen(report)

    def _lasting(self, cluster: Cluster, leaving: Collection[str], keys: Sequence[KeyAtRisk]) -> list[KeyAtRisk]:
        """Those of the keys that a second check finds too: on a busy cluster some key is always being copied."""
        self.clock.sleep(self.connection.poll_interval)
        try:
            report = self._check(cluster)
        except HsmctlError:
            return list(keys)
        if why_incomplete(report, leaving):
            return list(keys)
        names = {key.name for key in at_risk_now(report, leaving)}
        return [key for key in keys if key.name in names]

    def _check(self, cluster: Cluster) -> CoverageReport:
        context = self.connection.context_of(cluster)
        other_users = {user.lower() for user in context.crypto_users} - {context.user.lower()}
        every_user = all(is_stored(context.passwords.get(user)) for user in other_users)
        deadline = self.clock.monotonic() + _SECONDS
        levels = frozenset(EvidenceLevel)
        return self.use(EvidenceChecks).check(cluster, levels, deadline=deadline, every_user=every_user)

    def _earlier(self, cluster: Cluster, leaving: Collection[str], rechecked: Collection[Subject]) -> list[KeyAtRisk]:
        problems = recall_problems(self.connection.history, cluster, self.clock.now())
        unchecked = [problem for problem in problems if problem.finding.subject not in rechecked or problem.reading]
        return list(at_risk_earlier(unchecked, leaving))


def _leaving(step: Step, plan: Plan) -> tuple[str, ...]:
    """The HSMs that this step and the later ones delete; none for another kind of step.

    The last HSM of a cluster counts as remaining, because the cluster is restored from its backup.
    """
    if step.action != ClusterAction.DELETE_HSM:
        return ()
    deletions = [HsmDeletion.of(other.inputs) for other in plan.steps if other.action == ClusterAction.DELETE_HSM]
    first = deletions.index(HsmDeletion.of(step.inputs))
    return tuple(deletion.hsm for deletion in deletions[first:] if not deletion.last)


def _with_check(step: Step, check: Precondition) -> Step:
    return replace(step, preconditions=(*step.preconditions, check))


def _upgraded(step: Step, plan: Plan) -> Step:
    """A deletion that an earlier version planned, with the check; a waiver of the counts still covers unknown keys."""
    by_key = {precondition.key: precondition for precondition in step.preconditions}
    leaving = _leaving(step, plan)
    if SafetyCheck.LAST_COPY in by_key or SafetyCheck.COUNTS not in by_key or not leaving:
        return step
    reason = by_key[SafetyCheck.COUNTS].waived or by_key[SafetyCheck.MOST_KEYS].waived
    inputs = LastCopyInputs(leaving=leaving, unchecked_reason=reason)
    return _with_check(step, no_last_copy(plan.target, KeyRisks(basis="checked before the deletion"), inputs))

"""Adds the check for last copies to a plan that deletes HSMs, and repeats it before each deletion.

`last_copy_search.py` gathers the facts, and `rules/removing/decision.py` judges them.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.asking import Asking, is_asking
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.progress import PROGRESS
from hsmctl.change.playbook import Reader
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import remaining_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import HsmLife, failed_hsm_ids, staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.connection import Service
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.observation import NEVER
from hsmctl.state.rules.roster import FIRST_METRICS
from hsmctl.sync.removing.deletion_passwords import DeletionPasswords
from hsmctl.sync.removing.last_copy_search import BEFORE_DELETION, LastCopySearch
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.removing.decision import RemovalDecision
from hsmctl.sync.rules.removing.hsm_dismissal import stored_dismissals
from hsmctl.sync.rules.removing.last_copy import (
    CopyAtRisk,
    LastCopyInputs,
    RemovalRisks,
    awaiting_new_counts,
    count_comparison,
    no_last_copy,
    title_with_losses,
)
from hsmctl.sync.rules.removing.listed_copies import connection_shortfall
from hsmctl.sync.rules.repairing.repair_guard import HsmFault, RepairGuard, RepairTerms

_COUNTS_SETTLE_WITHIN = timedelta(minutes=30)
"""How long a deletion waits until a new HSM has enough counts."""
_SIGN_OF_LIFE_WITHIN = timedelta(minutes=10)


class RemovalCheck(Service):
    """Keeps plans from deleting the last copy of a key or user."""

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
        last_copy_reason = waivers.get(SafetyCheck.LAST_COPY, "")
        unchecked_reason = waivers.get(SafetyCheck.COUNTS) or last_copy_reason
        first_inputs = _inputs(deletions[0], plan, unchecked_reason)
        is_postponed = any(step.action == ClusterAction.WAIT_MAINTENANCE for step in earlier_steps)
        risks = RemovalRisks(basis=BEFORE_DELETION)
        if is_postponed:
            self._ask_without_listing(cluster, first_inputs.leaving)
        else:
            parks = _inputs(deletions[-1], plan, "").is_last
            risks = self._risks(cluster, first_inputs, gains_hsm=gains_hsm, is_plan=True, parks=parks)
        steps = list(plan.steps)
        for step in deletions:
            inputs = _inputs(step, plan, unchecked_reason)
            check = no_last_copy(cluster.cluster_id, risks, inputs)
            if (risks.rests_on_counts or is_postponed) and self.context.conveniences.late_counts:
                check = awaiting_new_counts(check, unchecked_reason)
            if risks.copies or not inputs.is_last:  # else it is added when the plan runs
                steps[steps.index(step)] = _with_checks(step, *count_comparison(risks, check), check)
        checked = replace(plan, title=title_with_losses(plan.title, risks), steps=tuple(steps))
        return checked.with_waivers({LAST_COPY_WAIVER: last_copy_reason})

    def ask_to_resume(self, operation: Operation) -> None:
        """Ask again for the passwords that the remaining deletions need."""
        plan = operation.plan
        steps = [record.step for record in operation.left if remaining_deletions(record.step, plan)]
        if steps and plan.cluster_id:
            with suppress(Conflict, Denied, Unreachable):  # the review says why the cluster cannot be read
                cluster = self.account.cluster(plan.cluster_id)
                self._ask_without_listing(cluster, _inputs(steps[0], plan, "").leaving)

    def readers(self) -> Mapping[str, Reader]:
        """Return the function that repeats this check in a run that begins now."""
        return {SafetyCheck.LAST_COPY: partial(self._recheck, self.clock.now())}

    def reads_keys(self, cluster: Cluster) -> bool:
        """Return whether the check lists the keys itself, which needs a password and a client host."""
        return self.use(DeletionPasswords).can_list(cluster)

    def levels(self, cluster: Cluster) -> frozenset[EvidenceLevel]:
        """Return the evidence that can be read without a prompt."""
        levels = {EvidenceLevel.CONTROL}
        if self.connection.host_names(cluster):
            levels.add(EvidenceLevel.HOST)
        if self.reads_keys(cluster):
            levels.add(EvidenceLevel.LOGIN)
        return frozenset(levels)

    def examine(self, cluster: Cluster, hsm: Hsm, *, is_preview: bool = False, is_due: bool = False) -> RepairGuard:
        """Search a faulty HSM for last copies; the options are those of `LastCopySearch`."""
        leaving_ids = (hsm.hsm_id,)
        search = self._search(
            cluster, leaving_ids, gains_hsm=True, is_preview=is_preview, is_due=is_due, is_repair=True
        )
        (leaving,) = search.decision.hsms
        return RepairGuard(faulty=search.faulty(hsm, leaving.counts.keys), leaving=leaving, risks=search.risks())

    def failed_ids(self, cluster: Cluster, faulty: Hsm) -> frozenset[str]:
        """Return the HSMs with keys that are DEGRADED, unhealthy or mute; raise if that is unknown for `faulty`."""
        life = self.use(SafetyChecks).failures(cluster)
        if life.error and not faulty.is_degraded_member:
            raise life.error
        return failed_hsm_ids(cluster, life.failed_ids)

    def _search(
        self,
        cluster: Cluster,
        leaving: Collection[str],
        *,
        gains_hsm: bool,
        is_plan: bool = False,
        is_preview: bool = False,
        is_due: bool = False,
        is_repair: bool = False,
    ) -> LastCopySearch:
        """Search with the passwords that can be had. If only this puts an HSM in doubt, ask for more and repeat."""
        passwords = self.use(DeletionPasswords)
        passwords.ask_before_listing(cluster, leaving)
        new_search = partial(
            LastCopySearch,
            gains_hsm=gains_hsm,
            is_plan=is_plan,
            is_preview=is_preview,
            is_due=is_due,
            is_repair=is_repair,
        )
        search = new_search(self.connection, cluster, leaving, self.levels(cluster))
        if not search.needs_every_owner:
            return search
        if is_preview and not any(hsm.has_missed_key for hsm in search.decision.hsms):
            passwords.ask_for_proof(cluster)
            return search
        evidence = search.decision.evidence
        passwords.ask_every_owner(cluster, evidence.users)
        if any(self.connection.logins.has_password(cluster.cluster_id, owner) for owner in search.skipped_owners):
            return new_search(self.connection, cluster, leaving, self.levels(cluster))
        return search

    def _ask_without_listing(self, cluster: Cluster, leaving: Collection[str]) -> None:
        """Ask for the passwords of a later search. Only earlier checks and the counts can show a doubt now."""
        leaving_ids = _ids_with_keys(cluster).intersection(leaving)
        if leaving_ids and is_asking(Asking.MISSED_KEY) and has_keys(cluster) and self.connection.host_names(cluster):
            self._search(cluster, leaving_ids, gains_hsm=True, is_preview=True)

    def _recheck(self, started: datetime, planned: Precondition, results: StepResults) -> Precondition:
        """Repeat the check just before a deletion. If it rests on counts, they must be newer than the run."""
        inputs = LastCopyInputs.of(planned.inputs)
        terms = RepairTerms.of(planned.inputs)
        cluster = self.account.cluster(results["cluster_id"])
        since = None
        if planned.marks.awaits_counts is not None and self.context.conveniences.late_counts:
            since = self.clock.now() if terms.fault else started
            # A repair rests on proof. But no override or dismissal accepts a surplus that has arisen since the plan.
            is_overridden = planned.waived and terms.fault is HsmFault.LACKS_KEYS
            if not terms.fault or is_overridden or self._is_dismissed(cluster, inputs.leaving):
                self.use(SafetyChecks).await_counts(cluster, since)
        is_due = not planned.marks.is_preview
        if is_due and inputs.is_last and not self._await_sign_of_life(cluster, started):
            return no_last_copy(cluster.cluster_id, _without_sign_of_life(cluster), inputs)
        deadline = self.clock.now() + _COUNTS_SETTLE_WITHIN
        while True:
            check, can_improve = self._judge(cluster, inputs, terms, since, is_due=is_due)
            has_failed = not check.met or check.marks.ends_early
            if is_due and has_failed and self.use(SafetyChecks).await_life(cluster):
                cluster = self.account.cluster(cluster.cluster_id)
                check, can_improve = self._judge(cluster, inputs, terms, since, is_due=is_due)
            if not (is_due and can_improve) or self.clock.now() > deadline:
                return check
            judged_at = self.clock.now()
            self.clock.sleep(max(1.0, self.connection.poll_interval))
            self.use(SafetyChecks).await_counts(cluster, judged_at)
            cluster = self.account.cluster(cluster.cluster_id)

    def _is_dismissed(self, cluster: Cluster, hsm_ids: Collection[str]) -> bool:
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        return not stored_dismissals(memory.observations).keys().isdisjoint(hsm_ids)

    def _await_sign_of_life(self, cluster: Cluster, since: datetime) -> bool:
        """If only metrics show that the last HSM works, wait for one from after `since`; False if none comes."""
        checks = self.use(SafetyChecks)
        if not self.context.conveniences.late_counts or len(_ids_with_keys(cluster)) != 1:
            return True
        life = checks.life(cluster, is_due=True)
        deadline = self.clock.now() + (FIRST_METRICS if life.reported_at == NEVER else _SIGN_OF_LIFE_WITHIN)
        while _awaits_metric(life, since):
            if self.clock.now() >= deadline:
                return False
            PROGRESS.debug("waiting for CloudWatch to show that the last HSM works")
            self.clock.sleep(max(1.0, self.connection.poll_interval))
            life = checks.failures(cluster)
        return True

    def _judge(
        self, cluster: Cluster, inputs: LastCopyInputs, terms: RepairTerms, since: datetime | None, *, is_due: bool
    ) -> tuple[Precondition, bool]:
        """Return the present result, and whether more counts can change it."""
        hsm = next((hsm for hsm in existing_hsms(cluster) if hsm.hsm_id in inputs.leaving), None)
        if hsm is None or not terms.fault:
            risks = self._risks(cluster, inputs, since, is_due=is_due)
            check = no_last_copy(cluster.cluster_id, risks, inputs)
            may_pass = bool(risks.copied_by or (since and risks.may_settle))
            return check, may_pass and not check.met and not inputs.keys
        guard = self.examine(cluster, hsm, is_due=is_due)
        return guard.check_deletion(inputs, terms), since is not None and guard.may_pass_later(terms)

    def _risks(
        self,
        cluster: Cluster,
        inputs: LastCopyInputs,
        since: datetime | None = None,
        *,
        gains_hsm: bool = False,
        is_plan: bool = False,
        is_due: bool = False,
        parks: bool = False,
    ) -> RemovalRisks:
        """Return what a removal can destroy.

        Args:
            since: How new the counts must be.
            parks: Whether this step or a later one deletes the cluster's last HSM.
        """
        ids_with_keys = _ids_with_keys(cluster)
        leaving = ids_with_keys.intersection(inputs.leaving)
        if not leaving or not has_keys(cluster):
            return RemovalRisks(basis="it holds no keys")
        is_only_hsm = inputs.is_last and leaving == ids_with_keys
        if is_only_hsm:
            life = self.use(SafetyChecks).life(cluster, is_due=is_due)
            if _has_no_sign_of_life(cluster, life):
                return _without_sign_of_life(cluster)
            if len(staying_hsms(cluster, (), life.lifeless_ids)) > life.unnamed_count:
                return RemovalRisks(basis="the cluster is restored from its backup")
        search = self._search(cluster, leaving, gains_hsm=gains_hsm, is_plan=is_plan, is_due=is_due)
        risks = search.risks()
        decision = search.decision
        if parks and not is_only_hsm:
            risks = replace(risks, copies=(*risks.copies, *_risks_of_last_hsm(decision)))
        failures = [risks.failure]
        if self.reads_keys(cluster) and not (decision.evidence.reaches_all or decision.misses_only_dismissed):
            failures.append(connection_shortfall(decision.evidence))
        for hsm in decision.hsms:
            is_dismissed = hsm.has_failed and hsm.dismissal.has_failed
            if not (hsm.is_counted or is_dismissed) and (decision.staying_ids or hsm.has_failed):
                failures.append(hsm.counts.error or f"CloudWatch has no key count for {hsm.hsm_id}")
            failures.append(hsm.doubt)
        failures.append(decision.why_counts_are_old(since))
        failed = next(
            (hsm for hsm in cluster.hsms if hsm.hsm_id in leaving and hsm.hsm_id in decision.failed_ids), None
        )
        repair = search.repair_command(failed) if failed and not inputs.is_last and not parks else ""
        return replace(risks, failure=next(filter(None, failures), ""), is_only_hsm=is_only_hsm, repair=repair)


def _awaits_metric(life: HsmLife, since: datetime) -> bool:
    """Return whether only metrics tell, and none is known from after `since`. An outage of CloudWatch shows none."""
    if not life.has_source and life.error:
        return life.error.is_outage
    return life.reported_at is not None and life.reported_at < since and not life.failed_ids


def _has_no_sign_of_life(cluster: Cluster, life: HsmLife) -> bool:
    """Return whether neither a host nor CloudWatch tells anything of ACTIVE HSMs, and no first metric is on its way."""
    return bool(cluster.active_hsms) and not life.has_source and life.reported_at is None


def _without_sign_of_life(cluster: Cluster) -> RemovalRisks:
    says = "nothing shows that the last HSM works, and one that has failed makes no backup"
    copy = CopyAtRisk(cluster.cluster_id, says, is_unlisted=True, is_unproven=True)
    return RemovalRisks(copies=(copy,), is_only_hsm=True)


def _risks_of_last_hsm(decision: RemovalDecision) -> Iterator[CopyAtRisk]:
    """Yield what is known to stop the last deletion of a parking, so that the plan shows it before the first."""
    if _has_no_sign_of_life(decision.cluster, decision.life):
        yield from _without_sign_of_life(decision.cluster).copies
    for hsm_id in sorted({*decision.failed_ids} - decision.counts.keys()):
        yield CopyAtRisk(hsm_id, f"{hsm_id} has failed, and makes no backup", is_unlisted=True, is_unproven=True)


def _ids_with_keys(cluster: Cluster) -> set[str]:
    return {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}


def _inputs(step: Step, plan: Plan, unchecked_reason: str) -> LastCopyInputs:
    """Name the HSMs of this deletion and the later ones. The last of a cluster stays until it is its own turn."""
    own, *later = remaining_deletions(step, plan)
    leaving = (own.hsm, *(deletion.hsm for deletion in later if not deletion.last))
    return LastCopyInputs(leaving=leaving, is_last=bool(own.last), unchecked_reason=unchecked_reason)


def _with_checks(step: Step, *checks: Precondition) -> Step:
    return replace(step, preconditions=(*step.preconditions, *checks))


def with_last_copy_check(deletion: Step, plan: Plan) -> Step:
    """Return a deletion that does not run without this check, whoever planned it."""
    if all(check.key != SafetyCheck.LAST_COPY for check in deletion.preconditions):
        deletion = _add_missing_check(deletion, plan)
    return _without_most_keys(deletion)


def _add_missing_check(step: Step, plan: Plan) -> Step:
    """Add the check to a deletion that was planned without it; a waiver of the counts still covers unknown keys."""
    if not remaining_deletions(step, plan):
        return step
    reasons = {precondition.key: precondition.waived for precondition in step.preconditions}
    inputs = _inputs(step, plan, reasons.get(SafetyCheck.COUNTS) or reasons.get(SafetyCheck.MOST_KEYS, ""))
    return _with_checks(step, no_last_copy(plan.target, RemovalRisks(basis=BEFORE_DELETION), inputs))


def _without_most_keys(step: Step) -> Step:
    """Leave the comparison of counts to the check for last copies, with the wait that earlier releases gave it."""
    checks = {check.key: check for check in step.preconditions}
    most_keys = checks.pop(SafetyCheck.MOST_KEYS, None)
    if most_keys is None:
        return step
    if most_keys.marks.awaits_counts is not None:
        reason = most_keys.unchecked_keys_reason
        checks[SafetyCheck.LAST_COPY] = awaiting_new_counts(checks[SafetyCheck.LAST_COPY], reason)
    return replace(step, preconditions=tuple(checks.values()))

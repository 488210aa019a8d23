"""The check for last copies before HSMs are deleted: when the change is planned, and again before each deletion.

This file gathers the facts, and `rules/last_copy.py` judges them. The facts come from a new sync check and from earlier
ones.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from itertools import count

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import SAME_CLUSTER, Command, join_text
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.progress import PROGRESS
from hsmctl.base.secret import is_stored
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import end_of_limit, seconds_left
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import remaining_deletions
from hsmctl.cluster.rules.safety_checks import awaiting_new_counts, existing_hsms, has_keys
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.connection import Service
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.recall import recall
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import Memory, Observation, StoredFinding, Topic
from hsmctl.state.rules.open_problems import OpenProblem, open_problems
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.owner_passwords import password_command
from hsmctl.sync.replicas.each_hsm_check import ReadingsContradict, ReplicaCliChecks
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge
from hsmctl.sync.rules.removing.last_copy import (
    PAUSES,
    CopyAtRisk,
    LastCopyInputs,
    RemovalRisks,
    allowed_pauses,
    copies_at_risk,
    is_at_risk,
    no_last_copy,
    owners_worth_listing,
    surplus_copies,
    uneven_copies,
    unlisted_copies,
    unlisted_owners,
    user_remains,
    why_incomplete,
    without_outdated_holders,
)
from hsmctl.sync.rules.removing.last_counts import noted_copies
from hsmctl.sync.rules.repairing.repair_guard import RepairGuard, RepairTerms

_logger = logging.getLogger(__name__)
_COUNTS_SETTLE_WITHIN = timedelta(minutes=30)
"""How long a repair waits until its new HSM has enough counts."""


class RemovalCheck(Service):
    """Keeps plans from deleting the last copy of a key or user. It never asks for a password."""

    def add_last_copy_check(self, plan: Plan, waivers: Waivers) -> Plan:
        """Add the check as a precondition to each deletion after which an HSM remains.

        The risks are searched once, for all HSMs that the plan deletes. Some keys may be known only from CloudWatch's
        counts (`rests_on_counts`), which outside the lab arrive minutes late (`late_counts`). Each deletion then also
        waits for new counts.

        Args:
            waivers: The operator's reasons by safety check. That for `LAST_COPY` accepts the loss of the keys and users
                at risk. Either it or that for `COUNTS` also accepts that the keys cannot be checked.
        """
        deletions = [step for step in plan.steps if _leaving_hsm_ids(step, plan)]
        if not deletions:
            return plan
        cluster = self.account.cluster(plan.cluster_id or "")
        if not has_keys(cluster):
            return plan
        last_copy_reason = waivers.get(SafetyCheck.LAST_COPY, "")
        risks = self._risks(cluster, _leaving_hsm_ids(deletions[0], plan))
        unchecked_reason = waivers.get(SafetyCheck.COUNTS) or last_copy_reason
        steps = []
        for step in plan.steps:
            if step in deletions:
                inputs = LastCopyInputs(leaving=_leaving_hsm_ids(step, plan), unchecked_reason=unchecked_reason)
                checked_step = _with_check(step, no_last_copy(cluster.cluster_id, risks, inputs))
                if risks.rests_on_counts and self.context.conveniences.late_counts:
                    checked_step = _with_new_counts(checked_step, unchecked_reason)
                steps.append(checked_step)
            else:
                steps.append(step)
        return replace(plan, steps=tuple(steps)).with_waivers({LAST_COPY_WAIVER: last_copy_reason})

    def added_to(self, playbook: Playbook) -> Playbook:
        """Teach a playbook to repeat this check, and to add it to every deletion that lacks it."""
        return playbook.with_required_check(
            ClusterAction.DELETE_HSM, SafetyCheck.LAST_COPY, self._recheck, _add_missing_check
        )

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
        """Search a faulty HSM for last copies. Its health and the counts are read last, because a listing takes long.

        Args:
            is_preview: Whether to use only AWS and earlier checks. That never clears a deletion.
        """
        failed_ids = self.failed_ids(cluster, hsm)
        failed_count = len(failed_ids) if hsm.hsm_id in failed_ids else 0
        search = _LastCopySearch(self, cluster, {hsm.hsm_id}, failed_count)
        risks, report = search.preview() if is_preview else search.run()
        cluster = self.account.cluster(cluster.cluster_id)
        failed_ids = self.failed_ids(cluster, hsm)
        has_failed = hsm.hsm_id in failed_ids
        failure = risks.failure
        if self.reads_keys(cluster) and not is_preview:
            failure = failure or why_incomplete(report, len(failed_ids) if has_failed else 0)
        key_counts: Samples = {}
        free_users: Samples = {}
        are_counts_merged = False
        try:
            key_counts = self.use(SafetyChecks).counts_until_last_of(cluster, hsm.hsm_id, KEY_METRIC)
            if has_failed:
                free_users = self.use(SafetyChecks).counts_until_last_of(cluster, hsm.hsm_id, USER_METRIC)
                is_merged = partial(self.use(SafetyChecks).is_last_count_merged, cluster, hsm.hsm_id)
                are_counts_merged = is_merged(KEY_METRIC, key_counts) or is_merged(USER_METRIC, free_users)
        except HsmctlError as error:
            failure = failure or str(error)
        situation = self.use(EvidenceChecks).situation(cluster, report.evidence, search.observations(report))
        situation = replace(situation, unhealthy=failed_ids, key_counts=key_counts)
        if not self.reads_keys(cluster) and not situation.were_keys_checked(situation.remaining_hsms((hsm.hsm_id,))):
            failure = failure or "hsmctl has no stored login, and no sync check has covered the other HSMs"
        guard = RepairGuard(
            faulty=FaultyHsm(hsm, situation),
            risks=replace(risks, failure=failure),
            evidence=report.evidence,
            free_users=free_users,
            are_counts_merged=are_counts_merged,
        )
        if guard.may_have_stale_counts and not is_preview:
            guard = self._with_earlier_counts(guard)
        if guard.is_silent and free_users and (guard.has_surplus or not is_preview):
            note = guard.last_counts().observation(hsm.hsm_id, situation.now)
            remember(self.connection.history, cluster.cluster_id, Memory(), [note])
        return guard

    def failed_ids(self, cluster: Cluster, faulty: Hsm) -> set[str]:
        """Return the HSMs with keys that AWS reports as DEGRADED or unhealthy; raise if it is unknown for `faulty`."""
        failed_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.is_degraded_member}
        unhealthy = self.use(SafetyChecks).unhealthy(cluster)
        if isinstance(unhealthy, Ok):
            failed_ids |= unhealthy.value & {hsm.hsm_id for hsm in cluster.active_hsms}
        elif faulty.hsm_id not in failed_ids:
            raise unhealthy.error
        return failed_ids

    def _with_earlier_counts(self, guard: RepairGuard) -> RepairGuard:
        situation = guard.faulty.situation
        hsm_id = guard.faulty.hsm.hsm_id
        read = partial(self.use(SafetyChecks).counts_after_last_change, situation.cluster, hsm_id)
        try:
            keys = read(KEY_METRIC, guard.keys_cleared_at)
            free_users = read(USER_METRIC, situation.in_sync_at(hsm_id))
            return replace(guard, earlier_keys=keys, earlier_free_users=free_users)
        except HsmctlError as error:
            return replace(guard, risks=replace(guard.risks, failure=guard.risks.failure or str(error)))

    def _recheck_repair(self, planned: Precondition, cluster: Cluster) -> Precondition:
        """Repeat the check of a faulty HSM. If it rests on counts, they must be newer than its start."""
        inputs = LastCopyInputs.of(planned.inputs)
        terms = RepairTerms.of(planned.inputs)
        may_wait = planned.marks.awaits_counts is not None and self.context.conveniences.late_counts
        began = self.clock.now()
        if may_wait and terms.hidden_keys is not None:
            self.use(SafetyChecks).await_counts(cluster, began)
        while hsm := next((hsm for hsm in existing_hsms(cluster) if hsm.hsm_id in inputs.leaving), None):
            guard = self.examine(cluster, hsm)
            is_late = may_wait and guard.rests_on_counts_before(began)
            can_improve = is_late if guard.check(inputs, terms).holds else guard.may_pass_later(terms)
            if not (may_wait and can_improve) or self.clock.now() - began > _COUNTS_SETTLE_WITHIN:
                if is_late:
                    failure = guard.risks.failure or "CloudWatch has no new key counts"
                    guard = replace(guard, risks=replace(guard.risks, failure=failure))
                return guard.check_deletion(inputs, terms)
            self.clock.sleep(max(1.0, self.connection.poll_interval))
            self.use(SafetyChecks).await_counts(cluster, began if is_late else self.clock.now())
            cluster = self.account.cluster(cluster.cluster_id)
        return no_last_copy(cluster.cluster_id, self._risks(cluster, inputs.leaving), inputs)

    def _recheck(self, planned: Precondition, results: StepResults) -> Precondition:
        """Repeat the check just before a deletion; `results` are those of the operation's earlier steps."""
        cluster = self.account.cluster(results["cluster_id"])
        if RepairTerms.of(planned.inputs).fault:
            return self._recheck_repair(planned, cluster)
        inputs = LastCopyInputs.of(planned.inputs)
        risks = RemovalRisks()
        if has_keys(cluster):
            risks = self._risks(cluster, inputs.leaving)
        return no_last_copy(cluster.cluster_id, risks, inputs)

    def _risks(self, cluster: Cluster, hsm_ids: Collection[str]) -> RemovalRisks:
        """Return what the removal of these HSMs can destroy."""
        leaving = {*hsm_ids} - {hsm.hsm_id for hsm in cluster.hsms if hsm.creation_failed}
        if not leaving:
            return RemovalRisks(basis="AWS could not create it, so it holds no keys")
        search = _LastCopySearch(self, cluster, leaving)
        return search.with_noted_copies(*search.run())


class _LastCopySearch:
    """One search for last copies.

    It runs a sync check. If a key or user is not on every HSM, it reads the HSMs one by one, once, to see where it is.
    While AWS may still be copying a key, it pauses and checks again.

    That reading keeps the users of each HSM in `_users_by_hsm`. What it finds about keys is stored as an observation,
    and so comes back through `_open_problems`. `_failure` and `_obstacle` are set along the way, and end up in the
    result.
    """

    def __init__(
        self, service: RemovalCheck, cluster: Cluster, leaving: Collection[str], failed_count: int = 0
    ) -> None:
        self._failed_count = failed_count  # how many HSMs need not answer
        self._service = service
        self._cluster = cluster
        self._leaving = leaving
        self._lists_keys = service.reads_keys(cluster)
        self._users_by_hsm: Mapping[str, Sequence[HsmUser]] = {}
        self._failure = ""  # why the keys of every HSM were not seen
        self._obstacle = ""  # why the HSMs were not read one by one

    def preview(self) -> tuple[RemovalRisks, CoverageReport]:
        """Return the risks that AWS and earlier checks show, without asking a client host."""
        report = self._service.use(EvidenceChecks).check(self._cluster, frozenset({EvidenceLevel.CONTROL}))
        problems = (problem for problem in self._uneven_problems(report, ()) if not problem.finding.is_new)
        at_risk = [problem for problem in problems if not self._is_safe(problem, report)]
        now = self._service.clock.now()
        owners = unlisted_owners(report.evidence, self.observations(report), now) or ()
        risks = replace(self._describe(at_risk, report, now), basis="checked before the deletion")
        return replace(risks, unlisted_owners=owners, rests_on_counts=bool(owners) or not self._lists_keys), report

    def run(self) -> tuple[RemovalRisks, CoverageReport]:
        """Search until nothing is at risk, or waiting cannot help.

        What was once seen on an HSM that remains is safe from then on. Reading the HSMs one by one is slow, so it is
        done at most once, and not at first for keys that are only being copied.
        """
        began = self._service.clock.now()
        first_round_by_key: dict[str, int] = {}  # by key reference, after how many pauses
        safe_ids: set[str] = set()  # the problems whose key or user was seen on an HSM that remains
        has_read_each_hsm = False
        for pauses in count():
            report = self._check()
            for key in report.evidence.keys or ():
                first_round_by_key.setdefault(key.reference, pauses)
            # A busy cluster is always copying some key, so a key that appears during the search counts only later.
            recently_created = {
                reference
                for reference, first_pause in first_round_by_key.items()
                if first_pause and pauses - first_pause < PAUSES
            }
            uneven = self._uneven_problems(report, recently_created)
            are_new = all(problem.finding.is_new for problem in uneven)
            if not has_read_each_hsm and (pauses >= PAUSES or not are_new):
                has_read_each_hsm = True
                self._read_each_hsm(uneven, report.evidence)
                uneven_ids = {problem.finding.problem_id for problem in uneven}
                uneven = [
                    problem
                    for problem in self._uneven_problems(report, recently_created)
                    if problem.finding.problem_id in uneven_ids
                ]
            safe_ids.update(problem.finding.problem_id for problem in uneven if self._is_safe(problem, report))
            at_risk = [problem for problem in uneven if problem.finding.problem_id not in safe_ids]
            most_pauses = min((allowed_pauses(problem.finding, report) for problem in at_risk), default=0)
            if self._failure or pauses >= most_pauses:
                break
            PROGRESS.debug("waiting for AWS to copy %s", pluralize(len(at_risk), "new key"))
            self._service.clock.sleep(self._service.connection.poll_interval)
        return self._describe(at_risk, report, began), report

    def with_noted_copies(self, risks: RemovalRisks, report: CoverageReport) -> RemovalRisks:
        """Add what repairs have found in counts that are too old for this search."""
        observations = self.observations(report)
        noted: list[CopyAtRisk] = []
        for hsm_id in sorted(self._leaving):
            noted += noted_copies(observations, report.evidence, hsm_id, self._service.clock.now())
        return replace(risks, copies=tuple(dict.fromkeys((*noted, *risks.copies))), failure=self._failure)

    def _describe(self, at_risk: Sequence[OpenProblem], report: CoverageReport, began: datetime) -> RemovalRisks:
        """Return the risks of these problems, and those of the keys that nobody has listed."""
        copies = list(copies_at_risk(at_risk, report, self._leaving, began))
        # None if every key was listed; empty if not even the names of the unlisted owners are known.
        owners = unlisted_owners(report.evidence, self.observations(report), self._service.clock.now())
        owners_to_list = owners_worth_listing(at_risk, report.evidence, self._obstacle)
        if owners is not None:
            copies = [*unlisted_copies(self._open_problems(report), report, self._leaving, owners), *copies]
            if any(copy.is_unlisted for copy in copies):
                owners_to_list = owners
        elif report.evidence.keys is None:  # a key can have come since the last listing
            copies = [*surplus_copies(self._open_problems(report), report.evidence, self._leaving, ()), *copies]
        if self._lists_keys and not self._failure:  # only the counts can show a key that nobody lists
            self._failure = report.evidence.failures.get(EvidenceLevel.CONTROL, "")
        return RemovalRisks(
            copies=tuple(dict.fromkeys(copies)),
            basis=self._basis(report),
            failure=self._failure,
            unlisted_owners=report.evidence.unlisted_owners,
            owners_to_list=owners_to_list,
            obstacle=self._obstacle,
            rests_on_counts=report.evidence.keys is None or bool(report.evidence.unlisted_owners),
            password_command=password_command(self._service.connection, self._cluster.cluster_id, owners_to_list),
        )

    def _check(self) -> CoverageReport:
        """Run the deepest sync check possible: users need only a client host, keys also a stored login.

        The level CONTROL reads from AWS, HOST runs cloudhsm-cli without a login, and LOGIN lists keys as a crypto user.
        """
        cluster = self._cluster
        deadline = end_of_limit(self._service.clock)
        try:
            report = self._service.use(EvidenceChecks).check(cluster, self._service.levels(cluster), deadline=deadline)
        except HsmctlError as error:
            failures = {EvidenceLevel.HOST: str(error)}
            report = judge(ClusterEvidence(cluster_id=cluster.cluster_id, active=(), failures=failures))
        if self._lists_keys:
            self._failure = why_incomplete(report, self._failed_count)
        elif report.evidence.failures:
            _logger.warning("could not check fully for a last copy: %s", "; ".join(report.evidence.failures.values()))
        return report

    def _uneven_problems(self, report: CoverageReport, recently_created: Collection[str]) -> list[OpenProblem]:
        """Return the open problems that a removal can turn into a loss.

        Args:
            recently_created: The references of keys to ignore.
        """
        problems = uneven_copies(self._open_problems(report), report.evidence, len(self._leaving))
        return [problem for problem in problems if _reference(problem.finding) not in recently_created]

    def _open_problems(self, report: CoverageReport) -> Sequence[OpenProblem]:
        """Return the cluster's open problems, without locations of users that may rest on outdated counts."""
        observations = self.observations(report)
        return without_outdated_holders(
            open_problems(observations, self._cluster, self._service.clock.now()), observations
        )

    def observations(self, report: CoverageReport) -> Sequence[Observation]:
        """Return the cluster's observations, including that of this report even if it could not be stored."""
        history = self._service.connection.history
        now = self._service.clock.now()
        try:
            observations = recall(history, self._cluster.cluster_id, now).observations
        except HsmctlError as error:
            self._failure = self._failure or f"earlier checks cannot be read: {error}"
            observations = ()
        if report.observation:  # if it was stored too, having it twice changes nothing
            observations = (*observations, report.observation)
        return observations

    def _read_each_hsm(self, problems: Sequence[OpenProblem], evidence: ClusterEvidence) -> None:
        """Read the HSMs one by one and store the result. A login or host that has just failed is not tried again."""
        topics = {problem.finding.subject.topic for problem in problems}
        checks = self._service.use(ReplicaCliChecks)
        self._obstacle = self._failure
        if self._failed_count and evidence.unhealthy and not evidence.reaches_all:
            self._obstacle = "an ACTIVE HSM does not answer"
        if not self._lists_keys:
            self._obstacle = "that needs a client host and a stored password, or " + Command(
                "sync check", cluster=SAME_CLUSTER, options={"--via": "each-hsm"}
            )
        try:
            if Topic.USERS in topics and evidence.users is not None:
                self._users_by_hsm = checks.users(self._cluster, seconds=seconds_left())
            if Topic.KEYS in topics and not self._obstacle:
                self._read_keys_of_each_hsm()
        except HsmctlError as error:
            self._obstacle = join_text(": ", (str(error), error.hint))

    def _read_keys_of_each_hsm(self) -> None:
        """Read once more if the applications of a busy cluster have spoiled the first reading."""
        checks = self._service.use(SyncChecks)
        try:
            checks.read_each_hsm(self._cluster, seconds=seconds_left())
        except ReadingsContradict:
            checks.read_each_hsm(self._cluster, seconds=seconds_left())

    def _is_safe(self, problem: OpenProblem, report: CoverageReport) -> bool:
        """Return whether the key or user of this problem is known to be on an HSM that remains."""
        if self._users_by_hsm and problem.finding.subject.topic is Topic.USERS:
            return user_remains(problem.finding.name, self._users_by_hsm, self._leaving, report.evidence)
        return not is_at_risk(problem, self._leaving, report.evidence, self._service.clock.now())

    def _basis(self, report: CoverageReport) -> str:
        """Say what the search has checked, or what it needs to check more."""
        if self._lists_keys:
            return report.checked.removesuffix(".")
        unchecked = "keys" if report.evidence.users is not None else "users and keys"
        return f"{unchecked} were not checked now, which needs a stored login and a client host; run " + Command(
            "sync check", cluster=SAME_CLUSTER
        )


def _reference(finding: StoredFinding) -> str:
    return finding.key.reference if finding.key else ""


def _leaving_hsm_ids(step: Step, plan: Plan) -> tuple[str, ...]:
    """Return the HSMs that this step and the later ones delete; none for another kind of step.

    The last HSM of a cluster counts as remaining, because the cluster is restored from its backup.
    """
    return tuple(deletion.hsm for deletion in remaining_deletions(step, plan) if not deletion.last)


def _with_check(step: Step, check: Precondition) -> Step:
    return replace(step, preconditions=(*step.preconditions, check))


def _with_new_counts(step: Step, unchecked_reason: str) -> Step:
    """Make the step's comparison of key counts wait for new counts, which the check for a last copy then uses too.

    `unchecked_reason` is the operator's reason for going on if none arrive; it may be empty.
    """
    checks = list(step.preconditions)
    for index, check in enumerate(checks):
        if check.key == SafetyCheck.MOST_KEYS:
            checks[index] = awaiting_new_counts(check, unchecked_reason)
    return replace(step, preconditions=tuple(checks))


def _add_missing_check(step: Step, plan: Plan) -> Step:
    """Add the check to a deletion that was planned without it; a waiver of the counts still covers unknown keys."""
    leaving = _leaving_hsm_ids(step, plan)
    if not leaving:
        return step
    reasons = {precondition.key: precondition.waived for precondition in step.preconditions}
    reason = reasons.get(SafetyCheck.COUNTS) or reasons.get(SafetyCheck.MOST_KEYS, "")
    inputs = LastCopyInputs(leaving=leaving, unchecked_reason=reason)
    return _with_check(step, no_last_copy(plan.target, RemovalRisks(basis="checked before the deletion"), inputs))

"""Keeps `status` from raising an alarm about what a new HSM or cluster cannot have yet.

A new HSM has no CloudWatch metrics for some minutes, and a cluster that was just restored has no HSMs. There may be too
few HSMs while an operation runs, or AWS replaces one. All that is *pending*. Each allowance needs evidence, and
expires, so an old HSM without metrics is still reported.

Two causes can mean that CloudWatch has no values for an HSM yet:

- NO_METRIC comes from the health check. The HSMs in `hsms` have no recent HsmUnhealthy metric.
- NOT_SEEN comes from the sync check, for anything that it could not see. It matters here only if the finding is of the
  kind COUNT, which means an HSM's number of keys or users. `about` is then the name of that count's metric.

For example, an HSM that joined two minutes ago can cause one NO_METRIC problem and two NOT_SEEN problems, for keys and
for users. All three become pending with the cause NO_METRIC and the same sentence, so `status` can show them as one.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.base.command import Command
from hsmctl.base.evidence import Ok
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import was_restored_within
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.planned_change import FIRST_HSMS, PlannedChange
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, some_hsms

_LONGEST_EXPOSURE = timedelta(minutes=10)
"""How long a step may take while the cluster is open to takeover."""


def hsms_without_metrics(problem: Problem, facts: Facts) -> frozenset[str]:
    """Return the HSMs for which CloudWatch has too few values, if that is what the problem says; else none."""
    if problem.cause is Cause.NO_METRIC:
        return frozenset(problem.hsms)
    is_count = problem.sync_finding is not None and problem.sync_finding.kind is EvidenceKind.COUNT
    if not (is_count and problem.cause is Cause.NOT_SEEN and isinstance(facts.coverage, Ok)):
        return frozenset()
    evidence = facts.coverage.value.evidence
    uncounted = set(evidence.active).difference(evidence.counts.get(problem.about, ()), evidence.unhealthy)
    return frozenset(problem.hsms or uncounted)


def allow_time_to_start(problems: Iterable[Problem], facts: Facts) -> Iterator[Problem]:
    """Yield the problems, with those that only need time changed to pending."""
    cluster_id = facts.cluster.cluster_id
    for problem in problems:
        ids_without_metrics = hsms_without_metrics(problem, facts)
        lacks_hsms = problem.cause is Cause.TOO_FEW and problem.topic is StatusTopic.HSM
        if ids_without_metrics and ids_without_metrics <= facts.new_hsms:
            says = f"{some_hsms(sorted(facts.new_hsms))} just joined; health and counts are not known yet"
            counts_differ = problem.cause is Cause.NOT_SEEN and _have_counts(ids_without_metrics, problem.about, facts)
            if counts_differ:
                says = problem.says
            yield Problem(
                topic=problem.topic,
                severity=StatusSeverity.PENDING,
                cause=Cause.NO_METRIC,
                brief="new HSM",
                says=says,
                about=problem.about,
                hsms=problem.hsms,
                grade=None,
                may_last=counts_differ,
                remedy=Remedy(
                    suggestion=Fix(command=Command("status", cluster=cluster_id), says="check again in 5 minutes")
                ),
            )
        elif facts.planned and _is_planned(problem, facts.planned, facts):
            says = f"{problem.brief} while {facts.planned.says}"
            yield _as_planned(problem, facts.planned, says)
        elif problem.cause is Cause.TOO_FEW and _awaits_successor(problem, facts):
            yield replace(problem, severity=StatusSeverity.PENDING, says=f"{problem.brief} while AWS replaces an HSM")
        elif lacks_hsms and _awaits_first_hsms(facts):
            yield replace(problem, severity=StatusSeverity.PENDING, says=f"just restored; {problem.says}")
        else:
            yield problem


def allow_time_to_activate(
    problems: Iterable[Problem], planned: PlannedChange | None, now: datetime
) -> Iterator[Problem]:
    """Show an operator the state of a cluster that is about to be activated as pending.

    The sentence still names the risk of a takeover, and monitors still report it.
    """
    for problem in problems:
        is_state = problem.topic is StatusTopic.STATE
        if is_state and problem.cluster and planned and _explains_state(planned, problem.cluster.state, now):
            yield _as_planned(problem, planned, f"{problem.says.rstrip('.')}; {planned.says}")
        else:
            yield problem


def _explains_state(planned: PlannedChange, state: ClusterState, now: datetime) -> bool:
    if state is ClusterState.UNINITIALIZED:  # it cannot be taken over yet, and its first HSM may take long
        return True
    is_overdue = now - (planned.operation.updated_at or now) > _LONGEST_EXPOSURE
    return state.awaits_activation and will_activate(planned) and not is_overdue


def will_activate(planned: PlannedChange) -> bool:
    """Return whether the activation is among the steps that are left, as it is not before an offline CA has signed."""
    return any(step.action == ClusterAction.ACTIVATE for step in planned.steps_left)


def _as_planned(problem: Problem, planned: PlannedChange, says: str) -> Problem:
    show = Fix(command=Command("operation show", planned.operation.operation_id, cluster=None))
    return replace(problem, severity=StatusSeverity.PENDING, says=says, may_last=False, remedy=Remedy(suggestion=show))


def _is_planned(problem: Problem, planned: PlannedChange, facts: Facts) -> bool:
    """Return whether a problem is a lack of HSMs or zones that the running operation explains."""
    is_about_size = problem.cause is Cause.TOO_FEW and problem.topic in (StatusTopic.HSM, StatusTopic.ZONES)
    return is_about_size and planned.explains_size(facts.cluster, facts.size)


def _awaits_successor(problem: Problem, facts: Facts) -> bool:
    """Return whether some HSM works, and only those are lacking that AWS has begun to replace within an hour."""
    cluster = facts.cluster
    if problem.topic not in (StatusTopic.HSM, StatusTopic.ZONES, StatusTopic.KMS) or not cluster.active_hsms:
        return False
    coming = facts.situation.roster.awaited_successors(cluster, facts.at)
    size = IntendedSize() if problem.topic is StatusTopic.KMS else facts.size
    hsms = (*cluster.active_hsms, *(replace(hsm, state=HsmState.ACTIVE) for hsm in coming))
    return bool(coming) and size.is_met_by(replace(cluster, hsms=hsms))


def _have_counts(hsm_ids: frozenset[str], metric: str, facts: Facts) -> bool:
    """Return whether CloudWatch has a value of this metric for each of these HSMs."""
    return isinstance(facts.coverage, Ok) and hsm_ids.issubset(facts.coverage.value.evidence.counts.get(metric, ()))


def _awaits_first_hsms(facts: Facts) -> bool:
    """Return whether the cluster was just restored, and has either had no HSM yet or is creating some.

    A cluster without HSMs may have lost them instead. Deleting an HSM leaves a backup, so the cluster must have no
    backups.
    """
    if not was_restored_within(facts.cluster, facts.at, FIRST_HSMS):
        return False
    if not facts.cluster.hsms:
        if facts.backups is None:
            return True
        return isinstance(facts.backups, Ok) and not facts.backups.value  # a deleted HSM would have left a backup
    return {hsm.state for hsm in facts.cluster.hsms} - {HsmState.ACTIVE} == {HsmState.CREATE_IN_PROGRESS}

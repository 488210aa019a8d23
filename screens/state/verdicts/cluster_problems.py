"""Looks up the problems of clusters and HSMs in a `FleetState`, and derives their status symbols.

The problems were already judged by `status/rules`, so the screens agree with `hsmctl status`. A symbol (`Mark`)
combines three things: those problems, the UI's own sync check, and whether data is still missing. For example, a
cluster without problems shows "in progress" until its status has been read and its sync check has ended, and only then
"passed".
"""

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.marks import Mark, Tone
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    everything,
    hsm_subject,
    sign_of,
)
from hsmctl.screens.state.words.short_names import state_word
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.problem import Cause, Problem, rank_problems
from hsmctl.status.rules.region_problems import slow_aws_problem, unread_region_problem
from hsmctl.status.rules.unfinished import reported_operation_ids


def all_problems(fleet: FleetState) -> tuple[Problem, ...]:
    """Return all problems, worst first.

    These are the root problems of each cluster, the regions and contexts that could not be read (`unread_because` for
    this one, `unread` for others), deleted clusters, slow answers from AWS, and unfinished work.
    """
    problems = [problem for cluster in fleet.clusters or () for problem in causes_of(cluster, fleet)]
    if error := fleet.unread_because:
        problems.append(unread_region_problem(error))
    problems += (*fleet.unread, *fleet.deleted)
    if fleet.slow_seconds:
        problems.append(slow_aws_problem(fleet.slow_seconds))
    return rank_problems([*problems, *unfinished_beside_clusters(fleet)])


def unfinished_beside_clusters(fleet: FleetState) -> list[Problem]:
    """Return the problems about unfinished work that no cluster's status already reports."""
    named = reported_operation_ids(fleet.statuses.values())
    return [problem for problem in fleet.unfinished if problem.about not in named]


def problems_of(cluster: Cluster, fleet: FleetState) -> tuple[Problem, ...]:
    """Return the problems of one cluster, worst first."""
    return fleet.problems.get(cluster.cluster_id, ())


def causes_of(cluster: Cluster, fleet: FleetState) -> list[Problem]:
    """Return the cluster's root problems, which are listed and counted; leave out their consequences."""
    return [problem for problem in problems_of(cluster, fleet) if problem.follows_from is None]


def problems_of_hsm(cluster: Cluster, name: str, fleet: FleetState) -> list[Problem]:
    """Return the cluster's problems that name this HSM, or whose repair replaces it; worst first.

    `hsm_subject` also selects the problem that no HSM could be read. That one names no HSM and has no repair, and is
    left out here.

    Args:
        name: The id of the HSM.
    """
    return [
        problem
        for problem in filter(hsm_subject(name), problems_of(cluster, fleet))
        if problem.hsms or problem.remedy.repair
    ]


def waiting_mark(fleet: FleetState) -> Mark:
    """Return the symbol for missing status data: pending, or unproven if reading the status failed."""
    return Mark.UNPROVEN if fleet.status_error else Mark.PENDING


def cluster_mark(cluster: Cluster, fleet: FleetState) -> Mark:
    """Return the symbol of a cluster: that of its worst root problem, or else how well its state is known.

    A cluster is not shown as good before its status has been read and its keys checked.
    """
    known_problems = fleet.known_problems(cluster)._replace(problems=causes_of(cluster, fleet))
    if known_problems.problems:
        return sign_of(everything, known_problems)
    check = fleet.check(cluster).current
    # What a check of the evidence found is among the problems, unless it was repaired since.
    if check.coverage or (check.report is None and fleet.is_checked(cluster)):
        observed_mark = NO_FINDING
    else:
        observed_mark = check_mark(check)
    if observed_mark.tone is Tone.GOOD and not fleet.is_checked(cluster):  # too old, or without keys
        observed_mark = Mark.PENDING if check.running else Mark.UNPROVEN
    if cluster.cluster_id not in fleet.statuses and rank(observed_mark) >= rank(Mark.PENDING):
        observed_mark = waiting_mark(fleet)
    return sign_of(everything, known_problems, observed_mark)


def check_mark(check: SyncCheck) -> Mark:
    """Return the symbol of a sync check."""
    if check.report is not None:
        mark = check.report.mark
        if check.complete or rank(mark) < rank(Mark.UNREADABLE):
            return mark
        return Mark.PENDING
    if check.coverage is not None:
        return check.coverage.verdict.mark
    if check.running:
        return Mark.PENDING
    return Mark.UNREADABLE if check.error else Mark.UNPROVEN


def hsm_marks(cluster: Cluster, fleet: FleetState) -> dict[str, Mark]:
    """Return the symbol of each HSM: the worst of its state, its problems, and what its keys showed."""
    known_problems = fleet.known_problems(cluster)
    return {
        hsm.hsm_id: sign_of(hsm_subject(hsm.hsm_id), known_problems, _observed_hsm_mark(hsm, cluster, fleet))
        for hsm in cluster.hsms
    }


def _observed_hsm_mark(hsm: Hsm, cluster: Cluster, fleet: FleetState) -> Mark:
    """Return the worst symbol among an HSM's state, its keys, and the connection tests.

    An HSM that is not ACTIVE simply has the symbol of its state. As for a cluster, an HSM does not pass before the
    cluster's status has been read.
    """
    if hsm.state is not HsmState.ACTIVE:
        return hsm.state.mark
    marks = [replica_mark(hsm.hsm_id, fleet.check(cluster))]
    for problem in problems_of(cluster, fleet):
        if _is_doubted_by_test(hsm, cluster, problem):
            marks.append(Mark.UNREADABLE)
        is_unlocated = problem.cause in (Cause.MISSING, Cause.CHANGING) and problem.sync_finding and not problem.hsms
        if is_unlocated and _has_fewer_keys(hsm, cluster, fleet):
            marks.append(max(problem.mark, Mark.ATTENTION, key=rank))
    if cluster.cluster_id not in fleet.statuses:
        marks.append(waiting_mark(fleet))
    return min(marks, key=rank)


def _is_doubted_by_test(hsm: Hsm, cluster: Cluster, problem: Problem) -> bool:
    """Return whether a failed test may be this HSM's fault. If several HSMs all failed it, it is the client's."""
    if problem.cause is not Cause.PROBE_FAILED or hsm.hsm_id not in problem.hsms:
        return False
    return len(problem.hsms) == 1 or len(problem.hsms) < len(cluster.active_hsms)


def _has_fewer_keys(hsm: Hsm, cluster: Cluster, fleet: FleetState) -> bool:
    status = fleet.statuses.get(cluster.cluster_id)
    counts = {row.hsm_id: row.keys for row in status.hsm_counts if row.keys is not None} if status else {}
    return hsm.hsm_id in counts and counts[hsm.hsm_id] < max(counts.values())


def worst_hsms_first(cluster: Cluster, fleet: FleetState) -> list[Hsm]:
    """Return the cluster's HSMs: those with problems first, then those that are changing, then by zone.

    An HSM that a check is still waiting for keeps its place. Otherwise the order of the answers would decide on which
    HSM a key acts.
    """
    marks = hsm_marks(cluster, fleet)

    def position(hsm: Hsm) -> tuple[int, bool, str, str]:
        is_steady = hsm.state is HsmState.ACTIVE and not problems_of_hsm(cluster, hsm.hsm_id, fleet)
        severity = min(rank(marks[hsm.hsm_id]), rank(Mark.PENDING))
        return severity, is_steady, hsm.zone, hsm.hsm_id

    return sorted(cluster.hsms, key=position)


def replica_mark(name: str, check: SyncCheck) -> Mark:
    """Return the symbol that a sync check gives to one HSM or token.

    Args:
        name: The id of the HSM, or the name of the token.
    """
    reading = check.reading(name)
    if check.judgement is None or reading is None:
        return Mark.PENDING if name in check.waiting_for else NO_FINDING
    return check.judgement.report.replica_mark(reading, check.judgement.worst.get(name, Cell.PROVED))


def hsm_problem(cluster: Cluster, name: str, fleet: FleetState) -> str:
    """Return everything that is wrong with an HSM in a few words; empty if nothing is known.

    The parts are its state unless it is active, how its keys differ in the UI's comparison, and problems with its
    health or metrics. Without a comparison, the first problem that any sync check has found is added.
    """
    parts = [
        f"{state_word(hsm.state)} {hsm.message}".strip()
        for hsm in cluster.hsms
        if hsm.hsm_id == name and hsm.state is not HsmState.ACTIVE
    ]
    comparison = fleet.check(cluster).judgement
    if comparison and name in comparison.reasons:
        parts.append(comparison.reasons[name])
    problems = problems_of_hsm(cluster, name, fleet)
    causes = (Cause.UNHEALTHY, Cause.NO_METRIC)
    parts += [problem.brief for problem in problems if problem.cause in causes]
    if comparison is None:
        parts += [problem.says for problem in problems if problem.sync_finding][:1]
    return " · ".join(dict.fromkeys(parts))

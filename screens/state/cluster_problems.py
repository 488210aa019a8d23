"""The problems of each cluster, worst first, in words that name the thing and the cause."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING

from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.next_steps import next_step
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.short_names import state_word
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.widgets.glyph import is_problem, rank

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.evidence import Failed, Grade
from hsmctl.base.marks import CELLS, GRADES, VERDICTS, Mark
from hsmctl.status.rules.cluster_findings import of_hsms, of_state
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.unfinished import UnfinishedWork, WorkState, beside, named_by
from hsmctl.sync.rules.cluster_evidence import EvidenceKind, EvidenceLevel

if TYPE_CHECKING:
    from hsmctl.sync.rules.cluster_verdict import CoverageReport

_PROVED, _IN_SYNC = "proved", "in sync"
"""Values of enums in `hsmctl.sync`, repeated here so that the first frame need not import that module."""


SEVERITY_MARKS = {
    StatusSeverity.CRITICAL: Mark.BAD,
    StatusSeverity.UNKNOWN: Mark.UNREADABLE,
    StatusSeverity.WARNING: Mark.ATTENTION,
    StatusSeverity.PENDING: Mark.PENDING,
}
"""The symbol of each severity in `hsmctl status`, except OK."""
_NOUNS = {
    StatusTopic.KEYS: "sync",
    StatusTopic.USERS: "user",
    StatusTopic.REACH: "net",
    StatusTopic.BACKUP: "backups",
    StatusTopic.KMS: "kms",
    StatusTopic.OPERATION: "operation",
}
"""The screen with details about a topic; the cluster's own screen for all others."""
_LAST_CHECK, _KEY_COUNT = "sync check", "HsmKeysTokenOccupied"
"""Subjects of findings about the last check and about key counts."""
_HEALTH = "health"
"""The subject of the finding that the health of all HSMs could not be read."""
_SHOWN = (StatusTopic.STATE, StatusTopic.HOLD)
"""Topics that the current data shows better than the last status."""


def all_problems(fleet: FleetState) -> tuple[Problem, ...]:
    """Return all problems, worst first."""
    found = [problem for cluster in fleet.clusters or () for problem in problems_of(cluster, fleet)]
    holds_error = None if fleet.clusters else fleet.holds_error  # else it is a problem of each cluster
    errors = filter(None, (fleet.error, holds_error, None if fleet.error else fleet.status_error))
    found += (Problem(mark=Mark.UNREADABLE, brief="", text=str(error), error=error) for error in errors)
    found += fleet.unread
    if fleet.slow_seconds:
        text = f"AWS is slow: it took {fleet.slow_seconds:.0f} s to list the clusters"
        fix = "check your proxy and the AWS Health Dashboard. Applications do not use this API."
        found.append(Problem(mark=Mark.ATTENTION, brief="AWS is slow", text=text, fix=fix))
    named = named_by(fleet.statuses.values())
    found += (each for each in fleet.unfinished if each.about not in named)
    return tuple(sorted(found, key=lambda problem: rank(problem.mark)))


def of_unfinished(statuses: Sequence[ClusterStatus], work: Sequence[UnfinishedWork]) -> tuple[Problem, ...]:
    """Return unfinished work as problems, including that which the status of a cluster names too."""
    return tuple(
        Problem(
            mark=SEVERITY_MARKS[each.severity],
            brief=each.state.replace("-", " "),
            text=each.says,
            noun="operation" if each.state is WorkState.INTERRUPTED else "cluster",
            fix=each.fix,
            about=each.about,
            where="operation",
        )
        for each in dict.fromkeys((*work, *beside(statuses, work)))
    )


def problems_of(cluster: Cluster, fleet: FleetState) -> tuple[Problem, ...]:
    """Return the problems of one cluster, worst first, each only once."""
    found = [
        *(() if _parked(cluster, fleet) else _of_cluster(cluster)),
        *_of_check(cluster, fleet.check(cluster)),
        *_of_coverage(cluster, fleet),
        *_of_hold(cluster, fleet),
        *_of_standing(cluster, fleet),
    ]
    known: dict[str, Problem] = {}
    for problem in found:
        known.setdefault(problem.text, problem)
    return tuple(sorted(known.values(), key=lambda problem: (rank(problem.mark), problem.noun != "sync")))


def _parked(cluster: Cluster, fleet: FleetState) -> bool:
    status = fleet.statuses.get(cluster.cluster_id)
    return not cluster.hsms and status is not None and status.parked


def cluster_mark(cluster: Cluster, fleet: FleetState) -> Mark:
    """Return the symbol of a cluster: its worst problem, or how well its state is known. None is good too soon."""
    if found := problems_of(cluster, fleet):
        return found[0].mark
    repaired = fleet.check(cluster).coverage and not _newer_check(cluster, fleet)
    mark = Mark.REPORTED if repaired else check_mark(fleet.check(cluster))
    known = cluster.cluster_id in fleet.statuses or rank(mark) < rank(Mark.PENDING)
    return mark if known else Mark.UNPROVEN if fleet.status_error else Mark.PENDING


def check_mark(check: SyncCheck) -> Mark:
    """Return the symbol of a check. An incomplete check counts as in progress, unless it already shows a problem."""
    if check.report is None and check.coverage is not None:
        return VERDICTS[check.coverage.verdict]
    if check.report is None:
        return Mark.PENDING if check.running else Mark.UNREADABLE if check.error else Mark.UNPROVEN
    seen = VERDICTS[check.report.verdict]
    if seen is Mark.UNREADABLE and all(reading.replica.absent for reading in check.report.unreadable):
        seen = Mark.PARTIAL
    return seen if check.complete or rank(seen) < rank(Mark.UNREADABLE) else Mark.PENDING


def finding_mark(finding: StatusFinding) -> Mark:
    """Return the symbol of a finding: its severity, or how well it is known that all is well."""
    return SEVERITY_MARKS.get(finding.severity) or GRADES[finding.grade or Grade.REPORTED]


def hsm_marks(cluster: Cluster, fleet: FleetState) -> dict[str, Mark]:
    """Return the symbol of each HSM: the worst of its state, its health, and what its keys showed."""
    found = problems_of(cluster, fleet)
    return {hsm.hsm_id: _hsm_mark(hsm, cluster, fleet, found) for hsm in cluster.hsms}


def _hsm_mark(hsm: Hsm, cluster: Cluster, fleet: FleetState, found: Sequence[Problem]) -> Mark:
    if hsm.state is not HsmState.ACTIVE:
        return Mark.BAD if hsm.state is HsmState.DEGRADED else Mark.PENDING
    told = fleet.statuses.get(cluster.cluster_id)
    if told is None:
        marks = [Mark.UNPROVEN if fleet.status_error else Mark.PENDING]
    else:
        marks = [SEVERITY_MARKS[each.severity] for each in told.problems if each.about in (hsm.hsm_id, _HEALTH)]
    if fleet.check(cluster).judgement is None:
        marks += [each.mark for each in found if each.details and hsm.hsm_id in each.hsms]
    return min([replica_mark(hsm.hsm_id, fleet.check(cluster)), *marks], key=rank)


def worst_hsms_first(cluster: Cluster, fleet: FleetState) -> list[Hsm]:
    """Return the cluster's HSMs: those with problems first, then by zone."""
    marks = hsm_marks(cluster, fleet)
    return sorted(cluster.hsms, key=lambda hsm: (rank(marks[hsm.hsm_id]), hsm.zone, hsm.hsm_id))


def replica_mark(name: str, check: SyncCheck) -> Mark:
    """Return the symbol of a replica: its worst key, or the result of the whole check if all keys are fine."""
    reading = check.reading(name)
    if check.judgement is None or reading is None:
        return Mark.PENDING if name in check.waiting_for else Mark.REPORTED
    if isinstance(reading.outcome, Failed):
        return Mark.PENDING if reading.replica.absent else Mark.UNREADABLE
    worst = CELLS[check.judgement.worst.get(name, _PROVED)]
    if is_problem(worst) or worst in (Mark.PARTIAL, Mark.PENDING):
        return worst
    return Mark.PROVED if check.judgement.report.verdict == _IN_SYNC else Mark.REPORTED


def _of_cluster(cluster: Cluster) -> Iterator[Problem]:
    """Problems that DescribeClusters alone shows, by the rules of `hsmctl status`."""
    for finding in (*of_state(cluster), *of_hsms(cluster)):
        if finding.severity is not StatusSeverity.OK:
            yield _of_finding(finding, finding.says, cluster)


def _of_finding(finding: StatusFinding, text: str, cluster: Cluster) -> Problem:
    hsms = tuple(hsm.hsm_id for hsm in cluster.hsms if hsm.hsm_id == finding.about)
    details, topic = finding.details, finding.topic
    if details and details.kind is EvidenceKind.CONNECTION and details.source is not EvidenceLevel.CONTROL:
        topic = StatusTopic.USERS if details.listed_by else StatusTopic.REACH
    noun = "hsm" if hsms else _NOUNS.get(topic, "cluster")
    mark, fix = SEVERITY_MARKS[finding.severity], next_step(finding, cluster)
    hsms = details.hsms if details and details.hsms else hsms
    return Problem(
        mark=mark, brief=finding.brief, text=text, noun=noun, fix=fix, hsms=hsms, cluster=cluster, details=details
    )


def _newer_check(cluster: Cluster, fleet: FleetState) -> CoverageReport | None:
    """The check made here, unless the status is newer and so knows of later repairs and checks."""
    check, told = fleet.check(cluster), fleet.statuses.get(cluster.cluster_id)
    stored = told is not None and any(each.about == _LAST_CHECK for each in told.findings)
    outdated = stored and told and told.facts and check.at and told.facts.at > check.at
    return None if outdated else check.coverage


def _of_coverage(cluster: Cluster, fleet: FleetState) -> Iterator[Problem]:
    """The problems that the next status will show, as soon as the check has found them."""
    if report := _newer_check(cluster, fleet):
        from hsmctl.status.rules.fact_findings import follows_from_network, of_coverage

        held = cluster.cluster_id in fleet.holds
        report = replace(report, findings=tuple(each.with_hold(held=held) for each in report.findings))
        told = fleet.statuses.get(cluster.cluster_id)
        for each in of_coverage(cluster, report):
            if each.details and not (told and told.facts and follows_from_network(each.details, told.facts)):
                yield _of_finding(each, each.says, cluster)


def _of_standing(cluster: Cluster, fleet: FleetState) -> Iterator[Problem]:
    """Problems from the other sources, except those that DescribeClusters or the check shows better."""
    told = fleet.statuses.get(cluster.cluster_id)
    newer = {*of_hsms(told.cluster), *of_hsms(cluster)} if told else set()
    found = told.problems if told else ()
    better = _seen_better(fleet.check(cluster), found)
    if report := _newer_check(cluster, fleet):
        from hsmctl.sync.rules.known_problems import seen_in, subject_of

        seen = {"", *seen_in(report)}
        found = tuple(each for each in found if not (each.details and subject_of(each.details) in seen))
    elif fleet.check(cluster).coverage:
        better = ()
    shown = [each for each in found if not (each.topic in _SHOWN or each in newer or each.about in better)]
    for each, says in _together(shown):
        yield _of_finding(each, says, cluster)


def _together(found: Sequence[StatusFinding]) -> Iterator[tuple[StatusFinding, str]]:
    """Pair findings with their text, and combine those that failed for the same reason."""
    whys = [each.says.removeprefix(f"{each.about}: ") for each in found]
    for number, (each, why) in enumerate(zip(found, whys, strict=True)):
        alike = [other.about for other, its in zip(found, whys, strict=True) if its == why != other.says]
        if why == each.says:
            yield each, each.says
        elif why not in whys[:number]:
            yield each, f"{', '.join(alike)}: {why}"


def _seen_better(check: SyncCheck, found: Sequence[StatusFinding]) -> Collection[str]:
    """Subjects of findings that the check makes redundant: its own result, and key counts if it read every key.

    Counts that differ while the check finds nothing are still shown, because one of the two must be wrong. So is
    the result of a later check by another process.
    """
    if check.at is None or any(each.about == _LAST_CHECK and each.at and each.at > check.at for each in found):
        return ()
    judged = check.judgement
    whole = judged is not None and judged.report.scope.full and not judged.report.unreadable
    return (_LAST_CHECK, _KEY_COUNT) if whole and judged and judged.problems else (_LAST_CHECK,)


def _of_hold(cluster: Cluster, fleet: FleetState) -> Iterator[Problem]:
    hold = fleet.holds.get(cluster.cluster_id)
    if hold is not None:
        text = f"on hold by {hold.set_by}, nothing can be deleted: {hold.reason}"
        yield Problem(
            mark=Mark.ATTENTION, brief="on hold", text=text, fix=":release REASON ends the hold", cluster=cluster
        )
    elif error := fleet.holds_error:
        text = f"cannot tell whether it is on hold: {error}"
        yield Problem(mark=Mark.UNREADABLE, brief="hold unknown", text=text, fix=error.hint, cluster=cluster)


def _of_check(cluster: Cluster, check: SyncCheck) -> Iterator[Problem]:
    for problem in check.judgement.problems if check.judgement else ():
        yield replace(problem, cluster=cluster)
    if check.error:
        text = f"keys not checked: {check.error}"
        yield Problem(mark=Mark.UNREADABLE, brief="not checked", text=text, cluster=cluster, error=check.error)


def hsm_problem(cluster: Cluster, name: str, fleet: FleetState) -> str:
    """Return everything that is wrong; empty if nothing is known."""
    sources = _of_service(cluster, name), _of_keys(name, fleet.check(cluster)), _of_status(cluster, name, fleet)
    found = [each.text for each in problems_of_hsm(cluster, name, fleet) if each.details]
    return " · ".join(dict.fromkeys(chain(*sources, () if fleet.check(cluster).judgement else found[:1])))


def problems_of_hsm(cluster: Cluster, name: str, fleet: FleetState) -> list[Problem]:
    """Return the cluster's problems that concern this HSM, worst first."""
    return [problem for problem in problems_of(cluster, fleet) if name in problem.hsms]


def _of_service(cluster: Cluster, name: str) -> Iterator[str]:
    """State and message from AWS, if the HSM is not ACTIVE."""
    hsm = next((hsm for hsm in cluster.hsms if hsm.hsm_id == name), None)
    if hsm is not None and hsm.state is not HsmState.ACTIVE:
        yield f"{state_word(hsm.state)} {hsm.message}".strip()


def _of_keys(name: str, check: SyncCheck) -> Iterator[str]:
    """Differences in its keys, or why they could not be read."""
    if check.judgement and name in check.judgement.reasons:
        yield check.judgement.reasons[name]


def _of_status(cluster: Cluster, name: str, fleet: FleetState) -> Iterator[str]:
    """Findings of `hsmctl status`, such as an unhealthy HSM in CloudWatch."""
    told = fleet.statuses.get(cluster.cluster_id)
    of_state = set(of_hsms(told.cluster)) if told else ()
    for each in told.problems if told else ():
        if each.topic is StatusTopic.HSM and each.about == name and each not in of_state:
            yield each.brief

"""Reports that client hosts answer, but none of them connects to HSMs that AWS calls healthy.

One such host is critical if a check could use another host instead. If there is no other, the check is incomplete,
which alone would rank the total outage below the partial one.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import list_names
from hsmctl.cluster.rules.host_tests import FAILED_CHECK, attempt_of, has_reached_no_hsm
from hsmctl.state.rules.observation import StoredFinding, Subject, Topic, Whose
from hsmctl.state.rules.open_problems import OpenProblem, ProblemStanding
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.host_problems import check_fix, is_host_gone
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.host_results import failed_hosts
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

ALL_HOSTS = "client hosts"
"""The value of `Problem.about` in the problem of an outage."""
_HOST_CHECK = Subject(Topic.CHECK, EvidenceLevel.HOST)


@dataclass(frozen=True, slots=True)
class Outage:
    """The failed connections of the hosts that a check has tried."""

    failures: Sequence[StoredFinding]
    stored: OpenProblem | None = None
    """The problem of one of these hosts, if an earlier check has found them."""

    @property
    def failed_sources(self) -> set[str]:
        """The names under which a check reports these failures: each host's, and that of the hosts as a source."""
        return {EvidenceLevel.HOST, *(failure.name for failure in self.failures)}

    @property
    def problem_ids(self) -> set[str]:
        """The ids of the stored problems that the outage stands for."""
        return {failure.problem_id for failure in self.failures if failure.cause == FAILED_CHECK}


def find_outage(facts: Facts, explained_hosts: Collection[str]) -> Outage | None:
    """Return the outage that this run has found, or else the last check, unless a host has connected since.

    Args:
        explained_hosts: The hosts that have a critical problem of their own, such as a blocked path.
    """
    healthy_ids = {hsm.hsm_id for hsm in facts.cluster.active_hsms if not facts.is_unhealthy(hsm.hsm_id)}
    if not healthy_ids or (facts.planned and facts.planned.suspends_service(facts.cluster)):
        return None
    report = facts.coverage.value if isinstance(facts.coverage, Ok) else None
    if report and report.evidence.connected:
        return None
    stored = [problem for problem in _of_failed_check(facts) if _concerns(problem.finding, healthy_ids)]
    outage = Outage([problem.finding for problem in stored])
    if report and (of_hosts := [finding for finding in report.problems if finding.whose is Whose.HOST]):
        outage = Outage(list(filter(has_reached_no_hsm, failed_hosts(report.evidence, of_hosts, facts.open_problems))))
    elif stored:
        outage = replace(outage, stored=min(stored, key=lambda problem: problem.finding.name not in facts.clients))
    unexplained = (failure for failure in outage.failures if failure.name not in explained_hosts)
    return outage if any(failure.cause == FAILED_CHECK for failure in unexplained) else None


def _of_failed_check(facts: Facts) -> list[OpenProblem]:
    """Return the hosts' failures to connect, while the last check through a host is a failed one.

    Another machine's `local` is left out: it may be a laptop or a runner that serves no application.
    """
    if all(problem.finding.subject != _HOST_CHECK for problem in facts.open_problems):
        return []
    current = (problem for problem in facts.open_problems if problem.standing is ProblemStanding.CURRENT)
    failures = (problem for problem in current if has_reached_no_hsm(problem.finding) and not problem.finding.machine)
    return [problem for problem in failures if not is_host_gone(problem, facts)]


def _concerns(failure: StoredFinding, healthy_ids: Collection[str]) -> bool:
    """Return whether a host has tried one of these HSMs. A wrong CA names none, and keeps it from all."""
    tried_ids, _ = attempt_of(failure)
    return not (tried_ids and tried_ids.isdisjoint(healthy_ids))


def outage_problem(outage: Outage, facts: Facts) -> Problem:
    """Return the one problem for all hosts that were tried."""
    hosts = sorted({failure.name for failure in outage.failures})
    is_one = len(hosts) == 1
    noun, pronoun = ("host", "Its") if is_one else ("hosts", "Their")
    says = f"client {noun} {list_names(hosts)} did not connect to the HSMs, which AWS calls healthy"
    if outage.stored:
        says = f"last sync check: incomplete: {says}"
    reason = outage.failures[0].says.removeprefix("client ")
    return Problem(
        topic=StatusTopic.REACH,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.NOT_CONNECTED,
        brief="no connection",
        says=f"{says}. {pronoun} set-up may be the cause, or the network: {reason}",
        about=ALL_HOSTS,
        client=hosts[0] if is_one else "",
        outage_hosts=tuple(hosts),
        as_of=outage.stored.found_in.at if outage.stored else None,
        stored=outage.stored,
        remedy=Remedy(fix=check_fix(facts, outage.stored.finding.name if outage.stored else hosts[0])),
    )

"""The open problems of a cluster, derived from its observations for `status`, metrics, the UI and the guards.

- Only a later look that could have seen a problem closes it.
- Closing needs evidence: it was seen in order, it was deleted, its owner or cluster is gone, or it was dismissed.
- A reported key or user that vanishes without that is lost, and unknown until the audit logs were read.
- Age makes a problem unknown, never OK.
- A guess never overrules a reading, and a reading is about the HSMs of its time.
- What was not compared is not equal: a scope has only the subjects that were seen on every HSM.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.state.rules.certificates import has_certificates
from hsmctl.state.rules.observation import RECENT, Finding, Memory, Method, Observation, Sighting, Topic

_KEPT = timedelta(days=30)
"""How long the newest look of a scope is kept if it has no keys or certificates, and no problem needs it."""


class Standing(StrEnum):
    """How much is still known about an open problem: whether it was seen recently, and what has changed since."""

    CURRENT = "current"
    OLD = "old"
    """Unknown: nobody has looked for a day."""
    HSM_GONE = "hsm gone"
    """Unknown: an HSM that it names has left the cluster."""
    VANISHED = "vanished"
    """Unknown: the key or user is no longer listed, and may have been deleted."""
    LOST = "lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenProblem:
    """A stored finding that no later observation has closed, with the observations that say something about it.

    The guards read these directly; `status` converts them to `Problem`.
    """

    finding: Finding
    """As it was last found."""
    found_in: Observation
    standing: Standing = Standing.CURRENT
    reading: Finding | None = None
    """As it was last found by reading each HSM."""
    read_in: Observation | None = None
    deleted_in: Observation | None = None
    vanished_in: Observation | None = None
    lost_in: Observation | None = None


def open_problems(observations: Sequence[Observation], cluster: Cluster, now: datetime) -> tuple[OpenProblem, ...]:
    """The problems that these observations leave open, as they stand for the cluster's present HSMs."""
    if cluster.state is ClusterState.DELETED:
        return ()
    hsm_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.state is not HsmState.DELETED}
    problems = []
    for problem in unclosed(observations):
        needs_its_hsm = problem.finding.subject.topic is Topic.PROBE
        if not needs_its_hsm or hsm_ids.issuperset(problem.finding.hsms):
            problems.append(replace(problem, standing=_standing(problem, hsm_ids, now)))
    return tuple(problems)


def unclosed(observations: Iterable[Observation]) -> list[OpenProblem]:
    """The problems that no observation closes, without their standing."""
    problems: dict[str, OpenProblem] = {}
    for look in sorted(observations, key=lambda look: look.position):
        found_now = {
            finding.problem_id: _found(finding, look, problems.get(finding.problem_id)) for finding in look.findings
        }
        for problem_id, problem in problems.items():
            if problem_id not in found_now and (still_open := _after(problem, look)):
                found_now[problem_id] = still_open
        problems = found_now
    return list(problems.values())


def _found(finding: Finding, look: Observation, earlier: OpenProblem | None) -> OpenProblem:
    problem = OpenProblem(finding=finding, found_in=look)
    if earlier and finding.is_new and earlier.finding.is_partial and not earlier.finding.is_new:
        return earlier  # a key that was reported as missing does not become new
    is_partial_look = finding.subject not in look.scope.subjects
    if earlier and is_partial_look and not finding.is_partial and finding.cause != earlier.finding.cause:
        return earlier  # the earlier cause may be on an HSM that it did not reach
    if look.scope.method is Method.READING:
        return replace(problem, reading=finding, read_in=look)
    if earlier is None or earlier.vanished_in or earlier.finding.is_partial != finding.is_partial:
        return problem
    if finding.is_partial or finding.cause == earlier.finding.cause:
        return replace(problem, reading=earlier.reading, read_in=earlier.read_in)
    return problem


def _after(problem: OpenProblem, look: Observation) -> OpenProblem | None:
    """The problem after a look that did not find it; None if that closes it."""
    finding = problem.finding
    if look.follows < problem.found_in.position:
        return problem
    sighting = look.sightings.get(finding.problem_id)
    if sighting is None:
        is_in_order = finding.subject in look.scope.subjects and not finding.can_be_lost
        return None if is_in_order else problem
    if sighting is Sighting.DELETION_SENT:
        return problem if problem.vanished_in else replace(problem, deleted_in=look)
    if sighting not in (Sighting.ABSENT, Sighting.NO_DELETION) or finding.is_new or problem.deleted_in:
        return None
    if sighting is Sighting.NO_DELETION:
        problem = replace(problem, lost_in=problem.lost_in or look)
    return replace(problem, vanished_in=problem.vanished_in or look)


def _standing(problem: OpenProblem, hsm_ids: set[str], now: datetime) -> Standing:
    if problem.lost_in:
        return Standing.LOST
    if problem.vanished_in:
        return Standing.VANISHED
    is_read_on_present_hsms = problem.reading is not None and hsm_ids.issuperset(problem.reading.hsms)
    if not is_read_on_present_hsms and not hsm_ids.issuperset(problem.finding.hsms):
        return Standing.HSM_GONE
    if now - problem.found_in.at > RECENT:
        return Standing.OLD
    return Standing.CURRENT


def compact(memory: Memory) -> Memory:
    """Only what can still change an answer: what open problems rest on, and the newest look of each scope."""
    observations = sorted(memory.observations, key=lambda look: look.position)
    if not observations:
        return memory
    now = observations[-1].at
    needed_for: dict[int, set[str]] = defaultdict(set)
    found_at = {}
    for problem in unclosed(observations):
        found_at[problem.finding.problem_id] = problem.found_in.position
        for source in (problem.found_in, problem.read_in, problem.deleted_in, problem.vanished_in, problem.lost_in):
            needed_for[id(source)].add(problem.finding.problem_id)
    newest = {_kind(look): look for look in observations}
    kept = []
    for look in observations:
        problem_ids = needed_for[id(look)]
        findings = tuple(
            finding
            for finding in look.findings
            if finding.problem_id in problem_ids or found_at.get(finding.problem_id, look.position) < look.position
        )
        is_lasting = problem_ids or look.key_count or has_certificates(look)
        if newest[_kind(look)] is look and (is_lasting or now - look.at <= _KEPT):
            kept.append(replace(look, findings=findings))
        elif problem_ids:
            kept.append(replace(look, findings=findings, details={}))
    check_times = frozenset(at for at in memory.check_times if now - at <= RECENT + timedelta(hours=1))
    return replace(memory, observations=tuple(kept), check_times=check_times)


def _kind(look: Observation) -> object:
    """Of the looks of one kind only the newest matters. What an operator did is replaced by nothing."""
    if look.scope.method is Method.OPERATOR:
        return look.position
    return look.scope.method, look.scope.subjects, bool(look.verdict), frozenset(look.details)

"""Says which problems a check can end while a failed HSM does not answer. What only that HSM may hold stays open."""

from collections.abc import Collection, Mapping, Sequence

from hsmctl.host.rules.user import UserDefect
from hsmctl.state.rules.observation import Sighting, Subject, Topic
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence

_SINGLE_TESTS = (Topic.POLICIES, Topic.ENFORCEMENT, Topic.LOGIN)


def beside_silent_hsms(
    sightings: Mapping[str, Sighting],
    problems: Sequence[OpenProblem],
    subjects: Collection[Subject],
    evidence: ClusterEvidence,
) -> dict[str, Sighting]:
    """Return those sightings on the working HSMs that hold for the cluster.

    A key or user that they no longer list is only ABSENT. `EvidenceChecks.with_deletions` looks for its deletion.

    Args:
        subjects: What was seen completely on the working HSMs.
    """
    kept = {}
    for problem in problems:
        finding = problem.finding
        sighting = sightings.get(finding.problem_id)
        is_single_test = finding.subject.topic in _SINGLE_TESTS and not finding.needs_sighting
        if is_single_test and finding.subject in subjects:
            kept[finding.problem_id] = Sighting.IN_ORDER
        elif sighting is Sighting.IN_ORDER:
            if not _needs_silent_hsm(problem, evidence):
                kept[finding.problem_id] = sighting
        elif sighting and finding.can_be_lost:
            kept[finding.problem_id] = Sighting.ABSENT
        elif sighting and (problem.deleted_in or finding.subject.topic is Topic.LOGIN):
            kept[finding.problem_id] = sighting
    return kept


def was_found_without(problem: OpenProblem, silent_ids: Collection[str]) -> bool:
    """Return whether these HSMs were silent already when the problem was last found."""
    return {*silent_ids} <= {*problem.found_in.scope.silent}


def _needs_silent_hsm(problem: OpenProblem, evidence: ClusterEvidence) -> bool:
    """Return whether a silent HSM may have the only right value, or lacks something, so that its count hides a key."""
    finding, reading = problem.finding, problem.reading
    if not {*evidence.silent}.isdisjoint((*finding.hsms, *(reading.hsms if reading else ()))):
        return True
    if reading and not reading.is_partial and reading.holders and {*reading.holders}.isdisjoint(evidence.answering_ids):
        return True
    if finding.is_new or was_found_without(problem, evidence.silent):
        return False
    if finding.key and finding.is_partial and not (finding.hsms or (reading and reading.hsms)):
        return True  # it may be the one that lacked the key
    return not finding.key.check_value if finding.key else finding.cause == UserDefect.ROLE

"""Turns the alarm about a failed HSM into a warning once its replacement works, and it is only kept."""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.faulty_hsm import WHILE_KEPT, FaultyHsm
from hsmctl.sync.rules.removing.surplus import open_surpluses


def with_kept_hsms(problems: Sequence[Problem], facts: Facts) -> tuple[Problem, ...]:
    """Return the linked problems, worst first. What follows from a kept HSM raises no alarm of its own."""
    kept_ids = _harmless_ids(facts)
    kept = {
        problem.identity: _as_warning(problem)
        for problem in problems
        if problem.topic is StatusTopic.HSM and problem.about in kept_ids and problem.follows_from is None
    }
    changed = []
    for problem in problems:
        if problem.identity in kept:
            changed.append(kept[problem.identity])
        elif problem.follows_from in kept:
            changed.append(replace(_as_expected(problem), follows_from=kept[problem.follows_from].identity))
        elif problem.cause is Cause.PROBE_FAILED and problem.hsms and kept_ids.issuperset(problem.hsms):
            changed.append(_as_expected(problem))
        else:
            changed.append(problem)
    return tuple(sorted(changed, key=lambda problem: problem.severity.rank))


def _harmless_ids(facts: Facts) -> set[str]:
    """Return the kept HSMs that are not known to have a last copy, if enough others work."""
    situation = facts.situation
    working = situation.remaining_hsms(())
    if len(working) < facts.size.hsms or len({hsm.zone for hsm in working}) < facts.size.zones:
        return set()
    failed = (FaultyHsm(hsm, situation) for hsm in situation.failed_hsms)
    kept_ids = {faulty.hsm.hsm_id for faulty in failed if faulty.kept_since and not faulty.risks}
    return kept_ids - open_surpluses(situation.problems).keys()


def _as_warning(problem: Problem) -> Problem:
    return replace(
        problem,
        severity=StatusSeverity.WARNING,
        cause=Cause.LEFT_BEHIND,
        brief="failed HSM kept",
        says=f"{problem.about} has failed, and is kept beside its replacement. {WHILE_KEPT}",
        consequences=tuple(map(_as_expected, problem.consequences)),
    )


def _as_expected(problem: Problem) -> Problem:
    return replace(problem, severity=StatusSeverity.PENDING, may_last=True)

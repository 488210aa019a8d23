"""Warns of the HSMs that were added for a fault and are no longer needed, because each is billed."""

from collections.abc import Iterator

from hsmctl.aws.cluster import Hsm
from hsmctl.base.evidence import Ok, value_or
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.extra_hsms import extra_hsms, is_accepted, stored_hsms_before
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.left_over import LeftOver, left_over_hsms
from hsmctl.sync.rules.advice.next_steps import Steps, extra_hsm_steps, left_over_steps, with_resumption
from hsmctl.sync.rules.advice.repair_checklist import checklist_of_steps
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, LASTING_GAP


def judge_extra_hsms(facts: Facts) -> Iterator[Problem]:
    """Report each HSM too many. While an HSM lacks keys none is, because the repair decides which may go."""
    situation = facts.situation
    if len(existing_hsms(facts.cluster)) <= (facts.size.min_hsms or 0) or _lacks_keys(facts):
        return
    for left_over in left_over_hsms(situation, _reporting_hsms(facts)):
        faults = (FaultyHsm(hsm, situation) for hsm in (left_over.hsm, left_over.successor))
        if not (any(faulty.has_failed for faulty in faults) or is_accepted(left_over.hsm, situation)):
            yield _problem(left_over.hsm, _why_bought(left_over), left_over_steps(left_over, situation), facts)
    for hsm in extra_hsms(situation, facts.size.min_hsms):
        why = f"the cluster had {pluralize(len(stored_hsms_before(situation.observations)), 'HSM')} before one failed"
        yield _problem(hsm, why, extra_hsm_steps(hsm, situation), facts)


def _why_bought(left_over: LeftOver) -> str:
    if left_over.is_for_keys:
        return "it was added while keys differed"
    if left_over.is_faulty_hsm_back:
        return f"it was added for {left_over.faulty_id}, which is healthy now"
    return f"it was added for {left_over.faulty_id}, whose place {left_over.successor.hsm_id} has taken"


def _problem(hsm: Hsm, why: str, steps: Steps, facts: Facts) -> Problem:
    steps = with_resumption(steps, facts.situation)
    return Problem(
        topic=StatusTopic.OPERATION,
        severity=StatusSeverity.PENDING if facts.planned else StatusSeverity.WARNING,
        cause=Cause.LEFT_BEHIND,
        brief="one HSM too many",
        says=f"{hsm.hsm_id} is one HSM too many, and is billed: {why}",
        about=f"surplus {hsm.hsm_id}",
        hsms=(hsm.hsm_id,),
        remedy=Remedy(fix=steps[0].fix, steps=steps, repair=checklist_of_steps(steps)),
    )


def _lacks_keys(facts: Facts) -> bool:
    """Return whether a key is missing on an HSM, or a key count has stayed behind for longer than a copy takes."""
    findings = facts.coverage.value.findings if isinstance(facts.coverage, Ok) else ()
    has_gap = any(gap.name == KEY_METRIC and gap.cause == LASTING_GAP for gap in findings)
    return has_gap or any(not problem.vanished_in for problem in facts.situation.key_problems)


def _reporting_hsms(facts: Facts) -> list[Hsm]:
    """Return the HSMs whose health is known; none while HSMs may differ, because one can return with a last copy."""
    if not isinstance(facts.coverage, Ok) or facts.coverage.value.problems or facts.situation.key_problems:
        return []
    return [hsm for hsm in facts.cluster.active_hsms if value_or(facts.unhealthy, {}).get(hsm.hsm_id)]

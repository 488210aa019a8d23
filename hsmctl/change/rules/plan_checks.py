"""Sorts the safety checks (preconditions) of a plan for display before the operator confirms it.

A plan can have dozens of checks, many of them repeated for each step. The operator should read those that failed or
were incomplete, and needs only the number of those that passed. Nothing here affects whether the plan may run.
"""

from dataclasses import dataclass

from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Plan, Precondition


@dataclass(frozen=True, slots=True, kw_only=True)
class FoldedChecks:
    """Each check of a plan once, in the group that says how much attention it needs."""

    for_decision: tuple[Precondition, ...]
    """The checks that failed or were waived, and those with a fingerprint that the operator must compare."""
    partial: tuple[Precondition, ...]
    """The checks that let the plan go on, although they were made only in part this time."""
    limits: tuple[str, ...]
    """Sentences about what can never be checked with these settings."""
    passed: tuple[Precondition, ...]


def distinct_checks(plan: Plan) -> list[Precondition]:
    """Return the preconditions of the plan and its steps; those that read alike are one."""
    return list({(check.what, check.why, check.holds): check for check in plan.checks}.values())


def fold_checks(plan: Plan) -> FoldedChecks:
    """Sort a plan's checks into groups, without duplicates.

    If a check leaves the same thing out in every run, its `limit` says what, and that sentence is shown instead of the
    check.

    If the plan checks for a last copy of a key, incomplete comparisons of key counts are left out. That check reports
    the same missing data, and names the users whose keys were not listed.
    """
    checks = distinct_checks(plan)
    passing = [check for check in checks if check.holds and not check.fingerprint]
    partial = [check for check in passing if check.is_partial and not check.limit]
    if any(check.key == SafetyCheck.LAST_COPY for check in checks):
        partial = [check for check in partial if check.key not in (SafetyCheck.COUNTS, SafetyCheck.MOST_KEYS)]
    limits = [check.limit for check in passing if check.limit]
    count_checks = [check for check in checks if check.key == SafetyCheck.COUNTS]
    if limits and count_checks and all(check.holds for check in count_checks):
        limits = [f"{limit} The counts agree." for limit in limits]
    return FoldedChecks(
        for_decision=tuple(sorted((check for check in checks if check not in passing), key=_urgency)),
        partial=tuple(partial),
        limits=tuple(dict.fromkeys(limits)),
        passed=tuple(check for check in passing if not check.is_partial),
    )


def loss_checks(plan: Plan) -> tuple[Precondition, ...]:
    """Return the checks which have found that the plan destroys keys."""
    return tuple(check for step in plan.steps for check in step.preconditions if check.marks.shows_loss)


def _urgency(check: Precondition) -> tuple[bool, bool]:
    return not check.marks.shows_loss, check.met

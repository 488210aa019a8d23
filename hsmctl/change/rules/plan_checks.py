"""The checks of a plan as people read them: what needs a decision, what was left open, and how many have passed."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Plan, Precondition

_OF_COUNTS = (SafetyCheck.COUNTS, SafetyCheck.MOST_KEYS)


@dataclass(frozen=True, slots=True, kw_only=True)
class FoldedChecks:
    """Each check of a plan once, in the group that says how much attention it needs."""

    for_decision: tuple[Precondition, ...]
    """Those that failed or were waived, and fingerprints to compare."""
    partial: tuple[Precondition, ...]
    """Those that were made only in part in this run."""
    limits: tuple[str, ...]
    """What no run can check with these settings, in sentences."""
    passed: tuple[Precondition, ...]


def fold_checks(plan: Plan) -> FoldedChecks:
    """Sort the checks. The limits of counts are left to the check for a last copy, which names the users."""
    of_steps = (check for step in plan.steps for check in step.preconditions)
    checks = list({(check.what, check.why, check.holds): check for check in (*plan.preconditions, *of_steps)}.values())
    holding = [check for check in checks if check.holds and not check.fingerprint]
    partial = [check for check in holding if check.is_partial and not check.limit]
    if any(check.key == SafetyCheck.LAST_COPY for check in checks):
        partial = [check for check in partial if check.key not in _OF_COUNTS]
    limits = [check.limit for check in holding if check.limit]
    counts = [check for check in checks if check.key in _OF_COUNTS]
    if limits and counts and all(check.holds for check in counts):
        limits = [f"{limit} The counts agree." for limit in limits]
    return FoldedChecks(
        for_decision=tuple(sorted((check for check in checks if check not in holding), key=lambda check: check.met)),
        partial=tuple(partial),
        limits=tuple(dict.fromkeys(limits)),
        passed=tuple(check for check in holding if not check.is_partial),
    )

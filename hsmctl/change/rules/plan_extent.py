"""Says how large a plan is and what it risks, in the same words for the command line and the terminal UI."""

from collections import defaultdict
from collections.abc import Iterable
from datetime import timedelta
from itertools import groupby

from hsmctl.base.text_format import elapsed_text, join_first_names
from hsmctl.change.rules.plan import Effect, Plan, finality
from hsmctl.change.rules.plan_rows import PlanRow
from hsmctl.change.rules.shared_actions import SharedAction

HSM_CHANGES = {str(SharedAction.CREATE_HSM): 1, str(SharedAction.DELETE_HSM): -1}
"""By the action of a step: how it changes the number of HSMs."""
_MOST_NUMBERS = 4


def extent_text(plan: Plan) -> str:
    """Return the cluster's sizes and the usual time of the whole plan, such as `3 → 4 → 3 HSMs · about 11 min`."""
    parts = []
    sizes = _sizes(plan)
    is_in_title = len(sizes) == 2 and f"from {sizes[0]} to {sizes[1]} HSM" in plan.title
    if len(sizes) > 1 and not is_in_title:
        parts.append(f"{' → '.join(map(str, sizes))} HSM{'' if sizes[-1] == 1 else 's'}")
    if usual := sum((step.usual for step in plan.steps if step.usual), timedelta()):
        parts.append(f"about {elapsed_text(usual)}")
    return " · ".join(parts)


def _sizes(plan: Plan) -> list[int]:
    """Return the number of HSMs over time. Consecutive additions, or deletions, make one jump."""
    if plan.hsm_count is None:
        return []
    sizes = [plan.hsm_count]
    for change, run in groupby(HSM_CHANGES[step.action] for step in plan.steps if step.action in HSM_CHANGES):
        sizes.append(sizes[-1] + change * len(list(run)))
    return sizes


def risk_sentences(rows: Iterable[PlanRow]) -> list[str]:
    """Return a sentence such as `Step 3 cannot be undone` for each way in which these rows are final.

    The further risks of their steps follow.
    """
    risks: list[str] = []
    numbers: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for row in rows:
        if row.step.effect is Effect.DESTROY:
            numbers[finality(row.step.undo_days, row.step.undone_by)][str(row.number)] = None
            risks += filter(None, [row.step.risk])
    return [*(f"{_steps_named(list(alike))} {words}" for words, alike in numbers.items()), *risks]


def _steps_named(numbers: list[str]) -> str:
    if len(numbers) == 1:
        return f"Step {numbers[0]}"
    if len(numbers) > _MOST_NUMBERS + 1:
        return f"Steps {join_first_names(numbers, _MOST_NUMBERS)}"
    return f"Steps {', '.join(numbers[:-1])} and {numbers[-1]}"

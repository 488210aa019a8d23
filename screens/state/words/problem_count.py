"""Counts problems for the header, banners and titles. What only needs time is listed, but is not counted."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize

if TYPE_CHECKING:
    from hsmctl.status.rules.problem import Problem


def needing_attention(problems: Sequence[Problem]) -> list[Problem]:
    """Leave out work in progress."""
    return [problem for problem in problems if not _is_work(problem)]


def _is_work(problem: Problem) -> bool:
    """Pending is not enough: a young difference between HSMs may be a lost key, and a repair waits for its check."""
    from hsmctl.status.rules.problem import Cause  # the first frame imports no rules

    hsms_differ = problem.cause in (Cause.CHANGING, Cause.COPYING)
    is_unchecked = problem.remedy.repair and problem.remedy.repair.awaits_last_check
    return problem.mark is Mark.PENDING and not (problem.may_last or hsms_differ or is_unchecked)


def problem_count(problems: Sequence[Problem]) -> str:
    """Return words such as `2 problems`, for a list that is not empty."""
    if counted := needing_attention(problems):
        return pluralize(len(counted), "problem")
    return "work in progress"


def with_more_problems(worst: str, others: int) -> str:
    """Return a banner's sentence about the worst problem, with the number of the others."""
    return f"{worst}, and {pluralize(others, 'more problem')}" if others else worst

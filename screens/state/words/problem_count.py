"""Counts problems for the header, banners and titles. What only needs time is listed, but is not counted."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize

if TYPE_CHECKING:
    from hsmctl.status.rules.problem import Problem


def needing_attention(problems: Sequence[Problem]) -> list[Problem]:
    """Leave out what `status` calls pending."""
    return [problem for problem in problems if problem.mark is not Mark.PENDING]


def problem_count(problems: Sequence[Problem]) -> str:
    """Return words such as `2 problems`, for a list that is not empty."""
    if counted := needing_attention(problems):
        return pluralize(len(counted), "problem")
    return "work in progress"

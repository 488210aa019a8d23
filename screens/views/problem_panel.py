"""The panel of problems: a line for each, and the effect and the keys of the selected one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import pairwise
from typing import TYPE_CHECKING

from hsmctl.screens.state.hints import next_step_text
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.widgets.column import TableColumn, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.table import Table
from textual import on
from textual.geometry import Size

from hsmctl.base.text_format import age

if TYPE_CHECKING:
    from hsmctl.status.rules.problem import Problem

_ROOMY = 96
"""Width from which times and keys are shown in full."""


class ProblemPanel(Panel):
    """The panel; it is hidden while there is no problem."""

    def __init__(self, now: Callable[[], datetime], *, of_several: bool) -> None:
        """`of_several` means that the problems may be those of several clusters, so that each names its own."""
        self._now = now
        self._of_several = of_several
        self.table: Table[Problem] = Table((), lambda problem: problem.identity, id="attention")
        self._selected = Detail()
        super().__init__("Problems", self.table, self._selected, classes="fitted")
        self.display = False

    def show(self, problems: Sequence[Problem]) -> None:
        """Show these problems."""
        self.display = bool(problems)
        self.entitle(f"Problems ({len(problems)})")
        note = "! lists all" if len(problems) > 2 else ""
        self.note(note)
        self.table.show(problems, problem_columns(problems, self._now, of_several=self._of_several))

    @on(Table.Moved)
    def _moved(self) -> None:
        self._selected.draw(self._lines)

    def _lines(self, room: Size) -> list[Spans]:
        problem = self.table.current
        if problem is None:
            return []
        details = problem.details
        most_lines = 3 if self.screen.has_class("-tall") else 1
        explanation = ""
        if details:
            explanation = f"{details.effect} {details.caution}".strip()
        beside_width = 40 if self._of_several else 24
        if not explanation and len(problem.says) > room.width - (beside_width):  # its row is cut
            explanation = sentence(problem.says.partition(": ")[2] or problem.says)
        explanation = explanation or f"Next: {next_step_text(problem.next_step)}"
        lines = wrap_spans((("   ", TextRole.PLAIN), (explanation, TextRole.MUTED)), room.width, most_lines)
        return [*lines, problem_keys(problem, room.width)]


def problem_keys(problem: Problem, width: int) -> Spans:
    """Show the keys that deal with a problem."""
    from hsmctl.screens.views.fix import fix_action

    fix = fix_action(problem.next_step)
    details = problem.details
    keys = {}
    if fix:
        keys = {"f": fix.title}
    if details and (not fix or fix.line != "check"):
        keys["c"] = "Check again"
    fix_saves_evidence = fix and fix.line == "evidence"
    offers_evidence = details and any(step.action == "evidence" for step in details.steps)
    if offers_evidence and not fix_saves_evidence and width >= _ROOMY:
        keys["e"] = "Save a file for AWS Support"
    keys["enter"] = "Evidence" if details else "Details"
    return ("   ", TextRole.PLAIN), *(span for pair in keys.items() for span in keycap(*pair))


def problem_columns(
    problems: Sequence[Problem], now: Callable[[], datetime], *, of_several: bool
) -> tuple[TableColumn[Problem], ...]:
    """Return the columns for problems. A cluster's name is dimmed if the line above has the same."""
    same_cluster_as_above = {
        problem.identity for above, problem in pairwise(problems) if _whose(above) == _whose(problem)
    }

    def origin(problem: Problem) -> Spans:
        name_role = TextRole.MUTED if problem.identity in same_cluster_as_above else TextRole.STRONG
        return sign(problem.mark), (f" {_whose(problem)}", name_role)

    def what(problem: Problem) -> Spans:
        words = sentence(problem.says)
        if of_several:
            return ((words, TextRole.PLAIN),)
        return (sign(problem.mark), (f" {words}", TextRole.STRONG))

    def since(problem: Problem) -> datetime | None:
        return problem.details.since if problem.details else None

    def began(problem: Problem) -> str:
        if moment := since(problem):
            return f"since {moment:%H:%M} UTC"
        return ""

    def lasts(problem: Problem) -> str:
        if moment := since(problem):
            return age(now(), moment)
        return ""

    whose = TableColumn(heading=(), text=_whose, draw=origin, width=5, grows=True)
    times: tuple[TableColumn[Problem], ...] = (
        TableColumn(heading=(), text=began, role=TextRole.MUTED, width=15, from_width=_ROOMY + 20),
        TableColumn(heading=(), text=lasts, role=TextRole.MUTED, width=6, align_right=True),
    )
    text = TableColumn(heading=(), text=lambda problem: problem.says, draw=what, width=20, fills=True)
    columns = []
    if of_several:
        columns.append(whose)
    columns.append(text)
    if any(map(since, problems)):
        columns += times
    return tuple(columns)


def sentence(text: str) -> str:
    """Begin with a capital letter, unless the first word is a name."""
    first = text.partition(" ")[0]
    if first.lower() in _OPENERS:
        return text[:1].upper() + text[1:]
    return text


_OPENERS = frozenset({"a", "all", "could", "initialized", "key", "keys", "last", "no", "on", "only", "operation"})
_OPENERS |= {"rule", "the", "there", "user"}


def _whose(problem: Problem) -> str:
    if problem.cluster:
        return cluster_name(problem.cluster)
    if problem.where:
        return problem.where
    return "operation" if problem.about else "AWS"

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
        self._now, self._of_several = now, of_several
        self.table: Table[Problem] = Table((), lambda problem: problem.identity, id="attention")
        self._selected = Detail()
        super().__init__("Problems", self.table, self._selected, classes="fitted")
        self.display = False

    def show(self, found: Sequence[Problem]) -> None:
        """Show these problems."""
        self.display = bool(found)
        self.entitle(f"Problems ({len(found)})")
        self.note("! lists all" if len(found) > 2 else "")
        self.table.show(found, problem_columns(found, self._now, of_several=self._of_several))

    @on(Table.Moved)
    def _moved(self) -> None:
        self._selected.draw(self._lines)

    def _lines(self, room: Size) -> list[Spans]:
        problem = self.table.current
        if problem is None:
            return []
        details, most = problem.details, 3 if self.screen.has_class("-tall") else 1
        told = f"{details.effect} {details.caution}".strip() if details else ""
        if not told and len(problem.says) > room.width - (40 if self._of_several else 24):  # its row is cut
            told = sentence(problem.says.partition(": ")[2] or problem.says)
        told = told or f"Next: {next_step_text(problem.next_step)}"
        lines = wrap_spans((("   ", TextRole.PLAIN), (told, TextRole.MUTED)), room.width, most)
        return [*lines, problem_keys(problem, room.width)]


def problem_keys(problem: Problem, width: int) -> Spans:
    """Show the keys that deal with a problem."""
    from hsmctl.screens.views.fix import fix_action

    fix, details = fix_action(problem.next_step), problem.details
    keys = {"f": fix.title} if fix else {}
    if details and (not fix or fix.line != "check"):
        keys["c"] = "Check again"
    if details and width >= _ROOMY and any(step.action == "evidence" for step in details.steps):
        keys |= {} if fix and fix.line == "evidence" else {"e": "Save a file for AWS Support"}
    keys["enter"] = "Evidence" if details else "Details"
    return ("   ", TextRole.PLAIN), *(span for pair in keys.items() for span in keycap(*pair))


def problem_columns(
    found: Sequence[Problem], now: Callable[[], datetime], *, of_several: bool
) -> tuple[TableColumn[Problem], ...]:
    """Return the columns for problems. A cluster's name is dimmed if the line above has the same."""
    again = {one.identity for above, one in pairwise(found) if _whose(above) == _whose(one)}

    def origin(problem: Problem) -> Spans:
        said = TextRole.MUTED if problem.identity in again else TextRole.STRONG
        return sign(problem.mark), (f" {_whose(problem)}", said)

    def what(problem: Problem) -> Spans:
        words = sentence(problem.says)
        return ((words, TextRole.PLAIN),) if of_several else (sign(problem.mark), (f" {words}", TextRole.STRONG))

    def since(problem: Problem) -> datetime | None:
        return problem.details.since if problem.details else None

    def began(problem: Problem) -> str:
        return f"since {moment:%H:%M} UTC" if (moment := since(problem)) else ""

    def lasts(problem: Problem) -> str:
        return age(now(), moment) if (moment := since(problem)) else ""

    whose = TableColumn(heading=(), text=_whose, draw=origin, width=5, grows=True)
    times: tuple[TableColumn[Problem], ...] = (
        TableColumn(heading=(), text=began, role=TextRole.MUTED, width=15, from_width=_ROOMY + 20),
        TableColumn(heading=(), text=lasts, role=TextRole.MUTED, width=6, align_right=True),
    )
    text = TableColumn(heading=(), text=lambda problem: problem.says, draw=what, width=20, fills=True)
    return (*((whose,) if of_several else ()), text, *(times if any(map(since, found)) else ()))


def sentence(text: str) -> str:
    """Begin with a capital letter, unless the first word is a name."""
    first = text.partition(" ")[0]
    return text[:1].upper() + text[1:] if first.lower() in _OPENERS else text


_OPENERS = frozenset({"a", "all", "could", "initialized", "key", "keys", "last", "no", "on", "only", "operation"})
_OPENERS |= {"rule", "the", "there", "user"}


def _whose(problem: Problem) -> str:
    if problem.cluster:
        return cluster_name(problem.cluster)
    return problem.where or ("operation" if problem.about else "AWS")

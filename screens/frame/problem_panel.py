"""The Problems panel: one row for each problem that `hsmctl status` reports.

Below the selected row it shows an explanation and the keys that deal with the problem. The functions for columns and
rows are public so that other tables of problems look the same.
"""

import re
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import pairwise
from typing import TYPE_CHECKING

from hsmctl.base.text_format import age, clock_time, list_names
from hsmctl.screens.state.words.capitals import capital, sentence
from hsmctl.screens.state.words.problem_count import needing_attention
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.column import TableColumn, cut_text, wrap_spans, wrap_text
from hsmctl.screens.widgets.explained_table import ExplainedTable
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.table import Table

if TYPE_CHECKING:
    from hsmctl.status.rules.problem import Problem

_ROOMY = 96
"""A terminal width; the column with the start time appears from 20 columns more than this."""
_SHORTEST_TITLE = 16
_BRACKETS = re.compile(r"\([^()]*\)")
_CAUSE_LINES = 3
"""The number of lines that an explanation may always take, even if other rows then scroll out of sight."""


class ProblemPanel(Panel):
    """The panel; it is hidden while there is no problem."""

    def __init__(
        self,
        now: Callable[[], datetime],
        *,
        of_several: bool,
        keys: Callable[[Problem, int], Spans] | None = None,
    ) -> None:
        """Create the panel, hidden at first.

        Args:
            of_several: Whether the problems belong to several clusters, so that each row names its own.
            keys: Returns the last line of an explanation for a problem and a width; by default `problem_keys`.
        """
        self._now = now
        self._of_several = of_several
        self._keys = keys or problem_keys
        self.table: ExplainedTable[Problem] = ExplainedTable(
            lambda problem: problem.identity, self._explanation, id="attention"
        )
        super().__init__("Problems", self.table, classes="fitted")
        self.display = False

    def show(self, problems: Sequence[Problem]) -> None:
        """Show these problems."""
        # Not `has_focus`, which is still true just after the command line has taken the focus.
        if not problems and self.is_attached and self.screen.focused is self.table:
            self.screen.set_focus(None)  # Textual would give the focus to another list, and so select its row
        self.display = bool(problems)
        counted = needing_attention(problems)
        self.entitle(f"Problems ({len(counted)})" if counted else "In progress")
        self.note("! lists all" if len(problems) > 2 else "")
        show_problems(
            self.table, problems, problem_columns(self.table, problems, self._now, of_several=self._of_several)
        )

    def _explanation(self, problem: Problem, width: int) -> list[Spans]:
        """Return the lines below the selected problem. Its effect and caution are shown only as far as they fit."""
        if self.is_attached and self.screen.has_class("-tall"):
            most_lines = 5
        elif self.table.counts[0] == 1:
            most_lines = 3
        else:
            most_lines = 2
        _, explanation = split_title(problem.summary or problem.says, _short_title(problem), self.table.filling_width)
        # Effect and caution no longer apply once the HSM is replaced and only the last check is left.
        if problem.sync_finding and not (problem.remedy.repair and problem.remedy.repair.awaits_last_check):
            for remark in (problem.sync_finding.effect, problem.sync_finding.caution):
                longer = f"{explanation} {remark}".strip()
                if not explanation or len(wrap_text(longer, width - 3)) <= most_lines:
                    explanation = longer
        if not (problem.remedy.repair and problem.remedy.repair.is_running):
            explanation = explanation or problem.next_step.says
        explanation = whole_clauses(explanation, width - 3, max(most_lines, _CAUSE_LINES))
        spans = ("   ", TextRole.PLAIN), (explanation, TextRole.MUTED)
        lines = wrap_spans(spans, width) if explanation else ()
        return [*lines, self._keys(problem, width)]


def whole_clauses(text: str, width: int, most_lines: int) -> str:
    """Leave out the last clauses of a text until it fits into so many lines. The first one always stays."""
    while (
        len(wrap_text(text, width)) > most_lines
        and (end := max(text.rfind(f"{punctuation} ") for punctuation in ";.")) > 0
    ):
        text = text[:end] + "."
    return text


def _short_title(problem: Problem) -> str:
    """Return the problem's few words, after the client, object or HSMs that it concerns unless they name that."""
    from hsmctl.screens.state.verdicts.problem_names import problem_name  # the first frame imports no rules
    from hsmctl.status.rules.problem import Cause

    if problem.client and problem.path.code:
        return problem_name(problem)
    if problem.cause is Cause.INTERRUPTED:  # it is about an id
        return problem.summary
    subject = problem.client or problem.about or list_names(problem.hsms)
    if subject in problem.brief:
        return capital(problem.brief)
    return f"{subject}: {problem.brief}"


def split_title(full_text: str, short_title: str, width: int) -> tuple[str, str]:
    """Return the clauses that fit beside a sign in a row of this width, and the rest of the sentence.

    If not even the first clause fits, the row has the `short_title`, and the rest is the whole sentence.
    """
    full_text = sentence(full_text)
    room = max(_SHORTEST_TITLE, width - 2)
    if len(full_text) <= room:
        return full_text, ""
    full_text = full_text.removesuffix(".") + "."
    outside_brackets = _BRACKETS.sub(lambda match: "-" * len(match[0]), full_text)
    end = max(outside_brackets.rfind(f"{punctuation} ", 0, room + 2) for punctuation in ":;.")
    if end >= _SHORTEST_TITLE:
        return full_text[:end], sentence(full_text[end + 2 :])
    return short_title, full_text


def show_problems(table: Table[Problem], problems: Sequence[Problem], columns: Sequence[TableColumn[Problem]]) -> None:
    """Fill the table, and move the cursor if the selected problem is gone.

    The cursor goes to the problem's successor, as when a check has named the missing key, or else to the worst problem.
    """
    selected = table.current
    old_identities = {problem.identity for problem in table.rows.items}
    table.show(problems, columns)
    if selected is None or not table.is_selection_gone:
        return
    new_problems = [problem for problem in problems if problem.identity not in old_identities]
    successors = [problem for problem in new_problems if _is_successor(problem, selected)]
    if len(successors) != 1 or not table.select(successors[0].identity):
        table.select(table.rows.shown[0].identity)


def _is_successor(problem: Problem, earlier: Problem) -> bool:
    """Return whether a new problem replaces an earlier one: by its repair, as its cause, or on the same HSMs."""
    if problem.remedy.repair and earlier.remedy.repair and problem.remedy.repair.title:
        return problem.remedy.repair.title == earlier.remedy.repair.title or problem.hsms == earlier.hsms
    is_its_cause = any(part.identity == earlier.identity for part in problem.consequences)
    return is_its_cause or (bool(problem.hsms) and (problem.topic, problem.hsms) == (earlier.topic, earlier.hsms))


def problem_keys(problem: Problem, width: int, *, opens: bool = True) -> Spans:
    """Return the line with a problem's current step and its keys; `opens` adds enter, if there is room."""
    from hsmctl.screens.frame.fix import problem_action
    from hsmctl.screens.widgets.repair_text import RUNNING, early_title

    repair = problem.remedy.repair
    line: Spans = (("   ", TextRole.PLAIN),)
    if repair and repair.progress:
        line += ((f"{capital(repair.progress)}  ", TextRole.MUTED),)
    fix = problem_action(problem)
    if repair and repair.is_running:
        title = repair.rows[repair.current].title
        if width:
            title = cut_text(title, width - sum(len(text) for text, _ in (*line, *RUNNING)) - 4)
        line += ((f"{title}  ", TextRole.PLAIN), *RUNNING, ("  ", TextRole.PLAIN))
    elif fix:
        if repair and early_title(repair):
            line += ((f"{repair.due.title}  ", TextRole.PLAIN),)
        line += keycap("f", fix.title)
    details = keycap("enter", "All steps" if repair and repair.progress else "Details")
    if opens and (not width or sum(len(text) for text, _ in (*line, *details)) <= width):
        line += details
    return line


def problem_columns(
    table: Table[Problem], problems: Sequence[Problem], now: Callable[[], datetime], *, of_several: bool
) -> tuple[TableColumn[Problem], ...]:
    """Return the columns for problems. A cluster's name is dimmed if the line above has the same."""
    same_cluster_as_above = {
        problem.identity for above, problem in pairwise(problems) if _origin_name(above) == _origin_name(problem)
    }

    def draw_origin(problem: Problem) -> Spans:
        name_role = TextRole.MUTED if problem.identity in same_cluster_as_above else TextRole.STRONG
        return sign(problem.mark), (f" {_origin_name(problem)}", name_role)

    def draw_title(problem: Problem) -> Spans:
        words, _ = split_title(problem.summary or problem.says, _short_title(problem), table.filling_width)
        if of_several:
            return ((words, TextRole.PLAIN),)
        return (sign(problem.mark), (f" {words}", TextRole.STRONG))

    def start_time(problem: Problem) -> datetime | None:
        return problem.sync_finding.since if problem.sync_finding else None

    def start_text(problem: Problem) -> str:
        if moment := start_time(problem):
            return f"since {clock_time(now(), moment)} UTC"
        return ""

    def age_text(problem: Problem) -> str:
        if moment := start_time(problem):
            return age(now(), moment)
        return ""

    origin_column = TableColumn(heading=(), text=_origin_name, draw=draw_origin, width=5, grows=True)
    time_columns: tuple[TableColumn[Problem], ...] = (
        TableColumn(heading=(), text=start_text, role=TextRole.MUTED, width=15, grows=True, from_width=_ROOMY + 20),
        TableColumn(heading=(), text=age_text, role=TextRole.MUTED, width=6, align_right=True),
    )
    title_column = TableColumn(heading=(), text=lambda problem: problem.says, draw=draw_title, width=20, fills=True)
    columns = []
    if of_several:
        columns.append(origin_column)
    columns.append(title_column)
    if any(map(start_time, problems)):
        columns += time_columns
    return tuple(columns)


def _origin_name(problem: Problem) -> str:
    """Return what a problem belongs to: its cluster, its context and region, tokens, an operation, or AWS."""
    if problem.cluster:
        return cluster_name(problem.cluster)
    if problem.location:
        return problem.location
    if problem.hsms:  # outside a cluster, only tokens are compared
        return "tokens"
    return "operation" if problem.about else "AWS"

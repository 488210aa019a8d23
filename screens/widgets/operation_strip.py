"""The lines above the footer that show running changes and their results on every screen.

Commands without a plan appear too, if their window was closed before they finished. A click opens the list of
operations.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from rich.cells import cell_len

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import elapsed_text, pluralize
from hsmctl.screens.state.commands.command_list import OPERATION
from hsmctl.screens.state.facts.change_notice import ChangeNotice
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.step_counter import counted_steps, current_step
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import align_left_and_right, cut_text, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, sign
from hsmctl.screens.widgets.header import KeyLine

_MOST_LINES = 2
_MIN_TITLE_WIDTH = 16
_USUAL_TITLE_WIDTH = 28
"""So much of a title, a verb and an id, matters more than the text of the step."""


class OperationStrip(Detail):
    """The results, a line for each running operation or command, and a notice. It exists only while there is any."""

    _has_operations = False

    def show_running(
        self,
        runs: Sequence[RunningChange],
        commands: Sequence[str],
        now: datetime,
        notice: Spans,
        results: Sequence[ChangeNotice] = (),
    ) -> None:
        """Show results, operations, the commands whose window was closed, and the notice."""
        self._has_operations = bool(runs or commands or results)
        self.draw(
            lambda room: [
                *result_lines(results, room.width),
                *strip_lines(runs, commands, now, room.width),
                *(wrap_spans(notice, room.width) if notice else ()),
            ]
        )

    def on_click(self) -> None:
        """Open the list of operations."""
        if self._has_operations:
            self.post_message(KeyLine.Chosen(OPERATION))


def result_lines(results: Sequence[ChangeNotice], width: int) -> list[Spans]:
    """Return the verdicts, what the last troubled change has left, and the keys. What is cut is in Operations."""
    if not results:
        return []
    explained = next((result for result in reversed(results) if result.lines), results[-1])
    offer = " details, and resume  " if explained.is_resumable else " details  "
    keys: Spans = ("x", TextRole.KEY), (offer, TextRole.MUTED), ("esc", TextRole.KEY), (" close", TextRole.MUTED)
    lines: list[Spans] = []
    for result in results:
        lines += wrap_spans((sign(result.mark), (f" {result.verdict}", TextRole.STRONG)), width)
        if result is explained:
            paragraphs = [
                list(wrap_spans((("  ", TextRole.PLAIN), (text, TextRole.PLAIN)), width)) for text in result.lines
            ]
            lines += [line for paragraph in paragraphs for line in _first_lines(paragraph, width)]
    if _length(lines[-1]) + 2 + _length(keys) > width:
        lines.append(())
    return [*lines[:-1], align_left_and_right(lines[-1], keys, width)]


def _first_lines(paragraph: Sequence[Spans], width: int) -> Sequence[Spans]:
    if len(paragraph) <= _MOST_LINES:
        return paragraph
    *whole, last = paragraph[:_MOST_LINES]
    return [*whole, ((cut_text("".join(text for text, _ in last) + " …", width), TextRole.PLAIN),)]


def _length(line: Spans) -> int:
    return sum(cell_len(text) for text, _ in line)


def strip_lines(runs: Sequence[RunningChange], commands: Sequence[str], now: datetime, width: int) -> list[Spans]:
    """Return what is running, in two lines at most. A single operation is never cut."""
    if len(runs) == 1 and not commands:
        return _whole_progress_lines(runs[0], now, width)
    lines = [progress_line(run, now, width) for run in runs]
    lines += [
        (sign(Mark.PENDING), (f" {capital(title)}", TextRole.STRONG), ("  no answer yet", TextRole.MUTED))
        for title in commands
    ]
    if len(lines) > _MOST_LINES:
        others = f" {pluralize(len(lines) - 1, 'more operation')} running"
        return [lines[0], (sign(Mark.PENDING), (others, TextRole.PLAIN))]
    return lines


def _whole_progress_lines(run: RunningChange, now: datetime, width: int) -> list[Spans]:
    """Return the line of `progress_line`, or if that would be cut, the step below the title."""
    title = capital(run.title)
    count, step_text, times = _progress_parts(run, now)
    if len(f"● {title}{count}{step_text}  {times[0]}") <= width:
        return [progress_line(run, now, width)]
    first, *more = wrap_spans((sign(Mark.PENDING), (f" {title}", TextRole.STRONG)), width - len(times[0]) - 2)
    step_lines = wrap_spans(((count + step_text, TextRole.PLAIN),), width)
    return [align_left_and_right(first, (times,), width), *more, *step_lines]


def progress_line(run: RunningChange, now: datetime, width: int) -> Spans:
    """Return an operation's title, its current step, and that step's elapsed and usual time."""
    count, step_text, times = _progress_parts(run, now)
    room = width - len("● ") - len(count) - len(times[0]) - 2
    title = cut_text(capital(run.title), max(_MIN_TITLE_WIDTH, min(room, _USUAL_TITLE_WIDTH), room - len(step_text)))
    left = sign(Mark.PENDING), (f" {title}", TextRole.STRONG), (count, TextRole.PLAIN), (step_text, TextRole.MUTED)
    return align_left_and_right(left, (times,), width)


def _progress_parts(run: RunningChange, now: datetime) -> tuple[str, str, Span]:
    """Return the position in an operation, the text of its current step, and that step's times.

    While the step waits for quorum approvals (`approval_request`), its last progress message replaces the position and
    the step's title. While its safety checks wait, that is said instead of the title.
    """
    step = current_step(counted_steps(run.plan), run.done)
    spent = run.time_spent(step, now) or timedelta()
    times = elapsed_text(spent)
    times_role = TextRole.PLAIN
    if step.usual and not run.awaited:
        times += f", usually {elapsed_text(step.usual)}"
        if spent > step.usual:
            times_role = TextRole.WARN
    if run.stop_request.is_set():
        times = "stopping"
        times_role = TextRole.WARN
    count = f"  {run.position}"
    step_text = f": {run.awaited or step.title}"
    if run.approval_request:  # its progress names those who have signed
        count = "  " + run.messages[-1][1]
        step_text = ""
    return count, step_text, (times, times_role)

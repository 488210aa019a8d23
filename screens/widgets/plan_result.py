"""Formats how a plan ended, for the window that shows the result of a change."""

from collections.abc import Iterator

from hsmctl.base.marks import Mark
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign


def result_lines(run: RunningChange) -> Iterator[Spans]:
    """Yield any remaining danger, and why and where the plan stopped; nothing if all went as planned.

    The progress is left out if there is no `operation_id`, because the journal has then not recorded the change.
    """
    if run.risk:
        yield sign(Mark.BAD), (f" {run.risk}", TextRole.PLAIN)
    if run.error is None:
        return
    yield (
        sign(Mark.ATTENTION if run.is_partly_done else Mark.BAD),
        (f" {capital(error_text(run.error))}", TextRole.PLAIN),
    )
    if run.operation_id and not run.is_partly_done:
        yield ((f"  {run.change_state.capitalize()} at {run.position}; esc, then x shows the steps", TextRole.MUTED),)

"""The end of a plan as the lines of a result."""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted


def result_lines(run: RunningChange) -> Iterator[Spans]:
    """Show the danger that is left, and why the plan has stopped; nothing if all went as planned."""
    if run.risk:
        yield sign(Mark.BAD), (f" {run.risk}", TextRole.PLAIN)
    if run.error is None:
        return
    yield sign(Mark.BAD), (f" {capital(error_text(run.error))}", TextRole.PLAIN)
    if run.operation_id:
        progress = f"Stopped after {run.done} of {counted(len(run.plan.steps), 'step')}"
        yield ((f"  {progress}; esc, then x shows them", TextRole.MUTED),)

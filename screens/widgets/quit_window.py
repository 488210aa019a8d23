"""The window that asks for confirmation before quitting while changes are still running.

It lists each running operation with the shell command that resumes it, and each background command whose result is not
known yet.
"""

from collections.abc import Iterator, Sequence
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalGroup
from textual.widgets import Button, Static

from hsmctl.base.command import Command
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context
from hsmctl.base.text_format import pluralize
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Frame, Window, button_row

_COMMAND_WIDTH = 68


class QuitWindow(Window[bool]):
    """The dialog. It returns True to quit; "Stay" has the focus."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = "#cancel"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(False)", "do not quit", show=False),
        Binding("ctrl+j", "leave", "quit", show=False),
        Binding("left,right", "app.focus_next", "the other button", show=False),
    ]

    def __init__(self, runs: Sequence[tuple[RunningChange, Context]], commands: Sequence[str]) -> None:
        """Prepare the window; `runs` are operations with their contexts, `commands` those without an answer yet."""
        super().__init__()
        self._runs = tuple(runs)
        self._commands = tuple(commands)

    def compose(self) -> ComposeResult:
        """Lay out running changes, what will happen to them, and two buttons."""
        title = f"{pluralize(len(self._runs) + len(self._commands), 'change')} still running"
        stay = Button("Stay", id="cancel", compact=True)
        leave = Button("Quit", "error", id="apply", compact=True)
        with Frame(title, ("^j quit", "esc stay")):
            yield Static(content(self._lines()), markup=False)
            yield VerticalGroup(button_row(stay, leave), classes="foot")

    def _lines(self) -> Iterator[Spans]:
        for run, context in self._runs:
            step = f"  {run.position}"
            yield sign(Mark.PENDING), (f" {capital(run.plan.title)}", TextRole.STRONG), (step, TextRole.MUTED)
            if run.operation_id:
                resume = for_shell(Command("operation resume", run.operation_id, cluster=None), context)
                yield from wrap_spans((("  ", TextRole.PLAIN), (resume, TextRole.ACCENT)), _COMMAND_WIDTH)
        for command in self._commands:
            yield sign(Mark.PENDING), (f" {command}", TextRole.STRONG), ("  no answer yet", TextRole.MUTED)
        yield ()
        yield (("Steps already started continue in AWS or on the HSM. No further step is started.", TextRole.PLAIN),)
        if self._runs:
            yield (("Later, f resumes a change in Operations (x).", TextRole.PLAIN),)
        if self._commands:
            yield (
                (
                    "Commands without an answer may have been completed. Check before you repeat them.",
                    TextRole.WARN,
                ),
            )

    @on(Button.Pressed, "#cancel")
    def _stay_pressed(self) -> None:
        self.dismiss(result=False)

    @on(Button.Pressed, "#apply")
    def action_leave(self) -> None:
        """Quit, which stops the changes after their present steps."""
        if self.is_answered():
            self.dismiss(result=True)

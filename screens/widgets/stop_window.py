"""The window that asks before a running change is stopped, and says what that would leave behind.

The change goes on while the window is open, so the text follows it from step to step. Stop is accepted only once
the effects are shown, or have been declared unknown.
"""

from collections.abc import Iterator
from functools import partial
from typing import ClassVar

from textual import on, work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalGroup
from textual.widgets import Button, Static

from hsmctl.base.errors import Unreachable
from hsmctl.base.marks import Mark
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.stop_effects import StopEffects, read_stop_effects
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Frame, Window, button_row

_POLL_SECONDS = 1.0
_PATIENCE_SECONDS = 3.0
"""How long a shared journal that does not answer may keep the operator from stopping."""


class StopWindow(Window[None]):
    """The dialog; "Keep running" has the focus. It closes by itself when the change ends."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = "#cancel"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "keep it running", show=False),
        Binding("ctrl+j", "stop_change", "stop", show=False),
        Binding("left,right", "app.focus_next", "the other button", show=False),
    ]

    def __init__(self, session: ContextSession, run: RunningChange) -> None:
        super().__init__()
        self._session = session
        self._run_index = session.fleet.runs.index(run)
        self._effects: StopEffects | None = None
        self._read_for: object = None
        """The progress of the change when its effects were last read."""
        self._text = Static(content(self._lines()), markup=False)

    @property
    def _run(self) -> RunningChange:
        return self._session.fleet.runs[self._run_index]

    def compose(self) -> ComposeResult:
        """Lay out the effects of stopping, and two buttons."""
        keep = Button("Keep running", id="cancel", compact=True)
        stop = Button("Stop", "error", id="apply", compact=True)
        with Frame("Stop this change?", ("^j stop", "esc keep running")):
            yield self._text
            yield VerticalGroup(button_row(keep, stop), classes="foot")

    def on_mount(self) -> None:
        """Start to follow the change."""
        self._follow()
        self.set_interval(_POLL_SECONDS, self._follow)
        self.set_timer(_PATIENCE_SECONDS, self._stop_waiting)

    def _follow(self) -> None:
        run = self._run
        progress = run.operation_id, run.done, run.step_began
        if not run.running:
            self.dismiss(None)
        elif progress != self._read_for:
            self._read_for = progress
            self._read_effects(run)

    @work(exclusive=True, description="")
    async def _read_effects(self, run: RunningChange) -> None:
        self._show_effects(await call(partial(read_stop_effects, self._session.connection, run)))

    def _stop_waiting(self) -> None:
        if self._effects is None:
            self._show_effects(StopEffects(error=Unreachable("the journal", "no answer yet", "")))

    def _show_effects(self, effects: StopEffects) -> None:
        if effects != self._effects:
            key_queue_of(self).note_shown()
        self._effects = effects
        self._text.update(content(self._lines()))

    def _lines(self) -> Iterator[Spans]:
        run = self._run
        yield ((capital(run.title), TextRole.STRONG),)
        yield ()
        yield (("No further step is started, and nothing is undone. Requests already sent continue.", TextRole.PLAIN),)
        if self._effects is None:
            yield sign(Mark.PENDING), (" Reading what it leaves behind", TextRole.MUTED)
        else:
            yield from _effect_lines(self._effects)
        yield ()
        yield ((run.how_to_continue, TextRole.PLAIN),)

    @on(Button.Pressed, "#cancel")
    def _keep_pressed(self) -> None:
        self.dismiss(None)

    @on(Button.Pressed, "#apply")
    def action_stop_change(self) -> None:
        """Ask the change to stop."""
        if self._effects is None:
            self.show_too_early()
        elif self.is_answered():
            self._run.stop_request.set()
            self.dismiss(None)


def _effect_lines(effects: StopEffects) -> Iterator[Spans]:
    if effects.risk:
        yield sign(Mark.BAD), (f" {effects.risk}.", TextRole.BAD)
    if effects.error:
        yield sign(Mark.UNREADABLE), (f" What it leaves behind is unknown: {effects.error}", TextRole.WARN)
    if effects.is_held:
        yield (("Deletions stay blocked by the hold.", TextRole.PLAIN),)
    if effects.billed:
        yield (("Still billed:", TextRole.STRONG),)
    elif effects.is_ordering:
        yield (("It is ordering an HSM, which may be billed even if you stop now.", TextRole.STRONG),)
    elif not effects.error:
        yield (("So far it has created nothing that is billed.", TextRole.PLAIN),)
    for thing in effects.billed:
        yield ((f"  {thing}", TextRole.PLAIN),)

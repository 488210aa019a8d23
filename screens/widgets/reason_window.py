"""The window that confirms a simple change by asking for a reason, which the journal records.

It is for changes that have no plan of steps, such as abandoning an operation. The caller describes the effects, and
makes the change once it gets the reason.
"""

from collections.abc import Sequence
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.widgets import Button, Input, Static

from hsmctl.base.marks import Mark
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Frame, Window, button_row


class ReasonWindow(Window[str | None]):
    """The dialog. It returns the reason, or None if cancelled."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = "Input"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "cancel", show=False),
        Binding("ctrl+j", "submit", "apply", show=False),
        Binding("right,down", "app.focus_next", "next field", show=False),
        Binding("left,up", "app.focus_previous", "previous field", show=False),
        Binding("pagedown", "page(1)", "scroll down", show=False),
        Binding("pageup", "page(-1)", "scroll up", show=False),
    ]

    def __init__(self, title: str, effects: Sequence[Spans], verb: str, reason: str = "") -> None:
        """Create the window. `verb` is the label of the button, and `reason` the initial text of the input."""
        super().__init__()
        self._effects = effects
        self._verb = verb
        self._frame = Frame(title, (f"^j {verb.lower()}", "esc cancel"))
        self._reason = Input(reason, placeholder="a reason, for the journal", compact=True)
        self._note = Static()

    def compose(self) -> ComposeResult:
        """Lay out the effects, the input for the reason, and two buttons."""
        buttons = button_row(
            Button("Cancel", id="cancel", compact=True), Button(self._verb, "primary", id="apply", compact=True)
        )
        with self._frame:
            yield Static(content(self._effects), markup=False)
            yield VerticalGroup(HorizontalGroup(Static("Reason "), self._reason), self._note, buttons, classes="foot")

    def action_page(self, by: int) -> None:
        """Scroll the text."""
        self._frame.scroll_relative(y=by * max(1, self._frame.size.height // 2), animate=False)

    @on(Input.Submitted)
    @on(Button.Pressed, "#apply")
    def action_submit(self) -> None:
        """Return the reason, if there is one."""
        reason = self._reason.value.strip()
        if not reason:
            self._note.update(content([(sign(Mark.BAD), (" Type a reason first", TextRole.PLAIN))]))
            self.set_focus(self._reason)
        elif self.is_active and self.is_answered():
            self.dismiss(reason)

    @on(Button.Pressed, "#cancel")
    def _cancelled(self) -> None:
        self.dismiss(None)

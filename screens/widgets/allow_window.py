"""The window that asks whether to allow changes for the next 10 minutes.

The UI is read-only until the operator *arms* it; `Arming` holds that state. In a protected context, arming needs a
reason, which goes into the journal. Each change must still be confirmed separately.
"""

from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical
from textual.widgets import Button, Input, Static

from hsmctl.base.errors import Denied
from hsmctl.screens.state.session.arming import Arming
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.glyph import ROLES, TextRole, content
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Window


class AllowWindow(Window[bool]):
    """The dialog. It is dismissed with True if changes are now allowed. `where` names the context."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = "Input, #apply"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,n", "dismiss(False)", "stay read-only", show=False),
        Binding("y", "allow", "allow changes", show=False),
        Binding("ctrl+j", "submit", "allow changes", show=False),
        Binding("left,right", "app.focus_next", "the other button", show=False),
    ]

    def __init__(self, arming: Arming, where: str) -> None:
        super().__init__()
        self._arming = arming
        self._where = where

    def compose(self) -> ComposeResult:
        """Lay out the explanation, a field for the reason if one is needed, and two buttons."""
        with Vertical() as window:
            window.border_title = "Allow changes for 10 min?"
            window.border_subtitle = "^j allow · esc cancel"
            if self._arming.needs_reason:
                mode = "protected. Your reason goes into the journal"
            else:
                mode = "read-only now"
            state = (self._where, TextRole.STRONG), (f" is {mode}.", TextRole.PLAIN)
            yield Static(content([state, (("You still confirm each change.", TextRole.MUTED),)]))
            if self._arming.needs_reason:
                yield Input(placeholder="reason, such as a ticket number", compact=True)
            with Horizontal(id="answers"):
                yield Button("Cancel", id="cancel", compact=True)
                yield Button("Allow", id="apply", compact=True, variant="primary")

    @on(Input.Submitted)
    @on(Button.Pressed, "#apply")
    def action_submit(self) -> None:
        """Allow changes, unless the key was meant for something else."""
        if self.is_answered():
            self.action_allow()

    def action_allow(self) -> None:
        """Allow changes, or say why the context refuses them."""
        reason = "".join(field.value for field in self.query(Input)).strip()
        if self._arming.needs_reason and not reason:
            self.notify("Type a reason first", severity="warning")
        elif self.is_active:
            try:
                self._arming.arm(reason)
            except Denied as error:
                self.notify(error_text(error), severity="warning", markup=False)
            self.dismiss(self._arming.armed)

    @on(Button.Pressed, "#cancel")
    def _cancelled(self) -> None:
        self.dismiss(result=False)

"""The window that asks for a plan's new passwords, after the plan is confirmed and before its first step."""

from collections.abc import Sequence
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Button, Input, Static

from hsmctl.app.plan_secrets import SecretQuestion
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Secret
from hsmctl.screens.widgets.glyph import ROLES, TextRole, content, sign
from hsmctl.screens.widgets.password_fields import PasswordFields
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Frame, Window, button_row

_ABOUT = "Type each one twice, and keep it safe. Nothing has been changed or billed yet."


class NewPasswordWindow(Window[dict[SecretQuestion, Secret] | None]):
    """Returns the password for each question, or None to go back to the plan."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = "Input"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "back to the plan", show=False),
        Binding("down", "app.focus_next", "next field", show=False),
        Binding("up", "app.focus_previous", "previous field", show=False),
        Binding("ctrl+j", "submit", "start the plan", show=False),
    ]

    def __init__(self, questions: Sequence[SecretQuestion], *, where: str, verb: str, complaint: str = "") -> None:
        """Prepare the window.

        Args:
            where: The context and region, for the title.
            verb: The label of the button that starts the plan.
            complaint: Why an earlier answer was not accepted.
        """
        super().__init__()
        self._passwords = PasswordFields(questions, {})
        self._title = " · ".join(filter(None, (where, "New passwords" if len(questions) > 1 else "New password")))
        self._verb = verb
        self._complaint = Static()
        if complaint:
            self._complain(complaint)

    def compose(self) -> ComposeResult:
        """Lay out two fields for each password, and the buttons."""
        with Frame(self._title, (f"enter/^j {self._verb.lower()}", "tab next field", "esc back to the plan")):
            yield Static(_ABOUT, classes="about")
            yield from self._passwords.rows()
            yield self._complaint
            back = Button("Back", id="cancel", compact=True)
            yield button_row(back, Button(self._verb, "primary", id="apply", compact=True))

    @on(Input.Submitted)
    @on(Button.Pressed, "#apply")
    def action_submit(self) -> None:
        """Go to the first empty field, or return the passwords if both entries of each agree."""
        if blank := self._passwords.blank:
            self.set_focus(blank[0])
        elif question := self._passwords.mistyped:
            self._passwords.clear(question)
            self._complain(f"The two entries of the {question.prompt} differ")
        elif self.is_answered():
            self.dismiss(self._passwords.answers)

    @on(Button.Pressed, "#cancel")
    def _go_back(self) -> None:
        self.dismiss(None)

    def _complain(self, text: str) -> None:
        self._complaint.update(content([(sign(Mark.BAD), (f" {text}", TextRole.PLAIN))]))

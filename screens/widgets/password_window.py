"""The window that asks for a password, PIN or MFA code while a background thread waits for it.

On the command line, services prompt at the terminal through `connection.ask`. The UI sets that to the function from
`password_asker`, which opens this window and blocks the service's thread until it closes.
`state/background/asking.py` says which work may ask.
"""

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, ClassVar

from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Input, Static
from textual.worker import active_worker

from hsmctl.aws.mfa_codes import SignInNotAsked
from hsmctl.base.errors import Denied, NothingTyped, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.host.rules.user import check_password
from hsmctl.screens.state.background.asking import DECLINED_SIGN_INS, NotAsked, may_sign_in, permit_of
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.glyph import ROLES, TextRole, content, sign
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import Frame, Window, busy_workers

OPEN_SECONDS = 120.0
"""The time after which an unanswered window closes as if it were cancelled."""
_SIGN_IN = (PromptKind.MFA_CODE, PromptKind.ACCESS_KEY)


class PasswordWindow(Window[Secret | None]):
    """A dialog with one masked input. It returns the password, or None if cancelled."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "cancel", show=False),
        Binding("ctrl+j", "submit", "submit", show=False),
    ]

    def __init__(self, prompt: Prompt, purpose: str) -> None:
        super().__init__()
        self._purpose = purpose
        self._prompt = prompt
        self._first: Secret | None = None
        """The first entry of a new password."""
        self._typed = Input(password=True, compact=True)
        self._title = capital(prompt)
        if prompt.kind is PromptKind.NEW_PASSWORD:
            note = "8 to 32 characters. You will type it twice."
        elif prompt.kind is PromptKind.MFA_CODE:
            self._title = f"MFA code of {prompt.owner.rpartition('/')[2]}"
            note = f"Type the 6 digits of {prompt.owner}. The role's credentials are shared with the AWS CLI."
        elif prompt.if_declined:
            note = f"It is not shown and not saved. Without it, {prompt.if_declined}."
        else:
            note = "It is not shown and not saved."
        self._note = Static(content([((note, TextRole.MUTED),)]))

    def compose(self) -> ComposeResult:
        """Lay out what the password is for, the masked input and a note."""
        with Frame(self._title, ("^j submit", "esc cancel")):
            yield Static(content([((f"Needed to {self._purpose}.", TextRole.PLAIN),)]))
            yield self._typed
            yield self._note

    def on_mount(self) -> None:
        """Start the time limit."""
        self.set_timer(OPEN_SECONDS, self._expire)

    def _expire(self) -> None:
        self.dismiss(None)

    def on_input_submitted(self) -> None:
        """Submit with enter, too."""
        self.action_submit()

    def action_submit(self) -> None:
        """Return the password and clear the field."""
        value = self._typed.value
        if not value and not self.is_answered():  # an empty answer cancels the change
            return
        self._typed.value = ""
        instruction = ""
        if self._prompt.kind is PromptKind.NEW_PASSWORD:
            instruction = self._check_new_password(value)
        if instruction:
            mark = Mark.BAD if self._first is None else Mark.REPORTED
            self._note.update(content([(sign(mark), (f" {instruction}", TextRole.PLAIN))]))
        elif value:
            self.dismiss(Secret(value))
        else:
            self.dismiss(None)

    def _check_new_password(self, value: str) -> str:
        """Handle one entry of a new password, and return what to type next; empty once both entries match.

        A typing error is corrected here, so that it does not abort the change.
        """
        first = self._first
        self._first = None
        if first is not None:
            if first == Secret(value):
                return ""
            return "the two entries differ; begin again"
        try:
            check_password(value)
        except UsageError as error:
            return f"{error.why}; type another"
        self._first = Secret(value)
        return "type it again"


def password_asker(app: App[Any], after_mfa_code: Callable[[], object] = lambda: None) -> Callable[[Prompt], Secret]:
    """Return a function that service threads call; it blocks until a password is entered or refused."""
    # The window takes a new password twice, so the service's own second prompt is answered from here.
    repeated: dict[str, Secret] = {}

    def show_window(prompt: Prompt, purpose: str) -> Secret | None:
        answer: Future[Secret | None] = Future()
        app.call_from_thread(app.push_screen, PasswordWindow(prompt, purpose), answer.set_result)
        return answer.result()

    def ask_if_allowed(prompt: Prompt) -> Secret | None:
        # On the event loop, because this thread can be ahead of the code that gives the permit.
        permit = app.call_from_thread(permit_of, active_worker.get(None))
        if prompt.kind in _SIGN_IN:
            may_ask = permit is not None or app.call_from_thread(lambda: may_sign_in(busy_workers(app)))
            if not may_ask or prompt in DECLINED_SIGN_INS:
                raise SignInNotAsked(prompt)
            secret = show_window(prompt, "sign in to AWS")
            if secret is None:
                DECLINED_SIGN_INS.add(prompt)
            return secret
        if permit is None:
            raise NotAsked(prompt)
        password = None if prompt in permit.declined else show_window(prompt, permit.purpose)
        if password is None:
            permit.declined.add(prompt)
        return password

    def ask(prompt: Prompt) -> Secret:
        if prompt in repeated:
            return repeated.pop(prompt)
        password = ask_if_allowed(prompt)
        if prompt.kind is PromptKind.MFA_CODE:
            if password is None:
                raise Denied("not signed in to AWS", "the profile needs an MFA code", "press r to enter it")
            app.call_from_thread(after_mfa_code)  # readings may have timed out while the window was open
        if password is None:
            raise NothingTyped(prompt, "no password was entered", "try again")
        if prompt.kind is PromptKind.NEW_PASSWORD:
            repeated[prompt.for_confirmation()] = password
        return password

    return ask

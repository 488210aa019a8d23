"""The screen that asks the questions of `hsmctl config setup` at the first start of the UI.

It runs the same `Setup` service as the command, on a thread, and acts as that service's dialog: the service calls `ask`
and `tell`. Both post a message to the UI thread, and `ask` blocks on a future until the user answers.
"""

from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, ClassVar

from textual import on, work
from textual.app import ComposeResult, SuspendNotSupported
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.screen import Screen
from textual.widgets import Input, Static

from hsmctl.app.setup.dialog import SKIP, SetupQuestion
from hsmctl.aws.errors import IamDenial
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.marks import Mark
from hsmctl.base.settings.editor import edit_config
from hsmctl.base.settings.loader import config_path
from hsmctl.base.text_format import printable
from hsmctl.screens.state.background.asking import allow_asking
from hsmctl.screens.state.background.background_threads import start, wait_for
from hsmctl.screens.views.first_start.panels import SetupWanted, key_line
from hsmctl.screens.widgets.column import wrap_text
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import ROLES, SPACE, Spans, TextRole, sign
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.password_window import password_asker

if TYPE_CHECKING:
    from hsmctl.base.settings import Settings
    from hsmctl.cli.session import Session
    from hsmctl.connection import Connection


class _ResultReported(Message):
    """Carries one result line from the service's thread to the screen."""

    def __init__(self, mark: Mark, text: str, fix: str) -> None:
        super().__init__()
        self.result = mark, text, fix


class _QuestionAsked(Message):
    """Carries a question from the service's thread to the screen."""

    def __init__(self, question: SetupQuestion) -> None:
        super().__init__()
        self.question = question


class SetupScreen(Screen[str | HsmctlError]):
    """The setup dialog. It is dismissed with the saved context's name, or with the error that prevented saving.

    While the service runs, the screen shows either an open question (`_question`) or "Working". `_context_name` is set
    once the service reports the context. When the service is done, `_has_ended` is set, and enter dismisses the screen.
    `_has_closed` means that the screen is gone, so that no question can be answered any more.
    """

    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("enter,ctrl+j", "submit", priority=True),
        Binding("escape", "skip"),
        Binding("pageup", "scroll(1)", priority=True),
        Binding("pagedown", "scroll(-1)", priority=True),
        Binding("ctrl+c", "app.quit", priority=True),
    ]
    can_ask = True
    """Tells the service that somebody is there to answer; otherwise it would skip every question."""

    def __init__(self, command: Session, wanted: SetupWanted) -> None:
        """Create the screen.

        Args:
            command: The session of the command line that started the UI. It supplies the environment and opens
                connections.
            wanted: What the user has chosen before. `flags` has the context's name, profile and region, `answers` has
                the answers that are given in advance, and `prompts` says whether signing in may ask for something at
                the terminal.
        """
        super().__init__()
        self._command = command
        self._setup_request = wanted
        self._results: list[tuple[Mark, str, str]] = []
        self._question: SetupQuestion | None = None
        self._answer: Future[str | None] = Future()
        """The answer that the service waits for. None interrupts the service."""
        self._has_closed = False
        self._context_name = ""
        self._has_ended = False
        self._pages_back = 0
        self._transcript = Detail(classes="said")
        self._answer_input = Input(compact=True)
        self._keys = Static(id="keys")

    def compose(self) -> ComposeResult:
        """Lay out the results so far, the current question, and the footer."""
        yield Panel("Connect to AWS", self._transcript, self._answer_input, note="as hsmctl config setup")
        yield self._keys

    def on_mount(self) -> None:
        """Start the service."""
        self._draw()
        self._set_up()

    def on_unmount(self) -> None:
        """Release the service's thread if it waits for an answer, and interrupt it at any later question."""
        self._has_closed = True
        if not self._answer.done():
            self._answer.set_result(None)

    def ask(self, question: SetupQuestion) -> str:
        """Show a question and wait for its answer. This runs on the service's thread."""
        self._answer = Future()
        typed = None
        if not self._has_closed and self.post_message(_QuestionAsked(question)):
            typed = self._answer.result()
        if typed is None:
            raise Interrupted("setup", "interrupted")
        return typed

    def tell(self, mark: Mark, text: str, fix: str = "") -> None:
        """Show a result line with its status symbol and any next step (`fix`), from the service's thread."""
        self.post_message(_ResultReported(mark, text, fix))

    def action_submit(self) -> None:
        """Answer the question; at the end, go on to the clusters."""
        if key_queue_of(self).is_enter_held:
            return
        if self._has_ended:
            self.dismiss(self._context_name)
        else:
            self._reply(self._answer_input.value)

    def action_skip(self) -> None:
        """Skip the question, by answering with the word `skip`."""
        self._reply(SKIP)

    def action_scroll(self, pages: int) -> None:
        """Show earlier or later lines."""
        self._pages_back = max(0, self._pages_back + pages)
        self._transcript.update()

    def _reply(self, typed: str) -> None:
        """Hand the answer to the waiting service, if a question is open."""
        if self._question is not None:
            self._question = None
            self._answer.set_result(typed)
            self._draw()

    @on(_ResultReported)
    def _add_result(self, message: _ResultReported) -> None:
        self._results.append(message.result)
        self._draw()

    @on(_QuestionAsked)
    def _show_question(self, message: _QuestionAsked) -> None:
        self._question = message.question
        self._answer_input.value = ""
        self._draw()

    @work(description="")
    async def _set_up(self) -> None:
        """Run the service, and handle its failure.

        If it fails before a context exists, the context is saved without signing in, unless IAM denied the request.
        """
        allow_asking("test the new context")
        try:
            await wait_for(start(self._run_service))
        except Interrupted:  # the app is closing
            return
        except HsmctlError as error:
            if not self._context_name:
                self.dismiss(error if isinstance(error, IamDenial) else self._save_without_sign_in())
                return
            self.tell(Mark.BAD, str(error), error.hint)
        self._has_ended = True
        self._draw()

    def _save_without_sign_in(self) -> str | HsmctlError:
        """Save the context without signing in; its screens then show what AWS answers, and try again."""
        flags = self._setup_request.flags
        environ = self._command.environ
        try:
            with edit_config(config_path(environ), environ) as file:
                file.add_first_context(str(flags.context), flags, read_only=self._setup_request.answers.read_only)
        except HsmctlError as error:
            return error
        return str(flags.context)

    def _run_service(self) -> None:
        from hsmctl.app.setup.service import Setup

        service = Setup(self, self._setup_request.answers, self._connect, self._command.environ)
        for mark, text, fix in service.run(self._setup_request.flags, self._note_context).outcome():
            self.tell(mark, text, fix)

    def _note_context(self, connection: Connection) -> None:
        self._context_name = connection.context.name

    def _connect(self, settings: Settings) -> Connection:
        """Connect to AWS. If the profile may prompt at the terminal, the UI is suspended during the sign-in."""
        connection = self._command.open_connection(settings)
        if self._setup_request.prompts:
            suspension = ExitStack()
            with suppress(SuspendNotSupported):
                self.app.call_from_thread(suspension.enter_context, self.app.suspend())
            try:
                connection.account.caller()
            finally:
                self.app.call_from_thread(suspension.close)
        connection.ask = password_asker(self.app)
        return connection

    def _draw(self) -> None:
        self._pages_back = 0
        self._transcript.draw(self._lines)
        self._answer_input.display = self._question is not None
        keys = {"^c": "Quit"}
        if self._question is not None:
            self._answer_input.focus()
            keys = {"enter": "Answer", "esc": "Skip", "pgup": "Scroll", **keys}
        elif self._has_ended:
            keys = {"enter": "Open the clusters", "pgup": "Scroll", **keys}
        self._keys.update(key_line(keys))

    def _lines(self, room: Size) -> list[Spans]:
        """Return one page of the transcript: the last, unless the user has scrolled back."""
        lines = [line for result in self._results for line in _result_lines(*result, room.width)]
        if self._question is not None:
            question_at = len(lines)
            lines.append(())
            for text in self._question.introduction:
                is_choice = text.startswith(" ")
                parts = [printable(text)] if is_choice else wrap_text(printable(text), room.width)
                lines += [((part, TextRole.PLAIN),) for part in parts]
            lines += [((part, TextRole.STRONG),) for part in wrap_text(printable(self._question.prompt), room.width)]
        elif not self._has_ended:
            lines.append((sign(Mark.PENDING), SPACE, ("Working", TextRole.MUTED)))
        page = max(1, room.height)
        if self._question is not None:  # it stands directly above its field
            lines[question_at:question_at] = [()] * (page - len(lines))
        self._pages_back = min(self._pages_back, (len(lines) - 1) // page)
        end = max(page, len(lines) - self._pages_back * page)
        return lines[end - page : end]


def _result_lines(mark: Mark, text: str, fix: str, width: int) -> Iterator[Spans]:
    first, *more = wrap_text(printable(text), width - 2) or [""]
    yield sign(mark), SPACE, (first, TextRole.PLAIN)
    yield from (((f"  {line}", TextRole.PLAIN),) for line in more)
    if fix:
        yield from (((f"  {line}", TextRole.MUTED),) for line in wrap_text(printable("next: " + fix), width - 2))

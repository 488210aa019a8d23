"""The window that follows a running change while it waits for quorum approvals.

Such a change writes a request file, which other admins sign with a command. The window polls the change and that file,
shows who has signed, and lets the operator copy the command or sign here. Closing the window leaves the change running.
"""

from collections.abc import Callable
from functools import partial
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Static

from hsmctl.access.approval_signing import ApprovalSigner
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.approval_text import signature_lines
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, content, sign
from hsmctl.screens.widgets.window import Frame, ReadingWindow

_KEYS = ("s signs here", "y copies the command", "esc leaves it running")


class ApprovalWindow(ReadingWindow):
    """Shows who has signed, and closes when the change has ended."""

    AUTO_FOCUS = ""
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "leave it running", show=False),
        Binding("y", "copy", "copy the command for approvers", show=False),
        Binding("s", "sign", "sign here", show=False),
    ]

    def __init__(self, session: ContextSession, title: str, open_signing: Callable[[str], object]) -> None:
        """Follow the session's next change. `open_signing` opens the form that signs the file at a path."""
        super().__init__()
        self._session = session
        self._run_index = len(session.fleet.runs)
        self._open_signing = open_signing
        self._request: Command | None = None
        self._frame = Frame(capital(title), _KEYS)
        self._text = Static(content([_pending_line("Starting")]), markup=False)

    def compose(self) -> ComposeResult:
        """Lay out the text."""
        with self._frame:
            yield self._text

    def on_mount(self) -> None:
        """Poll the change and its request file twice a second."""
        self.set_interval(0.5, self._poll_change)

    def action_copy(self) -> None:
        """Copy the command that approvers run."""
        if self._request:
            copy_text(self.app, self._request)

    def action_sign(self) -> None:
        """Open the form that signs the request."""
        if self._request:
            self._open_signing(self._request.arguments[0])

    async def _poll_change(self) -> None:
        """Show the signatures or the change's last message, and close the window once the change has ended.

        The change is the first one that the session started after this window was created; until then nothing happens.
        Its `approval_request` is the command that approvers run, whose first argument is the path of the request file.
        """
        for run in self._session.fleet.runs[self._run_index :][:1]:
            self._request = run.approval_request
            if not run.running:
                self.dismiss(None)
            elif self._request:
                self._text.update(content(await self._request_lines(self._request)))
            elif run.messages:
                self._text.update(content([_pending_line(capital(run.messages[-1][1]))]))

    async def _request_lines(self, request: Command) -> list[Spans]:
        connection = self._session.connection
        try:
            bundle = await call(partial(connection.use(ApprovalSigner).read, request.arguments[0]))
        except HsmctlError as error:
            return [(SPACE, sign(Mark.UNREADABLE), (f" {error}", TextRole.PLAIN))]
        lines = list(signature_lines(bundle, connection.clock.now()))
        if len(bundle.signers) < bundle.needs:
            who = ", ".join(name for name in bundle.approvers if name not in bundle.signers) or "An approver"
            lines += [((" Can still sign    ", TextRole.MUTED), (who, TextRole.PLAIN)), ()]
            lines += [((" Each approver runs:", TextRole.MUTED),), (SPACE, (request, TextRole.ACCENT))]
        return lines


def _pending_line(what: str) -> Spans:
    return SPACE, sign(Mark.PENDING), (f" {what}", TextRole.PLAIN)

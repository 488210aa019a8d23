"""Sends commands to cloudhsm-cli on a client host, in whichever of its two modes works there.

`CliConsole` and `CliSession` send all their commands through a `CliChannel`. It prefers the interactive mode
(`CliDialog`), and falls back to one process for each command (`SingleCommands`) if that mode does not answer. The first
command never needs a login, so the mode is known before any password is sent. Some commands, such as those with MFA or
quorum tokens, work only in an interactive session.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Protocol

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.progress import waiting_on
from hsmctl.base.settings.entries import CliMode
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, answer_timeout
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_answers import CliAnswer, CliListener
from hsmctl.host.io.cli_modes import ModeChoice
from hsmctl.host.io.cli_prompt import PASSWORD, CliDialog, Reply, check_line
from hsmctl.host.io.cli_single import SingleCommands, login_test_line
from hsmctl.host.io.terminal import Terminal
from hsmctl.host.rules.cli_messages import find_known_messages
from hsmctl.host.rules.cli_session_commands import NoSession, login_line, needs_session, no_session
from hsmctl.host.rules.user import HsmInfo, Role
from hsmctl.token.login import Login

_HSM_INFO = "cluster hsm-info"
_HEAD_START_SECONDS = 10.0
"""How long the interactive mode may take for its first answer before a single command is timed for comparison."""
_MARGIN_SECONDS = 2.0
_CURSOR_QUERY = b"\x1b[6n"
"""Asks the terminal for the position of the cursor (ECMA-48, DSR). hsmctl's terminals answer no queries."""

_logger = logging.getLogger(__name__)


class CliProgram(Protocol):
    """cloudhsm-cli on one host, with one configuration."""

    @property
    def client(self) -> str:
        """Return the name of the host in the context."""
        ...

    @property
    def cluster_option(self) -> tuple[str, ...]:
        """Return the words that select the cluster; empty if the configuration has only one."""
        ...

    def start_interactive(self) -> Terminal:
        """Start the interactive mode in a terminal."""
        ...

    def start_single(self) -> Terminal:
        """Start the shell script `TERMINAL_LAUNCHER` in a terminal."""
        ...

    def run_single(self, stdin: bytes, deadline: float) -> CommandResult:
        """Run one command through the shell script `LAUNCHER`, which reads it from `stdin`."""
        ...


class CliChannel:
    """Runs commands with at most one user's login. It starts nothing before the first command.

    The host's mode decides how a command runs. While it is AUTO, the first command tries the interactive mode and then
    a single command, and records which worked. In the mode INTERACTIVE, `_dialog` is the open session; it is started
    when first needed and serves until `close`. In the mode SINGLE there is no `_dialog`, and `_single` keeps the
    logins, by cluster id, to repeat them for each command. `has_session` can still move such a channel to a session.

    It is not thread-safe.
    """

    def __init__(
        self, program: CliProgram, choice: ModeChoice, clock: Clock, listener: CliListener = read.ignore_exchange
    ) -> None:
        """Prepare the channel.

        Args:
            choice: The host's mode, shared with its other channels. `choice.mode` is AUTO until one of the two modes
                has worked, and `choice.learn` records which. `is_remembered` means that an earlier process
                fell back to single commands.
            listener: Gets everything that the program prints, without passwords.
        """
        self._program = program
        self._choice = choice
        self._clock = clock
        self._listener = listener
        self._single = SingleCommands(program.run_single, program.cluster_option, clock, program.client, listener)
        self._dialog: CliDialog | None = None
        self._is_closed = False
        self.skipped_lines: list[str] = []
        """Commands that were left out for lack of a session; the operator types them before the next that needs one."""
        self.connected_hsms: tuple[HsmInfo, ...] = ()
        """The HSMs that `hsms` has listed last."""

    @property
    def is_interactive(self) -> bool:
        """Return whether an interactive session is open."""
        return self._dialog is not None

    @property
    def refusal(self) -> Denied | None:
        """Return the error of a single command whose login was refused, although an earlier one was accepted."""
        return self._single.refusal

    def start(self) -> None:
        """Start the interactive mode if it is known to work, so that its failure is not blamed on a login."""
        if self._is_closed:  # by another thread, which has stopped waiting
            raise Unreachable(f"cloudhsm-cli on {self._program.client}", "its session was closed", "try again")
        if self._dialog is None and self._choice.mode is CliMode.INTERACTIVE:
            self._dialog = self._open_dialog(self._program.start_interactive())

    def ask(self, line: str, replies: Mapping[str, Reply] | None = None) -> CliAnswer:
        """Run a command and return its answer.

        Raises NoSession if the command needs the interactive mode and the host has none. Raises Unreachable if there is
        no answer, so that the command may or may not have run, and another HsmctlError if it failed.

        Args:
            replies: The replies to the command's questions, keyed by a part of the question's text.
        """
        check_line(line)
        if needs_session(line):
            self.require_session([line])
        with waiting_on(f"cloudhsm-cli on {self._program.client} ({read.command_name(line)})"):
            self.start()
            if replies and not self.has_session():
                return self._set_password(line, replies[PASSWORD])
            if self._dialog:
                return self._dialog.ask(line, replies)
            if self._choice.mode is CliMode.AUTO:
                return self._try_both_modes(line)
            return self._single.ask(line, self._deadline())

    def hsms(self) -> tuple[HsmInfo, ...]:
        """Return the HSMs that the program is connected to. A single command asks without logging in."""
        if self._dialog is None and self._single.logins:
            connected = read.hsms(self._single.ask_without_login(_HSM_INFO, self._deadline()))
        else:
            connected = read.hsms(self.ask(_HSM_INFO))
        self.connected_hsms = connected
        return connected

    def log_in(self, login: Login, role: Role, cluster_id: str = "") -> None:
        """Log in with a password. A command without a login must come first, to settle the mode.

        Single commands have no session, so there the password is only tested, and kept for the later commands.

        Args:
            cluster_id: A second cluster to log in to, as replication needs; empty for the channel's own.
        """
        with waiting_on(f"cloudhsm-cli on {self._program.client} (login)"):
            self.start()
            if self._dialog:
                self._dialog.ask(login_line(login.user, role, cluster_id), {PASSWORD: login.password})
            else:
                hsms = (self.connected_hsms or self.hsms()) if role is Role.ADMIN else ()
                self._single.log_in(login, role, cluster_id, self._deadline(), login_test_line(role, hsms))

    def has_session(self) -> bool:
        """Try to open an interactive session with the current logins, and return whether that worked.

        If the host is known to have the interactive mode, the session is just started. If the mode is unknown, it is
        tested with a command that needs no login. So is a failure that an earlier process has recorded, because one
        failed start must not block changes. A failure in this process, or a setting that demands single commands, is
        final.
        """
        self.start()
        is_mode_untested = self._choice.mode is CliMode.AUTO or self._choice.is_remembered
        if self._dialog is None and is_mode_untested:
            self._try_both_modes(_HSM_INFO)
        self.start()
        # Repeat in the new session the logins that were made for single commands.
        while self._dialog and self._single.logins:
            cluster_id = next(iter(self._single.logins))
            login, role = self._single.logins.pop(cluster_id)
            self.log_in(login, role, cluster_id)
        return self._dialog is not None

    def require_session(self, lines: Sequence[str]) -> None:
        """Open an interactive session as `has_session` does, for the commands in `lines`.

        Raises NoSession if there is none. Its hint lists what the operator can type by hand instead: the logins, then
        `skipped_lines`, where `CliSession` has noted commands such as the one that creates a quorum token, then
        `lines`.
        """
        if not self.has_session():
            raise self._no_session(lines)

    def _set_password(self, line: str, password: Reply) -> CliAnswer:
        """Run a single command that asks for a new password; raise NoSession if it cannot ask."""
        try:
            terminal = self._program.start_single()
        except UsageError as error:  # the host has no terminals
            raise self._no_session([line]) from error
        with closing(terminal):
            answer = self._single.set_password(line, password, self._open_dialog(terminal))
        if answer is None:
            raise self._no_session([line])
        return answer

    def _no_session(self, lines: Sequence[str]) -> NoSession:
        logins = [login_line(login.user, role, cluster) for cluster, (login, role) in self._single.logins.items()]
        typed_lines = [*logins, *self.skipped_lines, *lines]
        program = self._program
        return no_session(
            program.client, program.cluster_option, typed_lines, is_setting=self._choice.is_single_by_setting
        )

    def close(self) -> None:
        """End the session, and with it the tokens that were created in it. It can be called again."""
        self._is_closed = True
        if self._dialog:
            self._dialog.close()

    def _try_both_modes(self, line: str) -> CliAnswer:
        """Run a command without login interactively, or else as a single command, and record which worked.

        There is no fallback if the mode is not the cause of the failure: for a missing program (Conflict), a refusal
        (Denied), a message that is in the catalogue of cloudhsm-cli's errors, or when the time is up. If the single
        command fails too, its error is raised and the mode stays unknown.
        """
        deadline = self._deadline()
        comparison = _SingleRun(lambda: self._single.ask_without_login(line, deadline))
        try:
            answer = self._ask_new_dialog(line, comparison)
        except Conflict, Denied:
            raise
        except HsmctlError as error:
            if find_known_messages(str(error)) or self._clock.monotonic() >= deadline:  # the mode is not the cause
                raise
            answer = comparison.answer()
            _logger.info("using single commands of cloudhsm-cli on %s, after: %s", self._program.client, error)
            self._choice.learn(CliMode.SINGLE)
            return answer
        self._choice.learn(CliMode.INTERACTIVE)
        return answer

    def _ask_new_dialog(self, line: str, comparison: _SingleRun) -> CliAnswer:
        """Start the interactive mode, and keep it if it answers about as fast as a single command."""
        terminal = _ComparedTerminal(self._program.start_interactive(), comparison, self._clock)
        dialog = self._open_dialog(terminal)
        try:
            answer = dialog.ask(line)
        except BaseException:
            dialog.close()
            raise
        terminal.has_answered = True
        self._dialog = dialog
        return answer

    def _open_dialog(self, terminal: Terminal) -> CliDialog:
        try:
            seconds = answer_timeout(LONG_SILENCE_SECONDS)
            return CliDialog(terminal, self._clock, seconds, self._program.client, self._listener)
        except BaseException:
            terminal.close()
            raise

    def _deadline(self) -> float:
        return self._clock.monotonic() + answer_timeout(LONG_SILENCE_SECONDS)


class _SingleRun:
    """A single command that runs at most once: to time the host, and as the fallback answer."""

    def __init__(self, ask: Callable[[], CliAnswer]) -> None:
        self._ask = ask
        self._outcome: CliAnswer | HsmctlError | None = None

    def outcome(self) -> CliAnswer | HsmctlError:
        """Return the answer or the error."""
        if self._outcome is None:
            try:
                self._outcome = self._ask()
            except HsmctlError as error:
                self._outcome = error
        return self._outcome

    def answer(self) -> CliAnswer:
        """Return the answer, or raise the error."""
        outcome = self.outcome()
        if isinstance(outcome, HsmctlError):
            raise outcome
        return outcome


class _ComparedTerminal:
    """A terminal that tells a slow interactive mode from a hung one, without a fixed time limit.

    If there is no answer within the head start, or the program queries the cursor position, the same command is run as
    a single command. That shows how long this host needs. The interactive mode, which began earlier, then gets that
    time once more.
    """

    def __init__(self, terminal: Terminal, comparison: _SingleRun, clock: Clock) -> None:
        self.send = terminal.send
        self.close = terminal.close
        self.has_answered = False
        self._terminal = terminal
        self._comparison = comparison
        self._clock = clock
        self._is_compared = False
        self._due = self._clock.monotonic() + _HEAD_START_SECONDS

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program has ended."""
        if self.has_answered:
            return self._terminal.receive(deadline)
        if self._is_compared:
            return self._terminal.receive(min(deadline, self._due))
        try:
            part = self._terminal.receive(min(deadline, self._due))
        except Unreachable:
            if self._clock.monotonic() >= deadline:
                raise
            self._compare()
            return self.receive(deadline)
        if _CURSOR_QUERY in part:
            # The query gets no reply, so end the head start now; the next silence starts the comparison.
            self._due = self._clock.monotonic()
        return part

    def _compare(self) -> None:
        began = self._clock.monotonic()
        self._comparison.outcome()
        ended = self._clock.monotonic()
        self._due = ended + (ended - began) + _MARGIN_SECONDS
        self._is_compared = True

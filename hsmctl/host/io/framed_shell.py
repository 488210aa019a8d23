"""Runs commands on a remote host through a plain `sh`, framing their output with random markers.

`SshHost` and `ExecHost` both use this. A login can print greetings, have a shell that is not POSIX, or run a forced
command, and `exec` commands such as kubectl differ in how they pass on arguments, exit statuses and standard error. So
the host is asked only for `sh`, and commands go through its standard input. What the host prints outside the markers is
skipped, or is quoted in the error if no marker comes.
"""

import re
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Protocol

from hsmctl.base import time_limit
from hsmctl.base.bytestream import ByteStream
from hsmctl.base.child_process import LARGEST_OUTPUT
from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.base.progress import waiting_on
from hsmctl.base.shell_lines import posix_line
from hsmctl.base.text_format import printable, shorten
from hsmctl.base.time_limit import deadline_for_answer
from hsmctl.host.client_host import ENDS_ON_HANG_UP, CommandResult
from hsmctl.host.io.session_pulse import session_lost
from hsmctl.host.io.terminal import COLUMNS, KIND, ROWS, timed_out
from hsmctl.host.rules.skipped_hosts import ConnectionLost, NoShell

PYTHON = ("python3", "-I", "-S", "-c")
_IN_TERMINAL = """import os, select, sys
child, terminal = os.forkpty()
if not child:
    os.execvp("sh", ["sh", "-c", sys.argv[1]])
try:
    while True:
        for source in select.select([0, terminal], [], [])[0]:
            data = os.read(source, 65536)
            if not data:
                sys.exit()
            while data:
                data = data[os.write(1 if source else terminal, data):]
except OSError:
    pass
"""
"""Runs a shell command in a terminal, which hangs up when standard input ends."""
_LIST_PROGRAMS = (
    "$(python3 -I -S -c '' </dev/null >/dev/null 2>&1 && echo python3; command -v script >/dev/null && echo script)"
)
"""Shell code that prints which of `python3` and `script` work. Python is really started, because a python3 on the
PATH can be a pyenv shim with no Python behind it."""
_TEST_TERMINAL = "$([ -t 0 ] && echo terminal)"
_WAIT_OR_END = (
    "program=$!; exec 2>/dev/null; { read -r line <&4; kill $program; } >/dev/null 3>&- &"
    ' wait $program; echo " $?"; kill -9 $!; wait'
)
"""Shell code that prints the exit status of a background command, and ends the command if descriptor 4 ends first."""
_WINDOWS = re.compile(r"is not recognized as|CommandNotFoundException|Microsoft Windows|Windows PowerShell")
"""What cmd.exe and PowerShell print instead of starting sh."""
_KEPT_ERROR_BYTES = 64 * 1024
_QUOTED_CHARACTERS = 400
_LINE_CHARACTERS = 1000
"""The length of the pieces of a long input line; a terminal truncates lines after 4,095 characters."""


class LateShell(NoShell):
    """No shell answered before the deadline. The hint advises a longer --timeout."""


class RemoteStreams(ByteStream, Protocol):
    """The standard input, output and error of a program that runs on a remote host."""

    @property
    def running(self) -> bool:
        """Whether the program is still running."""
        ...

    def take_errors(self) -> bytes:
        """Return what has arrived on standard error since the last call."""
        ...


class FramedSession:
    """The streams of a remote program, with a buffer so that output can be read up to a marker."""

    def __init__(self, session: RemoteStreams, open_sessions: set[FramedSession]) -> None:
        """Wrap the streams, and stay a member of `open_sessions` until closed."""
        self.send = session.send
        self._open_sessions = open_sessions
        self._session = session
        self._unread = b""
        self._errors = b""
        self._end_marker = b""
        self._host = ""
        open_sessions.add(self)

    def expect_end(self, marker: str, host: str) -> None:
        """From now on, output that ends without this marker is a lost session to that host."""
        self._end_marker = marker.encode()
        self._host = host

    def close(self) -> None:
        """End the session. It can be called again."""
        self._end_marker = b""
        self._open_sessions.discard(self)
        self._session.close()

    @property
    def running(self) -> bool:
        """Whether the program is still running."""
        return self._session.running

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the output, None at the deadline."""
        data = self._receive(deadline)
        marker = self._end_marker
        if not marker or data is None:
            return data
        if not data:
            self.close()
            raise session_lost(self._host, self.complaint())
        if data.endswith(marker):
            self._end_marker = b""
        return data.removesuffix(marker)

    def _receive(self, deadline: float) -> bytes | None:
        if not self._unread:
            try:
                return self._session.receive(deadline)
            except ConnectionLost:
                self.close()
                raise
        data = self._unread
        self._unread = b""
        return data

    def read_until(self, end: str, deadline: float) -> bytes | None:
        """Return the output before the text `end`. If that never comes, return None and keep the output unread."""
        printed = bytearray()
        searched = 0
        while (index := printed.find(end.encode(), searched)) < 0:
            searched = max(0, len(printed) - len(end))
            chunk = self.receive(deadline)
            if not chunk or len(printed) > LARGEST_OUTPUT:
                self._unread = bytes(printed)
                return None
            printed += chunk
        self._unread = bytes(printed[index + len(end) :])
        return bytes(printed[:index])

    def skip_errors(self) -> None:
        """Forget what is on standard error so far."""
        self._session.take_errors()
        self._errors = b""

    def complaint(self) -> str:
        """Return the last line that has arrived on standard error."""
        return printable(next(reversed(self._error_lines()), ""))

    def output_summary(self) -> str:
        """Return the unread output and standard error as one short line, for an error message."""
        text = " ".join([self._unread[-_KEPT_ERROR_BYTES:].decode(errors="backslashreplace"), *self._error_lines()])
        return shorten(printable(" ".join(text.split())), _QUOTED_CHARACTERS)

    def _error_lines(self) -> list[str]:
        """The last lines on standard error, without kubectl's remark about the exit status."""
        self._errors = (self._errors + self._session.take_errors())[-_KEPT_ERROR_BYTES:]
        lines = self._errors.decode(errors="backslashreplace").strip().splitlines()
        return [line for line in lines if "terminated with exit code" not in line]


class FramedShells:
    """A thread-safe pool of shells on one host, with one shell for each concurrently running program."""

    def __init__(
        self,
        host: str,
        start_shell: Callable[[float], RemoteStreams],
        no_shell_fix: str,
        terminal_fix: str,
        *,
        runs_in_terminal: bool = False,
        has_python: bool = False,
    ) -> None:
        """Prepare the pool without starting a shell.

        Args:
            start_shell: Starts `sh` on the host before a deadline.
            runs_in_terminal: Allow `run` in such a shell. `open_process` is always refused there.
            has_python: That python3 works is known, so no shell spends the time to try it.
        """
        self._host = host
        self._start_shell = start_shell
        self._no_shell_fix = no_shell_fix
        self._terminal_fix = terminal_fix
        self._runs_in_terminal = runs_in_terminal
        self._marker = f"hsmctl-{secrets.token_hex(8)}"
        self._list_programs = "python3" if has_python else _LIST_PROGRAMS
        self._programs: list[str] = []
        self._started: set[FramedSession] = set()
        self._idle: list[FramedSession] = []

    def has(self, program: str, deadline: float) -> bool:
        """Return whether the host has `python3` or `script`, starting the first shell if necessary."""
        if not self._programs:
            self._idle.append(self._acquire_shell(deadline))
        return program in self._programs

    def makes_terminals(self, deadline: float) -> bool:
        """Return whether `open_terminal` works: the host has python3 or `script`, and its shell no terminal."""
        has_program = self.has("python3", deadline) or self.has("script", deadline)
        return has_program and "terminal" not in self._programs

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command. printf is built into the shell, so the input is in no command line."""
        text = _split_quoted_text(_escape_for_printf(stdin))
        # The command's output goes to descriptor 3; its errors and exit status are captured by the $(...) below.
        piped = f"printf '{text}' 2>/dev/null | " + posix_line(t"{command} 2>&1 >&3 3>&-")
        captured = f'{{ errors=$({piped}; echo " $?"); }} 3>&1'
        if ENDS_ON_HANG_UP in command:
            # Descriptor 4 is opened outside: in bash 5.2, a $(...) that copies the shell's input dies.
            captured = f"{{ errors=$({piped} 4<&- & {_WAIT_OR_END}); }} 3>&1 4<&0"
        shell = self._acquire_shell(deadline)
        # The shell prints the marker, standard output, the marker, standard error with the status, and the marker.
        mark = f"echo {self._marker}"
        shell.send(f'{mark}; {captured}; {mark}; printf %s "$errors"; {mark}\n'.encode(), deadline)
        self.read_until(shell, f"{self._marker}\n", command[0], deadline)
        stdout = self.read_until(shell, f"{self._marker}\n", command[0], deadline)
        stderr, _, status = self.read_until(shell, f"{self._marker}\n", command[0], deadline).rpartition(b" ")
        self._idle.append(shell)
        exit_status = int(status) if status.isdigit() else -1
        return CommandResult(exit_status, stdout, stderr)

    def open_process(self, command: Sequence[str], deadline: float, *, marks_end: bool = False) -> FramedSession:
        """Give a shell over to a program, and return the streams, which now belong to that program.

        Args:
            marks_end: Whether the shell may be a session of its own, whose loss looks like the end of the program.
        """
        shell = self._acquire_shell(deadline)
        deadline = deadline_for_answer(deadline)
        if "terminal" in self._programs:
            self._idle.append(shell)
            raise self._terminal_error()
        # A shell reads ahead, so the program's input is sent only after the marker.
        run = t"{command}; printf %s {self._marker}; exit" if marks_end else t"exec {command}"
        shell.send(posix_line(t"{{ echo {self._marker}; " + run + t"; }}\n").encode(), deadline)
        self.read_until(shell, f"{self._marker}\n", command[0], deadline)
        if marks_end:
            shell.expect_end(self._marker, self._host)
        return shell

    def open_terminal(self, command: Sequence[str], deadline: float) -> FramedTerminal:
        """Start a program in a pseudo-terminal that python3 or `script` creates on the host.

        Raises UsageError if the host has neither.
        """
        line = posix_line(t"export TERM={KIND}; stty -echo cols {COLUMNS} rows {ROWS} && exec {command}")
        if self.has("python3", deadline):
            return FramedTerminal(self.open_process((*PYTHON, _IN_TERMINAL, line), deadline))
        if self.has("script", deadline):
            in_script = ("env", "SHELL=sh", "script", "-qfc", line, "/dev/null")
            return FramedTerminal(self.open_process(in_script, deadline, marks_end=True))
        why = "cloudhsm-cli asks for passwords only in a terminal, and the host has neither python3 nor script"
        raise UsageError(f"no terminal on {self._host}", why, "install python3 or util-linux there")

    def open_in_terminal(
        self, start: Callable[[str], RemoteStreams], command: Sequence[str], deadline: float
    ) -> FramedTerminal:
        """Start a program in a terminal that sshd allocates.

        A terminal accepts no long input, so the script is part of the command line, quoted so that csh and fish read it
        too.

        Args:
            start: Has the login shell run a command line in such a terminal.
        """
        script = posix_line(t"stty -echo && printf %s {self._marker} && exec {command}")
        line = f"""sh -c 'eval "$(printf "$1")"' sh '{_escape_for_printf(script.encode())}'"""
        session = FramedSession(start(line), self._started)
        self._skip_greeting(session, self._marker, deadline)
        return FramedTerminal(session)

    def read_until(self, shell: FramedSession, end: str, program: str, deadline: float) -> bytes:
        """The output of a program before `end`.

        Raises:
            Unreachable: it did not come; the shell is ended.
        """
        with waiting_on(f"an answer from {self._host}"):
            printed = shell.read_until(end, deadline)
        if printed is not None:
            return printed
        is_late = time.monotonic() >= deadline
        shell.close()
        what = f"no answer from {program} on {self._host}"
        fix = f"the command may have run; check the load of {self._host} and the connection to it"
        if is_late:
            raise time_limit.timed_out(what, fix=fix)
        raise ConnectionLost(what, shell.complaint() or "it ended or printed too much without a result", fix)

    def close(self) -> None:
        """End all shells and their programs."""
        with ExitStack() as stack:
            for shell in tuple(self._started):
                stack.callback(shell.close)

    def _take_idle(self) -> FramedSession | None:
        with suppress(IndexError):  # another thread may take the last one at any time
            return self._idle.pop()
        return None

    def _acquire_shell(self, deadline: float) -> FramedSession:
        """Return an idle shell, or start a new one."""
        while (shell := self._take_idle()) is not None:
            if shell.running:
                return shell
            shell.close()
        deadline = deadline_for_answer(deadline)
        shell = FramedSession(self._start_shell(deadline), self._started)
        # bash inherits options such as xtrace, which prints the input. The quotes tell an echo from the answer.
        shell.send(f"set +evx; echo {self._marker}'' sh {self._list_programs} {_TEST_TERMINAL}\n".encode(), deadline)
        self._skip_greeting(shell, f"{self._marker} ", deadline)
        self._programs = self.read_until(shell, "\n", "sh", deadline).decode(errors="replace").split()
        if "terminal" not in self._programs:
            return shell
        if not self._runs_in_terminal:
            shell.close()
            raise self._terminal_error()
        # Behind cat, a shell prints no prompts and edits no lines.
        shell.send(f"stty -echo -opost && echo {self._marker}'' && cat | sh; exit\n".encode(), deadline)
        self._skip_greeting(shell, f"{self._marker}\n", deadline)
        return shell

    def _terminal_error(self) -> UsageError:
        why = "a terminal echoes passwords, and may be recorded"
        return UsageError(f"client {self._host} allocates a terminal for every command", why, self._terminal_fix)

    def _skip_greeting(self, session: FramedSession, marker: str, deadline: float) -> None:
        """Skip what the host prints before the marker.

        Raises:
            Unreachable: there was no marker; the error quotes the host.
        """
        if session.read_until(marker, deadline) is not None:
            session.skip_errors()
            return
        outcome = "the session ended"
        fix = self._no_shell_fix
        error_class = NoShell
        if time.monotonic() >= deadline:
            error_class = LateShell
            outcome = "timed out"
            fix += f"; or {time_limit.more_time()}"
        session.close()
        quotation = session.output_summary()
        if _WINDOWS.search(quotation):
            why = f'hsmctl needs a POSIX shell, and Windows answered "{quotation}"'
            fix = "use a Linux host for cloudhsm-cli; net explain needs only the source of this client"
            raise Unreachable(f"{self._host} is a Windows host", why, fix)
        why = f'{outcome} after "{quotation}"' if quotation else f"{outcome} without any output"
        raise error_class(f"no shell on {self._host}", why, fix)


class FramedTerminal:
    """A terminal on the host."""

    def __init__(self, session: FramedSession) -> None:
        self._session = session

    def send(self, data: bytes) -> None:
        """Send input."""
        self._session.send(data, deadline_for_answer())

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program has ended."""
        chunk = self._session.receive(deadline)
        if chunk is None:
            raise timed_out()
        return chunk

    def close(self) -> None:
        """Hang up."""
        self._session.close()


def _escape_for_printf(data: bytes) -> str:
    """Escape data as a printf format, which no shell alters between single quotes."""
    return re.sub(rb"[^\w ./+=:,]", lambda byte: b"\\%03o" % byte[0][0], data).decode()


def _split_quoted_text(text: str) -> str:
    """Split the inside of a single-quoted string over continuation lines, which the shell joins again."""
    lines = (text[start : start + _LINE_CHARACTERS] for start in range(0, len(text), _LINE_CHARACTERS))
    return "'\\\n'".join(lines)

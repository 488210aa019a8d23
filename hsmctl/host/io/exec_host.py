"""A client host that is reached through a configured command, such as `kubectl exec -i POD --`.

The command, from the client's setting `exec`, must connect its standard input and output to a program on the host. Some
such commands record their arguments, so the only argument added is `sh`, and `framed_shell.py` sends everything else
through that shell's input. `ExecHost` implements `ClientHost`, as `SshHost` does for SSH.

The command is run once, and `multiplexed_session.py` opens all shells and connections inside that session. Only on a
host without python3 does each shell need a session of its own.
"""

import os
import re
import selectors
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import IO

from hsmctl.base.command import ShellCommand
from hsmctl.base.errors import UsageError
from hsmctl.base.time_limit import deadline_for_answer, timed_out
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.framed_shell import FramedSession, FramedShells, FramedTerminal, RemoteStreams
from hsmctl.host.io.multiplexed_session import MultiplexedSession, RelayedStream, start_multiplexer
from hsmctl.host.io.orphan_guard import OrphanGuard
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer

_CHUNK = 64 * 1024
_END_SECONDS = 1.0
_SHELLS = ("sh", "bash", "dash", "ash")


class ExecHost:
    """A client host behind an `exec` command.

    Deadlines are values of `time.monotonic`. A command line "must be constant", without secrets or other data, because
    other users of the host can see it.
    """

    round_trip = 0.0
    """The seconds of a round trip to the host, which only SSH measures."""

    def __init__(self, name: str, command: Sequence[str], deadline: float) -> None:
        """Start the session.

        Raises:
            Unreachable: the command gives no shell.
            UsageError: it cannot be started, or its shell is in a terminal.
        """
        self.name = name
        self._command = tuple(command)
        if PurePosixPath(command[-1]).name not in _SHELLS:
            self._command += ("sh",)
        no_shell_fix = "this must print ok: " + ShellCommand(t"echo echo ok | {self._command}")
        terminal_fix = "use -i without -t"
        self._sessions = FramedShells(name, self._start_session, no_shell_fix, terminal_fix)
        self._shells = self._sessions
        self._restarting = threading.Lock()
        self._closed = threading.Event()
        self._multiplexed = self._start_multiplexer(deadline)
        if self._multiplexed:
            self._shells = FramedShells(name, self._start_shell, no_shell_fix, terminal_fix, has_python=True)

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        return self._shells.run(command, stdin, deadline)

    def open_stream(self, address: str, port: int, deadline: float) -> RelayedStream | ConnectionFailure:
        """Open a TCP connection from the host. If it cannot be opened, return the reason."""
        seconds = deadline - time.monotonic()
        if multiplexed := self._running_multiplexer(deadline + seconds):
            return multiplexed.open_stream(address, port, seconds)
        return ConnectionFailure(ProbeAnswer.PROHIBITED, "the host has no python3; use --method command")

    def open_terminal(self, command: Sequence[str], deadline: float) -> FramedTerminal:
        """Start a program in a terminal on the host. Its command line must be constant.

        Raises:
            Unreachable: the command gives no shell.
            UsageError: the host has no program that makes a terminal.
        """
        return self._shells.open_terminal(command, deadline)

    def open_process(self, command: Sequence[str], deadline: float) -> FramedSession:
        """Start a program on the host. Its command line must be constant.

        Raises:
            Unreachable: the command gives no shell.
        """
        return self._shells.open_process(command, deadline, marks_end=not self._multiplexed)

    def close(self) -> None:
        """End all shells and their programs."""
        self._closed.set()
        if self._multiplexed:
            self._multiplexed.close()
        self._sessions.close()

    def _start_shell(self, deadline: float) -> RemoteStreams:
        if multiplexed := self._running_multiplexer(deadline):
            return multiplexed.open_shell()
        return self._start_session(deadline)

    def _running_multiplexer(self, deadline: float) -> MultiplexedSession | None:
        """Return the session, or a new one if it has ended; None if the host cannot run the multiplexer."""
        if not self._restarting.acquire(timeout=max(0.0, deadline_for_answer(deadline) - time.monotonic())):
            raise timed_out(f"no answer from {self.name}", fix="check the connection to it")
        try:
            if self._multiplexed and not self._multiplexed.running and not self._closed.is_set():
                self._multiplexed.close()
                self._multiplexed = self._start_multiplexer(deadline)
                if self._closed.is_set():  # by another thread, meanwhile
                    self.close()
            return self._multiplexed
        finally:
            self._restarting.release()

    def _start_multiplexer(self, deadline: float) -> MultiplexedSession | None:
        # ssh and `sh -c` take a whole command line as one word.
        shell = re.split(r"[\s;&|]", self._command[-1].rstrip())[-1]
        return start_multiplexer(self.name, self._sessions, shell, deadline)

    def _start_session(self, _deadline: float) -> ExecProcess:
        try:
            return ExecProcess(self._command)
        except OSError as error:
            what = f"cannot run {self._command[0]} for client {self.name}"
            fix = "install it, or correct exec in the context"
            raise UsageError(what, error.strerror or str(error), fix) from error


class ExecProcess:
    """One run of the `exec` command, with non-blocking access to its standard streams.

    One thread can send while another receives.
    """

    def __init__(self, command: Sequence[str]) -> None:
        pipe = subprocess.PIPE
        # In a session of its own the command gets no Ctrl-C, and cannot ask at hsmctl's terminal.
        self._child = subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True)  # noqa: S603 - from the configuration
        self._guard = OrphanGuard(self._child.pid)
        """Holds until the host answers. From then on, the end of the input ends the session."""
        self._stdin, self._stdout, self._stderr = filter(
            None, (self._child.stdin, self._child.stdout, self._child.stderr)
        )
        for stream in (self._stdin, self._stdout, self._stderr):
            os.set_blocking(stream.fileno(), False)
        self._unsent = memoryview(b"")
        self._reading = threading.Lock()
        self._using_pipes = threading.Lock()
        """Held for each read, write and close, so that no thread uses a descriptor that has got another meaning."""
        self._received = bytearray()
        self._error_output = b""
        self._open_outputs = [self._stdout, self._stderr]

    @property
    def running(self) -> bool:
        """Whether the command has not ended."""
        return self._child.poll() is None

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data. Unless another thread reads, the output is read meanwhile, or both sides could block."""
        self._unsent = memoryview(data)
        while self._unsent:
            reads = self._reading.acquire(blocking=False)
            try:
                if not self._exchange(deadline, reads=reads, writes=True):
                    return
            finally:
                if reads:
                    self._reading.release()

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the output, None at the deadline."""
        with self._reading:
            while not self._received and self._exchange(deadline, reads=True, writes=False):
                pass
            if not self._received and self._stdout in self._open_outputs:
                return None
            data = bytes(self._received)
            self._received = bytearray()
            return data

    def take_errors(self) -> bytes:
        """Return what has arrived on standard error since the last call."""
        errors = self._error_output
        self._error_output = b""
        with self._using_pipes, suppress(ValueError):  # closed
            errors += self._stderr.read(_CHUNK) or b""
        return errors

    def close(self) -> None:
        """Close the input, which ends the program on the host, and kill the command if it does not exit."""
        with self._using_pipes:
            if self._stdin.closed:
                return
            self._open_outputs = []
            self._stdin.close()
            self._stdout.close()
        try:
            self._child.wait(_END_SECONDS)
        except subprocess.TimeoutExpired:
            with suppress(OSError):
                os.killpg(self._child.pid, signal.SIGKILL)
            with suppress(subprocess.TimeoutExpired):  # it may belong to another user, as sudo does
                self._child.wait(_END_SECONDS)
        self._guard.release()
        self._error_output = self.take_errors()
        with self._using_pipes:
            self._stderr.close()

    def _exchange(self, deadline: float, *, reads: bool, writes: bool) -> bool:
        """Wait for the pipes, then write and read what is ready. Return False at the deadline or at EOF."""
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0 or self._stdout not in self._open_outputs:
            return False
        try:
            with selectors.PollSelector() as streams:
                for stream in self._open_outputs if reads else ():
                    streams.register(stream, selectors.EVENT_READ, stream)
                if writes:
                    streams.register(self._stdin, selectors.EVENT_WRITE, self._stdin)
                ready_streams = streams.select(seconds_left)
            with self._using_pipes:
                for ready, _ in ready_streams:
                    if ready.data is self._stdin:
                        written = self._stdin.write(self._unsent[:_CHUNK]) or 0
                        self._unsent = self._unsent[written:]
                    else:
                        self._read_from(ready.data)
        except BrokenPipeError:
            self._unsent = memoryview(b"")
        except ValueError:  # another thread has closed the host
            self._open_outputs = []
        return True

    def _read_from(self, stream: IO[bytes]) -> None:
        """Read what has arrived on standard output or standard error. Of the latter only the end is kept."""
        chunk = stream.read(_CHUNK)
        if not chunk:
            self._open_outputs.remove(stream)
        elif stream is self._stdout:
            self._guard.release()
            self._received += chunk
        else:
            self._error_output = (self._error_output + chunk)[-_CHUNK:]

"""A client host that is reached through a configured command, such as `kubectl exec -i POD --`.

The command, from the client's setting `exec`, must connect its standard input and output to a program on the host. Some
such commands record their arguments, so the only argument added is `sh`, and `framed_shell.py` sends everything else
through that shell's input. `ExecHost` implements `ClientHost`, as `SshHost` does for SSH.
"""

from __future__ import annotations

import os
import selectors
import shlex
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import IO

from hsmctl.base.command import ShellCommand
from hsmctl.base.errors import UsageError
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.framed_shell import PYTHON, RELAY, FramedSession, FramedShells, FramedTerminal
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer, failure_from_message

_CHUNK = 64 * 1024
_END_SECONDS = 1.0
_SHELLS = ("sh", "bash", "dash", "ash")
_CONNECT = f"""import os, select, socket, sys, time{RELAY}
address, began = (sys.argv[1], int(sys.argv[2])), time.monotonic()
try:
    far = socket.create_connection(address, float(sys.argv[3]))
except OSError as error:
    sys.exit(print("closed", error.strerror or "Connection timed out"))
print("open", time.monotonic() - began, flush=True)
far.settimeout(None)
relay(far.fileno())
"""
"""A Python script that opens a TCP connection, prints the time taken, and relays it over stdin and stdout."""


class ExecHost:
    """A client host behind an `exec` command, which is started once for each shell that is needed.

    Deadlines are values of `time.monotonic`. A command line "must be constant", without secrets or other data, because
    other users of the host can see it.
    """

    round_trip = 0.0
    """The seconds of a round trip to the host, which only SSH measures."""

    def __init__(self, name: str, command: Sequence[str], deadline: float) -> None:
        """Start the first shell.

        Raises:
            Unreachable: the command gives no shell.
            UsageError: it cannot be started, or its shell is in a terminal.
        """
        self.name = name
        self._command = tuple(command)
        if PurePosixPath(command[-1]).name not in _SHELLS:
            self._command += ("sh",)
        no_shell_fix = "this must print ok: " + ShellCommand(f"echo echo ok | {shlex.join(self._command)}")
        self._shells = FramedShells(name, self._start_shell, no_shell_fix, terminal_fix="use -i without -t")
        self._has_python = self._shells.has("python3", deadline)

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        return self._shells.run(command, stdin, deadline)

    def open_stream(self, address: str, port: int, deadline: float) -> RelayedStream | ConnectionFailure:
        """Open a TCP connection from the host. If it cannot be opened, return the reason."""
        if not self._has_python:
            return ConnectionFailure(ProbeAnswer.PROHIBITED, "the host has no python3; use --method command")
        seconds = max(0.001, deadline - time.monotonic())
        deadline += seconds  # starting the shell must not count as the time of the connection
        relay = self.open_process((*PYTHON, _CONNECT, address, str(port), str(seconds)), deadline)
        first_line = self._shells.read_until(relay, "\n", "python3", deadline)
        state, _, detail = first_line.decode(errors="replace").partition(" ")
        if state != "open":
            relay.close()
            return failure_from_message(detail)
        return RelayedStream(relay, float(detail))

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
        return self._shells.open_process(command, deadline)

    def close(self) -> None:
        """End all shells and their programs."""
        self._shells.close()

    def _start_shell(self, _deadline: float) -> ExecProcess:
        try:
            return ExecProcess(self._command)
        except OSError as error:
            what = f"cannot run {self._command[0]} for client {self.name}"
            fix = "install it, or correct exec in the context"
            raise UsageError(what, error.strerror or str(error), fix) from error


class RelayedStream:
    """A TCP connection from the host, relayed by a Python script that runs there."""

    def __init__(self, relay: FramedSession, connect_seconds: float) -> None:
        self.connect_seconds = connect_seconds
        """How long it took to open, measured on the host."""
        self._relay = relay

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data."""
        self._relay.send(data, deadline)

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the connection, None at the deadline."""
        return self._relay.receive(deadline)

    def close(self) -> None:
        """Close the connection."""
        self._relay.close()


class ExecProcess:
    """One run of the `exec` command, with non-blocking access to its standard streams."""

    def __init__(self, command: Sequence[str]) -> None:
        pipe = subprocess.PIPE
        # In a session of its own the command gets no Ctrl-C, and cannot ask at hsmctl's terminal.
        self._child = subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True)  # noqa: S603 - from the configuration
        self._stdin, self._stdout, self._stderr = filter(
            None, (self._child.stdin, self._child.stdout, self._child.stderr)
        )
        for stream in (self._stdin, self._stdout, self._stderr):
            os.set_blocking(stream.fileno(), False)
        self._unsent = memoryview(b"")
        self._received = bytearray()
        self._error_output = b""
        self._open_outputs = [self._stdout, self._stderr]

    @property
    def running(self) -> bool:
        """Whether the command has not ended."""
        return self._child.poll() is None

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data."""
        self._unsent = memoryview(data)
        while self._unsent and self._exchange(deadline):
            pass

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the output, None at the deadline."""
        while not self._received and self._stdout in self._open_outputs and self._exchange(deadline):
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
        with suppress(ValueError):  # closed
            errors += self._stderr.read(_CHUNK) or b""
        return errors

    def close(self) -> None:
        """Close the input, which ends the program on the host, and kill the command if it does not exit."""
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
        self._error_output = self.take_errors()
        self._stderr.close()

    def _exchange(self, deadline: float) -> bool:
        """Wait for the pipes, then write and read what is ready. Return False at the deadline or at EOF."""
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0 or self._stdout not in self._open_outputs:
            return False
        try:
            with selectors.PollSelector() as streams:
                for stream in self._open_outputs:
                    streams.register(stream, selectors.EVENT_READ, stream)
                if self._unsent:
                    streams.register(self._stdin, selectors.EVENT_WRITE, self._stdin)
                for ready, _ in streams.select(seconds_left):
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
            self._received += chunk
        else:
            self._error_output = (self._error_output + chunk)[-_CHUNK:]

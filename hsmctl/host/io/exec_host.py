"""A client host behind a command that gives a shell's standard input and output, such as `kubectl exec -i POD --`.

Such commands differ in how they pass on arguments, exit statuses and standard error, and some record their arguments.
So the only argument is `sh`, everything else goes through standard input, and results are printed between markers.
"""

from __future__ import annotations

import os
import re
import secrets
import selectors
import shlex
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import PurePosixPath
from typing import IO

from hsmctl.base.child_process import LARGEST_OUTPUT
from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.base.text_format import printable
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.terminal import COLUMNS, KIND, ROWS, timed_out
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer, closed

_CHUNK = 64 * 1024
_END_SECONDS = 1.0
_SHELLS = ("sh", "bash", "dash", "ash")
_PYTHON = ("python3", "-I", "-S", "-c")
_RELAY = """
def relay(far):
    while True:
        for source in select.select([0, far], [], [])[0]:
            data = os.read(source, 65536)
            if not data:
                return
            while data:
                data = data[os.write(1 if source else far, data):]
"""
_IN_TERMINAL = f"""import os, select, sys{_RELAY}
child, terminal = os.forkpty()
if not child:
    os.execvp("sh", ["sh", "-c", sys.argv[1]])
try:
    relay(terminal)
except OSError:
    pass
"""
"""Runs a shell command in a terminal, which hangs up when standard input ends."""
_CONNECT = f"""import os, select, socket, sys, time{_RELAY}
address, began = (sys.argv[1], int(sys.argv[2])), time.monotonic()
try:
    far = socket.create_connection(address, float(sys.argv[3]))
except OSError as error:
    sys.exit(print("closed", error.strerror or "Connection timed out"))
print("open", time.monotonic() - began, flush=True)
far.settimeout(None)
relay(far.fileno())
"""
"""Opens a TCP connection, prints how long that took, and connects it to standard input and output."""


class ExecHost:
    """A client host with a shell for each program that runs at the same time."""

    round_trip = 0.0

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
        self._marker = f"hsmctl-{secrets.token_hex(8)}"
        self._programs: list[str] = []
        self._started: list[ExecProcess] = []
        self._idle: list[ExecProcess] = []
        self._idle.append(self._shell(deadline))

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command. printf is built into the shell, so the input is in no command line."""
        text = re.sub(rb"[^\w ./+=:,]", lambda byte: b"\\%03o" % byte[0][0], stdin).decode()
        piped = f"{{ printf '{text}' 2>/dev/null | {shlex.join(command)} 2>&1 >&3 3>&-; echo {self._marker} $? >&3; }}"
        shell = self._shell(deadline)
        # The shell prints standard output, the marker with the status, standard error, and the marker again.
        shell.send(f'{{ said=$({piped}); }} 3>&1; printf %s "$said"; echo {self._marker}\n'.encode(), deadline)
        stdout = self._read_until(shell, f"{self._marker} ", command[0], deadline)
        status = self._read_until(shell, "\n", command[0], deadline)
        stderr = self._read_until(shell, f"{self._marker}\n", command[0], deadline)
        self._idle.append(shell)
        exit_status = int(status) if status.isdigit() else -1
        return CommandResult(exit_status, stdout, stderr)

    def open_stream(self, address: str, port: int, deadline: float) -> ExecProcess | ConnectionFailure:
        """Open a TCP connection from the host. If it cannot be opened, return the reason."""
        if "python3" not in self._programs:
            return ConnectionFailure(ProbeAnswer.PROHIBITED, "the host has no python3; use --method command")
        seconds = max(0.001, deadline - time.monotonic())
        deadline += seconds  # starting the shell must not count as the time of the connection
        stream = self.open_process((*_PYTHON, _CONNECT, address, str(port), str(seconds)), deadline)
        state, _, detail = self._read_until(stream, "\n", "python3", deadline).decode(errors="replace").partition(" ")
        if state != "open":
            stream.close()
            return closed(detail)
        stream.connect_seconds = float(detail)
        return stream

    def open_terminal(self, command: Sequence[str], deadline: float) -> ExecTerminal:
        """Start a program in a terminal on the host. Its command line must be constant.

        Raises:
            Unreachable: the command gives no shell.
            UsageError: the host has no program that makes a terminal.
        """
        line = f"export TERM={KIND}; stty -echo cols {COLUMNS} rows {ROWS} && exec {shlex.join(command)}"
        if "python3" in self._programs:
            return ExecTerminal(self.open_process((*_PYTHON, _IN_TERMINAL, line), deadline))
        if "script" in self._programs:
            return ExecTerminal(self.open_process(("env", "SHELL=sh", "script", "-qfc", line, "/dev/null"), deadline))
        why = "cloudhsm-cli asks for passwords only in a terminal, and the host has neither python3 nor script"
        raise UsageError(f"no terminal on {self.name}", why, "install python3 or util-linux there")

    def open_process(self, command: Sequence[str], deadline: float) -> ExecProcess:
        """Start a program on the host. Its command line must be constant.

        Raises:
            Unreachable: the command gives no shell.
        """
        shell = self._shell(deadline)
        # A shell reads ahead, so the program's input is sent only after the marker.
        shell.send(f"{{ echo {self._marker}; exec {shlex.join(command)}; }}\n".encode(), deadline)
        self._read_until(shell, f"{self._marker}\n", command[0], deadline)
        return shell

    def close(self) -> None:
        """End all shells and their programs."""
        with ExitStack() as stack:
            for shell in self._started:
                stack.callback(shell.close)

    def _shell(self, deadline: float) -> ExecProcess:
        """An idle shell, or a new one. What the command prints before the marker is skipped."""
        with suppress(IndexError):  # none is idle; another thread may have taken the last one
            while True:
                shell = self._idle.pop()
                if shell.running:
                    return shell
                shell.close()
        try:
            shell = ExecProcess(self._command)
        except OSError as error:
            what = f"cannot run {self._command[0]} for client {self.name}"
            raise UsageError(
                what, error.strerror or str(error), "install it, or correct exec in the context"
            ) from error
        self._started.append(shell)
        list_programs = (
            "$(for p in python3 script; do command -v $p >/dev/null && echo $p; done; [ -t 0 ] && echo terminal)"
        )
        shell.send(
            f"echo {self._marker}'' {list_programs} .\n".encode(), deadline
        )  # the quotes tell an echo from the answer
        self._read_until(shell, f"{self._marker} ", self._command[0], deadline)
        self._programs = self._read_until(shell, "\n", self._command[0], deadline).decode(errors="replace").split()
        if "terminal" in self._programs:
            shell.close()
            why = "a terminal echoes passwords, and may be recorded"
            raise UsageError(f"the exec command of client {self.name} allocates a terminal", why, "use -i without -t")
        return shell

    def _read_until(self, shell: ExecProcess, end: str, program: str, deadline: float) -> bytes:
        """The output before `end`. If it does not come, the shell is ended."""
        printed = bytearray()
        searched = 0
        while (index := printed.find(end.encode(), searched)) < 0:
            searched = max(0, len(printed) - len(end))
            if len(printed) > LARGEST_OUTPUT:
                raise self._give_up(shell, program, deadline)
            part = shell.receive(deadline)
            if not part:
                raise self._give_up(shell, program, deadline)
            printed += part
        shell.unread(bytes(printed[index + len(end) :]))
        return bytes(printed[:index])

    def _give_up(self, shell: ExecProcess, program: str, deadline: float) -> Unreachable:
        """End a shell that has not answered, and return the error."""
        shell.close()
        why = shell.complaint() or "it exited or printed too much without a result"
        if time.monotonic() >= deadline:
            why = "timed out"
        fix = f"check that the exec command of client {self.name} starts a shell that reads standard input (-i)"
        return Unreachable(f"no answer from {program} on {self.name}", why, fix)


class ExecProcess:
    """The standard input and output of the command, and so of a program on the host."""

    connect_seconds = 0.0
    """For a TCP connection, how long it took to open, measured on the host."""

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
        self._arrived = bytearray()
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
        while not self._arrived and self._stdout in self._open_outputs and self._exchange(deadline):
            pass
        if not self._arrived and self._stdout in self._open_outputs:
            return None
        data = bytes(self._arrived)
        self._arrived = bytearray()
        return data

    def unread(self, data: bytes) -> None:
        """Put back what `receive` has returned too much."""
        self._arrived[:0] = data

    def complaint(self) -> str:
        """The last message on standard error so far, without kubectl's remark about the exit status."""
        with suppress(ValueError):  # closed
            self._error_output += self._stderr.read(_CHUNK) or b""
        lines = self._error_output.decode(errors="backslashreplace").strip().splitlines()
        return printable(next((line for line in reversed(lines) if "terminated with exit code" not in line), ""))

    def close(self) -> None:
        """End the input, which ends the program on the host; the command is killed if it does not follow."""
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
        self.complaint()
        self._stderr.close()

    def _exchange(self, deadline: float) -> bool:
        """Write and read what is possible without blocking; False at the deadline and at the end."""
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
        part = stream.read(_CHUNK)
        if not part:
            self._open_outputs.remove(stream)
        elif stream is self._stdout:
            self._arrived += part
        else:
            self._error_output = (self._error_output + part)[-_CHUNK:]


class ExecTerminal:
    """A terminal on the host."""

    def __init__(self, process: ExecProcess) -> None:
        self._process = process

    def send(self, data: bytes) -> None:
        """Send input."""
        self._process.send(data, time.monotonic() + _END_SECONDS)

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program or the command has ended."""
        part = self._process.receive(deadline)
        if part is None:
            raise timed_out()
        return part

    def close(self) -> None:
        """Hang up."""
        self._process.close()

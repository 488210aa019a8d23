"""A client host over SSH: commands, programs in a terminal, and TCP connections from the host.

Some calls of paramiko have no time-out; here every call ends at the deadline. Sent data is never logged, and command
lines are constant, because other users of the host can see them.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from contextlib import closing, suppress

import paramiko

from hsmctl.base.errors import Unreachable
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.ssh_connection import SshConnection
from hsmctl.host.io.ssh_transport import closing_at
from hsmctl.host.io.terminal import SshTerminal
from hsmctl.host.rules.probe import ConnectionFailure

_CHUNK = 64 * 1024
_OUTPUT_LIMIT = 16 * 1024 * 1024
_POLL_SECONDS = 0.1
"""How often standard error is read while there is no standard output."""


class SshHost:
    """A client host with one SSH connection."""

    def __init__(self, name: str, connection: SshConnection) -> None:
        self.name = name
        self.round_trip = connection.round_trip
        self._connection = connection

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        transport = self._connection.transport
        try:
            with closing(transport.open_session(timeout=max(0.0, deadline - time.monotonic()))) as channel:
                finished = _run(channel, shlex.join(command), stdin, deadline)
        except paramiko.ChannelException as error:
            raise self._unanswered(command, "its sshd refuses a session (MaxSessions)", deadline) from error
        except (paramiko.SSHException, OSError) as error:
            raise self._unanswered(command, str(error), deadline) from error
        if time.monotonic() >= deadline or not transport.is_active():  # then the output may be incomplete
            raise self._unanswered(command, "the SSH connection ended", deadline)
        return finished

    def open_stream(self, address: str, port: int, deadline: float) -> SshStream | ConnectionFailure:
        """Open a TCP connection through the host's sshd. If it cannot be opened, return the reason."""
        try:
            channel = self._connection.transport.open_tcp(address, port, deadline)
        except paramiko.SSHException as error:
            raise Unreachable(f"lost the connection to {self.name}", str(error), "try again") from error
        if isinstance(channel, ConnectionFailure):
            return channel
        return SshStream(channel)

    def open_terminal(self, command: Sequence[str], deadline: float) -> SshTerminal:
        """Start a program in a terminal on the host. Its command line must be constant.

        Raises:
            Unreachable: the host refuses a session.
        """
        try:
            channel = self._connection.transport.open_session(timeout=max(0.0, deadline - time.monotonic()))
            return SshTerminal(channel, shlex.join(command))
        except (paramiko.SSHException, OSError) as error:
            raise self._unanswered(command, str(error), deadline) from error

    def open_process(self, command: Sequence[str], deadline: float) -> SshProcess:
        """Start a program on the host. Its command line must be constant.

        Raises:
            Unreachable: the host refuses a session.
        """
        try:
            channel = self._connection.transport.open_session(timeout=max(0.0, deadline - time.monotonic()))
            with closing_at(deadline, channel):
                channel.exec_command(shlex.join(command))
        except (paramiko.SSHException, OSError) as error:
            raise self._unanswered(command, str(error), deadline) from error
        return SshProcess(channel)

    def close(self) -> None:
        """Close the SSH connection."""
        self._connection.close()

    def _unanswered(self, command: Sequence[str], why: str, deadline: float) -> Unreachable:
        if time.monotonic() >= deadline:
            why = "timed out"
        return Unreachable(f"no answer from {command[0]} on {self.name}", why, "try again")


class SshStream:
    """A TCP connection through an SSH channel."""

    def __init__(self, channel: paramiko.Channel) -> None:
        self._channel = channel

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data."""
        self._channel.settimeout(max(0.0, deadline - time.monotonic()))
        with suppress(paramiko.SSHException, OSError):
            self._channel.sendall(data)

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the connection, None at the deadline."""
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:  # even if more data arrives
            return None
        self._channel.settimeout(seconds_left)
        try:
            return self._channel.recv(_CHUNK)
        except TimeoutError:
            return None
        except (paramiko.SSHException, OSError):
            return b""

    def close(self) -> None:
        """Close the channel."""
        with suppress(paramiko.SSHException, OSError):
            self._channel.close()


class SshProcess(SshStream):
    """The standard input and output of a program on the host."""

    def complaint(self) -> str:
        """The last line on standard error so far."""
        stderr = b""
        while self._channel.recv_stderr_ready():
            stderr += self._channel.recv_stderr(_CHUNK)
        return stderr.decode(errors="backslashreplace").strip().rpartition("\n")[2]


def _run(channel: paramiko.Channel, command: str, stdin: bytes, deadline: float) -> CommandResult:
    """Run a command; at the deadline the output so far is returned."""
    with closing_at(deadline, channel):
        channel.exec_command(command)
        with suppress(OSError):  # a command may end without reading its input
            channel.sendall(stdin)
        channel.shutdown_write()
        stdout, stderr = _output(channel)
        return CommandResult(channel.recv_exit_status(), stdout, stderr)


def _output(channel: paramiko.Channel) -> tuple[bytes, bytes]:
    """Read standard output and standard error until both end.

    Both are read in turns, because they share one flow-control window: unread data of one blocks the other.
    """
    stdout = bytearray()
    stderr = bytearray()
    channel.settimeout(_POLL_SECONDS)
    at_end = False
    while not at_end:
        with suppress(TimeoutError):
            part = channel.recv(_CHUNK)
            stdout += part
            at_end = not part
        while channel.recv_stderr_ready():
            stderr += channel.recv_stderr(_CHUNK)
        if len(stdout) + len(stderr) > _OUTPUT_LIMIT:
            raise paramiko.SSHException(f"more than {_OUTPUT_LIMIT} bytes")
    return bytes(stdout), bytes(stderr)

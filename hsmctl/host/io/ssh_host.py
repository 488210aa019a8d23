"""A client host over SSH: runs commands and programs in a terminal, and opens TCP connections from there.

`SshHost` implements `ClientHost` on a logged-in paramiko connection, and runs its commands through `framed_shell.py`.
Some calls of paramiko have no timeout; here every call ends at the deadline. Sent data is never logged, and command
lines are constant, because other users of the host can see them.
"""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

import paramiko

from hsmctl.base.errors import Unreachable, UsageError, reason
from hsmctl.base.time_limit import deadline_for_answer, timed_out
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.framed_shell import FramedSession, FramedShells, FramedTerminal
from hsmctl.host.io.multiplexed_session import MultiplexedSession, RelayedStream, start_multiplexer
from hsmctl.host.io.session_pulse import SILENT, session_lost
from hsmctl.host.io.ssh_connection import SshConnection
from hsmctl.host.io.ssh_transport import SshTransport, closing_at, time_left
from hsmctl.host.io.terminal import COLUMNS, KIND, ROWS
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer
from hsmctl.host.rules.skipped_hosts import ConnectionLost, NoShell

_CHUNK = 64 * 1024
_END_SECONDS = 0.5


class _TerminalRefusedError(Exception):
    """sshd gives no terminal: `PermitTTY no`, or a key with `restrict` or `no-pty`."""


class SshHost:
    """A client host with one SSH connection, and with more if sshd limits the sessions of each."""

    def __init__(
        self, name: str, ssh_command: str, connection: SshConnection, connect: Callable[[float], SshConnection]
    ) -> None:
        """Wrap a logged-in connection.

        Args:
            ssh_command: The command with which the user would log in, for hints in errors.
            connect: Opens another connection before a deadline.
        """
        self.name = name
        self.round_trip = 0.0
        self._ssh_command = ssh_command
        self._connections = [connection]
        self._connect = connect
        self._closed = threading.Event()
        self._starting_relay = threading.Lock()
        self._has_tried_relay = False
        self._relay: MultiplexedSession | None = None
        no_shell_fix = f"use a user and key that may run commands; this must print ok: echo echo ok | {ssh_command} sh"
        terminal_fix = "use a user and key whose commands run without a terminal"
        self._shells = FramedShells(name, partial(self._start, "sh"), no_shell_fix, terminal_fix, runs_in_terminal=True)

    def measure_round_trip(self, deadline: float) -> None:
        """Set `round_trip` to the best of three measurements. A lost connection is reported by its next use."""
        with suppress(paramiko.SSHException, OSError, EOFError):
            self.round_trip = self._connections[-1].transport.measure_round_trip(deadline)

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        return self._shells.run(command, stdin, deadline)

    def open_stream(self, address: str, port: int, deadline: float) -> SshStream | RelayedStream | ConnectionFailure:
        """Open a TCP connection through the host's sshd, or through a relay if that forwards nothing.

        If it cannot be opened, return the reason.
        """
        seconds = deadline - time.monotonic()
        transport = self._connections[-1].transport
        with transport.pulse.watching(deadline) as was_silent:
            try:
                channel = transport.open_tcp(address, port, deadline)
            except paramiko.SSHException as error:
                raise self._connection_lost_error(reason(error)) from error
        if not isinstance(channel, ConnectionFailure):
            return SshStream(channel, self.name)
        if time.monotonic() >= deadline and was_silent():
            raise self._connection_lost_error(SILENT)
        if channel.answer is ProbeAnswer.PROHIBITED and (relay := self._running_relay()):
            return relay.open_stream(address, port, seconds)
        return channel

    def _running_relay(self) -> MultiplexedSession | None:
        """Return the multiplexer, which is started when it is first needed; None if the host cannot run it."""
        with self._starting_relay:
            if not self._has_tried_relay:
                with suppress(UsageError, NoShell):  # the login gets no shell, or only one in a terminal
                    self._relay = start_multiplexer(self.name, self._shells, "sh", deadline_for_answer())
                self._has_tried_relay = True
            return self._relay

    def open_terminal(self, command: Sequence[str], deadline: float) -> FramedTerminal:
        """Start a program in a terminal, created by python3 or `script` on the host if possible, or else by sshd.

        sshd is the second choice, because it ends the whole connection if it fails to create a terminal. The command
        line must be constant.

        Raises Unreachable if the host gives no shell, and UsageError if no terminal can be had.
        """
        if not self._shells.makes_terminals(deadline):
            with suppress(_TerminalRefusedError):
                start = partial(self._start, deadline=deadline, in_terminal=True)
                return self._shells.open_in_terminal(start, command, deadline)
        return self._shells.open_terminal(command, deadline)

    def open_process(self, command: Sequence[str], deadline: float) -> FramedSession:
        """Start a program on the host. Its command line must be constant.

        Raises:
            Unreachable: the host gives no shell.
        """
        return self._shells.open_process(command, deadline)

    def close(self) -> None:
        """Close the SSH connections."""
        self._closed.set()
        if self._relay:
            self._relay.close()
        for connection in self._connections:
            connection.close()

    def _start(self, line: str, deadline: float, *, in_terminal: bool = False) -> SshSession:
        """Open a new SSH session, and have the login shell run this command line."""
        channel = self._open_channel(deadline)
        with closing_at(deadline, channel):
            if in_terminal:
                _request_terminal(channel)
            with suppress(paramiko.SSHException, OSError):  # a session that has ended may have said why
                channel.exec_command(line)
        return SshSession(channel, self.name)

    def _open_channel(self, deadline: float) -> paramiko.Channel:
        """Open a session on any connection that sshd allows another on, or else on a new connection."""
        for connection in tuple(self._connections):
            with suppress(paramiko.SSHException, OSError, EOFError):
                return connection.transport.open_session(timeout=time_left(deadline))
        connection = self._add_connection(deadline)
        try:
            return connection.transport.open_session(timeout=time_left(deadline))
        except paramiko.ChannelException as error:
            why = "its sshd refuses every session (MaxSessions)"
            raise NoShell(f"no shell on {self.name}", why, "raise MaxSessions in its sshd_config") from error
        except (paramiko.SSHException, OSError, EOFError) as error:
            raise self._connection_lost_error(reason(error)) from error

    def _add_connection(self, deadline: float) -> SshConnection:
        if time.monotonic() >= deadline:
            raise timed_out(f"no answer from {self.name}", fix=self._connection_fix)
        if self._closed.is_set():
            raise self._connection_lost_error("it was closed")
        connection = self._connect(deadline)
        self._connections.append(connection)
        if self._closed.is_set():  # by another thread, meanwhile
            connection.close()
        return connection

    def _connection_lost_error(self, why: str) -> Unreachable:
        return ConnectionLost(f"lost the connection to {self.name}", why, self._connection_fix)

    @property
    def _connection_fix(self) -> str:
        return f"check the connection: {self._ssh_command} true"


def _request_terminal(channel: paramiko.Channel) -> None:
    try:
        channel.get_pty(KIND, COLUMNS, ROWS)
    except (paramiko.SSHException, OSError, EOFError) as error:
        raise _TerminalRefusedError from error


class SshStream:
    """A TCP connection through an SSH channel."""

    def __init__(self, channel: paramiko.Channel, host: str) -> None:
        self._channel = channel
        self._host = host
        self._transport = cast(SshTransport, channel.get_transport())
        self._is_closed = False

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data."""
        with suppress(paramiko.SSHException, OSError, EOFError):
            for start in range(0, len(data), _CHUNK):  # paramiko copies all the rest after each packet
                self._channel.settimeout(time_left(deadline))
                self._channel.sendall(data[start : start + _CHUNK])

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at its end, None at the deadline. Raises ConnectionLost if the SSH connection fails."""
        data = self._transport.pulse.receive(self._receive, deadline, self._host)
        if data == b"" and not (self._channel.eof_received or self._is_closed):
            self._transport.join(_END_SECONDS)  # it closes its channels before it counts as ended
            if not self._transport.is_active():
                raise session_lost(self._host, "the SSH connection ended")
        return data

    def _receive(self, deadline: float) -> bytes | None:
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:  # even if more data arrives
            return None
        self._channel.settimeout(seconds_left)
        try:
            return self._channel.recv(_CHUNK)
        except TimeoutError:
            return None
        except paramiko.SSHException, OSError:
            return b""

    def close(self) -> None:
        """Close the channel."""
        self._is_closed = True
        with suppress(paramiko.SSHException, OSError, EOFError):
            self._channel.close()


class SshSession(SshStream):
    """The standard input, output and error of a program that the login shell has started."""

    @property
    def running(self) -> bool:
        """Whether the program is still running."""
        return not (self._channel.closed or self._channel.eof_received)

    def take_errors(self) -> bytes:
        """Return what has arrived on standard error since the last call."""
        errors = b""
        while self._channel.recv_stderr_ready():
            errors += self._channel.recv_stderr(_CHUNK)
        return errors

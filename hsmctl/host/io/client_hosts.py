"""Connects to a client host by its name in the context.

The result is a `LocalHost` for this machine, an `SshHost` for hsmctl's built-in SSH client, or an `ExecHost` for a host
behind a command such as `kubectl exec`. If the built-in client cannot log in, the system's OpenSSH is tried as such a
command. Most callers lease one shared connection for each host.
"""

import shlex
import socket
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from hsmctl.base.child_process import run_limited
from hsmctl.base.errors import Conflict, NotFound, TimedOut, Unreachable, UsageError
from hsmctl.base.progress import waiting_on
from hsmctl.base.settings.hints import add_login
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.time_limit import deadline_for_answer, more_time, timed_out
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.io.expired_sign_in import renewal_hint
from hsmctl.host.io.framed_shell import LateShell
from hsmctl.host.io.open_ssh import exec_hint, has_control_master, ssh_without_prompt
from hsmctl.host.io.open_ssh_hosts import OpenSshNote
from hsmctl.host.io.shared_hosts import HostLease, SharedHosts
from hsmctl.host.io.ssh_config import SshAddress, SshConfig, destination
from hsmctl.host.io.ssh_connection import ProxyFailed, SshRoutes
from hsmctl.host.io.ssh_host import SshHost
from hsmctl.host.io.ssh_login import LoginRefused, NeedsOpenSsh
from hsmctl.host.io.terminal import LocalTerminal
from hsmctl.host.rules.probe import LOCAL, ConnectionFailure, ProbeAnswer, failure_from_message

_CHUNK = 64 * 1024
_SHARE_FOR_THE_CAUSE = 1 / 4
"""The part of the time that stays for the built-in client, which can tell a host that is down from a slow one."""
_VARIABLES_OVERRIDING_PROFILE = (
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_DEFAULT_PROFILE",
)
"""The variables that the AWS CLI may prefer to AWS_PROFILE."""


class HostConnections:
    """Connects to this machine and to the client hosts of the context, by name."""

    def __init__(
        self,
        addresses: Mapping[str, SshAddress],
        ssh_config: Path | None = None,
        known_hosts: Path | None = None,
        commands: Mapping[str, Sequence[str]] | None = None,
        idle_seconds: float = 0.0,
        *,
        profile: str | None = None,
        region: str | None = None,
        state_folder: Path | None = None,
    ) -> None:
        """Prepare the hosts; nothing is connected yet.

        Args:
            addresses: The SSH address of each client host, by its name.
            ssh_config: A file that replaces the SSH configuration of the user and the system.
            known_hosts: hsmctl's own file of host keys, for configurations that keep none.
            commands: The setting `exec` of each host without SSH, by its name.
            idle_seconds: How long a shared connection stays open after its last use.
            profile: With `region`, the context's AWS settings, for a ProxyCommand that calls AWS, as that of Session
                Manager does.
            state_folder: Where to remember the hosts to which only OpenSSH can log in.
        """
        self._addresses = addresses
        self._commands = commands or {}
        self._ssh_config = ssh_config
        self._state_folder = state_folder
        config = SshConfig(ssh_config, own_known_hosts=known_hosts)
        self._context_routes = SshRoutes(config, _aws_env_command(profile, region))
        self._user_routes = SshRoutes(config)
        self._has_profile = bool(profile)
        self._shared = SharedHosts(idle_seconds)

    def connect(
        self, name: str, deadline: float, *, extendable: bool = False
    ) -> LocalHost | SshHost | ExecHost | HostLease:
        """Connect to a host for probes. With `extendable`, SSH's ConnectTimeout extends the deadline.

        SSH gets a new connection, whose round trip is measured. With `exec` the host itself measures the times, so the
        shared session serves.

        Raises:
            Conflict: no client has this name.
            Unreachable: it did not answer.
            Denied: its host key is unknown, changed or revoked, or it refused the login.
            UsageError: the SSH configuration is not valid, or it is a Windows host.
        """
        if name == LOCAL or name in self._commands:
            return self.shared(name, deadline)
        host = self._connect_remote(name, deadline, extendable=extendable)
        if isinstance(host, SshHost):
            host.measure_round_trip(deadline_for_answer())
        return host

    def shared(self, name: str, deadline: float, *, extendable: bool = False) -> LocalHost | HostLease:
        """Lease the connection that all users of a host share. Unlike `connect`, it measures no round trip.

        The lease works like a host, and closing it leaves the connection open for the others.
        """
        if name == LOCAL:
            return LocalHost()
        return self._shared.lease(name, partial(self._connect_remote, name, deadline, extendable=extendable), deadline)

    def remote(self, name: str, deadline: float) -> HostLease:
        """Lease the shared connection to a host, which must not be this machine.

        Raises:
            UsageError: it is this machine.
        """
        host = self.shared(name, deadline)
        if isinstance(host, LocalHost):
            raise UsageError(f"ssh:{name}", "it is this machine", "use module:PATH for a module on this machine")
        return host

    def _connect_remote(self, name: str, deadline: float, *, extendable: bool) -> SshHost | ExecHost:
        """Connect to a host, and give up at `deadline`, or earlier if the host stays silent.

        The silence that is allowed is 30 s, or the rest of a longer --timeout. SSH's ConnectTimeout always extends that
        limit, but extends the caller's `deadline` only with `extendable`.
        """
        if name not in self._commands and name not in self._addresses:
            raise unknown_client(name, (*self._addresses, *self._commands))
        give_up_at = deadline_for_answer(deadline)
        try:
            with waiting_on(f"the connection to {name}"):
                if name in self._commands:
                    return ExecHost(name, self._commands[name], give_up_at)
                return self._connect_over_ssh(name, give_up_at, extendable=extendable or give_up_at < deadline)
        except Unreachable as error:
            advises_more_time = isinstance(error, TimedOut | LateShell)
            if name in self._commands and (renewal := renewal_hint(error.why, shlex.join(self._commands[name]))):
                error.hint = renewal
            elif time.monotonic() >= give_up_at and not advises_more_time:
                error.hint += f"; or {more_time()}"
            raise

    def _connect_over_ssh(self, name: str, deadline: float, *, extendable: bool) -> SshHost | ExecHost:
        """Connect with the context's AWS profile and region for a ProxyCommand.

        A context without a profile tries again in the user's own region, where the host may be. One with a profile does
        not, because the ProxyCommand would then run under another identity.
        """
        try:
            return self._log_in(self._context_routes, name, deadline, extendable=extendable)
        except (ProxyFailed, NeedsOpenSsh) as error:
            if self._has_profile and isinstance(error, ProxyFailed):
                hint = (
                    "if the host is in another account or region, put --profile and --region into its ProxyCommand; "
                    "to see more: " + error.hint
                )
                raise ProxyFailed(error.what, error.why, hint) from error
            if not self._has_profile and self._context_routes.env_command and time.monotonic() < deadline:
                with suppress(Unreachable):
                    return self._log_in(self._user_routes, name, deadline, extendable=extendable)
            raise

    def _log_in(self, routes: SshRoutes, name: str, deadline: float, *, extendable: bool) -> SshHost | ExecHost:
        """Log in with the built-in client, or else with OpenSSH, which supports more methods.

        OpenSSH is tried if the server refused the keys, or the built-in client cannot make this connection
        (`NeedsOpenSsh`). It is also used for a host that does not answer, if OpenSSH still has a connection to it open
        (ControlMaster). An untrusted host key is an error, and is not retried with OpenSSH.

        Where only OpenSSH could log in, it comes first from then on. If it fails, the built-in client names the cause.
        """
        address = self._addresses[name]
        open_ssh = (*routes.env_command, *ssh_without_prompt(address, self._ssh_config))
        note = OpenSshNote(self._state_folder, open_ssh)
        is_open_ssh_first = note.is_set()
        if is_open_ssh_first:
            with suppress(Unreachable):
                return ExecHost(name, open_ssh, deadline - _SHARE_FOR_THE_CAUSE * _time_left(deadline))
        try:
            connection = routes.connect(address, deadline, extendable=extendable)
        except (LoginRefused, NeedsOpenSsh) as error:
            if not is_open_ssh_first:  # each failed login counts towards a ban
                with suppress(Unreachable):
                    host = ExecHost(name, open_ssh, deadline)
                    note.set()
                    return host
            note.clear()
            hint = exec_hint(name, address, self._ssh_config, routes.ssh_program(address))
            raise type(error)(error.what, error.why, hint) from error
        except Unreachable:
            if has_control_master(address, self._ssh_config, deadline):
                return ExecHost(name, open_ssh, deadline)
            raise
        note.clear()
        ssh_command = shell_line(t"{routes.ssh_program(address)} {destination(address, self._ssh_config)}")
        return SshHost(name, ssh_command, connection, partial(routes.connect, address))


def _aws_env_command(profile: str | None, region: str | None) -> tuple[str, ...]:
    """Return the `env` command that points the AWS CLI at a profile and a region; empty without both."""
    words = []
    if profile:
        for variable in _VARIABLES_OVERRIDING_PROFILE:
            words += ["-u", variable]
        words.append(f"AWS_PROFILE={profile}")
    if region:
        words += [f"AWS_REGION={region}", f"AWS_DEFAULT_REGION={region}"]
    return ("env", *words) if words else ()


def unknown_client(name: str, known_names: Iterable[str]) -> Conflict:
    """Return the error for a name that no client has."""
    why = f"the context has: {', '.join(known_names) or 'none'}"
    return NotFound(f"no client {name}", why, "add it: " + add_login(name))


class LocalHost:
    """This machine as a client host. Like the remote hosts, it takes deadlines on `time.monotonic`."""

    name = LOCAL
    round_trip = 0.0

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        try:
            run = run_limited(command, _time_left(deadline), stdin, process_group=0)
        except subprocess.TimeoutExpired as error:
            fix = "the command may have run; check the load of this machine"
            raise timed_out(f"no answer from {command[0]}", fix=fix) from error
        except OSError as error:
            return CommandResult(127, b"", f"{command[0]}: {error.strerror}".encode())  # as a shell says it
        return CommandResult(run.returncode, run.stdout, run.stderr)

    def open_stream(self, address: str, port: int, deadline: float) -> LocalStream | ConnectionFailure:
        """Open a TCP connection. If it cannot be opened, return the reason."""
        try:
            return LocalStream(socket.create_connection((address, port), timeout=_time_left(deadline)))
        except OSError as error:
            if error.strerror:
                return failure_from_message(error.strerror)
            return ConnectionFailure(ProbeAnswer.TIMED_OUT, "timed out")

    def open_terminal(self, command: Sequence[str], deadline: float) -> LocalTerminal:  # noqa: ARG002 - as over SSH
        """Start a program in a terminal.

        Raises:
            Unreachable: no terminal can be created.
        """
        try:
            return LocalTerminal(command)
        except OSError as error:
            fix = "check that /dev/pts is mounted, and the limits for open files and processes"
            raise Unreachable(f"no terminal for {command[0]}", error.strerror or str(error), fix) from error

    def close(self) -> None:
        """Do nothing: no connection is open."""


class LocalStream:
    """A TCP connection of this machine."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock

    def send(self, data: bytes, deadline: float) -> None:
        """Send all data."""
        self._socket.settimeout(_time_left(deadline))
        with suppress(OSError):
            self._socket.sendall(data)

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the connection, None at the deadline."""
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:  # even if more data arrives
            return None
        self._socket.settimeout(seconds_left)
        try:
            return self._socket.recv(_CHUNK)
        except TimeoutError as error:
            if error.errno:  # the kernel ended the connection
                return b""
            return None
        except OSError:
            return b""

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()


def _time_left(deadline: float) -> float:
    """Return the seconds until the deadline, but never 0, with which a socket would not wait at all."""
    return max(0.001, deadline - time.monotonic())

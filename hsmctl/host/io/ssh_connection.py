"""Opens logged-in SSH connections with paramiko: directly, through jump hosts or through a ProxyCommand.

`HostConnections` calls `SshRoutes.connect` for a client host. Each hop is connected, has its host key checked and is
logged in to before the next. All hosts behind a jump host share one connection to it, and its error if it fails, so
twenty clients behind one bastion need one login there. That connection is closed with the last of them.
"""

import math
import os
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace

import paramiko
from paramiko.ssh_exception import IncompatiblePeer

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError, UsageError, reason
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.shell_lines import posix_line
from hsmctl.host.io.expired_sign_in import renewal_hint
from hsmctl.host.io.orphan_guard import OrphanGuard
from hsmctl.host.io.ssh_config import SshAddress, SshConfig, SshSettings
from hsmctl.host.io.ssh_host_key import check_host_key, command_lines, known_lines
from hsmctl.host.io.ssh_login import NeedsOpenSsh, log_in
from hsmctl.host.io.ssh_transport import SshTransport, closing_at
from hsmctl.host.rules.probe import ConnectionFailure
from hsmctl.host.rules.skipped_hosts import HostDown

_GRACE_SECONDS = 2.0


class ProxyFailed(HostDown):
    """A ProxyCommand gave no connection to an SSH server."""


class ProxyCommand:
    """A running ProxyCommand; `socket` is the connection.

    paramiko's own class is not used: it starts the program without a shell, uses all CPU time after the program has
    ended, blocks if its error output is not read, and leaves a zombie process.
    """

    def __init__(self, command: str, env_command: Sequence[str] = ()) -> None:
        """Start it, behind an `env` command that sets its variables if one is given.

        Raises:
            OSError: the shell cannot be run.
        """
        self.command_line = posix_line(t"{env_command} ") + command
        self._stderr_file = tempfile.TemporaryFile()  # noqa: SIM115 (close() closes it)
        self.socket, program_end = socket.socketpair()
        with program_end:
            self._process = subprocess.Popen(  # noqa: S603 (OpenSSH runs the user's ProxyCommand the same way)
                [*env_command, os.environ.get("SHELL") or "/bin/sh", "-c", f"exec {command}"],
                stdin=program_end.fileno(),
                stdout=program_end.fileno(),
                stderr=self._stderr_file,
                process_group=0,
            )
        self._guard = OrphanGuard(self._process.pid)
        self.wanted_terminal_input = False
        """Whether it has tried to read from the terminal."""
        threading.Thread(target=self._watch, name=f"watch {self._process.pid}", daemon=True).start()

    def complaint(self) -> str:
        """Return the last line on standard error so far."""
        stderr = os.pread(self._stderr_file.fileno(), 64 * 1024, 0).decode(errors="backslashreplace")
        return stderr.strip().rpartition("\n")[2]

    def close(self) -> None:
        """Stop the program in the background. It can be called again."""
        if not self._stderr_file.closed:
            self.socket.close()
            self._stderr_file.close()
            if threading.main_thread().is_alive():
                threading.Thread(target=self._reap, name=f"reap {self._process.pid}").start()
            else:  # the interpreter is exiting, and waits for no new thread
                self._reap()

    def _watch(self) -> None:
        """End the connection if the program is stopped for using the terminal from the background."""
        with suppress(OSError):  # it has been reaped, or the socket is closed
            _, status = os.waitpid(self._process.pid, os.WUNTRACED)
            if os.WIFSTOPPED(status) and os.WSTOPSIG(status) in (signal.SIGTTIN, signal.SIGTTOU):
                self.wanted_terminal_input = True
                self.socket.shutdown(socket.SHUT_RDWR)

    def _reap(self) -> None:
        """Send SIGTERM to the program and its children, and SIGKILL if it does not end in time."""
        self._signal(
            signal.SIGKILL if self.wanted_terminal_input else signal.SIGTERM
        )  # a stopped program ignores SIGTERM
        try:
            self._process.wait(_GRACE_SECONDS)
        except subprocess.TimeoutExpired:
            self._signal(signal.SIGKILL)
            self._process.wait()
        self._guard.release()

    def _signal(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)


CONNECT_SECONDS = 5.0
BANNER_SECONDS = 10.0
MAX_HOPS = 5
"""The host itself and up to four jump hosts."""

type _Route = tuple[SshSettings, ...]
"""All hops in order; the last one is the host itself."""
type _Socket = socket.socket | paramiko.Channel


@dataclass(frozen=True, slots=True)
class SshConnection:
    """A logged-in SSH connection, with the resources it uses."""

    transport: SshTransport
    _resources: ExitStack

    def close(self) -> None:
        """Close it, and connections to jump hosts that are no longer used. It can be called again."""
        self._resources.close()


class SshRoutes:
    """Connects to hosts as described in OpenSSH's configuration."""

    def __init__(self, config: SshConfig, env_command: Sequence[str] = ()) -> None:
        self.env_command = env_command
        """The `env` command that sets variables for a ProxyCommand; empty for those of this process."""
        self._config = config
        self._lock = threading.Lock()
        self._shared: dict[_Route, _SharedConnection] = {}
        self._behind_proxy: set[SshAddress] = set()

    def ssh_program(self, address: SshAddress) -> tuple[str, ...]:
        """Return how advice starts `ssh` for a host that was tried, so that a ProxyCommand gets the same variables."""
        if address not in self._behind_proxy:
            return ("ssh",)
        return (*_without_needless_unsets(self.env_command), "ssh")

    def connect(self, address: SshAddress, deadline: float, *, extendable: bool = False) -> SshConnection:
        """Connect to a host, through its jump hosts. With `extendable`, each ConnectTimeout extends the deadline.

        Raises:
            Unreachable: a hop did not answer.
            Denied: the host key of a hop is not trusted, or a hop refused the login.
            UsageError: the configuration is not valid, or a hop is a Windows host.
        """
        route = self._route(address, deadline)
        if route[0].proxy_command:
            self._behind_proxy.add(address)
            route = tuple(replace(hop, ssh_program=self.ssh_program(address)) for hop in route)
        if extendable:
            deadline += sum(hop.connect_timeout or 0.0 for hop in route)
        return self._open(route, deadline)

    def _route(self, address: SshAddress, deadline: float, hops: int = 1) -> _Route:
        """Return the hops to a host. Only the first jump host can have jump hosts of its own (ssh(1), -J).

        Args:
            hops: The hops that the outer calls have counted, including this host. It ends a loop in the configuration.
        """
        settings = self._config.settings(address, deadline)
        if not settings.proxy_jump:
            return (settings,)
        hops += len(settings.proxy_jump)
        if hops > MAX_HOPS:
            why = f"its configuration has more than {MAX_HOPS - 1} jump hosts, or a loop"
            raise UsageError(f"no route to {address.host}", why, settings.settings_command)
        first, *others = settings.proxy_jump
        later_jumps = (self._config.settings(other, deadline) for other in others)
        return (*self._route(first, deadline, hops), *later_jumps, settings)

    def _open(self, route: _Route, deadline: float) -> SshConnection:
        """Connect to the last hop, through the hops before it."""
        settings = route[-1]
        resources = ExitStack()
        try:
            sock, proxy = self._socket(route, deadline, resources)
            resources.callback(sock.close)
            with _convert_connection_errors(settings, proxy):
                transport = SshTransport(sock)
                resources.callback(transport.close)
                _handshake(transport, settings, deadline)
                with closing_at(deadline, transport):
                    log_in(transport, settings, deadline)
                transport.keep_alive()
                return SshConnection(transport, resources)
        except BaseException:
            resources.close()
            raise

    def _socket(self, route: _Route, deadline: float, resources: ExitStack) -> tuple[_Socket, ProxyCommand | None]:
        """Return the socket for the SSH protocol, and the program behind it if there is one."""
        settings = route[-1]
        with _convert_connection_errors(settings, None):
            if len(route) > 1:
                jump_host = resources.enter_context(self._shared_connection(route[:-1], deadline))
                return _open_through_jump_host(jump_host, settings, deadline), None
            if settings.proxy_command:
                proxy = ProxyCommand(settings.proxy_command, self.env_command)
                resources.callback(proxy.close)
                return proxy.socket, proxy
            return _open_tcp(settings, deadline), None

    @contextmanager
    def _shared_connection(self, route: _Route, deadline: float) -> Iterator[SshTransport]:
        """Yield the shared connection to a jump host, for as long as the context lasts."""
        with self._lock:
            if route not in self._shared or self._shared[route].is_lost:
                self._shared[route] = _SharedConnection()
            shared = self._shared[route]
            shared.users += 1
        try:
            yield shared.connection(lambda: self._open(route, deadline)).transport
        finally:
            with self._lock:
                shared.users -= 1
                was_last_user = shared.users == 0
                if was_last_user and self._shared.get(route) is shared:
                    del self._shared[route]
            if was_last_user:
                shared.close()


@dataclass
class _SharedConnection:
    """A shared connection to a jump host, or its error, with the number of users."""

    users: int = 0
    _outcome: Outcome[SshConnection] | None = None
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def is_lost(self) -> bool:
        """Return whether it was connected and has ended."""
        return isinstance(self._outcome, Ok) and not self._outcome.value.transport.is_active()

    def connection(self, connect: Callable[[], SshConnection]) -> SshConnection:
        """Return the connection. The first caller opens it; if that fails, all callers get the error."""
        with self._lock:
            if self._outcome is None:
                try:
                    self._outcome = Ok(connect())
                except HsmctlError as error:
                    self._outcome = Failed(error)
            if isinstance(self._outcome, Failed):
                raise self._outcome.error
            return self._outcome.value

    def close(self) -> None:
        """Close the connection, if there is one."""
        if isinstance(self._outcome, Ok):
            self._outcome.value.close()


def _without_needless_unsets(env_command: Sequence[str]) -> Iterator[str]:
    """Yield the words of an `env` command, without `-u NAME` for variables that are not set."""
    words = iter(env_command)
    for word in words:
        if word != "-u":
            yield word
        elif (name := next(words)) in os.environ:
            yield from (word, name)


def _open_tcp(settings: SshSettings, deadline: float) -> socket.socket:
    """Open the TCP connection to the first hop."""
    seconds = min(settings.connect_timeout or CONNECT_SECONDS, deadline - time.monotonic())
    sock = socket.create_connection((settings.hostname, settings.port), timeout=max(0.001, seconds))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


def _open_through_jump_host(jump_host: SshTransport, settings: SshSettings, deadline: float) -> paramiko.Channel:
    """Open the connection to the next hop, through the one before it."""
    seconds = settings.connect_timeout or CONNECT_SECONDS
    channel = jump_host.open_tcp(settings.hostname, settings.port, min(deadline, time.monotonic() + seconds))
    if isinstance(channel, ConnectionFailure):
        raise HostDown(
            f"{settings.alias} cannot be reached through its jump host", channel.detail, settings.verbose_login
        )
    return channel


def _banner_seconds(settings: SshSettings) -> float:
    """Return how long the server's first line may take. A ProxyCommand may need seconds to set up its tunnel."""
    if settings.connect_timeout:
        return settings.connect_timeout
    if settings.proxy_command:
        return math.inf
    return BANNER_SECONDS


def _handshake(transport: SshTransport, settings: SshSettings, deadline: float) -> None:
    """Do the SSH handshake, check the host key, and refuse Windows hosts.

    `known_lines` are the host's lines in the known_hosts files, and `command_lines` those that a KnownHostsCommand
    prints. As in OpenSSH, that command runs twice: before the handshake, where the known keys decide the order of the
    host key algorithms, and again with the key that the host has sent.
    """
    known_hosts = known_lines(settings) + command_lines(settings, None, deadline)
    host_key = transport.shake_hands(known_hosts, _banner_seconds(settings), deadline)
    check_host_key(settings, known_hosts + command_lines(settings, host_key, deadline), host_key)
    if "windows" in transport.remote_version.lower():
        why = "hsmctl needs a POSIX shell on client hosts"
        raise UsageError(
            f"{settings.alias} is a Windows host",
            why,
            "run "
            + Command("net probe", cluster=SAME_CLUSTER, options={"--local": True})
            + " on another host of the same subnet",
        )


@contextmanager
def _convert_connection_errors(settings: SshSettings, proxy: ProxyCommand | None) -> Iterator[None]:
    """Turn connection errors into Unreachable."""
    try:
        yield
    except (paramiko.SSHException, OSError) as error:
        what = f"{settings.alias} cannot be reached at {settings}"
        if proxy and proxy.wanted_terminal_input:
            raise NeedsOpenSsh(what, "its ProxyCommand asks for input at the terminal") from error
        if isinstance(error, IncompatiblePeer):
            raise NeedsOpenSsh(what, reason(error)) from error
        proxy_error = proxy.complaint() if proxy else ""
        why = proxy_error or getattr(error, "strerror", None) or str(error) or type(error).__name__
        if proxy and (renewal := renewal_hint(why, proxy.command_line)):
            raise HostDown(what, why, renewal) from error
        if proxy:
            raise ProxyFailed(what, why, settings.verbose_login) from error
        raise HostDown(what, why, settings.verbose_login) from error

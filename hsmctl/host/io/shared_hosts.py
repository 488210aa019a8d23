"""Shares one connection to each client host among everything that an hsmctl command does there.

`HostConnections` gives each caller a `HostLease`, which works like a host of its own. The connection stays open while
any lease is open, and for a short time afterwards. A connection that has failed is not leased again.
"""

import atexit
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.time_limit import DEAD_FOR_SECONDS, timed_out
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.io.framed_shell import FramedSession, FramedTerminal
from hsmctl.host.io.ssh_host import SshHost
from hsmctl.host.rules.probe import ConnectionFailure

IDLE_SECONDS = 30.0
type Connect = Callable[[], SshHost | ExecHost]


class SharedHosts:
    """The open connections by the name of their host. Several threads can use it."""

    def __init__(self, idle_seconds: float) -> None:
        self._idle_seconds = idle_seconds
        self._lock = threading.Lock()
        self._connections: dict[str, _CountedConnection] = {}

    def lease(self, name: str, connect: Connect, deadline: float) -> HostLease:
        """Lease the host's open connection, or open one with `connect`.

        If an attempt to connect has just failed after a long wait, its error is raised again at once.
        """
        with self._lock:
            connection = self._connections.get(name)
            if connection and (error := connection.recent_slow_failure()):
                raise error
            if connection is None or not connection.add_user():
                connection = _CountedConnection(name, self._idle_seconds)
                self._connections[name] = connection
        try:
            return HostLease(connection.host(connect, deadline), connection)
        except BaseException:
            connection.remove_user()
            raise


class _CountedConnection:
    """A connection with a count of its leases ("users"), which starts at one for its creator."""

    def __init__(self, name: str, idle_seconds: float) -> None:
        self.reusable = True
        self._name = name
        self._idle_seconds = idle_seconds
        self._users = 1
        self._idle_since = 0.0
        self._idle_timer: threading.Timer | None = None
        self._counting = threading.Lock()
        self._connecting = threading.Lock()
        self._host: SshHost | ExecHost | None = None
        self._error: HsmctlError | None = None
        self._dead_until = 0.0

    def recent_slow_failure(self) -> HsmctlError | None:
        """Return the error of a connection attempt that has just failed after a long wait, or None.

        An attempt that got no answer for at least `DEAD_FOR_SECONDS` is not repeated for that same time.
        """
        if time.monotonic() < self._dead_until:
            return self._error
        return None

    def host(self, connect: Connect, deadline: float) -> SshHost | ExecHost:
        """Return the connected host. The first caller connects, and the others share its result or error."""
        if not self._connecting.acquire(timeout=max(0.0, deadline - time.monotonic())):
            raise timed_out(f"no answer from {self._name}", fix="check the connection to it")
        began = time.monotonic()
        try:
            if self._error:
                raise self._error
            if self._host is None:
                self._host = connect()
                atexit.register(self._close)
        except HsmctlError as error:
            self.reusable = False
            self._error = error
            if isinstance(error, Unreachable) and time.monotonic() - began >= DEAD_FOR_SECONDS:
                self._dead_until = time.monotonic() + DEAD_FOR_SECONDS
            raise
        finally:
            self._connecting.release()
        return self._host

    def add_user(self) -> bool:
        """Count one more user; False if it needs a new connection."""
        with self._counting:
            # The timer stands still while this machine sleeps, and a connection rarely survives that.
            has_expired = self._users == 0 and time.time() - self._idle_since > self._idle_seconds
            if has_expired or not self.reusable:
                return False
            self._users += 1
            if self._idle_timer:
                self._idle_timer.cancel()
            return True

    def remove_user(self) -> None:
        """Count one user less. After the last, close the connection once its idle time has passed."""
        with self._counting:
            self._users -= 1
            if self._users == 0 and self.reusable and self._idle_seconds and threading.main_thread().is_alive():
                self._idle_since = time.time()
                self._idle_timer = threading.Timer(self._idle_seconds, self._close_if_unused)
                self._idle_timer.daemon = True
                self._idle_timer.start()
                return
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        with self._counting:
            if self._users:
                return
            self.reusable = False
        atexit.unregister(self._close)
        self._close()

    def _close(self) -> None:
        if self._host:
            self._host.close()


class HostLease:
    """A client host on a shared connection. Closing it ends only what was started through it."""

    def __init__(self, host: SshHost | ExecHost, connection: _CountedConnection) -> None:
        self.name = host.name
        self.round_trip = host.round_trip
        self._host = host
        self._connection = connection
        self._started = ExitStack()
        self._started.callback(connection.remove_user)

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command."""
        with self._retire_on_failure():
            return self._host.run(command, stdin, deadline)

    def open_stream(self, address: str, port: int, deadline: float) -> ByteStream | ConnectionFailure:
        """Open a TCP connection from the host. If it cannot be opened, return the reason."""
        with self._retire_on_failure():
            stream = self._host.open_stream(address, port, deadline)
        if not isinstance(stream, ConnectionFailure):
            self._started.callback(stream.close)
        return stream

    def open_terminal(self, command: Sequence[str], deadline: float) -> FramedTerminal:
        """Start a program in a terminal."""
        with self._retire_on_failure():
            return self._started.enter_context(closing(self._host.open_terminal(command, deadline)))

    def open_process(self, command: Sequence[str], deadline: float) -> FramedSession:
        """Start a program."""
        with self._retire_on_failure():
            return self._started.enter_context(closing(self._host.open_process(command, deadline)))

    def retire(self) -> None:
        """Mark the connection as failed, so that later callers get a new one."""
        self._connection.reusable = False

    def close(self) -> None:
        """End the programs of this lease and release the connection. It can be called again."""
        self._started.close()

    @contextmanager
    def _retire_on_failure(self) -> Iterator[None]:
        try:
            yield
        except Unreachable:
            self.retire()
            raise

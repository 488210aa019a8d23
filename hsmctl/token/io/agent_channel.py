"""Opens the byte channel to the agent of one token.

For a library on this machine, the agent is started as a child process, so that a library which crashes or hangs cannot
take hsmctl with it. An HSM of the lab answers the same requests over two nested TLS layers. Every deadline is a
`time.monotonic` value, and is checked again before each wait.
"""

import atexit
import hashlib
import logging
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Protocol

from hsmctl.agent.frame import LAB_PLACEHOLDER, PARAMETERS
from hsmctl.agent.nested_tls import connect
from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError, reason
from hsmctl.base.pem import read_certificates
from hsmctl.base.private_files import private_folder
from hsmctl.token.io.address import ModuleAddress, NodeAddress

_logger = logging.getLogger(__name__)
_RUNNING: set[_Child] = set()
"""Child processes that have not been reaped yet."""


class Channel(Protocol):
    """A byte channel to an agent, usable until a deadline. Its methods raise OSError, including TimeoutError."""

    def read_exactly(self, count: int) -> bytes:
        """Return the next `count` bytes; fewer only at the end of the stream."""
        ...

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        ...

    def set_deadline(self, deadline: float) -> None:
        """Replace the deadline."""
        ...

    def error_output(self) -> str:
        """Return what the library wrote to standard error since the last call."""
        ...

    def close(self) -> None:
        """Close the channel. Can be called again."""
        ...


def open_node(address: NodeAddress, authority: Path | None, deadline: float) -> Channel:
    """Open a channel to a lab HSM whose certificate was issued by the cluster's CA.

    Raises UsageError if there is no CA certificate, and OSError if the HSM does not answer in time or its certificate
    is not trusted.

    Args:
        authority: The file with the certificate of the cluster's CA.
    """
    try:
        if authority is None:
            raise FileNotFoundError("no file is configured")
        outer, inner = _tls_contexts(authority, authority.stat().st_mtime_ns)
    except OSError as error:
        what = f"no CA certificate of the cluster: {authority}" if authority else "no CA certificate of the cluster"
        raise UsageError(what, reason(error), Command("config show", cluster=None)) from error
    return connect(address.host, address.port, outer, inner, deadline, _lab_source_address(address.host))


@lru_cache(maxsize=8)
def _tls_contexts(authority: Path, _written: int) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Build the outer and the inner TLS context. Only the inner certificate proves the HSM's identity.

    The outer one is signed by AWS, and is not verified. Raises OSError if the file cannot be read or holds no
    certificate.

    Args:
        _written: The file's modification time, so that the cache notices a new file.
    """
    inner = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    inner.check_hostname = False
    inner.load_verify_locations(cadata=read_certificates(authority).encode("ascii", "ignore").decode() or " ")
    outer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    outer.check_hostname = False
    outer.verify_mode = ssl.CERT_NONE
    return outer, inner


def _lab_source_address(host: str) -> str:
    """Return the source address that the lab's injected network faults never block; else empty.

    For an HSM at `127.16.1.10` that is `127.16.0.1`. The added dots only make sure that any host has two parts.
    """
    first, second, *_ = f"{host}..".split(".")
    if first == "127" and second:
        return f"127.{second}.0.1"
    return ""


AGENT = (sys.executable, "-P", "-m", "hsmctl.agent")
"""The agent's command. With -P, a folder named hsmctl in the current directory is not run and given a PIN."""
_LAB_AGENT = (sys.executable, "-P", "-m", "hsmctl.lab.client.library")


def open_module(
    address: ModuleAddress, locks: Path, deadline: float, command: tuple[str, ...] = AGENT, grace: float = 2.0
) -> Channel:
    """Start an agent that loads the PKCS#11 library, and return the channel to it.

    The library's environment and its parameters for C_Initialize reach the agent as environment variables.

    Args:
        locks: The folder for the lock files of agents, one for each library and configuration. Two processes that log
            in to one SoftHSM folder at once would destroy its token.
        grace: The seconds between SIGTERM and SIGKILL when the channel is closed.
    """
    environment = {**os.environ, **address.environment, PARAMETERS: address.parameters}
    if _is_lab_placeholder(address.path):
        return _Child((*_LAB_AGENT, address.path), environment, deadline, grace)
    lock = private_folder(locks) / f"{_lock_name(address.path, environment)}.lock"
    return _Child((*command, address.path, str(lock)), environment, deadline, grace)


def _is_lab_placeholder(path: str) -> bool:
    """Return whether the file is the lab's stand-in for a library, which cannot really be loaded."""
    try:
        with Path(path).open("rb") as library:
            return library.read(len(LAB_PLACEHOLDER)) == LAB_PLACEHOLDER.encode()
    except OSError:
        return False


def _lock_name(path: str, environment: Mapping[str, str]) -> str:
    """Return the lock's name, one for each module and configuration. SoftHSM's configuration is SOFTHSM2_CONF."""
    configuration = environment.get("SOFTHSM2_CONF", "")
    real_paths = os.path.realpath(path), configuration and os.path.realpath(configuration)
    return hashlib.sha256("\0".join(real_paths).encode()).hexdigest()[:32]


@atexit.register
def _reap_remaining() -> None:
    """End the agents that are still running when the interpreter exits."""
    children = tuple(_RUNNING)
    for child in children:
        child.end()
    for child in children:
        child.reap()


class _Child:
    """A child process in its own process group, with standard input and output on a socket pair."""

    def __init__(self, command: tuple[str, ...], environment: Mapping[str, str], deadline: float, grace: float) -> None:
        self._deadline = deadline
        self._grace = grace
        self._stderr_file = tempfile.TemporaryFile()  # noqa: SIM115 (close() closes it)
        self._socket, child_socket = socket.socketpair()
        with child_socket:
            self._process = subprocess.Popen(  # noqa: S603 (the operator names the module)
                command,
                stdin=child_socket.fileno(),
                stdout=child_socket.fileno(),
                stderr=self._stderr_file,
                env=environment,
                process_group=0,
            )
        self._open = True
        self._reported_size = 0
        _RUNNING.add(self)

    def read_exactly(self, count: int) -> bytes:
        """Return the next `count` bytes, never fewer: the agent does not end before its parent does."""
        parts = bytearray()
        while len(parts) < count:
            self._set_timeout()
            try:
                part = self._socket.recv(count - len(parts))
            except TimeoutError as error:
                raise TimeoutError(self._last_error_line() or "timed out") from error
            if not part:
                raise ConnectionResetError(self._last_error_line() or "the agent process ended")
            parts += part
        return bytes(parts)

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        self._set_timeout()
        self._socket.sendall(data)

    def set_deadline(self, deadline: float) -> None:
        """Replace the deadline."""
        self._deadline = deadline

    def error_output(self) -> str:
        """Return the end of what the process wrote to standard error since the last call."""
        offset = self._reported_size
        self._reported_size = os.fstat(self._stderr_file.fileno()).st_size
        return self._written_since(offset)

    def close(self) -> None:
        """Close the channel and reap the process in the background: its current call may take long or never return."""
        if self._open:
            self._open = False
            self._socket.close()
            self._stderr_file.close()
            threading.Thread(target=self.reap, name=f"reap {self._process.pid}").start()

    def reap(self) -> None:
        """Send SIGTERM, which the agent obeys after its current call, then SIGKILL after the grace period."""
        self.end()
        try:
            self._process.wait(self._grace)
        except subprocess.TimeoutExpired:
            _logger.warning(
                "token agent %d was killed because a call did not return; if it was a login, SoftHSM may have lost"
                " the token: %s",
                self._process.pid,
                self._process.args,
            )
            self._process.kill()
            self._process.wait()
        _RUNNING.discard(self)

    def end(self) -> None:
        """Ask the process to end after its current call."""
        self._process.terminate()

    def _set_timeout(self) -> None:
        """Limit the next wait to the deadline."""
        seconds_left = self._deadline - time.monotonic()
        if seconds_left <= 0:
            raise TimeoutError("timed out")
        self._socket.settimeout(seconds_left)

    def _last_error_line(self) -> str:
        """Return the last line that the process wrote to standard error."""
        return self._written_since(0).rpartition("\n")[2]

    def _written_since(self, offset: int) -> str:
        """Return the process's standard error from `offset` on, at most the last 64 KiB."""
        descriptor = self._stderr_file.fileno()
        most_bytes = 64 * 1024
        return (
            os.pread(descriptor, most_bytes, max(offset, os.fstat(descriptor).st_size - most_bytes))
            .decode(errors="backslashreplace")
            .strip()
        )

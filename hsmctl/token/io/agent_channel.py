"""The byte channel to a token's agent: a child process for a module, two TLS layers for a lab HSM.

A deadline is a point on `time.monotonic`, checked again before every wait.
"""

from __future__ import annotations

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

    Raises:
        UsageError: There is no CA certificate.
        OSError: The HSM did not answer in time, or its certificate is not trusted.
    """
    try:
        if authority is None:
            raise FileNotFoundError("no file is configured")
        outer, inner = _contexts(authority, authority.stat().st_mtime_ns)
    except OSError as error:
        what = f"no CA certificate of the cluster: {authority}" if authority else "no CA certificate of the cluster"
        raise UsageError(what, reason(error), Command("config show", cluster=None)) from error
    return connect(address.host, address.port, outer, inner, deadline, _lab_source_address(address.host))


@lru_cache(maxsize=8)
def _contexts(authority: Path, _written: int) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Build the TLS contexts. The outer certificate is signed by AWS; the inner one proves the HSM's identity.

    Raises:
        OSError: The file holds no certificate, or cannot be read.
    """
    inner = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    inner.check_hostname = False
    inner.load_verify_locations(cadata=read_certificates(authority).encode("ascii", "ignore").decode() or " ")
    outer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    outer.check_hostname = False
    outer.verify_mode = ssl.CERT_NONE
    return outer, inner


def _lab_source_address(host: str) -> str:
    """Return the lab's own source address, which faults that cut clients off still allow; empty outside the lab."""
    first, second, *_ = f"{host}..".split(".")
    if first == "127" and second:
        return f"127.{second}.0.1"
    return ""


AGENT = (sys.executable, "-P", "-m", "hsmctl.agent")
"""The agent's command. -P, so that a folder named hsmctl in the current directory is not run and given a PIN."""
_LAB_AGENT = (sys.executable, "-P", "-m", "hsmctl.lab.client.library")


def open_module(
    address: ModuleAddress, locks: Path, deadline: float, command: tuple[str, ...] = AGENT, grace: float = 2.0
) -> Channel:
    """Open a channel to a new child process that holds the module."""
    environment = {**os.environ, **address.environment, PARAMETERS: address.parameters}
    if _is_lab_placeholder(address.path):
        return _Child((*_LAB_AGENT, address.path), environment, deadline, grace)
    lock = private_folder(locks) / f"{_digest(address.path, environment)}.lock"
    return _Child((*command, address.path, str(lock)), environment, deadline, grace)


def _is_lab_placeholder(path: str) -> bool:
    """Say whether the file is a lab's library, which cannot be loaded because the lab compiles nothing."""
    try:
        with Path(path).open("rb") as library:
            return library.read(len(LAB_PLACEHOLDER)) == LAB_PLACEHOLDER.encode()
    except OSError:
        return False


def _digest(path: str, environment: Mapping[str, str]) -> str:
    """Return the lock's name, one for each module and configuration. SoftHSM's configuration is SOFTHSM2_CONF."""
    configuration = environment.get("SOFTHSM2_CONF", "")
    both = os.path.realpath(path), configuration and os.path.realpath(configuration)
    return hashlib.sha256("\0".join(both).encode()).hexdigest()[:32]


@atexit.register
def _reap_left() -> None:
    """End the agents that are still running when the interpreter exits."""
    left = tuple(_RUNNING)
    for child in left:
        child.end()
    for child in left:
        child.reap()


class _Child:
    """A child process in its own process group, with standard input and output on a socket pair."""

    def __init__(self, command: tuple[str, ...], environment: Mapping[str, str], deadline: float, grace: float) -> None:
        self._deadline = deadline
        self._grace = grace
        self._complaints = tempfile.TemporaryFile()  # noqa: SIM115 (close() closes it)
        self._socket, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603 (the operator names the module)
                command,
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=self._complaints,
                env=environment,
                process_group=0,
            )
        self._open = True
        self._reported = 0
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
        before = self._reported
        self._reported = os.fstat(self._complaints.fileno()).st_size
        return self._written_since(before)

    def close(self) -> None:
        """Close the channel and reap the process in the background: its current call may take long or never return."""
        if self._open:
            self._open = False
            self._socket.close()
            self._complaints.close()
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
        left = self._deadline - time.monotonic()
        if left <= 0:
            raise TimeoutError("timed out")
        self._socket.settimeout(left)

    def _last_error_line(self) -> str:
        """Return the last line that the process wrote to standard error."""
        return self._written_since(0).rpartition("\n")[2]

    def _written_since(self, offset: int) -> str:
        file = self._complaints.fileno()
        most = 64 * 1024
        return (
            os.pread(file, most, max(offset, os.fstat(file).st_size - most)).decode(errors="backslashreplace").strip()
        )

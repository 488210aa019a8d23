"""A token agent on a client host. Its source code and the frames go through one SSH session; no file is written there.

The remote command is constant: everything that varies is sent through standard input.
"""

from __future__ import annotations

import hashlib
import json
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from hsmctl import __version__
from hsmctl.agent import ckr, conversation, frame, inventory, listing, module_start, object_reader, proof, remote
from hsmctl.base.bytestream import ByteStream
from hsmctl.base.errors import Unreachable
from hsmctl.base.text_format import printable
from hsmctl.token.io.address import RemoteAddress

_logger = logging.getLogger(__name__)
_START = """for python in python3 python3.14 python3.13 python3.12 python3.11 python3.10 python3.9; do
  "$python" -I -S -c 'import sys; sys.exit(sys.version_info < (3, 9))' </dev/null >/dev/null 2>&1 || continue
  echo
  exec "$python" -I -S -c "$1"
done
if command -v python3 >/dev/null; then python3 --version 2>&1; else echo no python3; fi"""
"""Prints an empty line and starts the first Python that is new enough, or prints what the host has instead."""
COMMAND = ("sh", "-c", _START, "sh", remote.BOOT)
"""The command on the client host, always the same."""
_AFTERWARDS = 30.0
"""Seconds after the deadline at which an agent that hangs in a PKCS#11 module ends itself."""


class Process(ByteStream, Protocol):
    """A program on a client host, with its standard input and output."""

    def complaint(self) -> str:
        """The last line that the program wrote to standard error."""
        ...


class Host(Protocol):
    """A client host on which hsmctl can run programs."""

    def open_process(self, command: tuple[str, ...], deadline: float) -> Process:
        """Start the program.

        Raises:
            Unreachable: The host does not open a session.
        """
        ...

    def close(self) -> None:
        """Close the connection to the host."""
        ...


Hosts = Callable[[str, float], Host]
"""Connects to the client host with this name before a deadline."""


def open_remote(address: RemoteAddress, hosts: Hosts, deadline: float) -> RemoteChannel:
    """Open a channel to an agent on a client host.

    Raises:
        HsmctlError: The login to the host failed, or it has no Python that is new enough.
    """
    host = hosts(address.host, deadline)
    try:
        process = host.open_process(COMMAND, deadline)
        _check_started(process, address.host, deadline)
        process.send(_header_and_sources(address, deadline), deadline)
    except BaseException:
        host.close()
        raise
    return RemoteChannel(host, process, deadline)


def _check_started(process: Process, host: str, deadline: float) -> None:
    """Read the line that says whether a Python has started."""
    line = b""
    while b"\n" not in line:
        part = process.receive(deadline)
        if part is None:
            raise TimeoutError("timed out")
        if not part:
            raise ConnectionResetError(process.complaint() or "the token agent ended")
        line += part
    if version := line.decode(errors="replace").partition("\n")[0]:
        why = f"tokens need Python 3.9 or newer, and it has {printable(version)}"
        raise Unreachable(f"Python on {host} is missing or too old", why, "install python3.9 or newer there")


class RemoteChannel:
    """A `Channel` over a program on a client host."""

    def __init__(self, host: Host, process: Process, deadline: float) -> None:
        self._host = host
        self._process = process
        self._deadline = deadline
        self._arrived = bytearray()
        self._reported = ""

    def read_exactly(self, count: int) -> bytes:
        """The next `count` bytes, never fewer."""
        while len(self._arrived) < count:
            part = self._process.receive(self._deadline)
            if part is None:
                raise TimeoutError("timed out")
            if not part:
                raise ConnectionResetError(self._process.complaint() or "the token agent ended")
            self._arrived += part
        found = bytes(self._arrived[:count])
        del self._arrived[:count]
        return found

    def error_output(self) -> str:
        """The last line on standard error, if it is new."""
        before = self._reported
        self._reported = self._process.complaint()
        return self._reported if self._reported != before else ""

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        self._process.send(data, self._deadline)

    def close(self) -> None:
        """Close the connection. The program ends after its current call."""
        self._process.close()
        self._host.close()


def _header_and_sources(address: RemoteAddress, deadline: float) -> bytes:
    """The header line that describes what follows, and the agent's source code."""
    modules = (ckr, frame, object_reader, inventory, conversation, proof, listing, module_start, remote)
    sources = [(module.__name__, _source(module.__file__)) for module in modules]
    digest = hashlib.sha256(b"".join(source for _, source in sources)).hexdigest()
    _logger.info("the agent sent to %s has the SHA-256 %s", address.host, digest)
    header = {
        "sources": [(name, len(source)) for name, source in sources],
        "module": address.module.path,
        "environment": dict(address.module.environment),
        "parameters": address.module.parameters,
        "version": __version__,
        "seconds": max(0.0, deadline - time.monotonic()) + _AFTERWARDS,
    }
    return json.dumps(header).encode() + b"\n" + b"".join(source for _, source in sources)


def _source(file: str | None) -> bytes:
    return Path(str(file)).read_bytes()

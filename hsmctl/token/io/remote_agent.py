"""A token agent on a client host. Its source code and the frames go through one SSH session; no file is written there.

Apart from the names of Pythons the remote command is constant: everything else is sent through standard input.
"""

from __future__ import annotations

import hashlib
import json
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from hsmctl import __version__, agent
from hsmctl.agent.boot import BOOT, PYTHONS
from hsmctl.base.bytestream import ByteStream
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.hints import toml_hint
from hsmctl.base.text_format import printable
from hsmctl.token.io.address import RemoteAddress

_logger = logging.getLogger(__name__)
_START = """ability=$1 boot=$2 best= oldest=
shift 2
for python; do
  case $python in "~/"*) python=$HOME/${python#??};; esac
  case $("$python" -I -S -c "$ability" </dev/null 2>/dev/null) in
    *operations) best=$python; break;;
    *installing) best=${best:-$python};;
    *listing) oldest=${oldest:-$python};;
  esac
done
if [ -n "$best$oldest" ]; then echo; exec "${best:-$oldest}" -I -S -c "$boot"; fi
if command -v "$1" >/dev/null; then echo "$("$1" --version 2>&1) as $1"; else echo "no $1"; fi"""
"""Prints an empty line and starts the first Python that can do the most, or prints what the host has instead."""
_FOLDER = Path(agent.__file__).parent
COMMAND = ("sh", "-c", _START, "sh", (_FOLDER / "host_python.py").read_text(), BOOT)
"""The command on the client host; the Pythons to choose from are appended."""
MODULES = (
    *("ckr", "frame", "object_reader", "inventory", "conversation", "proof", "listing", "module_start"),
    *("operations_token", "operations_mechanism", "operations_create", "operations_object", "operations_use"),
    *("operations_bench", "operations_probe", "operations", "host_python", "remote"),
)
"""The agent's modules, each after those that it imports."""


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

    def retire(self) -> None:
        """Do not use this connection for later work."""
        ...

    def close(self) -> None:
        """End the programs that were started."""
        ...


Hosts = Callable[[str, float], Host]
"""Connects to the client host with this name before a deadline."""


def open_remote(address: RemoteAddress, hosts: Hosts, deadline: float, python: str = "") -> RemoteChannel:
    """Open a channel to an agent on a client host; `python` is the client's setting, or empty.

    Raises:
        HsmctlError: The login to the host failed, or it has no Python that is new enough.
    """
    pythons = (python,) if python else PYTHONS
    host = hosts(address.host, deadline)
    try:
        process = host.open_process((*COMMAND, *pythons), deadline)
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
        fix = toml_hint("install python3.11 or newer there, or name it for this client", "python", table="clients")
        raise Unreachable(f"Python on {host} is missing or too old", why, fix)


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
            if not part:
                self._host.retire()
                if part is None:
                    raise TimeoutError("timed out")
                raise ConnectionResetError(self._process.complaint() or "the connection or the token agent ended")
            self._arrived += part
        data = bytes(memoryview(self._arrived)[:count])
        del self._arrived[:count]
        return data

    def error_output(self) -> str:
        """The last line on standard error, if it is new."""
        before = self._reported
        self._reported = self._process.complaint()
        return self._reported if self._reported != before else ""

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        self._process.send(data, self._deadline)

    def close(self) -> None:
        """End the program's input. It ends after its current call, or within seconds."""
        self._process.close()
        self._host.close()


def _header_and_sources(address: RemoteAddress, deadline: float) -> bytes:
    """The header line that describes what follows, and the agent's source code."""
    sources = [(f"{agent.__name__}.{name}", (_FOLDER / f"{name}.py").read_bytes()) for name in MODULES]
    digest = hashlib.sha256(b"".join(source for _, source in sources)).hexdigest()
    _logger.info("the agent sent to %s has the SHA-256 %s", address.host, digest)
    header = {
        "sources": [(name, len(source)) for name, source in sources],
        "module": address.module.path,
        "environment": dict(address.module.environment),
        "parameters": address.module.parameters,
        "version": __version__,
        "seconds": max(0.0, deadline - time.monotonic()),
    }
    return json.dumps(header).encode() + b"\n" + b"".join(source for _, source in sources)

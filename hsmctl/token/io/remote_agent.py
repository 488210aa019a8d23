"""Runs the agent on a client host that has the library.

Nothing needs to be installed for it and nothing stays there: a shell script picks the host's best Python, and the
agent's source code and then all requests go through the standard input of that one SSH session. Apart from the names of
the Pythons to try, the remote command is constant.
"""

import hashlib
import json
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Protocol

from hsmctl import __version__, agent
from hsmctl.agent.boot import BOOT, PYTHONS
from hsmctl.base.bytestream import ByteStream
from hsmctl.base.errors import Unreachable, reason
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, deadline_for_answer
from hsmctl.token.io.address import RemoteAddress
from hsmctl.token.rules.agent_host import NoPython, newer_python_fix

_logger = logging.getLogger(__name__)
_START_SCRIPT = """ability=$1 boot=$2 best=
shift 2
for python; do
  case $python in "~/"*) python=$HOME/${python#??};; esac
  case $("$python" -I -S -c "$ability" </dev/null 2>/dev/null) in
    *operations) best=$python; break;;
    *listing) best=${best:-$python};;
  esac
done
if [ -n "$best" ]; then echo; exec "$best" -I -S -c "$boot"; fi
printf '%s,' "$([ -r /etc/os-release ] && . /etc/os-release; echo "$ID,$VERSION_ID")"
if command -v "$1" >/dev/null; then echo "$("$1" --version 2>&1) as $1"; else echo "no $1"; fi"""
"""The shell script that starts the first of the most capable Pythons, after printing an empty line. Its arguments are a
test program (`ability`), the program to run (`boot`), and the Pythons to try. The test prints `operations` if a Python
has python-pkcs11, and `listing` if it is only new enough to list keys. If none will do, the script prints the operating
system, its release and its Python version instead, separated by commas."""
_FOLDER = Path(agent.__file__).parent
COMMAND = ("sh", "-c", _START_SCRIPT, "sh", (_FOLDER / "host_python.py").read_text(), BOOT)
"""The command on the client host; the Pythons to choose from are appended. `BOOT` reads what `_pack_program` sends,
loads the modules into memory, and calls `main` of the last one."""
MODULES = (
    *("ckr", "curves", "frame", "object_reader", "inventory", "conversation", "proof", "listing", "module_start"),
    *("key_constraints", "operations_token", "operations_mechanism", "operations_create", "operations_object"),
    *("operations_use", "operations_bench", "operations_probe", "operations", "host_python", "remote"),
)
"""The agent's modules, each after those that it imports."""
PACKAGE_MODULES = ("host_python", "host_packages")
"""The modules of the program that describes a host's Python and installs wheels, in the same order."""


class Process(ByteStream, Protocol):
    """A program on a client host, with its standard input and output."""

    def complaint(self) -> str:
        """Return the last line that the program wrote to standard error."""
        ...


class Host(Protocol):
    """A client host on which hsmctl can run programs."""

    name: str

    def open_process(self, command: tuple[str, ...], deadline: float) -> Process:
        """Start the program.

        Raises:
            Unreachable: The host does not open a session.
        """
        ...

    def retire(self) -> None:
        """Mark the connection as broken, so that later work does not reuse it."""
        ...

    def close(self) -> None:
        """End the programs that were started."""
        ...


type Hosts = Callable[[str, float], Host]
"""Connects to the client host with this name before a deadline."""


def open_remote(address: RemoteAddress, hosts: Hosts, deadline: float, python: str = "") -> RemoteChannel:
    """Start an agent on a client host, and return the channel to it.

    Raises an HsmctlError if the login to the host fails, or the host has no Python that is new enough.

    Args:
        python: The Python that the client's settings name; empty to search for one.
    """
    header = {
        "module": address.module.path,
        "environment": dict(address.module.environment),
        "parameters": address.module.parameters,
        "version": __version__,
        "seconds": max(0.0, deadline - time.monotonic()),
    }
    with ExitStack() as cleanup:
        host = cleanup.enter_context(closing(hosts(address.host, deadline)))
        process = _start_python(host, python, deadline)
        process.send(_pack_program(host.name, MODULES, header), deadline_for_answer(deadline))
        cleanup.pop_all()
    return RemoteChannel(host, process, deadline)


def describe_python(
    host: Host, python: str, libraries: Sequence[str], wheels: Sequence[bytes], deadline: float
) -> Mapping[str, Any]:
    """Run `agent.host_packages` in the Python that the agent would get, and return its answer.

    It installs the `wheels` first, if there are any. Raises NoPython if the host has no Python that is new enough, and
    Unreachable if it does not answer.
    """
    header = {"libraries": libraries, "wheels": [(len(wheel), hashlib.sha256(wheel).hexdigest()) for wheel in wheels]}
    try:
        process = _start_python(host, python, deadline)
        process.send(_pack_program(host.name, PACKAGE_MODULES, header) + b"".join(wheels), deadline)
        printed = _read_through(process, b"}\n", deadline_for_answer(deadline, LONG_SILENCE_SECONDS))
        answer: Mapping[str, Any] = json.loads(printed.splitlines()[-1])
    except (OSError, ValueError) as error:
        host.retire()
        fix = f"check the load of {host.name} and the connection to it"
        raise Unreachable(f"no answer from Python on {host.name}", reason(error), fix) from error
    return answer


def _start_python(host: Host, python: str, deadline: float) -> Process:
    """Start the host's best Python, or the one that its settings name; it waits for a program."""
    process = host.open_process((*COMMAND, *((python,) if python else PYTHONS)), deadline)
    line = _read_through(process, b"\n", deadline_for_answer(deadline)).decode(errors="replace").partition("\n")[0]
    if not line:
        return process
    system, _, rest = line.partition(",")
    release, _, host_python = rest.partition(",")
    fix = newer_python_fix(system, release)
    if python:
        fix = f"correct or remove the setting python of the client {host.name}"
    why = f"PKCS#11 access needs Python 3.9 or newer, and it has {printable(host_python or line)}"
    raise NoPython(f"Python on {host.name} is missing or too old", why, fix)


def _read_through(process: Process, end: bytes, deadline: float) -> bytes:
    """Read a program's output until it contains `end`, after which the program must print nothing more."""
    printed = b""
    while end not in printed:
        part = process.receive(deadline)
        if part is None:
            raise TimeoutError("timed out")
        if not part:
            raise ConnectionResetError(process.complaint() or "the PKCS#11 agent ended")
        printed += part
    return printed


class RemoteChannel:
    """A `Channel` over a program on a client host."""

    def __init__(self, host: Host, process: Process, deadline: float) -> None:
        self._host = host
        self._process = process
        self._deadline = deadline
        self._arrived = bytearray()
        self._reported = ""

    def read_exactly(self, count: int) -> bytes:
        """Return the next `count` bytes, never fewer."""
        while len(self._arrived) < count:
            try:
                part = self._process.receive(self._deadline)
            except Unreachable:
                self._host.retire()
                raise
            if not part:
                self._host.retire()
                if part is None:
                    raise TimeoutError("timed out")
                raise ConnectionResetError(self._process.complaint() or "the connection or the PKCS#11 agent ended")
            self._arrived += part
        data = bytes(memoryview(self._arrived)[:count])
        del self._arrived[:count]
        return data

    def set_deadline(self, deadline: float) -> None:
        """Replace the deadline."""
        self._deadline = deadline

    def error_output(self) -> str:
        """Return the last line on standard error, if it is new since the last call."""
        previous_line = self._reported
        self._reported = self._process.complaint()
        return self._reported if self._reported != previous_line else ""

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        self._process.send(data, self._deadline)

    def close(self) -> None:
        """End the program's input. It ends after its current call, or within seconds."""
        self._process.close()
        self._host.close()


def _pack_program(host: str, modules: Sequence[str], header: Mapping[str, object]) -> bytes:
    """Return what is sent to the remote Python: a JSON header line, then the source code of these modules."""
    sources = {f"{agent.__name__}.{name}": (_FOLDER / f"{name}.py").read_bytes() for name in modules}
    code = b"".join(sources.values())
    _logger.info("the agent sent to %s has the SHA-256 %s", host, hashlib.sha256(code).hexdigest())
    sizes = [(name, len(source)) for name, source in sources.items()]
    return json.dumps({**header, "sources": sizes}).encode() + b"\n" + code

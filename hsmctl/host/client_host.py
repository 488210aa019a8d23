"""The interface of a client host: a machine from which hsmctl reaches the HSMs.

`LocalHost` (this machine), `SshHost` and `ExecHost` (behind a configured command) implement it. Callers use it to run
commands and to open TCP connections from that machine. Deadlines are values of `time.monotonic()`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from hsmctl.base.bytestream import ByteStream

if TYPE_CHECKING:
    from hsmctl.host.rules.probe import ConnectionFailure

ENDS_ON_HANG_UP = "HSMCTL_ENDS_ON_HANG_UP=1"
"""An argument of `env` that declares a command safe to end when its connection closes. Any other runs to its end."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The result of a command."""

    status: int
    """The exit status; -1 if the host did not report it."""
    stdout: bytes
    stderr: bytes


class ClientHost(Protocol):
    """A connected client host. Several threads can use it at the same time.

    Every method raises Unreachable if the host itself does not answer before the deadline.
    """

    @property
    def name(self) -> str:
        """The name of the host in the context."""
        ...

    @property
    def round_trip(self) -> float:
        """The round-trip time to the host in seconds; 0 for this machine."""
        ...

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        """Run a command.

        Every user of that host can see the command line. So it is constant; secrets and other values go to `stdin`.
        """
        ...

    def open_stream(self, address: str, port: int, deadline: float) -> ByteStream | ConnectionFailure:
        """Open a TCP connection from the host. If it cannot be opened, return the reason."""
        ...

    def close(self) -> None:
        """Close the connection to the host and everything that uses it. It can be called again."""
        ...

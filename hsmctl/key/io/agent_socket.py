"""The private Unix socket on which `key ssh-agent` serves SSH clients.

This file only frames messages: each has a 4-byte length and then its content. The caller passes the function that
answers a message, and calls `AgentSocket.serve` in a loop. One thread serves all clients without blocking, so a slow
client cannot hold up the others.
"""

import os
import selectors
import socket
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from hsmctl.base.errors import HsmctlError, UsageError, file_errors
from hsmctl.key.rules.ssh_agent_messages import FAILURE, LONGEST_MESSAGE, with_length

_MAX_PARENT_PATH_BYTES = 70
"""Leaves room for the agent's folder and socket name: a socket path has at most 104 bytes on macOS, 108 on Linux."""
_MAX_CLIENTS = 128
"""Further clients wait until one leaves; macOS allows a process only 256 open files."""


@dataclass(slots=True)
class _Client:
    connection: socket.socket
    received: bytearray = field(default_factory=bytearray)
    unsent: bytes = b""


@contextmanager
def agent_socket(
    environ: Mapping[str, str], answer: Callable[[bytes], bytes], refuse: Callable[[HsmctlError], None]
) -> Iterator[AgentSocket]:
    """Listen in a new folder that only this user can enter; it is removed afterwards."""
    parent = _parent_folder(environ)
    with ExitStack() as stack:
        with file_errors(parent, "written"):
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="hsmctl-", dir=parent))
            path = Path(folder, "agent")
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(str(path))
            path.chmod(0o600)
        listener.listen(socket.SOMAXCONN)
        server = AgentSocket(path, listener, answer, refuse)
        stack.callback(server.close)
        yield server


def _parent_folder(environ: Mapping[str, str]) -> Path:
    for folder in (environ.get("XDG_RUNTIME_DIR", ""), tempfile.gettempdir()):
        if len(os.fsencode(folder)) <= _MAX_PARENT_PATH_BYTES and os.access(folder, os.W_OK):
            return Path(folder).absolute()
    return Path("/tmp")  # noqa: S108 - the folder in it is new and private


class AgentSocket:
    """A listening socket that replies to each message with `answer`, and reports an oversized one to `refuse`."""

    def __init__(
        self,
        path: Path,
        listener: socket.socket,
        answer: Callable[[bytes], bytes],
        refuse: Callable[[HsmctlError], None],
    ) -> None:
        self.path = path
        self._listener = listener
        self._answer = answer
        self._refuse = refuse
        self._clients: list[_Client] = []
        listener.setblocking(False)  # noqa: FBT003 - positional only

    def serve(self, seconds: float) -> None:
        """Wait up to `seconds` for activity, and answer at most one request of each client."""
        with selectors.PollSelector() as selector:
            if len(self._clients) < _MAX_CLIENTS:
                selector.register(self._listener, selectors.EVENT_READ)
            for client in self._clients:
                event = selectors.EVENT_WRITE if client.unsent else selectors.EVENT_READ
                selector.register(client.connection, event, client)
            events = selector.select(seconds)
        for ready, _ in events:
            if ready.data is None:
                self._accept()
            elif not self._exchange(ready.data):
                self._clients.remove(ready.data)
                ready.data.connection.close()

    def close(self) -> None:
        """Disconnect all clients."""
        while self._clients:
            self._clients.pop().connection.close()

    def _accept(self) -> None:
        with suppress(BlockingIOError, ConnectionError):  # the client has left already
            connection, _ = self._listener.accept()
            connection.setblocking(False)  # noqa: FBT003 - positional only
            self._clients.append(_Client(connection))

    def _exchange(self, client: _Client) -> bool:
        """Send or receive as much as is possible without waiting; False if the connection is over."""
        try:
            if client.unsent:
                sent = client.connection.send(client.unsent)
                client.unsent = client.unsent[sent:]
                return True
            part = client.connection.recv(_missing_bytes(client.received))
        except BlockingIOError:
            return True
        except OSError:
            return False
        if not part:
            return False
        client.received += part
        missing = _missing_bytes(client.received)
        if missing > LONGEST_MESSAGE:
            self._refuse(UsageError("refused a request", f"it has {missing:,} bytes; the limit is {LONGEST_MESSAGE:,}"))
            with suppress(OSError):
                client.connection.send(with_length(FAILURE))
            return False
        if not missing:
            client.unsent = with_length(self._answer(bytes(client.received[4:])))
            client.received.clear()
        return True


def _missing_bytes(received: bytearray) -> int:
    """Return how many bytes are still to be read: first of the length prefix, then of the message."""
    if len(received) < 4:
        return 4 - len(received)
    return 4 + int.from_bytes(received[:4]) - len(received)

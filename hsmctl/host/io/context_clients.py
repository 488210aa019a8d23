"""Connects to the configured client hosts on which hsmctl can run commands."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import NamedTuple, Protocol

from hsmctl.base.clock import Clock
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.time_limit import deadline_for_answer
from hsmctl.host.client_host import ClientHost
from hsmctl.host.io.client_hosts import HostConnections, unknown_client
from hsmctl.host.io.host_files import HostFiles
from hsmctl.host.io.terminal import Terminal


class TerminalHost(ClientHost, Protocol):
    """A client host that can run a program in a terminal."""

    def open_terminal(self, command: Sequence[str], deadline: float) -> Terminal:
        """Start the program."""
        ...


class ConnectedClient(NamedTuple):
    """A connected client host, with its entry in the context."""

    host: TerminalHost
    files: HostFiles
    entry: ClientEntry


class ContextClients:
    """The clients on which hsmctl can run commands.

    These are the `remote` entries, which have an SSH `host` or an `exec` command that leads to the machine, and this
    machine itself if the context lists it under the name `LOCAL`.
    """

    def __init__(self, hosts: HostConnections, entries: Sequence[ClientEntry], clock: Clock) -> None:
        self._hosts = hosts
        self._entries = {entry.name: entry for entry in entries if entry.has_login}
        self._clock = clock

    def names(self) -> tuple[str, ...]:
        """The names of the clients, in the order of the context."""
        return tuple(self._entries)

    @contextmanager
    def connect(self, name: str) -> Iterator[ConnectedClient]:
        """Connect to a client for the duration of the `with` block. Raises Conflict for an unknown name."""
        if name not in self._entries:
            raise unknown_client(name, self._entries)
        # Closing `host` only ends this use of the shared connection, which stays open for others.
        with (
            closing(self._hosts.shared(name, deadline_for_answer(), extendable=True)) as host,
            closing(HostFiles(host, self._clock)) as files,
        ):
            yield ConnectedClient(host, files, self._entries[name])

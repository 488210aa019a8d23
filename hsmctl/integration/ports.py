"""The interface to the files and services of a client host."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from hsmctl.integration.rules.file_parts import FileChanges
from hsmctl.integration.rules.host import HostFile, HostSoftware, ServiceState
from hsmctl.integration.rules.host_commands import HostCommand
from hsmctl.integration.rules.integration import Integration


class ServiceFiles(Protocol):
    """The files of a host."""

    def find(self, folder: str, pattern: str) -> Sequence[str]:
        """The paths in a folder that match a pattern with *, ? and [a-z]."""
        ...

    def read(self, paths: Sequence[str]) -> Mapping[str, HostFile]:
        """Those of the files and folders that exist. Libraries (*.so) have their SHA-256 as content."""
        ...

    def write(self, changes: FileChanges) -> None:
        """Write and delete files. If one cannot be written, none is changed."""
        ...

    def save(self, paths: Sequence[str], folder: str) -> None:
        """Keep a copy of the files in a private folder."""
        ...

    def restore(self, paths: Sequence[str], folder: str) -> None:
        """Put back what `save` found, and delete files that did not exist then; nothing if the folder is gone.

        The paths are those of `save`; an empty one is skipped.
        """
        ...

    def discard(self, folders: Sequence[str], if_empty: Sequence[str]) -> None:
        """Delete folders with their content, and then other folders if they are empty."""
        ...


class ServiceHost(Protocol):
    """A connected host. Every method raises Unreachable without an answer, and Conflict if the host refuses."""

    @property
    def files(self) -> ServiceFiles:
        """Its files."""
        ...

    def check_root(self) -> None:
        """Raise Denied unless commands run as root."""
        ...

    def sockets(self) -> Sequence[tuple[str, int]]:
        """The addresses and TCP ports on which it accepts connections."""
        ...

    def software(self) -> HostSoftware:
        """What is installed."""
        ...

    def service(self, integration: Integration) -> ServiceState:
        """The service of an integration."""
        ...

    def run(self, command: HostCommand) -> None:
        """Run a command; if it fails, the Conflict quotes it."""
        ...

    def closed_to(self, user: str, files: Sequence[str], folder: str = "") -> Sequence[str]:
        """The files that a user cannot read, and what the user cannot read and write in a folder."""
        ...

    def handshakes(self, integration: Integration) -> str:
        """The certificates with which the server completes TLS handshakes, PEM; Conflict if a usual client fails."""
        ...

    def key_files(self, folders: Sequence[str]) -> Mapping[str, str]:
        """The public key, PEM, of each unencrypted private key file in the folders. No private key leaves the host."""
        ...


class ServiceHosts(Protocol):
    """The client hosts of the context."""

    def names(self) -> tuple[str, ...]:
        """Their names, in the order of the context."""
        ...

    def open(self, name: str) -> AbstractContextManager[ServiceHost]:
        """Connect to one; raises the errors of `ClientHosts.connect`."""
        ...

"""What changes store: the journal, locks and holds, on this machine or in a team's bucket."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.summary import Summary


@dataclass(frozen=True, slots=True, kw_only=True)
class Hold:
    """While it exists, this cluster refuses removals, scale-down and migration."""

    cluster_id: str
    reason: str
    set_at: datetime
    set_by: str
    """The local user."""


class HoldsUnread(HsmctlError):
    """A team's holds could not be read, so there may be more than this machine knows; exits as its cause does."""

    def __init__(self, cause: HsmctlError, known: tuple[Hold, ...] = (), *, offline: bool = False) -> None:
        super().__init__(cause.what, cause.why, cause.hint)
        self.exit_code = cause.exit_code
        self.known = known
        """The holds as this machine last read them."""
        self.offline = offline
        """Whether the operator has allowed changes without the bucket."""


class Journal(Protocol):
    """The record of all changes; records are only added."""

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record durably."""
        ...

    def summary(self) -> Summary:
        """What the records say about the present; it costs the same however many there are."""
        ...

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """The readable records, oldest first. Without `since` it costs the whole history, so prefer `summary`.

        With it, older records may be left out, unless their operation has a later one.
        """
        ...

    def damaged(self) -> tuple[int, ...]:
        """The numbers of unreadable lines, whose records are missing."""
        ...


class Locks(Protocol):
    """Locks that let only one process change a cluster: of this machine, or with a shared state of all machines."""

    def hold(self, name: str) -> AbstractContextManager[None]:
        """Hold the lock while the context lasts.

        Raises:
            Conflict: another process holds it.
        """
        ...

    def holder(self, name: str) -> int | None:
        """The id of the process of this machine that holds the lock, or None."""
        ...

    def holder_elsewhere(self, name: str) -> str:
        """The user and machine that hold the lock; empty unless another machine is seen to hold it."""
        ...

    def confirm(self, name: str) -> None:
        """Check that this process still holds the lock.

        Raises:
            HsmctlError: it has lost the lock, or cannot find out.
        """
        ...


class Holds(Protocol):
    """The holds set on this machine, or with a shared state on any machine."""

    def all(self) -> tuple[Hold, ...]:
        """All holds, sorted by cluster.

        Raises:
            Conflict: a hold cannot be read; removals must then be refused.
            HoldsUnread: the team's holds cannot be read.
        """
        ...

    def of(self, cluster_id: str) -> Hold | None:
        """The hold on this cluster, or None.

        Raises:
            Conflict: the hold cannot be read; removals must then be refused.
            HoldsUnread: the team's holds cannot be read.
        """
        ...

    def put(self, hold: Hold) -> None:
        """Set the hold; an earlier one is replaced."""
        ...

    def release(self, cluster_id: str) -> None:
        """Delete the hold, if there is one."""
        ...

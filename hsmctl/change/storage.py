"""Declares the storage that changes depend on: the journal, locks and holds.

The package `state` implements each protocol twice: with files on this machine, and with a team's S3 bucket.
"""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.summary import JournalSummary

HOLD_SET = "hold-set"
"""The kind of a hold's record in the journal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hold:
    """A mark on a cluster. While it exists, hsmctl refuses removals, scale-down and migration there."""

    cluster_id: str
    reason: str
    set_at: datetime
    set_by: str
    """The local user."""

    @property
    def identity(self) -> str:
        """A text by which a plan recognizes this hold, and no later one."""
        return f"{self.set_at.isoformat()} {self.set_by}"


class HoldsUnread(HsmctlError):
    """A team's holds could not be read, so there may be more than this machine knows.

    It has the message and the exit code of its cause.
    """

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

    def summary(self) -> JournalSummary:
        """Return the open operations and the other records that still matter, without reading all records."""
        ...

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """Yield the readable records, oldest first.

        Args:
            since: Allows older records to be left out, except those of an operation that also has a later record.
                Without it the whole history is read, so prefer `summary`.
        """
        ...

    def damaged(self) -> tuple[int, ...]:
        """Return the numbers of the damaged lines, whose records may be missing."""
        ...


class Locks(Protocol):
    """Locks that let only one process change a cluster: on this machine, or with shared state in a whole team."""

    def hold(self, name: str, account: str = "") -> AbstractContextManager[None]:
        """Hold the lock while the context lasts. With an AWS `account`, others may hold it for other accounts.

        Raises:
            Conflict: another process holds it.
        """
        ...

    def holder(self, name: str, account: str = "") -> int | None:
        """Return the id of the process of this machine that holds the lock, or None."""
        ...

    def holder_elsewhere(self, name: str) -> str:
        """Return "USER on MACHINE" if another machine is seen to hold the lock; otherwise an empty text."""
        ...

    def confirm(self, name: str) -> None:
        """Check that this process still holds the lock.

        Raises:
            HsmctlError: it has lost the lock, or cannot find out.
        """
        ...


def lock_account(plan: Plan) -> str:
    """Return the account to which a plan's lock is limited; empty unless its target is a cluster to be created."""
    if plan.cluster_id or plan.subject:
        return ""
    return plan.account


class Holds(Protocol):
    """The holds set on this machine, or with a shared state on any machine."""

    def all(self) -> tuple[Hold, ...]:
        """Return all holds, sorted by cluster.

        Raises Conflict if a hold cannot be read; removals must then be refused.

        Raises HoldsUnread if the team's holds cannot be read.
        """
        ...

    def of(self, cluster_id: str) -> Hold | None:
        """Return the hold on this cluster, or None.

        Raises Conflict if the hold cannot be read; removals must then be refused.

        Raises HoldsUnread if the team's holds cannot be read.
        """
        ...

    def put(self, hold: Hold) -> None:
        """Set the hold; an earlier one is replaced."""
        ...

    def release(self, cluster_id: str) -> None:
        """Delete the hold, if there is one."""
        ...

"""Defines the result of a sync check as the history stores it.

Only the totals and the cells that differed are stored, which is enough to show later since when a key differs.
"""

from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.token.rules.key import Identity

NOT_IN_SYNC = "not in sync"
"""The stored verdict of a check that has found a difference."""


class Cell(Scale):
    """The state of one key on one replica, worst first. Each has its stored word and the mark that shows it."""

    MISSING = "missing", Mark.BAD
    DIFFERENT = "different", Mark.DIFFERENT
    """Its key value differs from that on other replicas."""
    ATTRIBUTES = "attributes", Mark.ATTRIBUTES
    """Only its attributes differ."""
    CHANGING = "changing", Mark.PENDING
    """It differed in one of two readings only: it was created, deleted or changed in between."""
    HEALING = "healing", Mark.PARTIAL
    """It is missing, but so new that the service may still be copying it."""
    UNREADABLE = "unreadable", Mark.UNREADABLE
    UNPROVEN = "unproven", Mark.UNPROVEN
    """Its name, type and attributes agree, but its value could not be compared."""
    REPORTED = "reported", Mark.REPORTED
    """What the replicas report about its value agrees."""
    PROVED = "proved", Mark.PROVED
    """It was shown cryptographically to be the same key."""


PASSING_VERDICTS = ("no difference seen", "in sync")
"""The verdicts without a problem."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastReplica:
    """One replica in one check."""

    name: str
    keys: int | None
    """None if it could not be read."""
    wrong: int
    """Number of keys that were missing, different, changing or healing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastDifference:
    """One key that differed on one replica in an earlier check."""

    identity: Identity
    replica: str
    cell: Cell


@dataclass(frozen=True, slots=True, kw_only=True)
class PastCheck:
    """The stored result of one sync check."""

    at: datetime
    scope: str
    """The clusters that were compared, or the replicas if there was no cluster."""
    verdict: str
    says: str
    """The result as a sentence for the operator."""
    exit: int
    """The exit code of the check."""
    keys: int
    """The number of keys that it compared."""
    replicas: tuple[PastReplica, ...]
    """Empty if the cluster was checked by what AWS and a client host report."""
    troubles: tuple[PastDifference, ...] = ()
    """Each key that differed, once for each replica on which it did."""
    leaves_problem: bool | None = None
    """Whether a problem was open after the check, even one that it did not see. An unmet requirement is none, and
    neither is a key that is being copied. None if an earlier release has stored the check."""

    @property
    def passed(self) -> bool:
        """Whether the check passed, with all that its options required."""
        return self.exit == ExitCode.OK

    @property
    def is_alarm(self) -> bool:
        """Whether the check failed for a reason that concerns everybody."""
        return not self.passed and self.leaves_problem is not False

"""The verdict words that a check of a cluster's evidence and a comparison of replicas share."""

from __future__ import annotations

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Level, OpenScale


class SyncVerdict(OpenScale):
    """The result of a whole sync check, worst first. Only a comparison of replicas can find `in sync`."""

    NOT_IN_SYNC = "not in sync", Mark.BAD, Level.CRITICAL, ExitCode.NO
    ATTRIBUTES_DIFFER = "attributes differ", Mark.ATTRIBUTES, Level.WARNING, ExitCode.NO
    INCOMPLETE = "incomplete", Mark.UNREADABLE, Level.WARNING, ExitCode.PARTIAL
    UNKNOWN = "unknown", Mark.UNREADABLE, Level.UNKNOWN, ExitCode.UNKNOWN
    PARKED = "parked", Mark.UNPROVEN
    """The cluster has no HSM on purpose, so nothing was compared."""
    NO_DIFFERENCE_SEEN = "no difference seen", Mark.REPORTED
    IN_SYNC = "in sync", Mark.PROVED

"""A finding about a cluster: its topic, severity, grade and time."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.base.evidence import Grade
from hsmctl.sync.rules.cluster_evidence import CoverageFinding


class StatusSeverity(StrEnum):
    """How bad a finding is, worst first."""

    CRITICAL = "critical"
    UNKNOWN = "unknown"
    WARNING = "warning"
    PENDING = "pending"
    """In progress; no action is needed."""
    OK = "ok"


class StatusTopic(StrEnum):
    """What a finding is about."""

    STATE = "state"
    HSM = "hsm"
    ZONES = "zones"
    KEYS = "keys"
    USERS = "users"
    KMS = "kms"
    BACKUP = "backup"
    REACH = "reach"
    CERTIFICATE = "certificate"
    CAPACITY = "capacity"
    TYPE = "type"
    HOLD = "hold"
    OPERATION = "operation"


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusFinding:
    """One statement about a cluster."""

    topic: StatusTopic
    severity: StatusSeverity
    brief: str
    """In two or three words."""
    says: str
    """In a sentence that names the thing and its cause."""
    about: str = ""
    """The HSM, key store, certificate or limit it is about; empty for the cluster itself."""
    grade: Grade | None = Grade.REPORTED
    """How it is known; None if the finding is that something is unknown."""
    at: datetime | None = None
    """Time of the data, if it is not current."""
    fix: str = ""
    cause: str = ""
    """A code for the cause, such as CROSS_ACCOUNT_OPAQUE."""
    time: datetime | None = None
    """The time behind it: of the newest backup, or when a certificate expires."""
    figure: float | None = None
    """The number behind it: seconds of age or until expiry, a count, or the used part of a limit."""
    details: CoverageFinding | None = None
    """For what a sync check finds: the HSM, since when, the effect, the evidence and the next steps."""


def age(time: timedelta | None) -> str:
    """`40 min`, `5 h`, `3 d`."""
    minutes = int((time or timedelta()).total_seconds() // 60)
    if minutes < 60:
        return f"{minutes} min"
    return f"{minutes // 60} h" if minutes < 48 * 60 else f"{minutes // 1440} d"

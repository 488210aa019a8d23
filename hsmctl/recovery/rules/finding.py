"""One statement of a recovery report, a what-if or a capacity check, and the exit code of many."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel

MORE_QUOTA = "request a higher quota: AWS console, Service Quotas, AWS CloudHSM"


BAD, UNKNOWN, WARN, OK = FindingLevel
_TITLES = {"proof": "restore test", "failed drill": "failed test", "last drill": "last test"}


@dataclass(frozen=True, slots=True)
class RecoveryFinding:
    """One checked item of a recovery report, a what-if or a capacity check.

    It is also a row of their JSON, which calls the item `topic` and lists the HSMs or keys concerned.
    """

    topic: str
    level: FindingLevel
    says: str
    fix: str = ""
    names: tuple[str, ...] = ()
    """All HSMs or keys that it is about."""

    @property
    def title(self) -> str:
        """The topic as people read it."""
        return _TITLES.get(self.topic, self.topic)


def unread(topic: str, failed: Failed) -> RecoveryFinding:
    """The statement about something that could not be read."""
    return RecoveryFinding(topic, UNKNOWN, f"could not check: {failed.error}", failed.error.hint)


def worst(findings: Iterable[RecoveryFinding]) -> FindingLevel:
    """The worst level of these statements."""
    return FindingLevel.worst((each.level for each in findings), default=OK)

"""Defines the finding, the result of one check of `recovery report`, `cluster what-if` or `cluster capacity`."""

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel

MORE_QUOTA = "request a higher quota: AWS console, Service Quotas, AWS CloudHSM"


BAD, UNKNOWN, WARN, OK = FindingLevel
_TITLES = {"proof": "restore test", "failed drill": "failed test", "last drill": "last test"}
"""The titles of the topics whose name in JSON differs from the one that people are shown."""


@dataclass(frozen=True, slots=True)
class RecoveryFinding:
    """The result of one check: its `topic`, its level, the message in `says`, and the next step in `fix`.

    It is also a row of the commands' JSON output.
    """

    topic: str
    level: FindingLevel
    says: str
    fix: str = ""
    names: tuple[str, ...] = ()
    """All HSMs, keys or other things that the finding is about; the message may name only some."""

    @property
    def title(self) -> str:
        """The topic as people read it."""
        return _TITLES.get(self.topic, self.topic)


def unread(topic: str, failed: Failed) -> RecoveryFinding:
    """Return an unknown finding for a check whose data could not be read."""
    return RecoveryFinding(topic, UNKNOWN, f"could not check: {failed.error}", failed.error.hint)


def worst(findings: Iterable[RecoveryFinding]) -> FindingLevel:
    """Return the worst level of the findings; OK if there are none."""
    return FindingLevel.worst((finding.level for finding in findings), default=OK)

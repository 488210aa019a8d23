"""What checks find, and the scales whose words scripts read."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Level, Scale


class FindingLevel(Scale):
    """How good the result of a check is, worst first."""

    BAD = "bad", Mark.BAD, Level.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, Level.UNKNOWN, ExitCode.PARTIAL
    WARN = "warn", Mark.ATTENTION, Level.WARNING
    OK = "ok", Mark.REPORTED

    @classmethod
    def worst(cls, levels: Iterable[FindingLevel], default: FindingLevel) -> FindingLevel:
        """The worst of these levels, or the default if there is none."""
        return min(levels, key=list(cls).index, default=default)


class Severity(Scale):
    """How bad it is if a rule is broken, worst first."""

    CRITICAL = "critical", Mark.BAD, Level.CRITICAL
    HIGH = "high", Mark.BAD, Level.CRITICAL
    MEDIUM = "medium", Mark.ATTENTION, Level.WARNING
    LOW = "low", Mark.ATTRIBUTES


@dataclass(frozen=True, slots=True)
class Finding:
    """What was checked, what was found, and the fix."""

    what: str
    level: FindingLevel
    says: str
    fix: str = ""

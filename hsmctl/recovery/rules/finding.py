"""One statement of a recovery report, a what-if or a capacity check, and the exit code of many."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Failed
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import brief, printable

MORE_QUOTA = "request a higher quota: AWS console, Service Quotas, AWS CloudHSM"


class RecoveryLevel(StrEnum):
    """How serious a statement is, worst first."""

    BAD = "bad"
    UNKNOWN = "unknown"
    WARN = "warn"
    OK = "ok"

    @property
    def mark(self) -> Mark:
        """Its mark in tables."""
        return {"bad": Mark.BAD, "unknown": Mark.UNREADABLE, "warn": Mark.ATTENTION}.get(self, Mark.REPORTED)

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of a command whose worst statement has this level."""
        return {"bad": ExitCode.NO, "unknown": ExitCode.PARTIAL}.get(self, ExitCode.OK)


BAD, UNKNOWN, WARN, OK = RecoveryLevel


@dataclass(frozen=True, slots=True)
class RecoveryFinding:
    """One statement."""

    topic: str
    level: RecoveryLevel
    says: str
    fix: str = ""
    names: tuple[str, ...] = ()
    """All HSMs or keys that it is about."""


def unread(topic: str, failed: Failed) -> RecoveryFinding:
    """The statement about something that could not be read."""
    return RecoveryFinding(topic, UNKNOWN, f"not read: {failed.error}", failed.error.hint)


def worst(findings: Iterable[RecoveryFinding]) -> RecoveryLevel:
    """The worst level of these statements."""
    return min((each.level for each in findings), key=list(RecoveryLevel).index, default=OK)


def some(names: Sequence[str]) -> str:
    """The first three names, and how many more there are."""
    return printable(", ".join(map(brief, names[:3]))) + (f" and {len(names) - 3:,} more" if names[3:] else "")

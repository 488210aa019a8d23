"""What was observed about one rule: that it is broken, kept, unknown, waived, or does not apply."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from hsmctl.base.evidence import Grade


class PostureSeverity(StrEnum):
    """How bad it is if a rule is broken, worst first."""

    CRITICAL = "critical"
    HIGH = "high"
    MEDIUM = "medium"
    LOW = "low"


class PostureOutcome(StrEnum):
    """The result of a rule, the one that needs attention first."""

    BROKEN = "broken"
    UNKNOWN = "unknown"
    WAIVED = "waived"
    KEPT = "kept"
    NOT_APPLICABLE = "not-applicable"


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """One observation about a rule."""

    outcome: PostureOutcome
    says: str
    about: str = ""
    """The HSM, user, role, backup or trail it is about; empty for the cluster or account itself."""
    fix: str = ""
    """The next command, if the rule's own does not fit."""
    grade: Grade | None = Grade.REPORTED
    """How it is known; None if it is unknown."""
    at: datetime | None = None
    """Time of the data, if it is not current."""
    mild: bool = False
    """Whether it is less severe than the rule, such as a certificate that expires soon and not yet."""
    waiver: str = ""
    """The reason why it is accepted, and until when."""


def broken(says: str, about: str = "", fix: str = "") -> Observation:
    """The rule is broken."""
    return Observation(outcome=PostureOutcome.BROKEN, says=says, about=about, fix=fix)


def kept(says: str) -> Observation:
    """The rule is kept; `says` is the evidence."""
    return Observation(outcome=PostureOutcome.KEPT, says=says)


def unknown(says: str, about: str = "", fix: str = "") -> Observation:
    """It could not be found out."""
    return Observation(outcome=PostureOutcome.UNKNOWN, says=says, about=about, fix=fix, grade=None)


def not_applicable(says: str) -> Observation:
    """The rule does not apply."""
    return Observation(outcome=PostureOutcome.NOT_APPLICABLE, says=says, grade=None)


def or_kept(found: Iterable[Observation], says: str) -> Iterator[Observation]:
    """The observations; if there are none, the rule is kept."""
    seen = tuple(found)
    yield from seen or (kept(says),)

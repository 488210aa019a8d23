"""What was observed about one rule: that it is broken, kept, unknown, waived, or does not apply."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from hsmctl.base.evidence import Grade
from hsmctl.base.findings import Severity
from hsmctl.base.marks import Mark
from hsmctl.base.waiver import Waiver, longest_waiver


class PostureOutcome(StrEnum):
    """The result of a rule, the one that needs attention first."""

    BROKEN = "broken"
    UNKNOWN = "unknown"
    WAIVED = "waived"
    KEPT = "kept"
    NOT_APPLICABLE = "not-applicable"

    @property
    def word(self) -> str:
        """Return what it is called in texts for people."""
        return {"broken": "failed", "kept": "passed"}.get(self.value, self.value.replace("-", " "))

    def mark_for(self, severity: Severity) -> Mark:
        """Return its sign; that of a failed rule says how severe the rule is."""
        match self:
            case PostureOutcome.BROKEN:
                return severity.mark
            case PostureOutcome.UNKNOWN:
                return Mark.UNREADABLE
            case PostureOutcome.KEPT:
                return Mark.REPORTED
            case _:
                return Mark.UNPROVEN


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
    """Report that the rule is broken."""
    return Observation(outcome=PostureOutcome.BROKEN, says=says, about=about, fix=fix)


def kept(says: str) -> Observation:
    """Report that the rule is kept; `says` is the evidence."""
    return Observation(outcome=PostureOutcome.KEPT, says=says)


def unknown(says: str, about: str = "", fix: str = "") -> Observation:
    """Report that it could not be found out."""
    return Observation(outcome=PostureOutcome.UNKNOWN, says=says, about=about, fix=fix, grade=None)


def not_applicable(says: str) -> Observation:
    """Report that the rule does not apply."""
    return Observation(outcome=PostureOutcome.NOT_APPLICABLE, says=says, grade=None)


def or_kept(found: Iterable[Observation], says: str) -> Iterator[Observation]:
    """Yield the observations; if there are none, the rule is kept."""
    seen = tuple(found)
    yield from seen or (kept(says),)


OPEN_OUTCOMES = (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)


def with_waiver(
    observation: Observation, rule_id: str, scope_names: Sequence[str], waivers: Sequence[Waiver], now: datetime
) -> Observation:
    """Return the observation as waived, if a waiver that has not expired covers it; an expired one is mentioned."""
    waiver = longest_waiver(waivers, rule_id, [observation.about], scope_names)
    if waiver is None or observation.outcome not in OPEN_OUTCOMES:
        return observation
    if now.date() <= waiver.until:
        return replace(observation, outcome=PostureOutcome.WAIVED, waiver=waiver.terms)
    return replace(observation, says=f"{observation.says}; its waiver expired on {waiver.until:%Y-%m-%d}")

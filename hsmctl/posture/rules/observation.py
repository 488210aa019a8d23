"""The findings of the posture check: what a rule saw, and whether that passes.

The function of a rule yields findings, which it makes with `broken`, `kept`, `unknown` and `not_applicable`. These are
the words of the JSON answer, which also calls a finding an observation. People read "failed" for broken and "passed"
for kept.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from hsmctl.base.evidence import Grade
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.marks import Mark
from hsmctl.base.waiver import Waiver, longest_waiver

NOT_CHECKED = "not checked"
"""What people read instead of "not applicable" for a finding that `is_unchecked`."""


class PostureOutcome(StrEnum):
    """The result of a finding or of a whole rule. The members are in order of urgency."""

    BROKEN = "broken"
    UNKNOWN = "unknown"
    WAIVED = "waived"
    KEPT = "kept"
    NOT_APPLICABLE = "not-applicable"

    @property
    def word(self) -> str:
        """Return the word for this outcome in texts for people."""
        return {"broken": "failed", "kept": "passed"}.get(self.value, self.value.replace("-", " "))

    def mark_for(self, severity: RuleSeverity) -> Mark:
        """Return the mark to print for this outcome. A failed rule gets the mark of its severity."""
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
class PostureFinding:
    """One finding of a rule, good or bad. A rule may have several, such as one for each user without MFA."""

    outcome: PostureOutcome
    says: str
    """What was seen, as a sentence for people."""
    about: str = ""
    """The name of the HSM, user, role, backup or trail, which a waiver can match; empty for the whole cluster or
    account."""
    fix: str = ""
    """The next step. If it is empty and the finding is broken, the rule's general fix is shown."""
    grade: Grade | None = Grade.REPORTED
    """Whether the finding is proved, reported or inferred; None if it is unknown or does not apply."""
    at: datetime | None = None
    """The time of the data, if they were not read just now."""
    mild: bool = False
    """Whether the finding is less severe than its rule, such as a certificate that expires soon but is still valid."""
    is_unchecked: bool = False
    """Whether the rule does not apply only because the operator has left out what it is about."""
    waiver: str = ""
    """The reason and the end date of the waiver that accepts the finding; empty if there is none."""


def broken(says: str, about: str = "", fix: str = "") -> PostureFinding:
    """Return a finding that fails the rule."""
    return PostureFinding(outcome=PostureOutcome.BROKEN, says=says, about=about, fix=fix)


def kept(says: str) -> PostureFinding:
    """Return a finding that passes the rule; `says` is the evidence."""
    return PostureFinding(outcome=PostureOutcome.KEPT, says=says)


def unknown(says: str, about: str = "", fix: str = "") -> PostureFinding:
    """Return a finding for something that could not be checked; `says` is the reason."""
    return PostureFinding(outcome=PostureOutcome.UNKNOWN, says=says, about=about, fix=fix, grade=None)


def not_applicable(says: str) -> PostureFinding:
    """Return a finding that the rule does not apply; `says` is the reason."""
    return PostureFinding(outcome=PostureOutcome.NOT_APPLICABLE, says=says, grade=None)


def kept_if_empty(findings: Iterable[PostureFinding], says: str) -> Iterator[PostureFinding]:
    """Yield the findings, or else one that passes the rule, with `says` as its evidence."""
    all_findings = tuple(findings)
    yield from all_findings or (kept(says),)


OPEN_OUTCOMES = (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)
"""The outcomes that need attention, and that a waiver can accept."""


def with_waiver(
    finding: PostureFinding, rule_id: str, scope_names: Sequence[str], waivers: Sequence[Waiver], now: datetime
) -> PostureFinding:
    """Return the finding as waived if a valid waiver covers it, or with a remark if its waiver has expired.

    Args:
        scope_names: The names of the cluster or account, for waivers that apply to all of it.
    """
    waiver = longest_waiver(waivers, rule_id, [finding.about], scope_names)
    if waiver is None or finding.outcome not in OPEN_OUTCOMES:
        return finding
    if now.date() <= waiver.until:
        return replace(finding, outcome=PostureOutcome.WAIVED, waiver=waiver.terms)
    return replace(finding, says=f"{finding.says}; its waiver expired on {waiver.until:%Y-%m-%d}")

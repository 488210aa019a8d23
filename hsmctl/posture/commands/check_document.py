"""The answer of `posture check`. It is printed as JSON, and every other output format is made from it.

Scripts read these fields, so their names and words must stay. `broken` means failed, and `kept` means passed.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.sync.rules.listing.key_scope import KeyScope


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureObservationRow:
    """One finding of a rule, good or bad."""

    outcome: str
    """broken, unknown, waived, kept or not-applicable."""
    says: str
    """What was seen."""
    about: str | None
    """The HSM, user, role, backup or trail of the finding; null for the whole cluster or account."""
    grade: str | None
    """proved, reported or inferred; null if the finding is unknown or the rule does not apply."""
    at: datetime | None
    """The time of the data, if they were not read just now."""
    fix: str | None
    """The next step, as a command or in words."""
    waiver: str | None
    """The reason and the end date of the waiver in the configuration that accepts the finding."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureRuleRow:
    """The result of one rule for a cluster or the account."""

    rule: str
    """The rule's id, such as NW-01."""
    group: str
    """The heading of the rule's chapter, such as Network."""
    severity: str
    """critical, high, medium or low."""
    says: str
    """The requirement."""
    scope: str
    """The cluster's or the account's id."""
    outcome: str
    """The most urgent outcome among the findings."""
    not_checked: bool = False
    """Whether it is not-applicable only because the keys that it is about were not listed."""
    why: str
    """What can happen if the rule is broken."""
    basis: str
    """The guides and standards that the requirement comes from, separated by semicolons."""
    observations: tuple[PostureObservationRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureShown:
    """The results of all rules, worst first."""

    says: str
    """The totals in one line."""
    exit: int
    """The command's exit code."""
    account: str
    region: str
    at: datetime
    clusters: Mapping[str, str]
    """The name of each checked cluster, by its id."""
    key_scopes: Mapping[str, KeyScope] = field(default_factory=dict)
    """Whose keys were checked, by cluster id; a cluster whose keys were not listed is left out."""
    counts: Mapping[str, int]
    """The number of results with each outcome."""
    rules: tuple[PostureRuleRow, ...]

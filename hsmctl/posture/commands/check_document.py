"""The answer of `posture check`, from which every output format is made."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.sync.rules.key_scope import KeyScope


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureObservationRow:
    """One observation about a rule."""

    outcome: str
    """broken, unknown, waived, kept or not-applicable."""
    says: str
    about: str | None
    """The HSM, user, role, backup or trail it is about; null for the cluster or account itself."""
    grade: str | None
    """How it is known; null if it is unknown."""
    at: datetime | None
    """Time of the data, if it is not current."""
    fix: str | None
    """The next command."""
    waiver: str | None
    """Why it is accepted, and until when."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureRuleRow:
    """The result of one rule for a cluster or the account."""

    rule: str
    group: str
    severity: str
    """critical, high, medium or low."""
    says: str
    """The requirement."""
    scope: str
    """The cluster's or the account's id."""
    outcome: str
    """The outcome that needs attention first."""
    why: str
    """The consequence if it is broken."""
    basis: str
    """The source of the requirement."""
    observations: tuple[PostureObservationRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureShown:
    """The results of all rules, worst first."""

    says: str
    exit: int
    account: str
    region: str
    at: datetime
    clusters: Mapping[str, str]
    """Names by id."""
    key_scopes: Mapping[str, KeyScope] = field(default_factory=dict)
    """Whose keys were checked, by cluster id; a cluster whose keys were not listed is left out."""
    counts: Mapping[str, int]
    """Rules by outcome."""
    rules: tuple[PostureRuleRow, ...]

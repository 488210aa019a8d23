"""The results of the check of an integration."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import Precondition
from hsmctl.integration.rules.host import ServiceState
from hsmctl.integration.rules.integration import Integration


class IntegrationLevel(StrEnum):
    """How good a result is, worst first."""

    BAD = "bad"
    UNKNOWN = "unknown"
    WARN = "warn"
    OK = "ok"

    @property
    def mark(self) -> Mark:
        """Its mark in tables and screens."""
        return {"bad": Mark.BAD, "unknown": Mark.UNREADABLE, "warn": Mark.ATTENTION, "ok": Mark.REPORTED}[self]


@dataclass(frozen=True, slots=True)
class IntegrationFinding:
    """What was checked, what was found, and the fix."""

    what: str
    level: IntegrationLevel
    says: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class CheckedIntegration:
    """The findings about one integration, or about a host that could not be read."""

    host: str
    integration: Integration | None
    findings: tuple[IntegrationFinding, ...]
    service: ServiceState | None = None

    @property
    def name(self) -> str:
        """The integration's name; empty for a host."""
        return self.integration.name if self.integration else ""

    @property
    def worst_first(self) -> list[IntegrationFinding]:
        """The findings by their level."""
        return [each for level in IntegrationLevel for each in self.findings if each.level is level]


def ok(what: str, says: str) -> IntegrationFinding:
    """Something that was seen to be right."""
    return IntegrationFinding(what, IntegrationLevel.OK, says)


def warn(what: str, says: str, fix: str) -> IntegrationFinding:
    """Something that works and needs attention."""
    return IntegrationFinding(what, IntegrationLevel.WARN, says, fix)


def bad(what: str, says: str, fix: str) -> IntegrationFinding:
    """Something that is unsafe, fails now, or fails at the next start."""
    return IntegrationFinding(what, IntegrationLevel.BAD, says, fix)


def unknown(what: str, says: str, fix: str = "") -> IntegrationFinding:
    """Something that could not be seen."""
    return IntegrationFinding(what, IntegrationLevel.UNKNOWN, says, fix)


def unread(what: str, error: HsmctlError) -> IntegrationFinding:
    """Something that could not be seen because of an error."""
    return unknown(what, str(error), error.hint)


def worst(findings: Iterable[IntegrationFinding]) -> IntegrationLevel:
    """The worst level; unknown if nothing was checked."""
    return min((each.level for each in findings), key=list(IntegrationLevel).index, default=IntegrationLevel.UNKNOWN)


def required(what: str, findings: Iterable[IntegrationFinding]) -> Precondition:
    """A precondition of a plan, which holds if no finding is bad or unknown."""
    found = list(findings)
    level = worst(found)
    decisive = [each for each in found if each.level is level]
    return Precondition(
        what=what,
        holds=level in (IntegrationLevel.OK, IntegrationLevel.WARN),
        unknown=level is IntegrationLevel.UNKNOWN,
        why="; ".join(each.says for each in decisive),
        way_out=next((each.fix for each in decisive), ""),
    )


def summary(findings: Iterable[IntegrationFinding]) -> str:
    """How many findings have each level."""
    levels = [each.level for each in findings]
    wrong, unseen, warnings, right = map(levels.count, IntegrationLevel)
    told = (counted(wrong, "error"), counted(warnings, "warning"), f"{unseen} unknown", f"{right} passed")
    return ", ".join(each for each in told if not each.startswith("0")) or "nothing checked"

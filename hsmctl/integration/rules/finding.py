"""The results of the check of an integration."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.errors import HsmctlError
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import Precondition
from hsmctl.integration.rules.host import ServiceState
from hsmctl.integration.rules.integration import Integration


@dataclass(frozen=True, slots=True)
class CheckedIntegration:
    """The findings about one integration, or about a host that could not be read."""

    host: str
    integration: Integration | None
    findings: tuple[Finding, ...]
    service: ServiceState | None = None

    @property
    def name(self) -> str:
        """The integration's name; empty for a host."""
        return self.integration.name if self.integration else ""

    @property
    def worst_first(self) -> list[Finding]:
        """The findings by their level."""
        return [each for level in FindingLevel for each in self.findings if each.level is level]


def ok(what: str, says: str) -> Finding:
    """Something that was seen to be right."""
    return Finding(what, FindingLevel.OK, says)


def warn(what: str, says: str, fix: str) -> Finding:
    """Something that works and needs attention."""
    return Finding(what, FindingLevel.WARN, says, fix)


def bad(what: str, says: str, fix: str) -> Finding:
    """Something that is unsafe, fails now, or fails at the next start."""
    return Finding(what, FindingLevel.BAD, says, fix)


def unknown(what: str, says: str, fix: str = "") -> Finding:
    """Something that could not be seen."""
    return Finding(what, FindingLevel.UNKNOWN, says, fix)


def unread(what: str, error: HsmctlError) -> Finding:
    """Something that could not be seen because of an error."""
    return unknown(what, str(error), error.hint)


def worst(findings: Iterable[Finding]) -> FindingLevel:
    """The worst level; unknown if nothing was checked."""
    return FindingLevel.worst((each.level for each in findings), default=FindingLevel.UNKNOWN)


def required(what: str, problem: str, findings: Iterable[Finding]) -> Precondition:
    """A precondition of a plan, which holds if no finding is bad or unknown."""
    found = list(findings)
    level = worst(found)
    decisive = [each for each in found if each.level is level]
    return Precondition(
        what=what,
        problem=problem,
        holds=level in (FindingLevel.OK, FindingLevel.WARN),
        unknown=level is FindingLevel.UNKNOWN,
        why="; ".join(each.says for each in decisive),
        fix=next((each.fix for each in decisive), ""),
    )


def summary(findings: Iterable[Finding]) -> str:
    """How many findings have each level."""
    levels = [each.level for each in findings]
    wrong, unseen, warnings, right = map(levels.count, FindingLevel)
    told = (counted(wrong, "error"), counted(warnings, "warning"), f"{unseen} unknown", f"{right} passed")
    return ", ".join(each for each in told if not each.startswith("0")) or "nothing checked"

"""Builds and summarizes findings, the results of the single checks of an integration.

`integration check` prints findings, and `required` turns them into the preconditions of a plan.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.errors import HsmctlError
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.text_format import pluralize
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
        """The integration's name; empty if the result is about a host that could not be read."""
        return self.integration.name if self.integration else ""

    @property
    def worst_first(self) -> list[Finding]:
        """The findings sorted by level, worst first."""
        return [finding for level in FindingLevel for finding in self.findings if finding.level is level]


def ok(what: str, says: str) -> Finding:
    """Return the finding of a check that passed."""
    return Finding(what, FindingLevel.OK, says)


def warn(what: str, says: str, fix: str) -> Finding:
    """Return a finding for something that works but needs attention."""
    return Finding(what, FindingLevel.WARN, says, fix)


def bad(what: str, says: str, fix: str) -> Finding:
    """Return a finding for something that is unsafe, fails now, or will fail at the next start."""
    return Finding(what, FindingLevel.BAD, says, fix)


def unknown(what: str, says: str, fix: str = "") -> Finding:
    """Return a finding for something that could not be checked."""
    return Finding(what, FindingLevel.UNKNOWN, says, fix)


def unread(what: str, error: HsmctlError) -> Finding:
    """Return an unknown finding with the message and hint of the error that prevented the check."""
    return unknown(what, str(error), error.hint)


def worst(findings: Iterable[Finding]) -> FindingLevel:
    """Return the worst level of the findings; unknown if there are none."""
    return FindingLevel.worst((finding.level for finding in findings), default=FindingLevel.UNKNOWN)


def required(what: str, problem: str, findings: Iterable[Finding]) -> Precondition:
    """Turn findings into a precondition of a plan, which holds if none of them is bad or unknown.

    The findings of the worst level supply the reason and the fix.

    Args:
        what: What must hold, as the plan lists it.
        problem: What the operator is told if it does not hold.
    """
    all_findings = list(findings)
    level = worst(all_findings)
    decisive = [finding for finding in all_findings if finding.level is level]
    return Precondition(
        what=what,
        problem=problem,
        holds=level in (FindingLevel.OK, FindingLevel.WARN),
        unknown=level is FindingLevel.UNKNOWN,
        why="; ".join(finding.says for finding in decisive),
        fix=next((finding.fix for finding in decisive), ""),
    )


def summary(findings: Iterable[Finding]) -> str:
    """Return the number of findings of each level as text, such as "1 error, 12 passed"."""
    levels = [finding.level for finding in findings]
    errors, unknowns, warnings, passed = map(levels.count, FindingLevel)
    phrases = (pluralize(errors, "error"), pluralize(warnings, "warning"), f"{unknowns} unknown", f"{passed} passed")
    return ", ".join(phrase for phrase in phrases if not phrase.startswith("0")) or "nothing checked"

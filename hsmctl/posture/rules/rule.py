"""A rule of the posture check, and the chapters of a report."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.findings import Severity


class RuleGroup(StrEnum):
    """The chapters of a report; the value begins the ids of its rules."""

    AVAILABILITY = "AV"
    BACKUP = "BK"
    NETWORK = "NW"
    CRYPTOGRAPHY = "CR"
    USERS = "US"
    KEYS = "KY"
    IAM = "IA"
    LOGS = "LG"

    @property
    def heading(self) -> str:
        """The heading of its chapter."""
        return _HEADINGS[self]


_HEADINGS = {
    RuleGroup.AVAILABILITY: "Availability",
    RuleGroup.BACKUP: "Backups",
    RuleGroup.NETWORK: "Network",
    RuleGroup.CRYPTOGRAPHY: "Certificates and compliance",
    RuleGroup.USERS: "Users and approvals",
    RuleGroup.KEYS: "Keys",
    RuleGroup.IAM: "AWS account",
    RuleGroup.LOGS: "Logs and alarms",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureRule:
    """One rule."""

    rule_id: str
    severity: Severity
    says: str
    """The requirement."""
    why: str
    """The consequence if it is broken."""
    fix: str
    """The next command; CLUSTER stands for the cluster's id. Empty if the check always names its own."""
    basis: str
    """The source of the requirement."""

    @property
    def group(self) -> RuleGroup:
        """The chapter that it belongs to."""
        return RuleGroup(self.rule_id.partition("-")[0])


def rule(rule_id: str, severity: Severity, says: str, why: str, fix: str, basis: str) -> PostureRule:
    """A rule, with its parts in the order in which people read them."""
    return PostureRule(rule_id=rule_id, severity=severity, says=says, why=why, fix=fix, basis=basis)

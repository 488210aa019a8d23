"""What a rule of the posture check consists of.

A rule is a function in one of the modules `*_rules.py`, below `@cluster_rule(...)` or `@account_rule(...)`. The
decorator's arguments are the fields of `PostureRule`. `judge.py` collects the rules of these modules and runs them.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from hsmctl.base.findings import RuleSeverity
from hsmctl.posture.rules.observation import PostureFinding

KEY_COVERAGE = "key_coverage"
"""A name that a rule can need besides the facts. The fact `policies` then also says which HSMs have each key."""

type RuleFunction = Callable[[Any, Any], Iterator[PostureFinding]]
"""Gets the value of the fact that the rule `needs`, and all facts of the cluster or account. Yields the findings."""


class RuleGroup(StrEnum):
    """The chapters of a report. Each value is the prefix of the ids of the chapter's rules."""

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
        """The chapter's heading."""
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
    """A requirement of the audit: its texts, the facts that it needs, and the function that judges them."""

    rule_id: str
    """The prefix of a `RuleGroup` and a number, such as NW-01. Waivers and scripts name it, so it never changes."""
    severity: RuleSeverity
    says: str
    """The requirement, as a sentence with "should"."""
    why: str
    """What can happen if the requirement is not met."""
    fix: str = ""
    """The next step for a failed finding that has no fix of its own; empty if every one has."""
    basis: str
    """The guides and standards that the requirement comes from, separated by semicolons."""
    needs: str
    """The field of `ClusterFacts` or `AccountFacts` to judge. If that fact could not be read, the rule is unknown."""
    also_needs: tuple[str, ...] = ()
    """Other facts to read for the rule. The function itself must handle one that could not be read."""
    is_about_account: bool = False
    """Whether the rule is judged once for the account, and not for each cluster."""
    listed_after: str = ""
    """The id of the rule that this one follows in lists; empty for the order of the ids."""
    judge: RuleFunction

    @property
    def group(self) -> RuleGroup:
        """The chapter that the rule belongs to."""
        return RuleGroup(self.rule_id.partition("-")[0])


def cluster_rule(rule_id: str, severity: RuleSeverity, **fields: Any) -> Callable[[RuleFunction], PostureRule]:  # noqa: ANN401 - fields of a rule
    """Return a decorator that replaces a function by a rule that is judged for each cluster, by its `ClusterFacts`."""
    return lambda judge: PostureRule(rule_id=rule_id, severity=severity, judge=judge, **fields)


def account_rule(rule_id: str, severity: RuleSeverity, **fields: Any) -> Callable[[RuleFunction], PostureRule]:  # noqa: ANN401 - fields of a rule
    """Return a decorator that replaces a function by a rule that is judged once, by the `AccountFacts`."""
    return lambda judge: PostureRule(rule_id=rule_id, severity=severity, judge=judge, is_about_account=True, **fields)

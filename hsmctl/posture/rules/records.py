"""Data classes for the services that record and report events: trails, alarms, event rules and log groups.

`io/records.py` fills them from AWS, and the posture rules about logs and alarms (LG) judge them. A field `unread` holds
the reason why something is not known, and is empty if all was read.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from hsmctl.base.command import Command

AUDITOR_POLICY = Command("iam policy", "auditor", cluster=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class TrailBucket:
    """The S3 bucket of a trail."""

    name: str
    life_cycle: Sequence[Mapping[str, Any]] = ()
    """The bucket's lifecycle rules, as S3 returns them."""
    unread: str = ""
    """Why the lifecycle rules could not be read."""
    is_foreign: bool = False
    """Whether the bucket is known to belong to another account."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trail:
    """A CloudTrail trail that covers this region."""

    name: str
    owner: str
    """The id of the account that owns the trail."""
    home_region: str
    bucket: TrailBucket
    is_logging: bool = False
    is_validated: bool = False
    """Whether log file validation is enabled."""
    of_organization: bool = False
    prefix: str = ""
    """The S3 key prefix of the log files."""
    selectors: Mapping[str, Any] = field(default_factory=dict)
    """The answer to GetEventSelectors."""
    kms_key: str = ""
    log_group: str = ""
    """The ARN of the log group to which the trail delivers; empty if it has none, or delivery fails."""
    delivery_error: str = ""
    digest_error: str = ""
    active_at: datetime | None = None
    """When the trail last delivered a file or was started."""
    unread: str = ""
    """Why the trail's status or selectors could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipient:
    """An action of an alarm or a target of an event rule, such as an SNS topic."""

    arn: str
    problem: str = ""
    """Why no person gets the notification, such as "does not exist"; empty if no problem is known."""
    fix: str = ""
    """What makes it readable, if it is `unread`."""
    unread: str = ""
    """Why it is unknown whether a person gets the notification."""
    owner: str = ""
    """The account that owns the SNS topic, if that is another account."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricAlarm:
    """A CloudWatch alarm on a metric."""

    name: str
    metric: str
    dimensions: Mapping[str, str]
    recipients: tuple[Recipient, ...]
    """The alarm's enabled actions, and those of the composite alarms that it triggers."""
    statistic: str = "Maximum"
    """The statistic that is compared with the threshold; empty if the alarm uses an expression or a percentile."""
    operator: str = "GreaterThanOrEqualToThreshold"
    threshold: float = 1
    period: int = 300
    """The length of one period in seconds."""
    datapoints: int = 1
    """How many periods must breach the threshold."""
    unit: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogGroup:
    """The CloudWatch log group of a cluster."""

    hsm_ids: frozenset[str]
    """The HSMs that have a log stream in the group."""
    kept_days: int | None
    """The retention period; None if the logs are kept forever."""
    retention_policy: str = ""
    """The account's policy that sets that period, and overrides the group's own."""
    last_entries: Mapping[str, datetime] = field(default_factory=dict)
    """When each stream's newest entry was written, as far as CloudWatch Logs has updated that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventWatch:
    """An EventBridge rule or a metric filter that matches deletions in CloudHSM."""

    name: str
    operations: frozenset[str]
    """The API operations that the pattern matches, such as DeleteHsm."""
    recipients: tuple[Recipient, ...]
    """The rule's targets, or the actions of the alarms that one match of the filter triggers."""
    log_group: str = ""
    """The name of a metric filter's log group; empty for an EventBridge rule."""

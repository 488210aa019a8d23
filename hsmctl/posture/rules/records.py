"""What records and reports events in an AWS account: trails, alarms, event rules and log groups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class TrailBucket:
    """The S3 bucket of a trail."""

    name: str
    life_cycle: Sequence[Mapping[str, Any]] = ()
    """Its rules, as S3 returns them."""
    unread: str = ""
    """Why they are unknown."""
    is_foreign: bool = False
    """Whether it is known to belong to another account."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trail:
    """A CloudTrail trail that covers this region."""

    name: str
    owner: str
    home_region: str
    bucket: TrailBucket
    is_logging: bool = False
    is_validated: bool = False
    of_organization: bool = False
    prefix: str = ""
    selectors: Mapping[str, Any] = field(default_factory=dict)
    """The answer to GetEventSelectors."""
    kms_key: str = ""
    log_group: str = ""
    """The ARN of the log group to which it delivers without error."""
    delivery_error: str = ""
    digest_error: str = ""
    active_at: datetime | None = None
    """When it last delivered a file or was started."""
    unread: str = ""
    """Why its status or selectors are unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipient:
    """What an alarm or an event rule notifies."""

    arn: str
    problem: str = ""
    """Why it reaches nobody."""
    unread: str = ""
    """Why that is unknown."""
    owner: str = ""
    """The account of a topic, if it is another one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricAlarm:
    """A CloudWatch alarm on a metric."""

    name: str
    metric: str
    dimensions: Mapping[str, str]
    recipients: tuple[Recipient, ...]
    """Its enabled actions, and those of composite alarms that it triggers."""
    statistic: str = "Maximum"
    """Empty if it uses an expression or a percentile."""
    operator: str = "GreaterThanOrEqualToThreshold"
    threshold: float = 1
    period: int = 300
    datapoints: int = 1
    """How many periods must breach the threshold."""
    unit: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogGroup:
    """The CloudWatch log group of a cluster."""

    hsm_ids: frozenset[str]
    """The HSMs with a stream."""
    kept_days: int | None
    """None if it is kept forever."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventWatch:
    """An EventBridge rule or a metric filter that matches deletions in CloudHSM."""

    name: str
    operations: frozenset[str]
    recipients: tuple[Recipient, ...]
    """The rule's targets, or the actions of the alarms that one match of the filter triggers."""
    log_group: str = ""
    """The name of a metric filter's log group."""

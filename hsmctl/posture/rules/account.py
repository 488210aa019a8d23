"""The AWS account as its services describe it: trails, alarms and log groups."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.posture.rules.identity import PolicyStatement  # noqa: F401 - for tests/screens/test_posture.py


@dataclass(frozen=True, slots=True, kw_only=True)
class Trail:
    """A CloudTrail trail that covers this region."""

    name: str
    is_logging: bool
    has_management_events: bool
    is_validated: bool
    bucket: str
    kept_days: int | None
    """The days after which the bucket's life cycle deletes files; None if it never does."""
    unread: str = ""
    """Why the life cycle is unknown."""
    kms_key: str = ""
    """The key that encrypts its files."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricAlarm:
    """A CloudWatch alarm on a metric of CloudHSM."""

    name: str
    metric: str
    dimensions: Mapping[str, str]
    notifies: bool
    """Whether it has an action that is enabled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogGroup:
    """The CloudWatch log group of a cluster."""

    hsm_ids: frozenset[str]
    """The HSMs with a stream."""
    kept_days: int | None
    """None if it is kept forever."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventWatch:
    """An EventBridge rule or a metric filter that matches calls to CloudHSM."""

    name: str
    operations: frozenset[str]
    """The deletions that it matches."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetSettings:
    """What matters about a subnet besides its routes."""

    free_addresses: int
    gives_public_addresses: bool

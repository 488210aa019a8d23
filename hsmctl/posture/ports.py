"""Interfaces to the AWS account."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from hsmctl.posture.rules.account import (
    AuditLogGroup,
    EventWatch,
    IamUser,
    MetricAlarm,
    Principal,
    RootUser,
    SubnetSettings,
    Trail,
)


class AccountAccess(Protocol):
    """IAM: who may do what. Each method raises Denied if IAM does not allow the call, and Unreachable."""

    def root(self) -> RootUser:
        """The account's root user."""
        ...

    def users(self) -> tuple[IamUser, ...]:
        """All users, without the root user."""
        ...

    def principals(self) -> tuple[Principal, ...]:
        """All users and roles with their policies, without the roles that only AWS services can use."""
        ...

    def host_roles(self, instance_ids: Sequence[str]) -> Mapping[str, str]:
        """The role of each instance, "" if it has none."""
        ...


class AccountRecords(Protocol):
    """CloudTrail, CloudWatch and CloudWatch Logs of a region."""

    def trails(self) -> tuple[Trail, ...]:
        """The trails that cover the region."""
        ...

    def alarms(self) -> tuple[MetricAlarm, ...]:
        """The alarms on metrics of CloudHSM."""
        ...

    def watches(self) -> tuple[EventWatch, ...]:
        """What reports deletions in CloudHSM."""
        ...

    def audit_log(self, cluster_id: str) -> AuditLogGroup:
        """The audit log of a cluster.

        Raises:
            Conflict: there is none.
        """
        ...


class VpcSettings(Protocol):
    """Settings of a region's VPCs that do not decide whether a packet arrives."""

    def subnets(self) -> Mapping[str, SubnetSettings]:
        """The subnets by their ids."""
        ...

    def flow_logs(self) -> frozenset[str]:
        """The VPCs, subnets and interfaces with a flow log."""
        ...

    def api_endpoints(self) -> frozenset[str]:
        """The VPCs with an endpoint for CloudHSM's API."""
        ...

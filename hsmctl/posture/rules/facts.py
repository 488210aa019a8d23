"""What was read about a cluster and its AWS account, before it is judged."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.key.rules.lint import LintResult
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.exposure import Exposure
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.identity import IamUser, Principal, RootUser
from hsmctl.posture.rules.records import AuditLogGroup, EventWatch, MetricAlarm, Trail
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupCopies:
    """Copies of this region's backups in other regions."""

    copies: tuple[Backup, ...]
    unread: Mapping[str, str]
    """Why a region could not be read, by its name."""
    regions: tuple[str, ...] = ()
    """Those that were read."""
    denied: tuple[str, ...] = ()
    """Those that a service control policy denies."""
    failed: tuple[Backup, ...] = ()
    """The copies that failed a restore drill, or whose source did."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupSharing:
    """With which accounts backups are shared."""

    accounts: Mapping[str, tuple[str, ...]]
    """Accounts by backup."""
    marked: tuple[Backup, ...] = ()
    """The backups that never expire or were deleted early; the others come and go every day."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnregisteredHost:
    """Describes an instance that can reach the HSMs and is no client of the context."""

    title: str
    """Its name and id."""
    admitted_as: str
    """The address range or interface that the HSMs' security group allows."""
    registration: str
    """The command that makes it a client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkAccess:
    """Who can reach the HSMs, and the network configuration that says so."""

    exposure: Exposure
    snapshot: Snapshot
    clients: tuple[Cidr, ...] = ()
    """The addresses of the registered clients."""
    hosts: tuple[UnregisteredHost, ...] = ()


KEY_COVERAGE = "key_coverage"
"""Among the needed facts: `policies` should also say which HSMs have each key."""
_NOT_ASKED = Failed(HsmctlError("the rule was not selected"))


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """What was read about one cluster."""

    cluster: Cluster
    account: str
    at: datetime
    status: Outcome[ClusterStatus]
    client_hosts: tuple[str, ...] = ()
    """The names of its client hosts that hsmctl can log in to."""
    admins_with_key: frozenset[str] = frozenset()
    """The admins whose MFA key the context names."""
    certificates: Sequence[Problem] | None = None
    """The findings about certificates after the other facts were read; None for those of `status`."""
    policies: Outcome[CoverageReport] = _NOT_ASKED
    """Users, quorum values and trust anchors; also the keys, if AV-03 is checked."""
    network: Outcome[NetworkAccess] = _NOT_ASKED
    copies: Outcome[BackupCopies] = _NOT_ASKED
    sharing: Outcome[BackupSharing] = _NOT_ASKED
    customer_ca: Outcome[str] = _NOT_ASKED
    weak_hash: Outcome[str] = _NOT_ASKED
    """The hash with which the cluster's certificate is signed, if it is weak."""
    audit_log: Outcome[AuditLogGroup] = _NOT_ASKED
    alarms: Outcome[Sequence[MetricAlarm]] = _NOT_ASKED
    keys: Outcome[LintResult] = _NOT_ASKED
    backups: Outcome[Sequence[Backup]] = _NOT_ASKED
    """Those of the whole region, like the next three."""
    subnets: Outcome[Mapping[str, SubnetSettings]] = _NOT_ASKED
    flow_logs: Outcome[frozenset[str]] = _NOT_ASKED
    """The VPCs, subnets and interfaces with a flow log."""
    api_endpoints: Outcome[frozenset[str]] = _NOT_ASKED
    """The VPCs with an endpoint for CloudHSM's API."""
    clients: Outcome[Mapping[str, Outcome[tuple[ClientFinding, ...]]]] = _NOT_ASKED
    """The result of `client check`, by host."""
    audit_entries: Outcome[Mapping[str, HsmLog]] = _NOT_ASKED
    """The entries of the last day, by HSM."""

    @property
    def size(self) -> IntendedSize:
        """Return the size by which `status` has judged the cluster."""
        if isinstance(self.status, Ok) and self.status.value.facts:
            return self.status.value.facts.size
        return IntendedSize()

    @property
    def is_parked(self) -> bool:
        """Return whether `status` has found the cluster parked."""
        return isinstance(self.status, Ok) and bool(self.status.value.facts and self.status.value.facts.parking)


@dataclass(frozen=True, slots=True, kw_only=True)
class AccountFacts:
    """What was read about the AWS account."""

    account: str
    region: str
    at: datetime
    clusters: Sequence[Cluster] = ()
    """Those that are checked."""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The names of client hosts by the ids of their instances."""
    root: Outcome[RootUser] = _NOT_ASKED
    users: Outcome[Sequence[IamUser]] = _NOT_ASKED
    principals: Outcome[Sequence[Principal]] = _NOT_ASKED
    host_roles: Outcome[Mapping[str, str]] = _NOT_ASKED
    """The role of each client host by the id of its instance, "" if it has none."""
    trails: Outcome[Sequence[Trail]] = _NOT_ASKED
    alarms: Outcome[Sequence[MetricAlarm]] = _NOT_ASKED
    stores: Outcome[Sequence[KeyStore]] = _NOT_ASKED
    watches: Outcome[Sequence[EventWatch]] = _NOT_ASKED

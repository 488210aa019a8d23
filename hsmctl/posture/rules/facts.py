"""The facts that the posture check has read about a cluster and its AWS account, before any rule judges them.

A fact is a field of `ClusterFacts` or `AccountFacts`, and rules name the facts that they need by these field names.
`posture.py` reads only the needed ones.
"""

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
    """The error of each region that could not be read, by the region's name."""
    unread_fix: str = ""
    """The step for the first of these errors."""
    regions: tuple[str, ...] = ()
    """The other regions that were read."""
    denied: tuple[str, ...] = ()
    """The regions that a service control policy denies."""
    failed: tuple[Backup, ...] = ()
    """The copies that failed a restore test, or whose source backup did."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupSharing:
    """The accounts with which the backups of a cluster are shared."""

    accounts: Mapping[str, tuple[str, ...]]
    """The accounts that a backup's resource policy names, by the id of each ready backup."""
    marked: tuple[Backup, ...] = ()
    """The backups that never expire or were deleted early. A snapshot lists only these, because the others change
    daily."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnregisteredHost:
    """An EC2 instance that can reach the HSMs, and is not among the clients in hsmctl's configuration."""

    title: str
    """The instance's name and id."""
    admitted_as: str
    """The address range or interface that the HSMs' security group allows."""
    registration: str
    """The command that registers the instance as a client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkAccess:
    """The result of analysing who can reach a cluster's HSMs over the network."""

    exposure: Exposure
    """The sources that can reach the HSMs and are not registered clients."""
    snapshot: Snapshot
    """The subnets, route tables, ACLs and security groups that were analysed."""
    clients: tuple[Cidr, ...] = ()
    """The addresses of the registered clients."""
    hosts: tuple[UnregisteredHost, ...] = ()
    unread: Sequence[str] = ()
    """Why rules of this account's security groups may be missing from `snapshot`."""
    unread_acls: Sequence[str] = ()
    """The same for its network ACLs."""


_NOT_READ = Failed(HsmctlError("the rule was not selected"))
"""The value of a fact that was not read, because no selected rule needs it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The facts about one cluster."""

    cluster: Cluster
    account: str
    at: datetime
    status: Outcome[ClusterStatus]
    """What `hsmctl status` reports about the cluster. It is read for every check."""
    client_hosts: tuple[str, ...] = ()
    """The names of the cluster's client hosts that hsmctl can log in to."""
    listed_hosts: tuple[str, ...] = ()
    """The hosts that the cluster's own table in the settings lists."""
    has_shared_state: bool = False
    """Whether the journal and the holds are a team's, and not only this machine's."""
    admins_with_key: frozenset[str] = frozenset()
    """The admins whose MFA key is named in the configuration."""
    certificates: Sequence[Problem] | None = None
    """The status of the certificates, judged again after the other facts were read; None to use that of `status`."""
    policies: Outcome[CoverageReport] = _NOT_READ
    """The users, quorum values and trust anchors that a client host reports; with `KEY_COVERAGE`, also the keys."""
    network: Outcome[NetworkAccess] = _NOT_READ
    copies: Outcome[BackupCopies] = _NOT_READ
    sharing: Outcome[BackupSharing] = _NOT_READ
    customer_ca: Outcome[str] = _NOT_READ
    """The path and fingerprint of the customer CA certificate that issued the cluster's certificate."""
    weak_hash: Outcome[str] = _NOT_READ
    """The hash with which the cluster's certificate is signed if that hash is weak, else an empty string."""
    audit_log: Outcome[AuditLogGroup] = _NOT_READ
    logins: Outcome[Sequence[datetime]] = _NOT_READ
    """When earlier sync checks are known to have logged in to every HSM."""
    alarms: Outcome[Sequence[MetricAlarm]] = _NOT_READ
    keys: Outcome[LintResult] = _NOT_READ
    """The result of `key lint` for the keys of all crypto users."""
    backups: Outcome[Sequence[Backup]] = _NOT_READ
    """The backups of the whole region. The next three facts also cover the whole region."""
    subnets: Outcome[Mapping[str, SubnetSettings]] = _NOT_READ
    flow_logs: Outcome[frozenset[str]] = _NOT_READ
    """The ids of the VPCs, subnets and interfaces that have a flow log."""
    api_endpoints: Outcome[frozenset[str]] = _NOT_READ
    """The ids of the VPCs that have an endpoint for CloudHSM's API."""
    clients: Outcome[Mapping[str, Outcome[tuple[ClientFinding, ...]]]] = _NOT_READ
    """The result of `client check`, by host."""
    audit_entries: Outcome[Mapping[str, HsmLog]] = _NOT_READ
    """The audit log of the last 24 hours, by HSM id."""

    @property
    def size(self) -> IntendedSize:
        """Return how many HSMs and AZs the cluster is meant to have."""
        if isinstance(self.status, Ok) and self.status.value.facts:
            return self.status.value.facts.size
        return IntendedSize()

    @property
    def is_parked(self) -> bool:
        """Return whether the cluster is parked, which means that all its HSMs were removed on purpose."""
        return isinstance(self.status, Ok) and bool(self.status.value.facts and self.status.value.facts.parking)


@dataclass(frozen=True, slots=True, kw_only=True)
class AccountFacts:
    """The facts about the AWS account, in one region."""

    account: str
    region: str
    at: datetime
    clusters: Sequence[Cluster] = ()
    """The clusters that are checked."""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The names of client hosts by the ids of their instances."""
    root: Outcome[RootUser] = _NOT_READ
    users: Outcome[Sequence[IamUser]] = _NOT_READ
    """The IAM users of the credential report, with their passwords, MFA and access keys."""
    principals: Outcome[Sequence[Principal]] = _NOT_READ
    """The IAM users, groups and roles, with their policies."""
    host_roles: Outcome[Mapping[str, str]] = _NOT_READ
    """The ARN of each client host's instance profile by the id of its instance; empty if it has no profile."""
    trails: Outcome[Sequence[Trail]] = _NOT_READ
    alarms: Outcome[Sequence[MetricAlarm]] = _NOT_READ
    stores: Outcome[Sequence[KeyStore]] = _NOT_READ
    watches: Outcome[Sequence[EventWatch]] = _NOT_READ
    """The EventBridge rules and metric filters that match deletions in CloudHSM."""

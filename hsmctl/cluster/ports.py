"""Interfaces for clusters: certificates, initialization, activation, backups, subnets and audit logs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Backup, Cluster
    from hsmctl.cluster.rules.audit_log import AuditEntry
    from hsmctl.cluster.rules.creation_checks import ClusterSubnet, Quota


class AuditLog(Protocol):
    """The HSMs' audit logs in CloudWatch Logs: group `/aws/cloudhsm/CLUSTER`, one stream for each HSM."""

    def streams(self, cluster_id: str, since: datetime) -> tuple[str, ...]:
        """The HSMs with log entries since then.

        Raises:
            Conflict: there is no log group.
            Denied: IAM does not allow logs:DescribeLogStreams.
            Unreachable: CloudWatch Logs did not answer.
        """
        ...

    def entries(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime) -> AuditLogEntries:
        """The entries of one HSM.

        Raises:
            Denied: IAM does not allow logs:FilterLogEvents.
            Unreachable: CloudWatch Logs did not answer.
        """
        ...


class CustomerCa(Protocol):
    """The customer CA's certificate that the context names."""

    def located(self, cluster: Cluster) -> str:
        """The certificate's path and fingerprint.

        Raises:
            Conflict: there is no certificate, or it did not issue the cluster's certificate.
        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogEntries:
    """Entries of a log stream in a period."""

    entries: Sequence[AuditEntry]
    unreadable: int = 0
    """Number of events that are not audit entries."""


class Backups(Protocol):
    """Changes to the backups of this region, and their copies in other regions."""

    def copy(self, backup_id: str, region: str) -> None:
        """Start a copy to another region; AWS does not return the id of the copy."""
        ...

    def copies(self, backup_id: str, region: str) -> tuple[Backup, ...]:
        """The copies of a backup in another region."""
        ...

    def delete(self, backup_id: str) -> None:
        """Delete the backup; AWS keeps it for 7 days."""
        ...

    def restore(self, backup_id: str) -> None:
        """Cancel a pending deletion."""
        ...

    def retain(self, backup_id: str, *, for_ever: bool) -> None:
        """Exempt the backup from the retention policy, or apply the policy again."""
        ...

    def policy(self, arn: str) -> str | None:
        """The backup's resource policy as JSON, or None."""
        ...

    def share(self, arn: str, policy: str | None) -> None:
        """Set the backup's resource policy; None deletes it."""
        ...

    def shared(self) -> tuple[Backup, ...]:
        """The backups that other accounts share with this one."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateSummary:
    """The main fields of a certificate."""

    subject: str
    issuer: str
    sha256: str
    expires: datetime


class CertificateChecker(Protocol):
    """Reads and checks certificates and CSRs in PEM."""

    def describe(self, certificate: str) -> CertificateSummary:
        """The main fields of a certificate; of a chain, those of the first and the earliest end.

        Raises:
            Conflict: the text is not a certificate.
        """
        ...

    def fingerprint(self, document: str) -> str:
        """The SHA-256, in hex, of a CSR or a certificate as DER.

        Raises:
            Conflict: the text is neither.
        """
        ...

    def check_signed(self, csr: str, signed: str, anchor: str, moment: datetime) -> tuple[str, ...]:
        """Check that the certificate has the CSR's key, that the anchor issued it, and CloudHSM's rules for both.

        The result is one sentence for each successful check.

        Raises:
            Conflict: a rule is broken; the error names the first.
        """
        ...


class ClusterEdits(Protocol):
    """Changes the settings of clusters, and the tags of clusters and backups."""

    def keep_backups(self, cluster_id: str, days: int) -> None:
        """Change the backup retention."""
        ...

    def change_type(self, cluster_id: str, hsm_type: str) -> None:
        """Start to migrate all HSMs to another type, or to roll back."""
        ...

    def tag(self, resource_id: str, tags: Mapping[str, str]) -> None:
        """Set these tags."""
        ...

    def untag(self, resource_id: str, names: Sequence[str]) -> None:
        """Remove these tags; missing ones are ignored."""
        ...


class ClusterPlacement(Protocol):
    """The subnets and the quota that limit where a cluster can be created."""

    def subnets(self, ids: Sequence[str]) -> tuple[ClusterSubnet, ...]:
        """The subnets with these ids; unknown ids are left out.

        Raises:
            Denied: IAM does not allow ec2:DescribeSubnets.
            Unreachable: EC2 did not answer.
        """
        ...

    def quota(self) -> Quota:
        """The account's quota of clusters in this region; the documented default if Service Quotas gives none."""
        ...

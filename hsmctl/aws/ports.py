"""Interfaces to AWS: the caller's identity, the CloudHSM control plane, KMS key stores and CloudWatch metrics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Backup, Cluster, Hsm
    from hsmctl.aws.metric_values import KeyStore, Samples


@dataclass(frozen=True, slots=True)
class Caller:
    """The caller's account and ARN (STS GetCallerIdentity)."""

    account: str
    arn: str


class CallerIdentity(Protocol):
    """Finds out which AWS caller the credentials belong to."""

    def caller(self) -> Caller:
        """The caller.

        Raises:
            Denied: AWS refuses the credentials.
            Unreachable: AWS did not answer.
        """
        ...


class ControlPlane(Protocol):
    """The cloudhsmv2 service of one region."""

    @property
    def region(self) -> str:
        """The region's name."""
        ...

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """The clusters with these ids, or all; unknown ids are left out."""
        ...

    def backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        """The backups of a cluster, or all of the region."""
        ...

    def prepare(self) -> None:
        """Load what a change needs, so that its request is sent without delay."""
        ...

    def create_cluster(
        self,
        *,
        hsm_type: str,
        subnets: Sequence[str],
        mode: str,
        tags: Mapping[str, str],
        network_type: str = "",
        source_backup: str = "",
        retention_days: int | None = None,
    ) -> Cluster:
        """Start to create a cluster."""
        ...

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        """Start to create an HSM; the result already has its id and address."""
        ...

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        """Initialize the cluster with the signed certificate and the customer CA's certificate, both PEM."""
        ...

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        """Start the deletion of an HSM."""
        ...

    def delete_cluster(self, cluster_id: str) -> None:
        """Start the deletion of a cluster without HSMs."""
        ...


class KeyStores(Protocol):
    """KMS custom key stores of the account in this region."""

    def all(self) -> tuple[KeyStore, ...]:
        """All key stores that use a CloudHSM cluster.

        Raises:
            Denied: IAM does not allow kms:DescribeCustomKeyStores.
            Unreachable: KMS did not answer.
        """
        ...


class Metrics(Protocol):
    """CloudWatch metrics in the namespace AWS/CloudHSM."""

    def samples(self, cluster_id: str, hsm_ids: Sequence[str], metric: str, span: timedelta) -> Samples:
        """The values of a metric of these HSMs during the last `span`, oldest first.

        Raises:
            Denied: IAM does not allow cloudwatch:GetMetricData.
            Unreachable: CloudWatch did not answer.
        """
        ...

    def samples_across(self, hsms: Mapping[str, str], metric: str, span: timedelta) -> Samples:
        """The same for HSMs of several clusters; `hsms` has the cluster of each."""
        ...

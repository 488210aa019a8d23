"""The CloudHSM control plane (cloudhsmv2) of one region: clusters, HSMs and backups."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from hsmctl.aws import answers
from hsmctl.aws.cluster import Backup, Cluster, Hsm
from hsmctl.aws.errors import translated

if TYPE_CHECKING:
    from mypy_boto3_cloudhsmv2 import CloudHSMV2Client

Page = TypeVar("Page", bound=Mapping[str, Any])


class CloudHsmPlane:
    """Implements ControlPlane with cloudhsmv2.

    A change is sent only once, even if no answer arrives: the service has no client token, so a repeated CreateHsm
    could create a second HSM.
    """

    def __init__(
        self,
        region: Callable[[], str],
        patient: Callable[[], CloudHSMV2Client],
        once: Callable[[], CloudHSMV2Client],
        in_time: Callable[[Callable[[], Any]], Any] = lambda read: read(),
    ) -> None:
        """`patient` makes the client for reading, which retries; `once` the client for changes, which does not.

        `in_time` runs a read within the time limit of the command.
        """
        self._name_region = region
        self._new_patient_client = patient
        self._new_client_for_changes = once
        self._in_time = in_time

    @cached_property
    def region(self) -> str:
        """The region's name; empty if settings, environment and profile have none."""
        return self._name_region()

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """The clusters with these ids, or all; unknown ids are left out."""
        found: tuple[Cluster, ...] = self._in_time(lambda: self._clusters(ids))
        return found

    def backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        """The backups of a cluster, or all of the region."""
        found: tuple[Backup, ...] = self._in_time(lambda: self._backups(cluster_id))
        return found

    def _clusters(self, ids: Sequence[str]) -> tuple[Cluster, ...]:
        filters = {"clusterIds": list(ids)} if ids else {}
        with translated("cloudhsm:DescribeClusters"):
            found = pages(self._questions.describe_clusters, Filters=filters)
            return tuple(answers.cluster(raw, self.region) for page in found for raw in page["Clusters"])

    def _backups(self, cluster_id: str | None) -> tuple[Backup, ...]:
        filters = {"clusterIds": [cluster_id]} if cluster_id else {}
        with translated("cloudhsm:DescribeBackups"):
            found = pages(self._questions.describe_backups, Filters=filters)
            return tuple(answers.backup(raw) for page in found for raw in page["Backups"])

    def prepare(self) -> None:
        """Make the client for changes."""
        _ = self._changes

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
        asked: dict[str, Any] = {"HsmType": hsm_type, "SubnetIds": list(subnets), "Mode": mode}
        if tags:
            asked["TagList"] = [{"Key": key, "Value": value} for key, value in tags.items()]
        if network_type:
            asked["NetworkType"] = network_type
        if source_backup:
            asked["SourceBackupId"] = source_backup
        if retention_days is not None:
            asked["BackupRetentionPolicy"] = {"Type": "DAYS", "Value": str(retention_days)}
        with translated("cloudhsm:CreateCluster"):
            return answers.cluster(self._changes.create_cluster(**asked)["Cluster"], self.region)

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        """Start to create an HSM; the result already has its id and address."""
        wanted: dict[str, Any] = {"IpAddress": address} if address else {}
        with translated("cloudhsm:CreateHsm"):
            answer = self._changes.create_hsm(ClusterId=cluster_id, AvailabilityZone=zone, **wanted)
            return answers.hsm(answer["Hsm"])

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        """Initialize the cluster with the signed certificate and the customer CA's certificate, both PEM."""
        with translated("cloudhsm:InitializeCluster"):
            self._changes.initialize_cluster(
                ClusterId=cluster_id, SignedCert=signed_certificate, TrustAnchor=trust_anchor
            )

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        """Start the deletion of an HSM."""
        with translated("cloudhsm:DeleteHsm"):
            self._changes.delete_hsm(ClusterId=cluster_id, HsmId=hsm_id)

    def delete_cluster(self, cluster_id: str) -> None:
        """Start the deletion of a cluster without HSMs."""
        with translated("cloudhsm:DeleteCluster"):
            self._changes.delete_cluster(ClusterId=cluster_id)

    @cached_property
    def _questions(self) -> CloudHSMV2Client:
        return self._new_patient_client()

    @cached_property
    def _changes(self) -> CloudHSMV2Client:
        return self._new_client_for_changes()


def pages(operation: Callable[..., Page], marker: str = "NextToken", /, **asked: object) -> Iterator[Page]:
    """All pages of a result; boto3's own paginators take too long to load."""
    while True:
        page = operation(**asked)
        yield page
        if not page.get(marker):
            return
        asked[marker] = page[marker]

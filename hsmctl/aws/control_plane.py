"""Calls the CloudHSM API (cloudhsmv2) of one region, and converts its responses to the classes of `cluster.py`.

Services reach it as `connection.plane`, and nothing is cached here. Field names are those of the service model (API
2017-04-28). Almost every field can be missing from a response, and unknown states are kept as text.

`answers` is this module itself: `answers.cluster` is the function `cluster` below.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any

from hsmctl.aws import control_plane as answers
from hsmctl.aws.cluster import Backup, BackupState, Certificates, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import aws_errors

if TYPE_CHECKING:
    from mypy_boto3_cloudhsmv2 import CloudHSMV2Client
    from mypy_boto3_cloudhsmv2.type_defs import BackupTypeDef, CertificatesTypeDef, ClusterTypeDef, HsmTypeDef

_TOKEN_PARAMETERS = {
    "NextToken": "NextToken",
    "nextToken": "nextToken",
    "Marker": "Marker",
    "NextMarker": "Marker",
    "NextContinuationToken": "ContinuationToken",
}
"""The name of a pagination token in the next request, by its name in a response."""


class ControlPlane:
    """The cloudhsmv2 service of one region.

    A change is sent only once, even if no answer arrives: the service has no client token, so a repeated CreateHsm
    could create a second HSM.
    """

    def __init__(
        self,
        region: Callable[[], str],
        retrying: Callable[[], CloudHSMV2Client],
        once: Callable[[], CloudHSMV2Client],
        in_time: Callable[[Callable[[], Any]], Any] = lambda read: read(),
    ) -> None:
        """Prepare the service. The region and the clients are created when they are first needed.

        Args:
            retrying: Creates the client for reading, which retries.
            once: Creates the client for changes, which sends a request only once.
            in_time: Runs a read within the command's time limit.
        """
        self._name_region = region
        self._new_client_for_reading = retrying
        self._new_client_for_changes = once
        self._in_time = in_time

    @cached_property
    def region(self) -> str:
        """The region's name; empty if settings, environment and profile have none."""
        return self._name_region()

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """Return the clusters with these ids, or all. Unknown ids are left out."""
        clusters: tuple[Cluster, ...] = self._in_time(lambda: self._describe_clusters(ids))
        return clusters

    def backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        """Return the backups of a cluster, or all backups of the region."""
        backups: tuple[Backup, ...] = self._in_time(lambda: self._describe_backups(cluster_id))
        return backups

    def _describe_clusters(self, ids: Sequence[str]) -> tuple[Cluster, ...]:
        filters = {"clusterIds": list(ids)} if ids else {}
        with aws_errors("cloudhsm:DescribeClusters"):
            responses = pages(self._read_client.describe_clusters, Filters=filters)
            return tuple(answers.cluster(raw, self.region) for page in responses for raw in page["Clusters"])

    def _describe_backups(self, cluster_id: str | None) -> tuple[Backup, ...]:
        filters = {"clusterIds": [cluster_id]} if cluster_id else {}
        with aws_errors("cloudhsm:DescribeBackups"):
            responses = pages(self._read_client.describe_backups, Filters=filters)
            return tuple(answers.backup(raw) for page in responses for raw in page["Backups"])

    def prepare(self) -> None:
        """Create the client for changes now, so that a later request is sent without delay."""
        _ = self._change_client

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
        request: dict[str, Any] = {"HsmType": hsm_type, "SubnetIds": list(subnets), "Mode": mode}
        if tags:
            request["TagList"] = [{"Key": key, "Value": value} for key, value in tags.items()]
        if network_type:
            request["NetworkType"] = network_type
        if source_backup:
            request["SourceBackupId"] = source_backup
        if retention_days is not None:
            request["BackupRetentionPolicy"] = {"Type": "DAYS", "Value": str(retention_days)}
        with aws_errors("cloudhsm:CreateCluster"):
            return answers.cluster(self._change_client.create_cluster(**request)["Cluster"], self.region)

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        """Start to create an HSM; the result already has its id and address."""
        address_argument: dict[str, Any] = {"IpAddress": address} if address else {}
        with aws_errors("cloudhsm:CreateHsm"):
            answer = self._change_client.create_hsm(ClusterId=cluster_id, AvailabilityZone=zone, **address_argument)
            return answers.hsm(answer["Hsm"])

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        """Initialize the cluster with the signed certificate and the customer CA's certificate, both PEM."""
        with aws_errors("cloudhsm:InitializeCluster"):
            self._change_client.initialize_cluster(
                ClusterId=cluster_id, SignedCert=signed_certificate, TrustAnchor=trust_anchor
            )

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        """Start the deletion of an HSM."""
        with aws_errors("cloudhsm:DeleteHsm"):
            self._change_client.delete_hsm(ClusterId=cluster_id, HsmId=hsm_id)

    def delete_cluster(self, cluster_id: str) -> None:
        """Start the deletion of a cluster without HSMs."""
        with aws_errors("cloudhsm:DeleteCluster"):
            self._change_client.delete_cluster(ClusterId=cluster_id)

    @cached_property
    def _read_client(self) -> CloudHSMV2Client:
        return self._new_client_for_reading()

    @cached_property
    def _change_client(self) -> CloudHSMV2Client:
        return self._new_client_for_changes()


def pages[Page: Mapping[str, Any]](operation: Callable[..., Page], /, **request: object) -> Iterator[Page]:
    """Call a boto3 operation repeatedly, and yield each page. boto3's own paginators take too long to load."""
    page = operation(**request)
    yield page
    while token := next_page_token(page):
        page = operation(**request, **token)
        yield page


def next_page_token(page: Mapping[str, Any]) -> dict[str, str]:
    """Return the parameter that requests the page after this one; empty for the last page."""
    parameters = _TOKEN_PARAMETERS
    if "Buckets" in page:  # in a listing of objects, this member only repeats the request
        parameters = {"ContinuationToken": "ContinuationToken"}
    return {parameter: page[member] for member, parameter in parameters.items() if page.get(member)}


def rows(operation: Callable[..., Mapping[str, Any]], member: str, /, **request: object) -> list[Any]:
    """Return the list `member` of all pages as one list. A short or empty page need not be the last."""
    return [row for page in pages(operation, **request) for row in page.get(member, ())]


def cluster(raw: ClusterTypeDef, region: str) -> Cluster:
    """Convert a cluster from DescribeClusters."""
    days = raw.get("BackupRetentionPolicy", {}).get("Value", "")
    return Cluster(
        cluster_id=raw["ClusterId"],
        state=ClusterState(raw.get("State", "").lower()),
        region=region,
        message=raw.get("StateMessage", ""),
        hsm_type=raw.get("HsmType", ""),
        mode=raw.get("Mode", ""),
        network_type=raw.get("NetworkType", ""),
        vpc_id=raw.get("VpcId", ""),
        security_group=raw.get("SecurityGroup", ""),
        subnets=raw.get("SubnetMapping", {}),
        hsms=tuple(hsm(raw_hsm) for raw_hsm in raw.get("Hsms", ())),
        created=_utc(raw.get("CreateTimestamp")),
        backup_retention_days=int(days) if days.isdecimal() else None,
        source_backup_id=raw.get("SourceBackupId"),
        certificates=_certificates(raw.get("Certificates", {})),
        tags={tag["Key"]: tag["Value"] for tag in raw.get("TagList", ())},
        rollback_until=_utc(raw.get("HsmTypeRollbackExpiration")),
    )


def hsm(raw: HsmTypeDef) -> Hsm:
    """Convert an HSM from DescribeClusters or CreateHsm."""
    return Hsm(
        hsm_id=raw["HsmId"],
        state=HsmState(raw.get("State", "").lower()),
        zone=raw.get("AvailabilityZone", ""),
        subnet_id=raw.get("SubnetId", ""),
        eni_id=raw.get("EniId", ""),
        address=raw.get("EniIp"),
        address6=raw.get("EniIpV6"),
        hsm_type=raw.get("HsmType", ""),
        message=raw.get("StateMessage", ""),
    )


def _certificates(raw: CertificatesTypeDef) -> Certificates:
    """Convert a cluster's certificates. AWS sends an empty string for a missing one."""
    return Certificates(
        csr=raw.get("ClusterCsr") or None,
        hsm=raw.get("HsmCertificate") or None,
        aws_hardware=raw.get("AwsHardwareCertificate") or None,
        manufacturer_hardware=raw.get("ManufacturerHardwareCertificate") or None,
        cluster=raw.get("ClusterCertificate") or None,
    )


def backup(raw: BackupTypeDef) -> Backup:
    """Convert a backup from DescribeBackups."""
    return Backup(
        backup_id=raw["BackupId"],
        state=BackupState(raw.get("BackupState", "").lower()),
        cluster_id=raw.get("ClusterId", ""),
        created=_utc(raw.get("CreateTimestamp")),
        never_expires=raw.get("NeverExpires", False),
        hsm_type=raw.get("HsmType", ""),
        mode=raw.get("Mode", ""),
        arn=raw.get("BackupArn", ""),
        copied=_utc(raw.get("CopyTimestamp")),
        deleted=_utc(raw.get("DeleteTimestamp")),
        source_region=raw.get("SourceRegion", ""),
        source_backup=raw.get("SourceBackup", ""),
        source_cluster=raw.get("SourceCluster", ""),
        tags={tag["Key"]: tag["Value"] for tag in raw.get("TagList", ())},
    )


def _utc(time: datetime | None) -> datetime | None:
    """Convert a time from boto3 to UTC. A time without a zone, which some emulators send, is taken as UTC."""
    if time is None or time.tzinfo is None:
        return time and time.replace(tzinfo=UTC)
    return time.astimezone(UTC)

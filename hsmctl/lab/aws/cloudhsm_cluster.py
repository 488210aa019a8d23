"""The cluster operations of the lab's emulated CloudHSM API: create, list, initialize, activate, modify, delete.

Each operation takes the members of the request and returns those of the answer; `cloudhsm.py` dispatches to it. The lab
uses hsmctl's own rules for what is allowed in which state. AWS's quotas of 4 clusters and 6 HSMs are not enforced, so
that larger fleets can be emulated. A cluster that is created from a backup becomes ACTIVE without HSMs, and its first
HSM restores the users and keys.
"""

from collections.abc import Callable, Mapping, Sequence

from hsmctl.aws.cluster import BackupState, ClusterState, check_may_initialize
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_hsm import hsm_view
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, filter_records, invalid, paginate
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_tag import parse_tag_list, tag_list
from hsmctl.lab.aws.cloudhsm_transition import set_state
from hsmctl.lab.aws.json_model import Members

HSM_TYPE = "hsm2m.medium"
"""The only HSM type that CloudHSM still creates (user guide, deprecation notifications)."""

_PAGE_SIZE = 25
_RETENTION_DAYS = range(7, 380)
_DEFAULT_RETENTION = "90"
_FILTERS: Mapping[str, Callable[[ClusterRecord], str | None]] = {
    "clusterIds": lambda cluster: cluster.cluster_id,
    "vpcIds": lambda cluster: cluster.vpc_id,
    "states": lambda cluster: cluster.state.upper(),
}


def create_cluster(context: ServiceContext, request: Members) -> Members:
    """Answer CreateCluster: add a cluster without HSMs, optionally from a backup."""
    if request["HsmType"] != HSM_TYPE:
        raise invalid("Provided HsmType is not supported.")
    if "Mode" not in request:
        raise invalid(f"The mode must be given for HsmType {HSM_TYPE}.")
    vpc_id, subnets = _resolve_subnets(context, request["SubnetIds"])
    dual_stack = request.get("NetworkType") == "DUALSTACK"
    if dual_stack and not all(context.subnets[subnet_id].ipv6 for subnet_id in subnets.values()):
        raise invalid("The subnets have no IPv6 CIDR block.")
    cluster = ClusterRecord(
        cluster_id=new_id("cluster"),
        hsm_type=request["HsmType"],
        mode=request["Mode"],
        vpc_id=vpc_id,
        security_group=new_ec2_id("sg"),
        subnets=subnets,
        dual_stack=dual_stack,
        retention_days=_parse_retention_days(request) or _DEFAULT_RETENTION,
        created=context.now,
        state=ClusterState.CREATE_IN_PROGRESS,
        since=context.now,
        tags=parse_tag_list(request.get("TagList", ())),
    )
    if "SourceBackupId" in request:
        _set_source_backup(context, cluster, request["SourceBackupId"])
    context.region.clusters[cluster.cluster_id] = cluster
    return {"Cluster": _describe_cluster(cluster)}


def describe_clusters(context: ServiceContext, request: Members) -> Members:
    """Answer DescribeClusters: oldest first, including recently deleted clusters."""
    matches = filter_records(request, list(context.region.clusters.values()), _FILTERS)
    clusters, next_token = paginate(request, matches, _PAGE_SIZE)
    return {"Clusters": [_describe_cluster(cluster) for cluster in clusters], "NextToken": next_token}


def initialize_cluster(context: ServiceContext, request: Members) -> Members:
    """Answer InitializeCluster: verify the signed cluster certificate against its trust anchor and store it."""
    from hsmctl.lab.aws.cluster_certificates import check_signed_certificate

    cluster = context.cluster(request["ClusterId"])
    try:
        check_may_initialize(cluster.to_cluster(context.region.name))
        csr = cluster.certificates["ClusterCsr"]
        certificate = check_signed_certificate(csr, request["SignedCert"], request["TrustAnchor"], context.moment)
    except Conflict as conflict:
        raise invalid(f"{conflict}.") from conflict
    cluster.certificates = {"ClusterCertificate": certificate}
    message = "Cluster is initializing. State will change to INITIALIZED upon completion."
    set_state(context, cluster, ClusterState.INITIALIZE_IN_PROGRESS, message)
    return {"State": cluster.state.upper(), "StateMessage": message}


def activate_cluster(context: ServiceContext, request: Members) -> Members:
    """Activate the cluster after the first admin password is set; this is not an operation of the AWS API."""
    cluster = context.cluster(request["ClusterId"])
    if cluster.state is not ClusterState.INITIALIZED:
        raise invalid(f"Cluster '{cluster.cluster_id}' is {cluster.state.upper()}, not INITIALIZED.")
    set_state(context, cluster, ClusterState.ACTIVE)
    take_backup(context, cluster)
    return {}


def modify_cluster(context: ServiceContext, request: Members) -> Members:
    """Answer ModifyCluster: change the backup retention. Migration is refused, as the lab has one HSM type."""
    cluster = context.cluster(request["ClusterId"])
    days = _parse_retention_days(request)
    if "HsmType" in request:
        is_other_type = request["HsmType"] != cluster.hsm_type
        raise invalid(
            "Provided HsmType is not supported." if is_other_type else f"The cluster is {cluster.hsm_type} already."
        )
    if days is None:
        raise invalid("HsmType or BackupRetentionPolicy must be given.")
    if cluster.state is not ClusterState.ACTIVE:
        raise invalid(f"Cluster '{cluster.cluster_id}' is {cluster.state.upper()}, not ACTIVE.")
    cluster.retention_days = days
    return {"Cluster": _describe_cluster(cluster)}


def delete_cluster(context: ServiceContext, request: Members) -> Members:
    """Answer DeleteCluster. The cluster must have no HSMs."""
    cluster = context.cluster(request["ClusterId"])
    if cluster.hsms:
        raise invalid(f"Cluster '{cluster.cluster_id}' still has HSMs; delete them first.")
    if cluster.state is ClusterState.DELETE_IN_PROGRESS:
        raise invalid(f"Cluster '{cluster.cluster_id}' is being deleted already.")
    set_state(context, cluster, ClusterState.DELETE_IN_PROGRESS)
    return {"Cluster": _describe_cluster(cluster)}


def _resolve_subnets(context: ServiceContext, subnet_ids: Sequence[str]) -> tuple[str, dict[str, str]]:
    """Return the VPC of the subnets, and their ids by zone.

    Raises AwsError unless they exist, are in one VPC of the lab's region, and are in different zones (API reference,
    CreateCluster).
    """
    vpc_ids = set[str]()
    subnet_ids_by_zone = dict[str, str]()
    for subnet_id in subnet_ids:
        subnet = context.subnets.get(subnet_id)
        if subnet is None:
            raise invalid(f"The subnet ID '{subnet_id}' does not exist.")
        if subnet.zone in subnet_ids_by_zone:
            raise invalid(f"More than one subnet is in Availability Zone {subnet.zone}.")
        subnet_ids_by_zone[subnet.zone] = subnet_id
        vpc_ids.add(subnet.vpc_id)
    if len(vpc_ids) > 1:
        raise invalid("The subnets are in different VPCs.")
    if context.region.name != context.vpc.region:
        raise invalid(f"The lab has HSMs in {context.vpc.region} only.")
    return vpc_ids.pop(), subnet_ids_by_zone


def _parse_retention_days(request: Members) -> str | None:
    """Return the backup retention of a request in days, or None if the request sets none."""
    policy = request.get("BackupRetentionPolicy")
    if policy is None:
        return None
    days: str | None = policy.get("Value")
    if policy.get("Type") != "DAYS" or days is None or int(days) not in _RETENTION_DAYS:
        raise invalid("BackupRetentionPolicy must be of Type DAYS with a Value from 7 to 379.")
    return days


def _set_source_backup(context: ServiceContext, cluster: ClusterRecord, source: str) -> None:
    """Link a new cluster to its source backup, an id or ARN, and copy the backup's cluster certificate.

    See the user guide, create-cluster-from-backup.
    """
    backup = context.backup(source.rpartition("/")[2])
    if "/" in source and source != context.backup_arn(backup.backup_id):
        raise invalid(f"{source} is not a backup of this region and account.")
    if backup.state is not BackupState.READY:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.state.upper()}, not READY.")
    if backup.mode != cluster.mode:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.mode} and cannot be restored to {cluster.mode}.")
    cluster.source_backup = backup.backup_id
    cluster.certificates = {"ClusterCertificate": backup.certificate}


def _describe_cluster(cluster: ClusterRecord) -> Members:
    """Return a cluster in the format of DescribeClusters."""
    return {
        "BackupPolicy": "DEFAULT",
        "BackupRetentionPolicy": {"Type": "DAYS", "Value": cluster.retention_days},
        "ClusterId": cluster.cluster_id,
        "CreateTimestamp": cluster.created,
        "Hsms": [hsm_view(cluster, hsm) for hsm in cluster.hsms.values()],
        "HsmType": cluster.hsm_type,
        "SecurityGroup": cluster.security_group,
        "SourceBackupId": cluster.source_backup,
        "State": cluster.state.upper(),
        "StateMessage": cluster.message or None,
        "SubnetMapping": cluster.subnets,
        "VpcId": cluster.vpc_id,
        "NetworkType": "DUALSTACK" if cluster.dual_stack else "IPV4",
        "Certificates": cluster.certificates,
        "TagList": tag_list(cluster.tags),
        "Mode": cluster.mode,
    }

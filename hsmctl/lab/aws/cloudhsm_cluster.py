"""Emulated clusters: create, list, initialize, activate, modify and delete.

hsmctl and the lab use the same rules for what is allowed in which state. AWS's quotas of 4 clusters and 6 HSMs are not
enforced, so that larger estates can be emulated. A cluster created from a backup is ACTIVE without HSMs; its first HSM
restores users and keys.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from hsmctl.aws.cluster import BackupState, ClusterState, check_may_initialize
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_hsm import hsm_view
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, invalid, matching, page
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_tag import checked_tags, tag_list
from hsmctl.lab.aws.cloudhsm_transition import set_state
from hsmctl.lab.aws.json_model import Members

HSM_TYPE = "hsm2m.medium"
"""The only HSM type that CloudHSM still creates (user guide, deprecation notifications)."""

_PAGE = 25
_RETENTION_DAYS = range(7, 380)
_DEFAULT_RETENTION = "90"
_FILTERS: Mapping[str, Callable[[ClusterRecord], str | None]] = {
    "clusterIds": lambda cluster: cluster.cluster_id,
    "vpcIds": lambda cluster: cluster.vpc_id,
    "states": lambda cluster: cluster.state.upper(),
}


def create_cluster(context: ServiceContext, request: Members) -> Members:
    """CreateCluster: a cluster without HSMs, optionally from a backup."""
    if request["HsmType"] != HSM_TYPE:
        raise invalid("Provided HsmType is not supported.")
    if "Mode" not in request:
        raise invalid(f"The mode must be given for HsmType {HSM_TYPE}.")
    vpc_id, subnets = _subnets(context, request["SubnetIds"])
    dual_stack = request.get("NetworkType") == "DUALSTACK"
    if dual_stack and not all(context.subnets[each].ipv6 for each in subnets.values()):
        raise invalid("The subnets have no IPv6 CIDR block.")
    cluster = ClusterRecord(
        cluster_id=new_id("cluster"),
        hsm_type=request["HsmType"],
        mode=request["Mode"],
        vpc_id=vpc_id,
        security_group=new_ec2_id("sg"),
        subnets=subnets,
        dual_stack=dual_stack,
        retention_days=_retention(request) or _DEFAULT_RETENTION,
        created=context.now,
        state=ClusterState.CREATE_IN_PROGRESS,
        since=context.now,
        tags=checked_tags(request.get("TagList", ())),
    )
    if "SourceBackupId" in request:
        _inherit(context, cluster, request["SourceBackupId"])
    context.region.clusters[cluster.cluster_id] = cluster
    return {"Cluster": _view(cluster)}


def describe_clusters(context: ServiceContext, request: Members) -> Members:
    """DescribeClusters: oldest first, including recently deleted ones."""
    found = matching(request, list(context.region.clusters.values()), _FILTERS)
    shown, token = page(request, found, _PAGE)
    return {"Clusters": [_view(cluster) for cluster in shown], "NextToken": token}


def initialize_cluster(context: ServiceContext, request: Members) -> Members:
    """InitializeCluster with the signed cluster certificate and its trust anchor."""
    from hsmctl.lab.aws.cluster_certificates import check_signed_certificate

    cluster = context.cluster(request["ClusterId"])
    try:
        check_may_initialize(cluster.in_domain(context.region.name))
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
    """ModifyCluster: change the backup retention. The lab has only one HSM type, so migration is refused."""
    cluster = context.cluster(request["ClusterId"])
    days = _retention(request)
    if "HsmType" in request:
        other = request["HsmType"] != cluster.hsm_type
        raise invalid("Provided HsmType is not supported." if other else f"The cluster is {cluster.hsm_type} already.")
    if days is None:
        raise invalid("HsmType or BackupRetentionPolicy must be given.")
    if cluster.state is not ClusterState.ACTIVE:
        raise invalid(f"Cluster '{cluster.cluster_id}' is {cluster.state.upper()}, not ACTIVE.")
    cluster.retention_days = days
    return {"Cluster": _view(cluster)}


def delete_cluster(context: ServiceContext, request: Members) -> Members:
    """DeleteCluster; the cluster must have no HSMs."""
    cluster = context.cluster(request["ClusterId"])
    if cluster.hsms:
        raise invalid(f"Cluster '{cluster.cluster_id}' still has HSMs; delete them first.")
    if cluster.state is ClusterState.DELETE_IN_PROGRESS:
        raise invalid(f"Cluster '{cluster.cluster_id}' is being deleted already.")
    set_state(context, cluster, ClusterState.DELETE_IN_PROGRESS)
    return {"Cluster": _view(cluster)}


def _subnets(context: ServiceContext, subnet_ids: Sequence[str]) -> tuple[str, dict[str, str]]:
    """The VPC, and its subnets by zone; one subnet for each zone is allowed (API reference, CreateCluster)."""
    vpcs = set[str]()
    mapping = dict[str, str]()
    for subnet_id in subnet_ids:
        place = context.subnets.get(subnet_id)
        if place is None:
            raise invalid(f"The subnet ID '{subnet_id}' does not exist.")
        if place.zone in mapping:
            raise invalid(f"More than one subnet is in Availability Zone {place.zone}.")
        mapping[place.zone] = subnet_id
        vpcs.add(place.vpc_id)
    if len(vpcs) > 1:
        raise invalid("The subnets are in different VPCs.")
    if context.region.name != context.vpc.region:
        raise invalid(f"The lab has HSMs in {context.vpc.region} only.")
    return vpcs.pop(), mapping


def _retention(request: Members) -> str | None:
    """The requested retention in days, or None."""
    policy = request.get("BackupRetentionPolicy")
    if policy is None:
        return None
    days: str | None = policy.get("Value")
    if policy.get("Type") != "DAYS" or days is None or int(days) not in _RETENTION_DAYS:
        raise invalid("BackupRetentionPolicy must be of Type DAYS with a Value from 7 to 379.")
    return days


def _inherit(context: ServiceContext, cluster: ClusterRecord, source: str) -> None:
    """Take source and certificate of a new cluster from a backup (user guide, create-cluster-from-backup)."""
    backup = context.backup(source.rpartition("/")[2])
    if "/" in source and source != context.backup_arn(backup.backup_id):
        raise invalid(f"{source} is not a backup of this region and account.")
    if backup.state is not BackupState.READY:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.state.upper()}, not READY.")
    if backup.mode != cluster.mode:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.mode} and cannot be restored to {cluster.mode}.")
    cluster.source_backup = backup.backup_id
    cluster.certificates = {"ClusterCertificate": backup.certificate}


def _view(cluster: ClusterRecord) -> Members:
    """A cluster as DescribeClusters shows it."""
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

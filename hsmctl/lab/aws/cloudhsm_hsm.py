"""CreateHsm and DeleteHsm of the lab's emulated CloudHSM API.

Both take the members of the request and return those of the answer; `cloudhsm.py` dispatches to them. An emulated HSM
is a record in the service's state plus a process that listens on the HSM's address. The record is saved first, so that
a restart can finish starting or removing the process.
"""

from hsmctl.aws.cluster import ClusterState, HsmState, check_may_create_hsm
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, invalid, not_found
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_transition import clone_source, start_hsm_process
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.hsm_processes import ProcessState
from hsmctl.lab.network.dual_stack import ipv6

_MAX_FORMER_ADDRESSES = 64
"""How many addresses of deleted HSMs a cluster avoids reusing. A subnet has more addresses than this."""
_FIELDS_BY_PARAMETER = {"HsmId": "hsm_id", "EniId": "eni_id", "EniIp": "address"}
"""For each parameter of DeleteHsm that can identify the HSM, the matching field of `HsmRecord`."""


def create_hsm(context: ServiceContext, request: Members) -> Members:
    """Answer CreateHsm. In an ACTIVE cluster this first takes a backup, then clones an HSM or restores a backup."""
    cluster = context.cluster(request["ClusterId"])
    _check_may_create(context, cluster, request["AvailabilityZone"])
    hsm = HsmRecord(
        hsm_id=new_id("hsm"),
        hsm_type=cluster.hsm_type,
        zone=request["AvailabilityZone"],
        subnet_id=cluster.subnets[request["AvailabilityZone"]],
        eni_id=new_ec2_id("eni"),
        address=_choose_address(context, cluster, request),
        state=HsmState.CREATE_IN_PROGRESS,
        since=context.now,
    )
    if cluster.state is ClusterState.ACTIVE:
        take_backup(context, cluster)
    cluster.hsms[hsm.hsm_id] = hsm
    context.state.save()
    start_hsm_process(context, cluster, hsm)
    return {"Hsm": hsm_view(cluster, hsm)}


def delete_hsm(context: ServiceContext, request: Members) -> Members:
    """Answer DeleteHsm. The request names the HSM by its id, its network interface or its address."""
    cluster = context.cluster(request["ClusterId"])
    hsm = _find_requested_hsm(cluster, request)
    if hsm.state is HsmState.DELETE_IN_PROGRESS:
        raise invalid(f"HSM '{hsm.hsm_id}' is being deleted already.")
    if cluster.state is ClusterState.INITIALIZE_IN_PROGRESS:
        raise invalid(f"Cluster '{cluster.cluster_id}' is INITIALIZE_IN_PROGRESS.")
    # The CSR and its private key belong to this HSM; the next first HSM creates new ones.
    if cluster.state is ClusterState.UNINITIALIZED:
        cluster.certificates = {}
        cluster.hsm_key = ""
    if cluster.state is ClusterState.ACTIVE:
        take_backup(context, cluster)
    hsm.state = HsmState.DELETE_IN_PROGRESS
    hsm.since = context.now
    hsm.message = ""
    cluster.former_addresses = [*cluster.former_addresses, hsm.address][-_MAX_FORMER_ADDRESSES:]
    context.state.save()
    if context.processes.state(hsm.hsm_id) is not ProcessState.GONE:  # a failed HSM has no process
        context.processes.remove(hsm.hsm_id)
    return {"HsmId": hsm.hsm_id}


def hsm_view(cluster: ClusterRecord, hsm: HsmRecord) -> Members:
    """Return an HSM in the format of DescribeClusters."""
    return {
        "AvailabilityZone": hsm.zone,
        "ClusterId": cluster.cluster_id,
        "SubnetId": hsm.subnet_id,
        "EniId": hsm.eni_id,
        "EniIp": hsm.address,
        "EniIpV6": ipv6(hsm.address) if cluster.dual_stack else None,
        "HsmId": hsm.hsm_id,
        "HsmType": hsm.hsm_type,
        "State": hsm.state.upper(),
        "StateMessage": hsm.message or None,
    }


def _check_may_create(context: ServiceContext, cluster: ClusterRecord, zone: str) -> None:
    """Check that CloudHSM would create the HSM, and that the lab has an HSM or backup to clone.

    `check_may_create_hsm` requires a subnet in the zone, and a cluster that is ACTIVE, or UNINITIALIZED without HSMs.
    The message for a second HSM before activation is that of AWS (Terraform's AWS provider, issue 7437).
    """
    if cluster.hsms and cluster.state in (ClusterState.UNINITIALIZED, ClusterState.INITIALIZED):
        raise invalid(f"Cluster '{cluster.cluster_id}' already contains an HSM but has not yet been fully activated")
    try:
        check_may_create_hsm(cluster.to_cluster(context.region.name), zone)
    except Conflict as conflict:
        raise invalid(f"{conflict}.") from conflict
    if cluster.state is ClusterState.ACTIVE and cluster.hsms and not cluster.active_hsms:
        raise invalid(f"Cluster '{cluster.cluster_id}' has no ACTIVE HSM at the moment.")
    if cluster.state is ClusterState.ACTIVE and clone_source(context, cluster) is None:
        raise invalid(f"Cluster '{cluster.cluster_id}' has neither an HSM nor a READY backup.")


def _choose_address(context: ServiceContext, cluster: ClusterRecord, request: Members) -> str:
    """Return the requested address, or else a free one in the zone's subnet; raise AwsError if it is not free.

    In a zone where the lab has no subnet, the address comes from the subnet of the lab's first zone.
    """
    zone = request["AvailabilityZone"]
    requested_address = request.get("IpAddress")
    avoided = {*context.addresses, *(() if requested_address else cluster.former_addresses)}
    subnet_zone = zone if zone in context.vpc.subnets else min(context.vpc.subnets)
    address = context.processes.free_address(subnet_zone, requested_address, avoided)
    if address is None:
        problem = f"The IP address {requested_address} is not free" if requested_address else "No IP address is free"
        raise invalid(f"{problem} in the subnet of {zone}.")
    return address


def _find_requested_hsm(cluster: ClusterRecord, request: Members) -> HsmRecord:
    """Return the HSM that a DeleteHsm request names."""
    parameters = [name for name in _FIELDS_BY_PARAMETER if name in request]
    if len(parameters) != 1:
        raise invalid("Exactly one of HsmId, EniId and EniIp must be given.")
    for hsm in cluster.hsms.values():
        if getattr(hsm, _FIELDS_BY_PARAMETER[parameters[0]]) == request[parameters[0]]:
            return hsm
    raise not_found(f"Cluster '{cluster.cluster_id}' has no HSM {request[parameters[0]]}.")

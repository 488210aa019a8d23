"""Emulated HSMs: create and delete. Each is a process that listens on the HSM's address."""

from __future__ import annotations

from hsmctl.aws.cluster import ClusterState, HsmState, check_may_create_hsm
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, invalid, not_found
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_transition import build, clone_source
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.hsm_processes import ProcessState
from hsmctl.lab.network.dual_stack import ipv6

_REMEMBERED = 64
"""How many former addresses a cluster avoids; a subnet has more."""
_NAMES = {"HsmId": "hsm_id", "EniId": "eni_id", "EniIp": "address"}
"""Parameters that identify the HSM in DeleteHsm."""


def create_hsm(context: ServiceContext, request: Members) -> Members:
    """CreateHsm. In an ACTIVE cluster the new HSM is a clone of another HSM, after a backup, or of a backup."""
    cluster = context.cluster(request["ClusterId"])
    _check_may_create(context, cluster, request["AvailabilityZone"])
    hsm = HsmRecord(
        hsm_id=new_id("hsm"),
        hsm_type=cluster.hsm_type,
        zone=request["AvailabilityZone"],
        subnet_id=cluster.subnets[request["AvailabilityZone"]],
        eni_id=new_ec2_id("eni"),
        address=_address(context, cluster, request),
        state=HsmState.CREATE_IN_PROGRESS,
        since=context.now,
    )
    if cluster.state is ClusterState.ACTIVE:
        take_backup(context, cluster)
    cluster.hsms[hsm.hsm_id] = hsm
    context.state.save()
    build(context, cluster, hsm)
    return {"Hsm": hsm_view(cluster, hsm)}


def delete_hsm(context: ServiceContext, request: Members) -> Members:
    """DeleteHsm, by the id of the HSM or its network interface."""
    cluster = context.cluster(request["ClusterId"])
    hsm = _named(cluster, request)
    if hsm.state is HsmState.DELETE_IN_PROGRESS:
        raise invalid(f"HSM '{hsm.hsm_id}' is being deleted already.")
    if cluster.state is ClusterState.INITIALIZE_IN_PROGRESS:
        raise invalid(f"Cluster '{cluster.cluster_id}' is INITIALIZE_IN_PROGRESS.")
    if cluster.state is ClusterState.UNINITIALIZED:
        cluster.certificates = {}
        cluster.hsm_key = ""
    if cluster.state is ClusterState.ACTIVE:
        take_backup(context, cluster)
    hsm.state = HsmState.DELETE_IN_PROGRESS
    hsm.since = context.now
    hsm.message = ""
    cluster.former_addresses = [*cluster.former_addresses, hsm.address][-_REMEMBERED:]
    context.state.save()
    if context.processes.state(hsm.hsm_id) is not ProcessState.GONE:  # one that could not be created has no process
        context.processes.remove(hsm.hsm_id)
    return {"HsmId": hsm.hsm_id}


def hsm_view(cluster: ClusterRecord, hsm: HsmRecord) -> Members:
    """An HSM as DescribeClusters shows it."""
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

    The message for a second HSM before activation is that of AWS (Terraform's AWS provider, issue 7437).
    """
    if cluster.hsms and cluster.state in (ClusterState.UNINITIALIZED, ClusterState.INITIALIZED):
        raise invalid(f"Cluster '{cluster.cluster_id}' already contains an HSM but has not yet been fully activated")
    try:
        check_may_create_hsm(cluster.in_domain(context.region.name), zone)
    except Conflict as conflict:
        raise invalid(f"{conflict}.") from conflict
    if cluster.state is ClusterState.ACTIVE and cluster.hsms and not cluster.active_hsms:
        raise invalid(f"Cluster '{cluster.cluster_id}' has no ACTIVE HSM at the moment.")
    if cluster.state is ClusterState.ACTIVE and clone_source(context, cluster) is None:
        raise invalid(f"Cluster '{cluster.cluster_id}' has neither an HSM nor a READY backup.")


def _address(context: ServiceContext, cluster: ClusterRecord, request: Members) -> str:
    """The requested address, or a free one of the zone's subnet; a zone without one of the lab's uses the first."""
    zone = request["AvailabilityZone"]
    wanted = request.get("IpAddress")
    avoided = {*context.addresses, *(() if wanted else cluster.former_addresses)}
    served = zone if zone in context.vpc.subnets else min(context.vpc.subnets)
    address = context.processes.free_address(served, wanted, avoided)
    if address is None:
        what = f"The IP address {wanted} is not free" if wanted else "No IP address is free"
        raise invalid(f"{what} in the subnet of {zone}.")
    return address


def _named(cluster: ClusterRecord, request: Members) -> HsmRecord:
    """The HSM that a DeleteHsm request names."""
    given = [name for name in _NAMES if name in request]
    if len(given) != 1:
        raise invalid("Exactly one of HsmId, EniId and EniIp must be given.")
    for hsm in cluster.hsms.values():
        if getattr(hsm, _NAMES[given[0]]) == request[given[0]]:
            return hsm
    raise not_found(f"Cluster '{cluster.cluster_id}' has no HSM {request[given[0]]}.")

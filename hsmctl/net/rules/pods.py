"""Recognizes clients that are EKS pods, whose packets may reach an HSM from their node's address.

By default the VPC CNI gives IPv4 packets that leave the VPC the primary address of the node. No EC2 call shows whether
that is switched off, so `explain.py` checks the path for both addresses. Source: EKS user guide, "SNAT for Pods".
"""

from collections.abc import Iterator
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.net.rules.endpoint import Endpoint, Interface
from hsmctl.net.rules.finding import Direction, FindingCode, Invisible, NetFinding, NetSeverity, make_finding
from hsmctl.net.rules.interface_roles import InterfaceRole
from hsmctl.net.rules.snapshot import Snapshot

_SETTING = "AWS_VPC_K8S_CNI_EXTERNALSNAT"
_PROBE = Command("net probe", cluster=SAME_CLUSTER)


def may_use_node_address(snapshot: Snapshot, client: Endpoint, hsm: Endpoint) -> bool:
    """Return whether the client is a pod whose packets to this HSM may get the address of its node.

    That needs IPv4 and an HSM in another VPC. The client is a pod if the VPC CNI made its interface (`of_pods`), or if
    it has a secondary address of an instance that has such an interface.

    Args:
        snapshot: The network configuration as it was read from AWS.
    """
    interface = client.interface
    if interface is None or client.address.family != 4 or client.vpc_id == hsm.vpc_id:
        return False
    if interface.role is InterfaceRole.DETACHED:  # it has no node
        return False
    if interface.of_pods:
        return True
    is_secondary = client.address != interface.address(4)
    return is_secondary and any(sibling.of_pods for sibling in _interfaces_of_node(snapshot, client))


def node_of(snapshot: Snapshot, pod: Endpoint) -> Endpoint | None:
    """Return the endpoint of the primary interface of a pod's node; None if the snapshot lacks it."""
    for interface in _interfaces_of_node(snapshot, pod):
        address = interface.address(4)
        subnet = snapshot.subnets.get(interface.subnet_id)
        if interface.device_index == 0 and address is not None and subnet is not None:
            shared_with = f"the node {interface.instance_id} and all its pods"
            return Endpoint(name=pod.name, address=address, interface=interface, subnet=subnet, shared_with=shared_with)
    return None


def source_translated_finding(pod: Endpoint, node: Endpoint | None) -> NetFinding:
    """Return a remark that the HSM may see the node's address instead of the pod's."""
    address = "the primary address"
    if node is not None:
        address = f"{node.address}, the address"
    return make_finding(
        FindingCode.POD_SOURCE_TRANSLATED,
        Direction.FORWARD,
        f"{pod.address} belongs to a pod: the HSM sees {address} of its node, which all pods there share,"
        f" unless {_SETTING} is true. AWS does not show that setting.",
        evidence=(pod.interface.id if pod.interface else pod.name,),
        fix=_PROBE,
    )


def as_doubt_about_pod(finding: NetFinding) -> NetFinding:
    """Return what blocks a pod's own address as a doubt, for a pod whose node is not blocked.

    It has no fix, because that would open the HSMs to a range from which, by default, nothing is sent.
    """
    if not finding.blocks:
        return finding
    return replace(
        finding,
        severity=NetSeverity.UNKNOWN,
        sentence=f"{finding.sentence} That matters only if {_SETTING} is true.",
        fix=_PROBE,
        steps=(),
        invisible=Invisible.POD_ADDRESS,
    )


def _interfaces_of_node(snapshot: Snapshot, pod: Endpoint) -> Iterator[Interface]:
    instance_id = pod.interface.instance_id if pod.interface else ""
    if instance_id:
        yield from (other for other in (snapshot.interfaces or {}).values() if other.instance_id == instance_id)

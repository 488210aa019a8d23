"""Sorts network interfaces by whether a connection to an HSM can come from them."""

from __future__ import annotations

from enum import Enum, auto

from hsmctl.net.rules.json_row import Row

CLIENT_VPN_DESCRIPTION = "ClientVPN Endpoint resource"
"""The words in the description of a Client VPN endpoint's interfaces, which have no type of their own."""


class InterfaceRole(Enum):
    """What an interface can be to an HSM."""

    HOST = auto()
    """It can open connections. So can every interface of an unknown type."""
    PASSIVE = auto()
    """It only answers, or passes packets on with their sender's address."""
    GATEWAY = auto()
    """Others connect from its address."""


_ROLES_BY_TYPE = {
    "vpc_endpoint": InterfaceRole.PASSIVE,
    "efs": InterfaceRole.PASSIVE,
    "transit_gateway": InterfaceRole.PASSIVE,
    "gateway_load_balancer": InterfaceRole.PASSIVE,
    "gateway_load_balancer_endpoint": InterfaceRole.PASSIVE,
    "nat_gateway": InterfaceRole.GATEWAY,
    "natGateway": InterfaceRole.GATEWAY,
    "load_balancer": InterfaceRole.GATEWAY,
    "network_load_balancer": InterfaceRole.GATEWAY,
    "api_gateway_managed": InterfaceRole.GATEWAY,
    "global_accelerator_managed": InterfaceRole.GATEWAY,
    "ec2_instance_connect_endpoint": InterfaceRole.GATEWAY,
}
_ROLES_BY_DESCRIPTION = {
    "Amazon EKS ": InterfaceRole.PASSIVE,
    "EFS mount target ": InterfaceRole.PASSIVE,
    "ElastiCache ": InterfaceRole.PASSIVE,
    "RDSNetworkInterface": InterfaceRole.PASSIVE,
    "Route 53 Resolver": InterfaceRole.PASSIVE,
    "ELB app/": InterfaceRole.PASSIVE,
    "ELB ": InterfaceRole.GATEWAY,
}
"""How the descriptions begin of services that cannot run the Client SDK, and have no type of their own."""


def service_description(row: Row) -> str:
    """Return the words of an interface's description that show its role; empty if there are none."""
    description = row.text("Description")
    if row.row("Attachment").text("InstanceId"):
        return ""
    if CLIENT_VPN_DESCRIPTION in description:
        return CLIENT_VPN_DESCRIPTION
    if not row.flag("RequesterManaged"):  # anybody can copy a description, but only AWS sets this
        return ""
    return next(filter(description.startswith, _ROLES_BY_DESCRIPTION), "")


def role_of(row: Row) -> InterfaceRole:
    """Return the role of a row of DescribeNetworkInterfaces."""
    description = service_description(row)
    if description == CLIENT_VPN_DESCRIPTION:
        return InterfaceRole.GATEWAY
    # Only AWS's own devices have no security group.
    default = InterfaceRole.PASSIVE if row.has("Groups") and not row.rows("Groups") else InterfaceRole.HOST
    return _ROLES_BY_TYPE.get(row.text("InterfaceType")) or _ROLES_BY_DESCRIPTION.get(description, default)

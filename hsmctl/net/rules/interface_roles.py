"""Sorts network interfaces by whether a connection to an HSM can come from them."""

import re
from enum import Enum, auto

from hsmctl.net.rules.json_row import Row

CLIENT_VPN_DESCRIPTION = "ClientVPN Endpoint resource"
"""The words in the description of a Client VPN endpoint's interfaces, which have no type of their own."""
SERVICE_MARK = "_of_service"
"""The field in which the collector stores `is_of_service`, because it keeps no free text from which to tell."""


class InterfaceRole(Enum):
    """What an interface can be to an HSM."""

    HOST = auto()
    """It can run a customer's code. So can every interface that is not shown to be a service's."""
    SERVICE = auto()
    """An AWS service has made it for its own work, such as RDS Proxy. It can connect, but runs no Client SDK."""
    PASSIVE = auto()
    """It only answers, or passes packets on with their sender's address."""
    GATEWAY = auto()
    """Others connect from its address."""
    DETACHED = auto()
    """It is attached to nothing, like those that EKS and Glue leave behind."""

    @property
    def can_connect(self) -> bool:
        """Whether a connection can come from its address."""
        return self not in (InterfaceRole.PASSIVE, InterfaceRole.DETACHED)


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
"""How the descriptions begin of services that only answer or pass connections on, and have no type of their own."""
_SERVICE_TYPES = ("aws_codestar_connections_managed", "iot_rules_managed", "quicksight")
"""Further types that only AWS can give an interface."""
_COMPUTE_TYPES = ("branch", "trunk", "efa", "efa-only", "evs", "agentic_ai")
_COMPUTE_WORDS = re.compile(
    r"(\b|aws|amazon)(ecs|eks|batch)(?![a-z])|k8s|fargate|lambda|codebuild|glue|sagemaker|app ?runner"
    r"|workspaces|agentcore",
    re.IGNORECASE,
)
"""Finds the services that run a customer's code, in a type, a description or a requester. AWS documents few of these
texts, so it is generous: a wrong match only makes an interface count."""
_NAMED_BY_CUSTOMER = re.compile(
    r"Amazon EKS \S*$|Network interface for DBProxy |ELB |ElastiCache |EFS mount target |Route 53 Resolver"
    r"|Amazon MQ |.*Amazon MSK |ES |KMS managed ENI "
)
"""Matches the descriptions of other services that include a name, which may have any of `_COMPUTE_WORDS` in it."""


def _is_made_by_aws(row: Row) -> bool:
    """Return whether fields that a customer cannot set show that an AWS service has made an interface.

    RequesterManaged is false on some, such as those of EKS's control plane, but they are attached to a machine in the
    service's account. A description proves nothing, and nor does a session's name in RequesterId.
    """
    attachment = row.row("Attachment")
    if attachment.text("InstanceId"):
        return False
    if row.flag("RequesterManaged") or row.text("InterfaceType") in _SERVICE_TYPES:
        return True
    account = attachment.text("InstanceOwnerId") or row.text("RequesterId")
    return row.text("OwnerId") not in ("", account) and re.fullmatch(r"\d{12}|amazon-[\w-]+", account) is not None


def is_of_service(row: Row) -> bool:
    """Return whether an AWS service has made an interface, and runs no code of a customer behind it.

    Snapshots of earlier releases have neither the mark nor the description that would tell an ECS task from a proxy.
    """
    if row.flag(SERVICE_MARK):
        return True
    kind = row.text("InterfaceType")
    if not row.has("Description") or kind in _COMPUTE_TYPES or not _is_made_by_aws(row):
        return False
    description = row.text("Description")
    texts = (kind,) if _NAMED_BY_CUSTOMER.match(description) else (kind, description, row.text("RequesterId"))
    return not any(map(_COMPUTE_WORDS.search, texts))


def service_description(row: Row) -> str:
    """Return the words of an interface's description that show its role; empty if there are none."""
    description = row.text("Description")
    if row.row("Attachment").text("InstanceId"):
        return ""
    if CLIENT_VPN_DESCRIPTION in description:
        return CLIENT_VPN_DESCRIPTION
    if not row.flag("RequesterManaged") or not is_of_service(row):  # anybody can copy a description
        return ""
    return next(filter(description.startswith, _ROLES_BY_DESCRIPTION), "")


def role_of(row: Row) -> InterfaceRole:
    """Return the role of a row of DescribeNetworkInterfaces."""
    if row.text("Status") == "available":  # a pod's own interface has no `Attachment` either, but is in use
        return InterfaceRole.DETACHED
    description = service_description(row)
    if description == CLIENT_VPN_DESCRIPTION:
        return InterfaceRole.GATEWAY
    default = InterfaceRole.SERVICE if is_of_service(row) else InterfaceRole.HOST
    if row.has("Groups") and not row.rows("Groups"):  # only AWS's own devices have no security group
        default = InterfaceRole.PASSIVE
    return _ROLES_BY_TYPE.get(row.text("InterfaceType")) or _ROLES_BY_DESCRIPTION.get(description, default)

"""Builds the set of AWS resources that one round of collecting a network snapshot must read.

`next_queries.py` follows the paths between clients and HSMs, and calls a method of `NeededObjects` for each thing on a
path, such as a VPC or a transit gateway. The method adds all resources that are needed to check that thing. Nothing
here calls AWS: "ask for" means adding to the set, which the collector then turns into queries.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.aws_query import CLIENT_VPN_DETAILS, JsonObject, NetworkKind, SelectBy
from hsmctl.net.rules.client_vpn import ClientVpn
from hsmctl.net.rules.endpoint import Client, ClientKind, Interface
from hsmctl.net.rules.gone_links import is_vpn_id, known_links
from hsmctl.net.rules.security_group import Permission
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import Attachment

type NeededObject = tuple[NetworkKind, str, SelectBy, str]
"""One thing to read: the resource kind, the region, the type of filter, and the filter's value."""

_CLIENT_QUERIES = {
    ClientKind.ENI: [(NetworkKind.INTERFACES, SelectBy.BY_ID)],
    ClientKind.INSTANCE: [(NetworkKind.INTERFACES, SelectBy.BY_INSTANCE), (NetworkKind.INSTANCES, SelectBy.BY_ID)],
    ClientKind.IP: [(NetworkKind.INTERFACES, SelectBy.BY_ADDRESS)],
    ClientKind.GROUP: [(NetworkKind.SECURITY_GROUPS, SelectBy.BY_ID), (NetworkKind.INTERFACES, SelectBy.BY_GROUP)],
    ClientKind.SUBNET: [(NetworkKind.SUBNETS, SelectBy.BY_ID), (NetworkKind.INTERFACES, SelectBy.BY_SUBNET)],
}


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswersSoFar:
    """What earlier rounds have read from AWS."""

    snapshot: Snapshot
    rows: Callable[[NetworkKind], Iterable[tuple[str, JsonObject]]]
    """A function that returns AWS's rows of a resource kind, each with its region."""
    requested: Collection[NeededObject]
    """The objects that need not be requested again."""
    can_read: Callable[[str], bool]
    """A function that returns whether the context gives access to an account."""


class NeededObjects:
    """The set of objects that one round needs.

    A method that returns a bool returns True if it added an object that no earlier round requested, so that the
    snapshot cannot have it yet. The caller then stops following that path until the next round.

    The methods themselves work over several rounds too. For example, the first round asks for a security group, and
    only the second can see its rules and ask for what they name.
    """

    def __init__(self, answers: AnswersSoFar) -> None:
        self.all: set[NeededObject] = set()
        self._answers = answers

    def add(self, kind: NetworkKind, region: str, select_by: SelectBy, *values: str) -> bool:
        """Add one object for each filter value; return whether any of them was not requested before."""
        objects = {(kind, region, select_by, value) for value in values}
        self.all |= objects
        return not all(needed_object in self._answers.requested for needed_object in objects)

    def add_vpc(self, vpc_id: str, region: str) -> bool:
        """Ask for a VPC with its subnets, route tables and network ACLs."""
        if not vpc_id:
            return False
        any_new = self.add(NetworkKind.VPCS, region, SelectBy.BY_ID, vpc_id)
        for kind in (NetworkKind.SUBNETS, NetworkKind.ROUTE_TABLES, NetworkKind.NETWORK_ACLS):
            any_new |= self.add(kind, region, SelectBy.BY_VPC, vpc_id)
        return any_new

    def add_allowed_group_members(self, interface: Interface, region: str) -> None:
        """Ask for the members of each security group that this HSM interface's groups allow on the HSM ports.

        The members are the network interfaces that have the group. If such a group belongs to an account that was not
        read, the group itself is asked for too.
        """
        for group_id in interface.group_ids or ():
            group = self._answers.snapshot.groups.get(group_id)
            if group is None:
                continue
            for rule in group.ingress:
                if _concerns_hsm_ports(rule):
                    self.add(NetworkKind.INTERFACES, region, SelectBy.BY_GROUP, *rule.group_ids)
                    # The owner of a shared VPC can read the participants' groups and their members.
                    foreign_ids = filter(self._answers.snapshot.accounts.hidden_owner, rule.group_ids)
                    self.add(NetworkKind.SECURITY_GROUPS, region, SelectBy.BY_ID, *foreign_ids)

    def add_security_groups(self, interface: Interface, region: str) -> None:
        """Ask for an interface's security groups, and the prefix lists in their rules for the HSM ports."""
        for group_id in interface.group_ids or ():
            self.add(NetworkKind.SECURITY_GROUPS, region, SelectBy.BY_ID, group_id)
            group = self._answers.snapshot.groups.get(group_id)
            if group is None:
                continue
            for rule in (*group.ingress, *group.egress):
                if _concerns_hsm_ports(rule):
                    self.add(NetworkKind.PREFIX_LISTS, region, SelectBy.BY_ID, *rule.unread_lists)

    def add_transit_gateway(self, gateway_id: str, region: str) -> bool:
        """Ask for a transit gateway and its attachments."""
        any_new = self.add(NetworkKind.TRANSIT_GATEWAYS, region, SelectBy.BY_ID, gateway_id)
        any_new |= self.add(NetworkKind.TRANSIT_ATTACHMENTS, region, SelectBy.BY_GATEWAY, gateway_id)
        return any_new | self.add(NetworkKind.VPC_ATTACHMENTS, region, SelectBy.BY_GATEWAY, gateway_id)

    def add_transit_route_table(self, table_id: str, region: str) -> bool:
        """Ask for the routes of a transit gateway route table, and the attachments that propagate to it."""
        any_new = self.add(NetworkKind.TRANSIT_ROUTES, region, SelectBy.BY_ID, table_id)
        return any_new | self.add(NetworkKind.TRANSIT_PROPAGATIONS, region, SelectBy.BY_ID, table_id)

    def add_vpn_gateway_links(self, gateway_id: str, region: str) -> None:
        """Ask for all links of a virtual private gateway: VPN and Direct Connect can replace each other."""
        self.add(NetworkKind.VPNS, region, SelectBy.BY_GATEWAY, gateway_id)
        self.add(NetworkKind.DX_ASSOCIATIONS, region, SelectBy.BY_GATEWAY, gateway_id)
        associations = self._answers.snapshot.dx_associations or ()
        dx_gateway_ids = {
            association.gateway_id for association in associations if association.associated_id == gateway_id
        }
        self._add_direct_connect(region, dx_gateway_ids, gateway_id)

    def add_attachment_links(self, attachment: Attachment, region: str) -> None:
        """Ask for the links of a transit gateway's attachment to an on-premises network."""
        if attachment.kind == "vpn":
            self.add(NetworkKind.VPNS, region, SelectBy.BY_GATEWAY, attachment.gateway_id)
        elif attachment.kind == "client-vpn":
            if vpn := self._answers.snapshot.client_vpns.get(attachment.resource_id):
                self.add_client_vpn(vpn)
            else:
                self.add(NetworkKind.CLIENT_VPNS, region, SelectBy.BY_ID, attachment.resource_id)
        elif attachment.kind == "direct-connect-gateway":
            self.add(NetworkKind.DX_ASSOCIATIONS, region, SelectBy.BY_GATEWAY, attachment.gateway_id)
            self._add_direct_connect(region, {attachment.resource_id})

    def add_named_links(self, link_ids: Iterable[str], region: str) -> None:
        """Search for those of a client's links that no gateway has shown so far, to learn whether they are gone."""
        known_ids = {link.id for link in known_links(self._answers.snapshot)}
        self.all |= {_link_search(link_id, region) for link_id in link_ids if link_id not in known_ids}

    def add_client_vpn(self, vpn: ClientVpn) -> None:
        """Ask for the subnets, routes, rules and interfaces of a Client VPN endpoint."""
        for kind in CLIENT_VPN_DETAILS:
            self.add(kind, vpn.region, SelectBy.BY_ID, vpn.id)
        self.add_vpc(vpn.vpc_id, vpn.region)
        self.add(NetworkKind.SECURITY_GROUPS, vpn.region, SelectBy.BY_ID, *vpn.group_ids)
        self.add(NetworkKind.INTERFACES, vpn.region, SelectBy.BY_GROUP, *vpn.group_ids)

    def region_across(self, attachment: Attachment, region: str) -> str:
        """Return the region of the transit gateway at the other end of a peering attachment.

        While the region is unknown, ask for the attachment and return an empty string.
        """
        if known_region := far_region((row for _, row in self._answers.rows(NetworkKind.TRANSIT_PEERINGS)), attachment):
            return known_region
        self.add(NetworkKind.TRANSIT_PEERINGS, region, SelectBy.BY_ID, attachment.id)
        return ""

    def _add_direct_connect(self, region: str, gateway_ids: set[str], vgw_id: str = "") -> None:
        """Ask for Direct Connect gateways, which have no region, and for their virtual interfaces.

        Each round gets one step further: the gateways' attachments name the regions of their interfaces, those regions
        list the interfaces, and then their connections and the routes of those that are up are read.

        Args:
            vgw_id: A virtual private gateway whose own virtual interfaces are needed too; empty for none.
        """
        self.add(NetworkKind.VIRTUAL_INTERFACES, region, SelectBy.ALL, "")
        self.add(NetworkKind.DX_GATEWAYS, region, SelectBy.BY_ID, *gateway_ids)
        self.add(NetworkKind.DX_ATTACHMENTS, region, SelectBy.BY_ID, *gateway_ids)
        for _, row in self._answers.rows(NetworkKind.DX_ATTACHMENTS):
            if text(row, "directConnectGatewayId") in gateway_ids and text(row, "virtualInterfaceRegion"):
                self.add(NetworkKind.VIRTUAL_INTERFACES, text(row, "virtualInterfaceRegion"), SelectBy.ALL, "")
        for interface_region, row in self._answers.rows(NetworkKind.VIRTUAL_INTERFACES):
            at_vgw = bool(vgw_id) and text(row, "virtualGatewayId") == vgw_id
            if at_vgw or text(row, "directConnectGatewayId") in gateway_ids:
                self.add(NetworkKind.DX_CONNECTIONS, interface_region, SelectBy.ALL, "")
                if _is_up(row):
                    interface_id = text(row, "virtualInterfaceId")
                    self.add(NetworkKind.VIRTUAL_INTERFACE_ROUTES, interface_region, SelectBy.BY_ID, interface_id)


def far_region(peering_rows: Iterable[JsonObject], attachment: Attachment) -> str:
    """Return the region of the gateway behind a peering attachment; empty if the rows do not name it."""
    for row in peering_rows:
        for side in (row.get("RequesterTgwInfo"), row.get("AccepterTgwInfo")):
            if isinstance(side, dict) and side.get("TransitGatewayId") == attachment.resource_id:
                return text(side, "Region")
    return ""


def client_objects(clients: Iterable[Client], region: str) -> set[NeededObject]:
    """Return the objects that locate the clients: their interfaces, and their instance, group or subnet."""
    objects = set()
    for client in clients:
        value = str(client.address) if client.kind is ClientKind.IP else client.name
        objects |= {(kind, region, select_by, value) for kind, select_by in _CLIENT_QUERIES.get(client.kind, ())}
    return objects


def fully_listed_groups_and_subnets(requested: Iterable[NeededObject]) -> tuple[str, ...]:
    """Return the security groups and subnets whose interfaces were requested."""
    selections = ((NetworkKind.INTERFACES, SelectBy.BY_GROUP), (NetworkKind.INTERFACES, SelectBy.BY_SUBNET))
    return tuple(sorted({value for kind, _, select_by, value in requested if (kind, select_by) in selections}))


def searched_links(clients: Iterable[Client], region: str, requested: Collection[NeededObject]) -> list[str]:
    """Return the links in the clients' settings that were searched for in this region."""
    link_ids = {link_id for client in clients for link_id in client.links}
    return sorted(link_id for link_id in link_ids if _link_search(link_id, region) in requested)


def _link_search(link_id: str, region: str) -> NeededObject:
    if is_vpn_id(link_id):
        return NetworkKind.VPNS, region, SelectBy.BY_ID, link_id
    return NetworkKind.VIRTUAL_INTERFACES, region, SelectBy.ALL, ""


def _concerns_hsm_ports(rule: Permission) -> bool:
    return rule.ports[0] <= PORTS[-1] and rule.ports[1] >= PORTS[0]


def _is_up(interface: JsonObject) -> bool:
    """Return whether a virtual interface has a BGP session that is up; without one it has no routes."""
    peers = interface.get("bgpPeers")
    return isinstance(peers, list) and any(peer.get("bgpStatus") == "up" for peer in peers)


def text(row: JsonObject, key: str) -> str:
    """Return the text under the key, "" if there is none."""
    value = row.get(key)
    return value if isinstance(value, str) else ""

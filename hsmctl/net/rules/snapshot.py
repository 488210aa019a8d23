"""Parses a network snapshot, the collected describe_* responses, into resources indexed by id.

All rules of the network analysis read this `Snapshot` instead of calling AWS. The JSON has one section for each
resource kind. `missing_data.py` lists the sections; `DxConnections` and `VifRoutes` are optional. Most are lists, as in
`{"Vpcs": [{"VpcId": ...}]}`. Those that take one request for each resource, such as `TgwRoutes`, map its id to a list.
`_collection` says how the snapshot was collected.

A section that is null or absent was not read, whereas an empty section was read and has no resources. That is why a
rule checks `snapshot.vpns is None` before it concludes anything from a missing resource.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.acl import Acl
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.client_vpn import ClientVpn
from hsmctl.net.rules.direct_connect import Association, DxGateway, VifRoutes, VirtualInterface
from hsmctl.net.rules.endpoint import Instance, Interface, Subnet, Vpc
from hsmctl.net.rules.json_row import IncompleteRow, Row, malformed_snapshot_error, row_of
from hsmctl.net.rules.middleboxes import FirewallEndpoint, NatGateway
from hsmctl.net.rules.peering import Peering
from hsmctl.net.rules.route import RouteTable, private_target, table_users, unread_lists
from hsmctl.net.rules.security_group import PrefixLists, SecurityGroup
from hsmctl.net.rules.transit_gateway import (
    PEERINGS,
    Attachment,
    TransitGateway,
    TransitTable,
    VpcAttachment,
    choose_route,
    missing_lists,
    read_table,
)
from hsmctl.net.rules.vpn import Vpn


@dataclass(frozen=True, slots=True, kw_only=True)
class VpnGateway:
    """A virtual private gateway."""

    id: str
    vpc_id: str
    """The VPC it is attached to, "" if it is not attached."""

    @classmethod
    def read(cls, row: Row) -> VpnGateway:
        """Parse a row of DescribeVpnGateways."""
        rows = row.need_rows("VpcAttachments")
        vpc_ids = [attachment.need("VpcId") for attachment in rows if attachment.need("State") == "attached"]
        return cls(id=row.need("VpnGatewayId"), vpc_id=next(iter(vpc_ids), ""))


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """All data that a verdict is based on.

    A section that was not read is None. Some sections must have a row for every object, such as the ACL of every
    subnet: there a missing row already means that it was not read, and a section that was not read is empty.
    """

    vpcs: Mapping[str, Vpc]
    subnets: Mapping[str, Subnet]
    tables: Mapping[str, RouteTable]
    """Route tables by the subnet or gateway that uses them, a VPC's main table by the VPC."""
    acls: Mapping[str, Acl]
    """Network ACLs by subnet."""
    groups: Mapping[str, SecurityGroup]
    interfaces: Mapping[str, Interface] | None
    instances: Mapping[str, Instance] | None
    nat_gateways: Mapping[str, NatGateway]
    firewall_endpoints: Mapping[str, FirewallEndpoint]
    peerings: Mapping[str, Peering] | None
    transit_gateways: Mapping[str, TransitGateway]
    attachments: Mapping[tuple[str, str], Attachment] | None
    """By transit gateway and attachment: both gateways of a peering use the same attachment id."""
    vpc_attachments: tuple[VpcAttachment, ...] | None
    transit_tables: Mapping[str, TransitTable]
    missing_transit_lists: Mapping[str, tuple[str, ...]]
    """The prefix lists that could not be read, by transit gateway route table. A table that needs such a list is not in
    `transit_tables`."""
    propagations: Mapping[str, frozenset[str] | None] | None
    """The attachments that propagate to each transit gateway route table."""
    vpn_gateways: Mapping[str, VpnGateway] | None
    vpns: Mapping[str, Vpn] | None
    virtual_interfaces: tuple[VirtualInterface, ...] | None
    dx_gateways: Mapping[str, DxGateway] | None
    dx_associations: tuple[Association, ...] | None
    dx_connections: Mapping[str, str]
    """The state of each Direct Connect connection, by id."""
    vif_routes: Mapping[str, VifRoutes]
    """The routes that each virtual interface exchanges, by interface id."""
    client_vpns: Mapping[str, ClientVpn]
    incomplete: frozenset[str] = frozenset()
    """The sections in which a row lacked required fields; there a missing resource proves nothing."""
    unread_tables: frozenset[str] = frozenset()
    """The ids of the subnets, gateways and VPCs whose route table lacked required fields."""
    accounts: Accounts = field(compare=False, repr=False)
    """The account that collected the snapshot (`home`), and all whose resources were read (`read`)."""
    listed: frozenset[str] = frozenset()
    """The security groups and subnets of which all interfaces were read, and the links that were searched for."""

    @property
    def account(self) -> str:
        """The account that collected the snapshot, "" if unknown."""
        return self.accounts.home

    def is_incomplete(self, section: str) -> bool:
        """Return whether a resource may be missing from this section although it exists."""
        return section in self.incomplete

    def has_all_interfaces_of(self, identifier: str) -> bool:
        """Return whether the interfaces of a security group or subnet were requested, and all could be read."""
        return identifier in self.listed and self.interfaces is not None and not self.is_incomplete("NetworkInterfaces")

    def is_shared(self, vpc_id: str) -> bool:
        """Return whether the VPC's owner is an account that was not read, which hides its gateways and peerings."""
        vpc = self.vpcs.get(vpc_id)
        return vpc is not None and bool(self.account and vpc.owner_id) and vpc.owner_id not in self.accounts.read

    def vpc_cidr_at(self, vpc_id: str, address: Address) -> Cidr | None:
        """Return the VPC's prefix that contains the address; None if there is none or the VPC is not visible."""
        vpc = self.vpcs.get(vpc_id)
        if vpc is None:
            return None
        return vpc.cidr_of(address)

    def subnets_at(self, address: Address) -> tuple[Subnet, ...]:
        """Return the subnets that contain an address; several if VPCs overlap."""
        return tuple(subnet for subnet in self.subnets.values() if any(cidr.holds(address) for cidr in subnet.cidrs))

    def is_unused(self, address: Address) -> bool:
        """Return whether the address is in a fully visible VPC, but in none of its subnets."""
        in_vpc = any(vpc.cidr_of(address) and not self.is_shared(vpc.id) for vpc in self.vpcs.values())
        return in_vpc and not self.subnets_at(address)

    def hidden_vpc_at(self, address: Address) -> str:
        """Return the id of a VPC that was not read but is known to have the address; empty if there is none.

        An active peering shows the prefixes of its other side. Otherwise, of the routes that the transit gateway route
        tables choose for the address, one with the longest prefix must lead to that VPC.
        """
        sides = [
            side for peering in (self.peerings or {}).values() if peering.status == "active" for side in peering.sides
        ]
        for side in sides:
            if side.vpc_id not in self.vpcs and any(cidr.holds(address) for cidr in side.cidrs):
                return side.vpc_id
        chosen_routes = (choose_route(table, address) for table in self.transit_tables.values())
        routes = [route for route in chosen_routes if route is not None and route.attachments]
        longest = max((route.cidr.bits for route in routes), default=0)  # a wider route may only lead to a firewall
        for route in routes:
            _, kind, resource_id = route.attachments[0]
            if route.cidr.bits == longest and kind == "vpc" and resource_id not in self.vpcs:
                return resource_id
        return ""

    def table_of(self, subnet: Subnet) -> RouteTable | None:
        """Return a subnet's route table: its own, else the VPC's main table; None if it was not read.

        Source: VPC user guide, "Subnet route tables".
        """
        if subnet.id in self.unread_tables:
            return None
        main_table = None if subnet.vpc_id in self.unread_tables else self.tables.get(subnet.vpc_id)
        return self.tables.get(subnet.id) or main_table

    def is_dead_end(self, gateway: NatGateway, address: Address) -> bool:
        """Return whether a regional NAT gateway's route table certainly has no route to a private address."""
        table = self.tables.get(gateway.id)
        return table is not None and not any(unread_lists(table)) and not private_target(table, address)

    def vpc_attachment(self, gateway_id: str, vpc_id: str) -> VpcAttachment | None:
        """Return the VPC's attachment to this transit gateway, preferably an available one, or None."""
        attachments = [
            attachment
            for attachment in self.vpc_attachments or ()
            if (attachment.gateway_id, attachment.vpc_id) == (gateway_id, vpc_id)
        ]
        available = [attachment for attachment in attachments if attachment.state in ("", "available")]
        return next(iter(available or attachments), None)

    def attachments_of(self, gateway_id: str) -> list[Attachment]:
        """Return the attachments of a transit gateway, without those that are gone."""
        attachments = (self.attachments or {}).values()
        return [other for other in attachments if other.gateway_id == gateway_id and not other.is_removed]

    def transit_gateways_from(self, vpc_id: str) -> dict[str, str]:
        """Map each transit gateway that a VPC reaches, also across peerings, to its own gateway on the way there."""
        pending = [attachment.gateway_id for attachment in self.vpc_attachments or () if attachment.vpc_id == vpc_id]
        first_hops = {gateway_id: gateway_id for gateway_id in pending}
        while pending:
            gateway_id = pending.pop(0)
            for attachment in self.attachments_of(gateway_id):
                if attachment.kind in PEERINGS and attachment.resource_id not in first_hops:
                    first_hops[attachment.resource_id] = first_hops[gateway_id]
                    pending.append(attachment.resource_id)
        return first_hops

    def neighbors_of(self, vpc_id: str) -> set[str]:
        """Return the ids of the transit gateways, and of the peered or attached VPCs, that a VPC is connected to."""
        gateway_ids = self.transit_gateways_from(vpc_id)
        attached = {other.vpc_id for other in self.vpc_attachments or () if other.gateway_id in gateway_ids}
        peered = {
            peering.far_side(vpc_id).vpc_id
            for peering in (self.peerings or {}).values()
            if not peering.has_ended and any(side.vpc_id == vpc_id for side in peering.sides)
        }
        return {*gateway_ids, *attached, *peered}

    def inspects(self, gateway_id: str, vpc_id: str) -> bool:
        """Return whether a VPC is attached to the transit gateway as an inspection VPC."""
        attachment = self.vpc_attachment(gateway_id, vpc_id)
        if attachment is None:
            return False
        subnets = [self.subnets[subnet_id] for subnet_id in attachment.subnet_ids if subnet_id in self.subnets]
        tables = filter(None, map(self.table_of, subnets))
        return attachment.appliance_mode or any(route.inspects for table in tables for route in table.routes)

    def interfaces_beside(self, interface: Interface) -> list[Interface]:
        """Return an interface, followed by the others of its instance."""
        others = (other for other in (self.interfaces or {}).values() if other.id != interface.id)
        return [interface, *(other for other in others if other.instance_id == interface.instance_id != "")]

    def interface_named(self, identifier: str) -> Interface | None:
        """Return the interface with this id, or the first one of the instance with this id, or None."""
        interfaces = (self.interfaces or {}).values()
        return next(
            (
                interface
                for interface in interfaces
                if identifier and identifier in (interface.id, interface.instance_id)
            ),
            None,
        )

    def interfaces_at(self, address: Address) -> tuple[Interface, ...]:
        """Return the interfaces that have this address; several if VPCs overlap."""
        return tuple(interface for interface in (self.interfaces or {}).values() if interface.has_address(address))

    def members_of(self, group_id: str) -> tuple[Interface, ...]:
        """Return the interfaces that have this security group."""
        interfaces = (self.interfaces or {}).values()
        return tuple(interface for interface in interfaces if group_id in (interface.group_ids or ()))

    def is_default_group(self, group_id: str) -> bool:
        """Return whether this is a VPC's default security group."""
        return group_id in self.groups and self.groups[group_id].is_default

    def vpc_of(self, interface: Interface) -> str:
        """Return the id of an interface's VPC; empty if its subnet is unknown."""
        subnet = self.subnets.get(interface.subnet_id)
        return subnet.vpc_id if subnet else ""

    def routing_prefixes(self) -> Iterator[Cidr]:
        """Yield the prefixes of all networks and routes: the boundaries at which a range's path can change."""
        yield from (cidr for vpc in self.vpcs.values() for cidr in vpc.cidrs)
        yield from (cidr for subnet in self.subnets.values() for cidr in subnet.cidrs)
        yield from (cidr for peering in (self.peerings or {}).values() for side in peering.sides for cidr in side.cidrs)
        yield from (client_vpn.cidr for client_vpn in self.client_vpns.values() if client_vpn.cidr)
        for table in self.tables.values():
            yield from table.by_prefix.prefixes()
        for transit_table in self.transit_tables.values():
            yield from transit_table.prefixes()
        for vpn in (self.vpns or {}).values():
            yield from (*vpn.site_selectors, *vpn.static_routes)
        for routes in self.vif_routes.values():
            yield from routes.accepted

    def prefixes(self) -> Iterator[Cidr]:
        """Yield all prefixes in networks, rules and routes: the boundaries at which to split a client's range."""
        yield from self.routing_prefixes()
        for acl in self.acls.values():
            yield from (entry.cidr for entry in (*acl.egress, *acl.ingress))
        for group in self.groups.values():
            yield from (cidr for rule in (*group.egress, *group.ingress) for cidr in rule.cidrs)


def read_snapshot(document: object, account: str = "") -> Snapshot:
    """Parse a snapshot from a JSON object.

    A row that lacks required fields is left out, and its section is marked incomplete.

    Raises UsageError if a part cannot be from a describe_* response; the error names the place.

    Args:
        account: The account that collected the snapshot; by default the one that the snapshot names.
    """
    row = row_of(document, "snapshot")
    lists = dict(_read_lists(row))
    reader = _SectionReader(row)
    subnets = reader.by_id("Subnets", Subnet.read) or {}
    tables = reader.by_id("RouteTables", lambda table: RouteTable.read(table, lists)) or {}
    acls = reader.by_id("NetworkAcls", Acl.read) or {}
    groups = reader.by_id("SecurityGroups", lambda group: SecurityGroup.read(group, lists)) or {}
    attachments = reader.values("TransitGatewayAttachments", Attachment.read)
    attachments_by_key = None
    if attachments is not None:
        attachments_by_key = {(attachment.gateway_id, attachment.id): attachment for attachment in attachments}
    nat_gateways = reader.by_id("NatGateways", NatGateway.read) or {}
    tables_by_user = {user: table for table in tables.values() for user in table.users}
    for gateway in nat_gateways.values():
        if gateway.table_id in tables:
            tables_by_user[gateway.id] = tables[gateway.table_id]
    return Snapshot(
        vpcs=reader.by_id("Vpcs", Vpc.read) or {},
        subnets=subnets,
        tables=tables_by_user,
        acls={subnet_id: acl for acl in acls.values() for subnet_id in acl.subnet_ids},
        groups=groups,
        interfaces=reader.by_id("NetworkInterfaces", Interface.read),
        instances=reader.by_id("Instances", Instance.read),
        nat_gateways=nat_gateways,
        firewall_endpoints=reader.by_id("VpcEndpoints", FirewallEndpoint.read) or {},
        peerings=reader.by_id("VpcPeeringConnections", Peering.read),
        transit_gateways=reader.by_id("TransitGateways", TransitGateway.read) or {},
        attachments=attachments_by_key,
        vpc_attachments=reader.values("TransitGatewayVpcAttachments", VpcAttachment.read),
        transit_tables=dict(_read_transit_tables(row, lists)),
        missing_transit_lists={name: missing_lists(rows, lists) for name, rows in _lists_by_id(row, "TgwRoutes")},
        propagations=_read_propagations(row),
        vpn_gateways=reader.by_id("VpnGateways", VpnGateway.read),
        vpns=reader.by_id("VpnConnections", Vpn.read),
        virtual_interfaces=reader.values("VirtualInterfaces", VirtualInterface.read),
        dx_gateways=reader.by_id("DxGateways", DxGateway.read),
        dx_associations=reader.values("DxAssociations", Association.read),
        dx_connections={
            connection.text("connectionId"): connection.text("connectionState")
            for connection in row.rows("DxConnections")
        },
        vif_routes={name: VifRoutes.read(rows) for name, rows in _lists_by_id(row, "VifRoutes")},
        client_vpns=reader.by_id("ClientVpnEndpoints", lambda vpn: ClientVpn.read(vpn, row)) or {},
        listed=frozenset(row.row("_collection").texts("listed")),
        incomplete=frozenset(reader.incomplete),
        unread_tables=frozenset(
            user for table in reader.incomplete.get("RouteTables", ()) for user in _incomplete_table_users(table)
        ),
        accounts=Accounts(row, account or row.row("_collection").text("account")),
    )


class _SectionReader:
    """Parses the rows of sections, and records the rows that lack required fields."""

    def __init__(self, row: Row) -> None:
        self._row = row
        self.incomplete: dict[str, list[Row]] = {}

    def values[T](self, section: str, read: Callable[[Row], T]) -> tuple[T, ...] | None:
        """Return the parsed rows of a section, or None if it was not read."""
        if self._row.has(section):
            return tuple(parsed for _, parsed in self._complete_rows(section, read))
        return None

    def by_id[T](self, section: str, read: Callable[[Row], T]) -> dict[str, T] | None:
        """Return the parsed rows by id, or None if the section was not read. Of duplicates the last counts."""
        key = _ID_KEYS[section]
        if self._row.has(section):
            return {row.text(key): parsed for row, parsed in self._complete_rows(section, read)}
        return None

    def _complete_rows[T](self, section: str, read: Callable[[Row], T]) -> Iterator[tuple[Row, T]]:
        for row in self._row.rows(section):
            try:
                yield row, read(row)
            except IncompleteRow:
                self.incomplete.setdefault(section, []).append(row)


def _incomplete_table_users(table: Row) -> tuple[str, ...]:
    """Return the subnets, gateways and VPC that use an incomplete route table, as far as its row says.

    Without its associations, that is the VPC: any subnet that seems to use the main table may use this one.
    """
    if table.has("Associations"):
        return table_users(table)
    return (table.text("VpcId"),)


_ID_KEYS = {
    "Vpcs": "VpcId",
    "Subnets": "SubnetId",
    "RouteTables": "RouteTableId",
    "NetworkAcls": "NetworkAclId",
    "SecurityGroups": "GroupId",
    "NetworkInterfaces": "NetworkInterfaceId",
    "Instances": "InstanceId",
    "NatGateways": "NatGatewayId",
    "VpcEndpoints": "VpcEndpointId",
    "VpcPeeringConnections": "VpcPeeringConnectionId",
    "TransitGateways": "TransitGatewayId",
    "VpnGateways": "VpnGatewayId",
    "VpnConnections": "VpnConnectionId",
    "DxGateways": "directConnectGatewayId",
    "ClientVpnEndpoints": "ClientVpnEndpointId",
}


def _lists_by_id(row: Row, section: str) -> Iterator[tuple[str, tuple[Row, ...]]]:
    """Yield the id and rows of each list in a section that maps ids to lists; skip null (unread) lists."""
    lists_by_name = row.row(section)
    return ((name, lists_by_name.rows(name)) for name in lists_by_name.value if lists_by_name.has(name))


def _read_transit_tables(row: Row, lists: PrefixLists) -> Iterator[tuple[str, TransitTable]]:
    """Yield the transit gateway route tables; skip one with an incomplete route or an unread prefix list."""
    for name, rows in _lists_by_id(row, "TgwRoutes"):
        routes = [route for route in rows if route.has("TransitGatewayAttachments") or route.has("State")]
        with suppress(IncompleteRow):
            yield name, read_table(routes, lists)


def _read_lists(row: Row) -> Iterator[tuple[str, tuple[Cidr, ...]]]:
    """Yield the entries of each prefix list that was read; they may be strings or rows with `Cidr`."""
    lists_by_name = row.row("PrefixLists")
    for name, entries in lists_by_name.value.items():
        if isinstance(entries, list) and all(isinstance(entry, str) for entry in entries):
            yield name, tuple(_parse_cidr(text, f"{lists_by_name.place}.{name}") for text in lists_by_name.texts(name))
        elif entries is not None:
            with suppress(IncompleteRow):
                yield name, lists_by_name.cidrs(name, "Cidr")


def _parse_cidr(text: str, place: str) -> Cidr:
    try:
        return Cidr.parse(text)
    except ValueError:
        raise malformed_snapshot_error(place, "it is not a prefix") from None


def _read_propagations(row: Row) -> Mapping[str, frozenset[str] | None] | None:
    """Return the ids of the attachments that propagate to each transit gateway route table.

    A table has None if its list was not read, and the result is None if the whole section was not.
    """
    if not row.has("TgwPropagations"):
        return None
    lists_by_table = row.row("TgwPropagations")
    propagations: dict[str, frozenset[str] | None] = {}
    for table_id in lists_by_table.value:
        if lists_by_table.has(table_id):
            propagations[table_id] = frozenset(lists_by_table.texts(table_id))
        else:
            propagations[table_id] = None
    return propagations

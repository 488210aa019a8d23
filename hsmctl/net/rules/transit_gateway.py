"""Transit gateways: their attachments, which route a table chooses, and whether group references work across one.

Sources: transit gateway guide, "How transit gateways work" (Availability Zones, route evaluation order, route table
association), "Transit gateway peering" (static routes only), "Security group referencing".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hsmctl.net.rules.cidr import Address, Cidr, PrefixMap
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import GroupReferences, PrefixLists

NO_REFERENCING_ZONE = "use1-az3"
"""The only zone without security group referencing through a transit gateway."""

PEERINGS = frozenset({"peering", "tgw-peering"})
"""The resource types of attachments that lead to another transit gateway."""

_USABLE_STATES = frozenset({"", "available", "modifying"})

_PREFERENCE = ("vpc", "direct-connect-gateway", "connect", "vpn", "vpn-concentrator", "client-vpn", "peering")
"""Order of preference for propagated routes of equal length, by type of attachment."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransitGateway:
    """A transit gateway."""

    id: str
    references_groups: bool | None

    @classmethod
    def read(cls, row: Row) -> TransitGateway:
        """The gateway of a DescribeTransitGateways row."""
        return cls(id=row.need("TransitGatewayId"), references_groups=_enabled(row, _REFERENCING))


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """Connects a transit gateway to a resource, and says which route table its packets use."""

    id: str
    gateway_id: str
    kind: str
    """The resource type, as EC2 names it."""
    resource_id: str
    state: str
    table_id: str
    """The associated route table, "" if there is none."""
    policy_table_id: str
    table_unread: bool
    """Whether it has a route table that the snapshot does not name."""
    owner_id: str = ""
    """The account of the transit gateway; only this account sees which route table an attachment uses."""
    resource_owner_id: str = ""

    @classmethod
    def read(cls, row: Row) -> Attachment:
        """The attachment of a DescribeTransitGatewayAttachments row."""
        association = row.row("Association")
        associated = association.text("State") in ("", "associated")
        names_table = association.has("TransitGatewayRouteTableId") or association.has("TransitGatewayPolicyTableId")
        return cls(
            id=row.need("TransitGatewayAttachmentId"),
            gateway_id=row.need("TransitGatewayId"),
            kind=row.need("ResourceType"),
            resource_id=row.need("ResourceId"),
            state=row.text("State"),
            table_id=association.text("TransitGatewayRouteTableId") if associated else "",
            policy_table_id=association.text("TransitGatewayPolicyTableId"),
            table_unread=row.has("Association") and not names_table,
            owner_id=row.text("TransitGatewayOwnerId"),
            resource_owner_id=row.text("ResourceOwnerId"),
        )

    @property
    def is_removed(self) -> bool:
        """Whether AWS only lists it for a while after its end."""
        return self.state in ("deleting", "deleted", "rejected", "failed")

    @property
    def is_usable(self) -> bool:
        """Whether it carries packets: while it is available or being modified."""
        return self.state in _USABLE_STATES


@dataclass(frozen=True, slots=True, kw_only=True)
class VpcAttachment:
    """The additional data of a VPC attachment: a subnet in each zone it serves, and options."""

    id: str
    gateway_id: str
    vpc_id: str
    state: str
    subnet_ids: tuple[str, ...]
    carries_ipv6: bool | None
    """None, here and below, if the snapshot does not say."""
    appliance_mode: bool
    references_groups: bool | None

    @classmethod
    def read(cls, row: Row) -> VpcAttachment:
        """The attachment of a DescribeTransitGatewayVpcAttachments row."""
        options = row.row("Options")
        return cls(
            id=row.need("TransitGatewayAttachmentId"),
            gateway_id=row.need("TransitGatewayId"),
            vpc_id=row.need("VpcId"),
            state=row.text("State"),
            subnet_ids=row.need_texts("SubnetIds"),
            carries_ipv6=_enabled(row, "Ipv6Support"),
            appliance_mode=options.text("ApplianceModeSupport") == "enable",
            references_groups=_enabled(row, _REFERENCING),
        )

    @property
    def is_usable(self) -> bool:
        """Whether it carries packets: while it is available or being modified."""
        return self.state in _USABLE_STATES


@dataclass(frozen=True, slots=True, kw_only=True)
class TransitRoute:
    """A route of a transit gateway route table; of equal prefixes, the API shows only the chosen one."""

    cidr: Cidr
    kind: str
    state: str
    prefix_list: str
    attachments: tuple[tuple[str, str, str], ...]
    """Attachment id, resource type and resource id of each next hop."""

    @classmethod
    def read(cls, row: Row, cidr: Cidr) -> TransitRoute:
        """The route of a SearchTransitGatewayRoutes row for one of its prefixes."""
        hops = row.rows("TransitGatewayAttachments")
        return cls(
            cidr=cidr,
            kind=row.text("Type"),
            state=row.text("State"),
            prefix_list=row.text("PrefixListId"),
            attachments=tuple(
                (hop.text("TransitGatewayAttachmentId"), hop.text("ResourceType"), hop.text("ResourceId"))
                for hop in hops
            ),
        )


TransitTable = PrefixMap[TransitRoute]


def read_table(rows: Iterable[Row], lists: PrefixLists) -> TransitTable:
    """The routes of one transit gateway route table."""
    return PrefixMap((cidr, TransitRoute.read(row, cidr)) for row in rows for cidr in _destinations(row, lists))


def missing_lists(rows: Iterable[Row], lists: PrefixLists) -> tuple[str, ...]:
    """The prefix lists that these routes need, and that were not read."""
    return tuple(list_id for list_id in map(_destination_list, rows) if list_id and list_id not in lists)


def _destinations(row: Row, lists: PrefixLists) -> tuple[Cidr, ...]:
    list_id = _destination_list(row)
    if list_id in lists:
        return lists[list_id]
    return (row.need_cidr("DestinationCidrBlock"),)


def _destination_list(row: Row) -> str:
    """The prefix list of a route that names no prefix. AWS does not say whether it lists each entry instead."""
    if row.text("DestinationCidrBlock"):
        return ""
    return row.text("PrefixListId")


def choose_route(table: TransitTable, address: Address) -> TransitRoute | None:
    """The route for an address: the longest prefix, then static, prefix list, and the preferred type of attachment.

    A blackhole route takes part in the choice like any other.
    """
    matches = [
        (cidr.bits, -_rank(route), route) for cidr, route in table.matches(address) if route.state in _USED_STATES
    ]
    if matches:
        return max(matches, key=lambda match: match[:2])[2]
    return None


def references_across(
    gateway: TransitGateway | None, near: VpcAttachment, far: VpcAttachment, zones: Sequence[str]
) -> GroupReferences:
    """Ingress rules can name groups if the gateway and both attachments allow it; egress rules cannot."""
    broken_at = near.gateway_id
    gateway_option = gateway.references_groups if gateway else None
    options = (gateway_option, near.references_groups, far.references_groups)
    if near.gateway_id != far.gateway_id:
        why = "reaches the other VPC through another transit gateway, where group references do not work"
    elif False in options:
        why = "has security group referencing disabled for itself or for an attachment"
    elif None in options:
        return GroupReferences(ingress=None, egress=False, broken_at=broken_at)
    elif NO_REFERENCING_ZONE in zones:
        why = f"does not support security group referencing in {NO_REFERENCING_ZONE}"
    else:
        why = "supports security group referencing in ingress rules only"
        return GroupReferences(ingress=True, egress=False, broken_at=broken_at, why=why)
    return GroupReferences(ingress=False, egress=False, broken_at=broken_at, why=why)


_USED_STATES = frozenset({"", "active", "blackhole"})


def _rank(route: TransitRoute) -> int:
    """The place of a route among those with equal prefixes; the lowest wins."""
    if route.kind != "propagated":
        return 1 if route.prefix_list else 0
    first_propagated = 2
    if route.attachments:
        _, kind, _ = route.attachments[0]
        if kind in _PREFERENCE:
            return first_propagated + _PREFERENCE.index(kind)
    return first_propagated + len(_PREFERENCE)


_REFERENCING = "SecurityGroupReferencingSupport"


def _enabled(row: Row, option: str) -> bool | None:
    options = row.row("Options")
    if options.has(option):
        return options.text(option) == "enable"
    return None

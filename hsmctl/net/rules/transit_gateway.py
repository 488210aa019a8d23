"""Parses transit gateways, their attachments and route tables, and chooses the route for an address.

It also decides whether security group rules can name a group on the other side of a gateway.

A state that is absent counts as the working state.

Sources: transit gateway guide, "How transit gateways work" (Availability Zones, route evaluation order, route table
association), "Transit gateway peering" (static routes only), "Security group referencing".
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

from hsmctl.net.rules.cidr import Address, Cidr, PrefixMap
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import GroupReferences, PrefixLists

NO_REFERENCING_ZONE = "use1-az3"
"""The only zone without security group referencing through a transit gateway."""

PEERINGS = frozenset({"peering", "tgw-peering"})
"""The resource types of attachments that lead to another transit gateway."""

FIREWALL_KIND = "network-function"
"""The resource type of a firewall that is attached directly, and sends packets back into the gateway."""

SITE_KINDS = frozenset({"vpn", "direct-connect-gateway", "client-vpn"})
"""The resource types of attachments that lead out of AWS, and that hsmctl checks."""
UNMODELLED_SITE_KINDS = frozenset({"connect", "vpn-concentrator"})
"""The types of attachments that lead to sites over links which hsmctl does not check."""

_USABLE_STATES = frozenset({"", "available", "modifying"})

_PREFERENCE = ("vpc", "direct-connect-gateway", "connect", "vpn", "vpn-concentrator", "client-vpn", "peering")
"""Order of preference for propagated routes of equal length, by type of attachment."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransitGateway:
    """A transit gateway."""

    id: str
    references_groups: bool | None
    """Whether security group referencing is enabled; None if the snapshot does not say."""

    @classmethod
    def read(cls, row: Row) -> TransitGateway:
        """Parse a row of DescribeTransitGateways."""
        return cls(id=row.need("TransitGatewayId"), references_groups=_is_option_enabled(row, _REFERENCING))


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
    translates: bool = False
    """Whether NAT is enabled on the attachment."""

    @classmethod
    def read(cls, row: Row) -> Attachment:
        """Parse a row of DescribeTransitGatewayAttachments."""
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
            translates=row.text("NatGatewaySupport") not in ("", "disabled"),
        )

    @property
    def is_removed(self) -> bool:
        """Whether the attachment is gone or going; AWS still lists it for a while."""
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
    """Whether IPv6 support is enabled; None if the snapshot does not say."""
    appliance_mode: bool
    references_groups: bool | None
    """Whether security group referencing is enabled; None if the snapshot does not say."""

    @classmethod
    def read(cls, row: Row) -> VpcAttachment:
        """Parse a row of DescribeTransitGatewayVpcAttachments."""
        options = row.row("Options")
        return cls(
            id=row.need("TransitGatewayAttachmentId"),
            gateway_id=row.need("TransitGatewayId"),
            vpc_id=row.need("VpcId"),
            state=row.text("State"),
            subnet_ids=row.need_texts("SubnetIds"),
            carries_ipv6=_is_option_enabled(row, "Ipv6Support"),
            appliance_mode=options.text("ApplianceModeSupport") == "enable",
            references_groups=_is_option_enabled(row, _REFERENCING),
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
        """Parse a row of SearchTransitGatewayRoutes as the route for one of its prefixes."""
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


type TransitTable = PrefixMap[TransitRoute]


def read_table(rows: Iterable[Row], lists: PrefixLists) -> TransitTable:
    """Parse the routes of one transit gateway route table; `lists` has the prefix lists that were read."""
    return PrefixMap((cidr, TransitRoute.read(row, cidr)) for row in rows for cidr in _destinations(row, lists))


@lru_cache(maxsize=64)
def prefixes_by_attachment(table: TransitTable) -> Mapping[str, Sequence[Cidr]]:
    """Return the prefixes that the table routes to each attachment."""
    prefixes: dict[str, list[Cidr]] = {}
    for route in table.values():
        for attachment_id, _, _ in route.attachments:
            prefixes.setdefault(attachment_id, []).append(route.cidr)
    return prefixes


def attachments_towards(table: TransitTable, address: Address) -> set[str]:
    """Return the ids of the attachments that have a route for the address, whether or not it is the best one."""
    return {attachment_id for _, route in table.matches(address) for attachment_id, _, _ in route.attachments}


def missing_lists(rows: Iterable[Row], lists: PrefixLists) -> tuple[str, ...]:
    """Return the ids of the prefix lists that these routes need and that were not read."""
    return tuple(list_id for list_id in map(_destination_list, rows) if list_id and list_id not in lists)


def _destinations(row: Row, lists: PrefixLists) -> tuple[Cidr, ...]:
    list_id = _destination_list(row)
    if list_id in lists:
        return lists[list_id]
    return (row.need_cidr("DestinationCidrBlock"),)


def _destination_list(row: Row) -> str:
    """Return the route's prefix list, or "" if the route names a prefix itself.

    AWS does not document whether it returns a route for the list or one for each entry.
    """
    if row.text("DestinationCidrBlock"):
        return ""
    return row.text("PrefixListId")


def choose_route(table: TransitTable, address: Address) -> TransitRoute | None:
    """Return the route for an address, or None if no route matches.

    The longest prefix wins; then a static route, a prefix list route, and the preferred type of attachment. A blackhole
    route takes part in the choice like any other.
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
    """Return whether security group references work between two VPC attachments.

    Egress rules can never name a group across a gateway. `ingress` is None, for unknown, if an option was not read and
    none is known to be disabled.

    In the result, `broken_at` is the gateway that limits the references, and `why` continues a sentence that begins
    with its id.

    Args:
        gateway: The gateway of `near`; None if the snapshot lacks it.
        near: The attachment through which the packet enters.
        far: The attachment through which it leaves.
        zones: The Availability Zone ids of the sender and the destination.
    """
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
    """Return a route's priority among those with equal prefixes; the lowest wins."""
    if route.kind != "propagated":
        return 1 if route.prefix_list else 0
    first_propagated = 2
    if route.attachments:
        _, kind, _ = route.attachments[0]
        if kind in _PREFERENCE:
            return first_propagated + _PREFERENCE.index(kind)
    return first_propagated + len(_PREFERENCE)


_REFERENCING = "SecurityGroupReferencingSupport"


def _is_option_enabled(row: Row, option: str) -> bool | None:
    options = row.row("Options")
    if options.has(option):
        return options.text(option) == "enable"
    return None

"""Tells a link in a client's setting `links` that is gone from one that hsmctl cannot see.

AWS lists a deleted VPN connection or virtual interface only for a while. After that it is merely absent, like one of
another account. So absence counts only if the link was searched for, and nothing on the way to a site was hidden.
"""

from collections.abc import Collection

from hsmctl.net.rules.direct_connect import VirtualInterface
from hsmctl.net.rules.missing_data import ACTIONS
from hsmctl.net.rules.route import TargetKind
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import PEERINGS
from hsmctl.net.rules.vpn import Vpn

_TRANSIT_SECTIONS = ("TransitGateways", "TransitGatewayAttachments", "TransitGatewayVpcAttachments")
_VPN_SECTIONS = ("VpnConnections", *_TRANSIT_SECTIONS)
_INTERFACE_SECTIONS = ("VirtualInterfaces", "DxGateways", "DxAssociations", "VpnGateways", *_TRANSIT_SECTIONS)


def is_vpn_id(link_id: str) -> bool:
    """Return whether an entry of `links` names a VPN connection, and not a virtual interface."""
    return link_id.startswith("vpn-")


def known_links(snapshot: Snapshot) -> list[Vpn | VirtualInterface]:
    """Return the VPN connections and virtual interfaces that AWS lists, including deleted ones."""
    return [*(snapshot.vpns or {}).values(), *(snapshot.virtual_interfaces or ())]


def gone_link_ids(snapshot: Snapshot, link_ids: Collection[str]) -> list[str]:
    """Return those of the links that AWS lists as deleted, or is known not to have."""
    states = {link.id: link.state for link in known_links(snapshot)}
    return sorted(
        link_id
        for link_id in link_ids
        if states.get(link_id) == "deleted" or (link_id not in states and _would_be_listed(snapshot, link_id))
    )


def _would_be_listed(snapshot: Snapshot, link_id: str) -> bool:
    accounts = snapshot.accounts
    links = snapshot.vpns if is_vpn_id(link_id) else snapshot.virtual_interfaces
    if link_id not in snapshot.listed or links is None or accounts.unread_neighbors:
        return False
    sections = _VPN_SECTIONS if is_vpn_id(link_id) else _INTERFACE_SECTIONS
    if any(snapshot.is_incomplete(section) or accounts.has_failed(ACTIONS[section]) for section in sections):
        return False
    for attachment in (snapshot.attachments or {}).values():
        is_unread_peer = attachment.kind in PEERINGS and not any(snapshot.attachments_of(attachment.resource_id))
        if not attachment.is_removed and (attachment.resource_id == link_id or is_unread_peer):
            return False
    routes = (route for table in snapshot.tables.values() for route in table.routes)
    return not any(route.kind is TargetKind.CORE_NETWORK for route in routes)

"""Answers the one question about a link out of AWS: does it serve this address?

A link serves the addresses that it has routes for. If it has routes only for others, it leads to another network, and
neither its state nor a fix may concern this client. A BGP link that is down has withdrawn its routes, and a gateway
shows only the preferred route for a prefix, so the answer can be unknown.
"""

from collections.abc import Collection
from enum import StrEnum

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.direct_connect import VirtualInterface
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import Attachment, attachments_towards, prefixes_by_attachment
from hsmctl.net.rules.vpn import Vpn


class Serves(StrEnum):
    """Whether a link leads to an address."""

    YES = "yes"
    UNKNOWN = "unknown"
    NO = "no"


def link_serves(snapshot: Snapshot, link_id: str, gateway: Attachment | str, site: Endpoint) -> Serves:
    """Return whether a VPN, a virtual interface or a Client VPN endpoint serves the address.

    Args:
        gateway: The transit gateway attachment at which the link ends, or the id of its virtual private gateway.
    """
    if site.client_vpn:
        return Serves.YES if link_id == site.client_vpn else Serves.NO
    answer = _by_routes(snapshot, link_id, gateway, site.address)
    vpn = (snapshot.vpns or {}).get(link_id)
    # A BGP link that is known not to announce the address cannot carry it, whatever the settings say.
    if link_id in site.links and (answer is Serves.UNKNOWN or (vpn is not None and vpn.static)):
        return Serves.YES
    return answer


def _by_routes(snapshot: Snapshot, link_id: str, gateway: Attachment | str, address: Address) -> Serves:
    own_answer = _by_own_routes(snapshot, link_id, address)
    if own_answer is not None:
        return own_answer
    if isinstance(gateway, str):
        return _by_propagated_routes(snapshot, link_id, gateway, address)
    answer = _by_transit_routes(snapshot, gateway.id, address)
    if gateway.kind == "client-vpn" and answer is Serves.UNKNOWN:
        return Serves.NO  # it is no site's backup
    if answer is Serves.UNKNOWN and _announces_only_others(snapshot, gateway, address):
        return Serves.NO
    return answer


def _announces_only_others(snapshot: Snapshot, attachment: Attachment, address: Address) -> bool:
    """Return whether a VPN propagates BGP routes to a table that has none for the address."""
    vpn = (snapshot.vpns or {}).get(attachment.resource_id)
    if vpn is None or vpn.static or not any(tunnel.status == "UP" and tunnel.accepted for tunnel in vpn.tunnels):
        return False
    propagations = snapshot.propagations or {}
    tables = (
        table for name, table in snapshot.transit_tables.items() if attachment.id in (propagations.get(name) or ())
    )
    return any(not any(table.matches(address)) for table in tables)


def serves_other_part(snapshot: Snapshot, link: Vpn | VirtualInterface, client_range: Cidr, address: Address) -> bool:
    """Return whether a link has routes for a part of a client's range, but none for this address of it."""
    resource_id = link.id if isinstance(link, Vpn) else link.gateway_id
    prefixes = set(link.static_routes if isinstance(link, Vpn) else ())
    for attachment in (snapshot.attachments or {}).values():
        if attachment.resource_id == resource_id:
            prefixes |= attachment_prefixes(snapshot, attachment.id)
    return _by_prefixes([cidr for cidr in prefixes if cidr.overlaps(client_range)], address) is Serves.NO


def has_exact_route(snapshot: Snapshot, vgw_id: str, site: Endpoint) -> bool:
    """Return whether a link of a virtual private gateway is up and has a route to the client that is no summary."""
    static_prefixes = {
        cidr for vpn in (snapshot.vpns or {}).values() if vpn.vgw_id == vgw_id for cidr in vpn.static_routes
    }
    # A static route may stay in the route tables while its VPN is down.
    prefixes = (propagated_prefixes(snapshot, vgw_id) - static_prefixes) | stated_prefixes(snapshot, vgw_id)
    return any(cidr.holds(site.address) and site.prefixes[0].covers(cidr) for cidr in prefixes)


def attachment_prefixes(snapshot: Snapshot, attachment_id: str) -> set[Cidr]:
    """Return the prefixes that any route table of its transit gateway sends to an attachment."""
    tables = snapshot.transit_tables.values()
    return {cidr for table in tables for cidr in prefixes_by_attachment(table).get(attachment_id, ())}


def propagated_prefixes(snapshot: Snapshot, vgw_id: str) -> set[Cidr]:
    """Return the prefixes that a virtual private gateway propagates, from all its links together."""
    tables = {table.id: table for table in snapshot.tables.values()}
    routes = (route for table in tables.values() for route in table.routes)
    return {cidr for route in routes if route.propagated and route.target == vgw_id for cidr in route.cidrs}


def stated_prefixes(snapshot: Snapshot, gateway_id: str) -> set[Cidr]:
    """Return the prefixes that the links of a virtual private or Direct Connect gateway list themselves."""
    prefixes = {cidr for vpn in _live_vpns(snapshot, gateway_id) for cidr in vpn.static_routes}
    for interface in _live_interfaces(snapshot, gateway_id):
        if interface.id in snapshot.vif_routes:
            prefixes.update(snapshot.vif_routes[interface.id].accepted)
    return prefixes


def _by_prefixes(prefixes: Collection[Cidr], address: Address) -> Serves:
    if any(cidr.holds(address) for cidr in prefixes):
        return Serves.YES
    return Serves.NO if prefixes else Serves.UNKNOWN


def _by_transit_routes(snapshot: Snapshot, attachment_id: str, address: Address) -> Serves:
    tables = [table for table in snapshot.transit_tables.values() if attachment_id in prefixes_by_attachment(table)]
    if any(attachment_id in attachments_towards(table, address) for table in tables):
        return Serves.YES
    return Serves.NO if tables else Serves.UNKNOWN


def _by_own_routes(snapshot: Snapshot, link_id: str, address: Address) -> Serves | None:
    """Return what the link's own description says; None if only its gateway's routes can tell."""
    vpn = (snapshot.vpns or {}).get(link_id)
    if vpn is not None:
        if vpn.inside_family != address.family:
            return Serves.NO
        return _by_prefixes(vpn.static_routes, address) if vpn.static and vpn.vgw_id else None
    interface = next((other for other in snapshot.virtual_interfaces or () if other.id == link_id), None)
    if interface is None:
        return None
    if interface.peers and all(peer.family != address.family for peer in interface.peers):
        return Serves.NO
    session_states = {peer.status for peer in interface.peers or () if peer.family == address.family}
    if interface.is_down or session_states == {"down"}:
        return Serves.UNKNOWN
    if link_id in snapshot.vif_routes:
        return _by_prefixes(snapshot.vif_routes[link_id].accepted, address)
    return None


def _by_propagated_routes(snapshot: Snapshot, link_id: str, vgw_id: str, address: Address) -> Serves:
    """Judge a BGP link of a virtual private gateway, whose propagated routes do not name their link.

    The routes that no link lists itself come from the other working links. If these are VPNs that have accepted no more
    routes than that, none of them announces anything else.
    """
    vpns = [vpn for vpn in _live_vpns(snapshot, vgw_id) if not vpn.static]
    interface_ids = {interface.id for interface in _live_interfaces(snapshot, vgw_id)} - snapshot.vif_routes.keys()
    possible_sources = interface_ids | {vpn.id for vpn in vpns}
    if link_id not in possible_sources:
        return Serves.UNKNOWN
    propagated = propagated_prefixes(snapshot, vgw_id)
    if _by_prefixes(propagated, address) is Serves.NO:
        return Serves.NO
    unclaimed = propagated - stated_prefixes(snapshot, vgw_id)
    answer = _by_prefixes(unclaimed, address)
    if answer is Serves.YES:
        return answer if len(possible_sources) == 1 else Serves.UNKNOWN
    accepted_count = sum(max(tunnel.accepted or 0 for tunnel in vpn.tunnels) for vpn in vpns)
    if interface_ids or accepted_count > len(unclaimed):
        return Serves.UNKNOWN
    return answer


def _live_vpns(snapshot: Snapshot, vgw_id: str) -> list[Vpn]:
    return [vpn for vpn in (snapshot.vpns or {}).values() if vpn.vgw_id == vgw_id and vpn.is_up]


def _live_interfaces(snapshot: Snapshot, gateway_id: str) -> list[VirtualInterface]:
    associations = snapshot.dx_associations or ()
    gateway_ids = {gateway_id, *(other.gateway_id for other in associations if other.associated_id == gateway_id)}
    interfaces = snapshot.virtual_interfaces or ()
    return [other for other in interfaces if (other.vgw_id or other.gateway_id) in gateway_ids and not other.is_down]

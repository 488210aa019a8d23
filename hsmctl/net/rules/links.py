"""Lists the network links that a client depends on, their state, and which link takes over from each.

A link is a VPC or transit gateway peering, a VPN tunnel or a Direct Connect virtual interface. `net links` shows the
result. Peerings are taken from the hops of paths that `net explain` has analyzed; the links to a "site" (an on-premises
network) are found by following the HSM's reply through the network snapshot.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale
from hsmctl.net.rules.client_vpn import check_client_vpn
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import (
    Direction,
    FindingCode,
    Hop,
    HopKind,
    NetFinding,
    NetVerdict,
    PairResult,
    verdict_of,
)
from hsmctl.net.rules.gone_links import is_vpn_id
from hsmctl.net.rules.hidden_owners import add_reason
from hsmctl.net.rules.on_premises import (
    SiteLinks,
    check_gateway_links,
    is_isolated,
)
from hsmctl.net.rules.on_premises_link import SiteLink
from hsmctl.net.rules.packet_path import PacketFlow
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import PEERINGS
from hsmctl.net.rules.vpc_path import follow_from_subnet
from hsmctl.net.rules.vpn import Tunnel

_NO_VPC_ROUTE = frozenset({FindingCode.RT_NO_ROUTE, FindingCode.RT_TARGET_UNSUITABLE})
MISSING_ROUTES = _NO_VPC_ROUTE | frozenset(
    {
        FindingCode.TGW_NO_ROUTE,
        FindingCode.TGW_PROPAGATION_MISSING,
        FindingCode.TGW_BLACKHOLE,
        FindingCode.TGW_ROUTE_WRONG_ATTACHMENT,
    }
)
"""The codes that a site gets if its route has been withdrawn."""
_ROUTING_FAULTS = MISSING_ROUTES | frozenset(
    {
        FindingCode.DX_ALLOWED_PREFIX_MISMATCH,
        FindingCode.DX_PREFIX_NOT_RECEIVED,
        FindingCode.VPN_STATIC_ROUTE_MISSING,
        FindingCode.VPN_NO_ACCEPTED_ROUTES,
        FindingCode.VPN_SELECTOR_MISMATCH,
        FindingCode.LINK_SERVES_OTHERS,
        FindingCode.TGW_NO_ASSOCIATION,
        FindingCode.CVPN_NO_ROUTE,
        FindingCode.CVPN_NOT_AUTHORIZED,
    }
)
"""The finding codes which mean that a link does not carry a prefix, although it may be up."""
_OF_SITE_LINKS = frozenset(code for code in FindingCode if code.name.startswith(("VPN_", "DX_")))
LINK_FAULTS = (_OF_SITE_LINKS - _ROUTING_FAULTS) | {FindingCode.LINK_NOT_FOUND}
"""The codes of the findings about VPN connections and Direct Connect that are down or gone."""
_LOST_IN_AWS = frozenset(code for code in FindingCode if code.name.startswith(("RT_", "TGW_", "VGW_", "PCX_")))
"""The codes which, if they block, mean that AWS's routing does not join a link with an HSM."""


class LinkKind(StrEnum):
    """The type of a link."""

    VPC_PEERING = "vpc-peering"
    TRANSIT_PEERING = "transit-gateway-peering"
    VPN_TUNNEL = "vpn-tunnel"
    DIRECT_CONNECT = "direct-connect"
    CLIENT_VPN = "client-vpn"


_KINDS = {
    HopKind.VPN: LinkKind.VPN_TUNNEL,
    HopKind.DIRECT_CONNECT: LinkKind.DIRECT_CONNECT,
    HopKind.CLIENT_VPN: LinkKind.CLIENT_VPN,
}


class LinkState(Scale):
    """Whether a link is connected."""

    UP = "up", Mark.REPORTED
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN
    DOWN = "down", Mark.BAD, NagiosState.WARNING


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """One link, and its role for one client."""

    kind: LinkKind
    id: str
    state: LinkState
    tunnel: str = ""
    """The outside address of a VPN tunnel."""
    serves: Serves = Serves.YES
    lacks_route: bool = False
    """Whether it does not carry the prefix of the client or of an HSM."""
    why: str = ""
    """Why it is not up, or which route it lacks."""
    since: datetime | None = None
    in_use: bool = True
    """Whether AWS routes the client's packets over it; else it is a backup, or down."""
    takes_over: tuple[str, ...] = ()
    """The names of the links that carry the traffic if this one fails."""
    region: str = ""
    connection_id: str = ""
    """The Direct Connect connection of a virtual interface."""
    family: int = 4

    @property
    def is_unusable(self) -> bool:
        """Return whether it is known not to carry the client's packets."""
        return self.state is LinkState.DOWN or self.lacks_route

    @property
    def is_working(self) -> bool:
        """Whether the link is known to be able to carry the client's packets."""
        return self.state is LinkState.UP and not self.lacks_route

    @property
    def name(self) -> str:
        """Return the link's id, and for a tunnel also its outside address."""
        if self.tunnel:
            return f"{self.id}/{self.tunnel}"
        return self.id


def describe_link_state(state: LinkState, *, in_use: bool, lacks_route: bool) -> str:
    """Return the state for people; a link that is up is in use or a backup."""
    if state is not LinkState.UP:
        return state.value
    if lacks_route:
        return "up, no route"
    return "up, in use" if in_use else "up, backup"


def links_verdict(links: Iterable[Link]) -> NetVerdict:
    """Return the verdict on one client's links.

    An unusable link blocks if no other can take over and the state of every link is known; otherwise it only degrades.
    Without an unusable link, the verdict is unknown if the state of any link is.
    """
    verdict = NetVerdict.REACHABLE
    links = tuple(links)
    any_unknown = any(link.state is LinkState.UNKNOWN for link in links)
    for link in links:
        if not link.is_unusable:
            continue
        if not link.takes_over and not any_unknown:
            return NetVerdict.BLOCKED
        verdict = NetVerdict.DEGRADED
    if any_unknown and verdict is NetVerdict.REACHABLE:
        return NetVerdict.UNKNOWN
    return verdict


def peering_links(snapshot: Snapshot, pairs: Iterable[PairResult]) -> Iterator[Link]:
    """Yield the peerings on these paths; nothing takes over from a peering, because its routes are static."""
    missing_routes: dict[Hop, str] = {}
    for pair in pairs:
        why = _why_lost(pair.findings)
        is_on_premises = any(finding.code is FindingCode.ONPREM_UNVERIFIABLE for finding in pair.findings)
        for hop in (*pair.forward.hops, *pair.reply.hops):
            is_links_fault = hop.kind is HopKind.PEERING or not is_on_premises  # a site's own links say more
            missing_routes[hop] = missing_routes.get(hop) or (why if is_links_fault else "")
    for hop, why in missing_routes.items():
        if hop.kind is HopKind.PEERING:
            yield _without_route(_vpc_peering_link(snapshot, hop), why)
        elif hop.kind is HopKind.TRANSIT_GATEWAY_TABLE:
            yield from (_without_route(link, why) for link in _transit_peering_links(snapshot, hop))


def gone_links(pairs: Iterable[PairResult], links: Collection[Link]) -> Iterator[Link]:
    """Yield the links of a client's setting that are gone, unless they are among its other `links`."""
    findings = (finding for pair in pairs for finding in pair.findings if finding.code is FindingCode.LINK_NOT_FOUND)
    gone_ids = {link_id for finding in findings if finding.decides for link_id in finding.evidence}
    in_use = tuple(link.name for link in links if link.in_use and link.kind in _KINDS.values())
    for link_id in sorted(gone_ids - {link.id for link in links}):
        kind = LinkKind.VPN_TUNNEL if is_vpn_id(link_id) else LinkKind.DIRECT_CONNECT
        why = "AWS no longer has it."
        yield Link(kind=kind, id=link_id, state=LinkState.DOWN, why=why, in_use=False, takes_over=in_use)


def with_lost_routes(links: Sequence[Link], findings: Iterable[NetFinding]) -> Sequence[Link]:
    """Return a site's links as they are if the findings of its paths say that AWS loses the packets behind them.

    No link takes over then, because none has failed.
    """
    why = _why_lost(findings)
    if not why or links_verdict(links) is NetVerdict.BLOCKED:
        return links
    if any(link.lacks_route for link in links):
        return [replace(link, takes_over=()) if link.lacks_route else link for link in links]
    return [replace(_without_route(link, why), takes_over=()) for link in links]


def _why_lost(findings: Iterable[NetFinding]) -> str:
    return next((finding.sentence for finding in findings if finding.blocks and finding.code in _LOST_IN_AWS), "")


def _without_route(link: Link, why: str) -> Link:
    return replace(link, lacks_route=True, why=why, in_use=False) if why and link.is_working else link


def _vpc_peering_link(snapshot: Snapshot, hop: Hop) -> Link:
    peering_id = hop.id
    link = Link(kind=LinkKind.VPC_PEERING, id=peering_id, state=LinkState.UP)
    peering = (snapshot.peerings or {}).get(peering_id)
    if peering is None and FindingCode.PCX_NOT_ACTIVE in hop.codes:
        return replace(link, state=LinkState.DOWN, why=f"{peering_id} is deleted.", in_use=False)
    if peering is None:
        return replace(link, state=LinkState.UNKNOWN, why=f"{peering_id} is deleted or could not be read.")
    if peering.status != "active":
        return replace(link, state=LinkState.DOWN, why=f"{peering_id} is {peering.status}.", in_use=False)
    return link


def _transit_peering_links(snapshot: Snapshot, table_hop: Hop) -> Iterator[Link]:
    """Yield the peering attachment, if any, to which a transit gateway route table sends the packet."""
    attachments = (snapshot.attachments or {}).values()
    gateway_ids = {attachment.gateway_id for attachment in attachments if attachment.table_id == table_hop.id}
    for attachment in attachments:
        is_next_hop = attachment.gateway_id in gateway_ids and attachment.resource_id == table_hop.leads_to
        if attachment.kind not in PEERINGS or not is_next_hop or attachment.is_removed:
            continue
        link = Link(kind=LinkKind.TRANSIT_PEERING, id=attachment.id, state=LinkState.UP)
        if not attachment.is_usable:
            link = replace(link, state=LinkState.DOWN, why=f"{attachment.id} is {attachment.state}.", in_use=False)
        yield link


def site_links(snapshot: Snapshot, site: Endpoint, hsm: Endpoint) -> list[Link]:
    """Return the links between an address outside AWS and an HSM, those in use first.

    The "routed" links are behind the route that the HSM's reply takes; the backups are other attachments of a transit
    gateway that could lead to the site.

    A working link that is not in use is a spare that can take over, if it is routed or the gateway switches to backups
    by itself (`fails_over`), which a static route prevents.
    """
    links = _links_towards(snapshot, site, hsm)
    routed = [link for site_link in links.links for link in _expand_site_link(snapshot, site_link, site)]
    backups = [link for site_link in links.backups for link in _expand_site_link(snapshot, site_link, site)]
    working = [link for link in routed if link.is_working]
    # Of equal routes AWS prefers Direct Connect (VPN user guide, "Route tables and VPN route priority").
    in_use = [link for link in working if link.kind is LinkKind.DIRECT_CONNECT] or working
    others = [link for link in (*routed, *backups) if link not in in_use]
    uses_backups = links.fails_over or links.other_way_in is not None
    spares = [link for link in others if link.is_working and (uses_backups or link in routed)]
    return [
        replace(link, in_use=link in in_use, takes_over=_successors(link, in_use, spares))
        for link in (*in_use, *others)
    ]


def _successors(link: Link, in_use: Sequence[Link], spares: Sequence[Link]) -> tuple[str, ...]:
    """Return the names of the links that take over from this one: others in use, or else the spares."""
    successors = [other for other in in_use if other != link] or [other for other in spares if other != link]
    return tuple(other.name for other in successors)


def _links_towards(snapshot: Snapshot, site: Endpoint, hsm: Endpoint) -> SiteLinks:
    """Return the connections over which the HSM's reply could reach the site.

    Normally these are the connections of the gateway to which the reply is routed. A connection that is down leaves no
    route, however. Then the connections that may serve the site are returned. One that works and has brought no route
    does not take over.
    """
    vpn = snapshot.client_vpns.get(site.client_vpn)
    if vpn is not None and not vpn.gateway_id:
        by_subnet = [tuple(check_client_vpn(vpn, hsm, subnet_id)) for subnet_id in vpn.subnet_ids or ("",)]
        return SiteLinks((SiteLink(HopKind.CLIENT_VPN, vpn.id, min(by_subnet, key=len), Serves.YES),), ())
    reply = follow_from_subnet(snapshot, PacketFlow(direction=Direction.RETURN, source=hsm, destination=site))
    if reply.site_gateway:
        return check_gateway_links(snapshot, reply.site_gateway, site, hsm, with_way_in=True)
    possible = reply.possible_gateways()
    likely = [
        checked
        for gateway, checked in possible.items()
        if checked.serves is Serves.YES or not is_isolated(snapshot, gateway, hsm)
    ]
    links = [link for checked in likely or possible.values() for link in checked.links]
    no_route = tuple(finding for finding in reply.findings if finding.code in MISSING_ROUTES)
    if not no_route:
        links = [link for link in links if link.serves is not Serves.NO]
    return SiteLinks(tuple(replace(link, findings=link.findings + no_route) for link in links), ())


def _expand_site_link(snapshot: Snapshot, site_link: SiteLink, site: Endpoint) -> list[Link]:
    """Convert a checked site connection to links: one for a virtual interface, or one per tunnel of a VPN.

    A finding that blocks makes the link down, unless all such findings are only about routes: then it is up but
    `lacks_route`. Without one, missing data makes its state unknown.
    """
    kind = _KINDS[site_link.kind]
    link = Link(kind=kind, id=site_link.id, state=LinkState.UP, serves=site_link.serves, family=site.address.family)
    deciding = [
        finding
        for finding in site_link.findings
        if finding.decides and finding.code is not FindingCode.CVPN_USERS_OPAQUE
    ]
    blocking = [finding for finding in deciding if finding.blocks]
    if outages := [finding for finding in blocking if finding.code not in _ROUTING_FAULTS]:
        link = replace(link, state=LinkState.DOWN, why=outages[0].sentence)
    elif blocking:
        link = replace(link, lacks_route=True, why=blocking[0].sentence)
    elif verdict_of(deciding) is NetVerdict.UNKNOWN:
        link = replace(link, state=LinkState.UNKNOWN, why=add_reason(snapshot.accounts, deciding[0]).sentence)
    vpn = (snapshot.vpns or {}).get(link.id)
    if vpn is not None and vpn.tunnels:
        return [_tunnel_link(replace(link, region=vpn.region), tunnel) for tunnel in vpn.tunnels]
    for interface in snapshot.virtual_interfaces or ():
        if interface.id == link.id:
            return [replace(link, region=interface.region, connection_id=interface.connection_id)]
    return [link]


def _tunnel_link(connection: Link, tunnel: Tunnel) -> Link:
    """Return the link of one tunnel of a VPN connection.

    If the tunnel is UP but its connection is not, `since` stays empty, because the time at which the tunnel came up
    does not date that state.
    """
    link = replace(connection, tunnel=tunnel.outside)
    if tunnel.status == "DOWN":
        why = f"AWS reports {tunnel.message or tunnel.status}."
        return replace(link, state=LinkState.DOWN, why=why, since=tunnel.changed_at)
    if tunnel.status != "UP":
        return replace(link, state=LinkState.UNKNOWN, why=f"AWS reports {tunnel.status}.")
    if connection.state is LinkState.UP:
        return replace(link, since=tunnel.changed_at)
    return link

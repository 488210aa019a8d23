"""Finds the gateways and links between a VPC and an on-premises network, and judges the links together.

The on-premises network is called a "site", and a link is a VPN connection or a Direct Connect virtual interface.
`on_premises_link.py` checks each link by itself. This module combines the results for the path analysis: one working
link is enough, so a broken link beside it only degrades the path. No AWS API shows the customer's side.

The `Snapshot` holds what was read from AWS; a section of it, such as `vpns`, is None if it was not read. A "gap" is a
finding about such missing data. A link's verdict is, from best to worst, reachable, degraded, unknown or blocked. A
finding's direction is FORWARD for the client's requests, RETURN for the HSM's replies, or BOTH.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import (
    Direction,
    FindingCode,
    FixStep,
    HopKind,
    NetFinding,
    NetSeverity,
    NetVerdict,
    aws_command,
    make_finding,
)
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.on_premises_link import SiteLink, check_association_links, check_interface_link, check_vpn_link
from hsmctl.net.rules.peering import NEXT_STEPS, Side, request_peering
from hsmctl.net.rules.route import RouteTable
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import Attachment, TransitRoute

SITE_KINDS = frozenset({"vpn", "direct-connect-gateway"})
"""Types of transit gateway attachments that lead to an on-premises network."""

_OTHER_ADDRESSES = frozenset(
    {
        FindingCode.VPN_STATIC_ROUTE_MISSING,
        FindingCode.VPN_NO_ACCEPTED_ROUTES,
        FindingCode.VPN_SELECTOR_MISMATCH,
        FindingCode.VPN_IPV6_UNSUPPORTED,
        FindingCode.DX_PREFIX_NOT_RECEIVED,
        FindingCode.DX_BGP_NO_PEER_FOR_FAMILY,
        FindingCode.DX_VIF_TYPE_MISMATCH,
    }
)
"""The codes which only mean that a link serves other addresses; ignored if another link works."""


@dataclass(frozen=True, slots=True)
class SiteGateway:
    """A gateway to on-premises networks: a virtual private gateway, or attachments of a transit gateway."""

    gateway_id: str
    attachments: tuple[Attachment, ...] = ()
    """The transit gateway's attachments that the route uses; empty for a virtual private gateway."""
    backups: tuple[Attachment, ...] = ()
    """The attachments that a transit gateway could use instead."""
    fails_over: bool = True
    """Whether the gateway switches to a backup by itself; a static route stays with a link that is down."""


@dataclass(frozen=True, slots=True)
class SiteLinks:
    """All links between a gateway and an on-premises network, and what could not be read about them."""

    links: tuple[SiteLink, ...]
    gaps: tuple[NetFinding, ...]
    backups: tuple[SiteLink, ...] = ()
    """The links that no route leads to now."""
    fails_over: bool = True

    @property
    def best(self) -> SiteLink | None:
        """The link to draw: a working Direct Connect interface, which AWS prefers, else the best one."""
        for link in self.links:
            if link.kind is HopKind.DIRECT_CONNECT and link.verdict is NetVerdict.REACHABLE:
                return link
        return min(self.links, key=lambda link: link.verdict.rank, default=None)

    @property
    def usable(self) -> bool:
        """Whether at least one link works."""
        return self.best is not None and self.best.verdict in (NetVerdict.REACHABLE, NetVerdict.DEGRADED)

    def filter_serving_site(self, links: Iterable[SiteLink]) -> list[SiteLink]:
        """Return the links without those that only serve other addresses; all links if none works."""
        if not self.usable:
            return list(links)
        return [link for link in links if link.verdict is not NetVerdict.BLOCKED or not _serves_others(link)]

    def combined_findings(self, direction: Direction) -> tuple[NetFinding, ...]:
        """Return the findings of all links for this direction, with severities adjusted for redundancy."""
        findings = (finding for link in self.links for finding in self.link_findings(link, direction))
        return (*findings, *self.relevant_gaps(direction))

    def relevant_gaps(self, direction: Direction) -> tuple[NetFinding, ...]:
        """Return the gaps for this direction; they matter only if no link is known to work."""
        if self.usable:
            return ()
        return tuple(gap for gap in self.gaps if gap.direction in (direction, Direction.BOTH))

    def link_findings(self, link: SiteLink, direction: Direction) -> Iterator[NetFinding]:
        """Yield one link's findings for this direction, with severities adjusted for redundancy.

        A link is "bypassed" if it is blocked or unknown, while another link works or it is only a backup. It then only
        costs redundancy: its blocking findings become degraded, its other findings become warnings, and those that only
        mean that it serves other addresses are dropped.

        A blocking finding also becomes degraded if any link is unknown or was not read, because that one may carry the
        traffic.
        """
        any_unknown = bool(self.gaps) or any(other.verdict is NetVerdict.UNKNOWN for other in self.links)
        is_spare = self.usable or link in self.backups
        is_bypassed = is_spare and link.verdict in (NetVerdict.BLOCKED, NetVerdict.UNKNOWN)
        for finding in link.findings:
            if finding.direction not in (direction, Direction.BOTH):
                continue
            if is_bypassed and finding.code in _OTHER_ADDRESSES:
                continue
            if finding.blocks and (is_bypassed or any_unknown):
                yield replace(
                    finding, severity=NetSeverity.DEGRADED, sentence=self._sentence_naming_working_link(finding)
                )
            elif is_bypassed:
                yield replace(finding, severity=NetSeverity.WARN)
            else:
                yield finding

    def _sentence_naming_working_link(self, finding: NetFinding) -> str:
        if self.best is None or not self.usable:
            return finding.sentence
        return f"{finding.sentence} The traffic runs over {self.best.id}."


def _serves_others(link: SiteLink) -> bool:
    return all(finding.code in _OTHER_ADDRESSES for finding in link.findings if finding.blocks)


def site_gateways(snapshot: Snapshot, vpc_id: str) -> tuple[SiteGateway, ...]:
    """Return the gateways through which an on-premises network can reach this VPC."""
    vpn_gateways = [SiteGateway(vgw.id) for vgw in (snapshot.vpn_gateways or {}).values() if vgw.vpc_id == vpc_id]
    transit_gateway_ids = {
        attachment.gateway_id for attachment in snapshot.vpc_attachments or () if attachment.vpc_id == vpc_id
    }
    transit_gateways = [
        SiteGateway(attachment.gateway_id, (attachment,))
        for attachment in (snapshot.attachments or {}).values()
        if attachment.gateway_id in transit_gateway_ids and attachment.kind in SITE_KINDS
    ]
    return (*vpn_gateways, *transit_gateways)


def check_gateway_links(snapshot: Snapshot, gateway: SiteGateway, site: Endpoint, hsm: Endpoint) -> SiteLinks:
    """Check the links of a gateway for packets between this on-premises address and this HSM.

    A virtual private gateway that was read completely and has no link gets a blocking finding, which is returned in
    `gaps`.
    """
    if not gateway.attachments:
        links = tuple(_links_of_vgw(snapshot, gateway.gateway_id, site, hsm))
        gaps = tuple(_vgw_gaps(snapshot, gateway.gateway_id))
        if not links and not gaps:
            gaps = (_no_link_finding(snapshot, gateway.gateway_id),)
        return SiteLinks(links, gaps)
    attachments = gateway.attachments
    backups = tuple(link for backup in gateway.backups for link in _backup_links(snapshot, backup, site, hsm))
    gaps = tuple(gap for attachment in attachments for gap in _attachment_gaps(snapshot, attachment))
    links = tuple(link for attachment in attachments for link in _links_of_attachment(snapshot, attachment, site, hsm))
    return SiteLinks(links, gaps, backups, gateway.fails_over)


def backup_attachments(
    snapshot: Snapshot, gateway_id: str, table_id: str, route: TransitRoute, site: Address
) -> tuple[Attachment, ...]:
    """Return the attachments, other than the route's own, that may lead to the on-premises address `site`.

    A table shows only the preferred route for a prefix, and a link that is down has withdrawn its routes. So a backup
    either has a wider route to the site, or propagates to the table and has no route in it. If the propagations were
    not read, every attachment without a route is taken to propagate. An attachment with other routes serves another
    site (transit gateway guide, "Route evaluation order").

    Args:
        gateway_id: The transit gateway.
        table_id: Its route table in which `route` was found.
        route: The route that leads to the site now. Its `attachments` are tuples of attachment id, resource type and
            resource id.
    """
    table = snapshot.transit_tables[table_id]
    in_use = {attachment_id for attachment_id, _, _ in route.attachments}
    candidates = [
        attachment
        for attachment in (snapshot.attachments or {}).values()
        if attachment.gateway_id == gateway_id
        and attachment.kind in SITE_KINDS
        and attachment.id not in in_use
        and not attachment.is_removed
    ]
    if not candidates:
        return ()
    leading_to_site = _next_hops(other for _, other in table.matches(site))
    with_routes = _next_hops(table.values())
    propagating = (snapshot.propagations or {}).get(table_id)
    return tuple(
        attachment
        for attachment in candidates
        if attachment.id in leading_to_site
        or (attachment.id not in with_routes and (propagating is None or attachment.id in propagating))
    )


def _next_hops(routes: Iterable[TransitRoute]) -> set[str]:
    return {attachment_id for route in routes for attachment_id, _, _ in route.attachments}


def _backup_links(snapshot: Snapshot, attachment: Attachment, site: Endpoint, hsm: Endpoint) -> Iterator[SiteLink]:
    yield from _links_of_attachment(snapshot, attachment, site, hsm)
    kind = HopKind.VPN if attachment.kind == "vpn" else HopKind.DIRECT_CONNECT
    yield from (SiteLink(kind, attachment.resource_id, (gap,)) for gap in _attachment_gaps(snapshot, attachment))


def why_no_route(snapshot: Snapshot, table: RouteTable, site: Endpoint, hsm: Endpoint) -> tuple[NetFinding, ...]:
    """Return findings that explain why a VPC's route table has no route to an on-premises network.

    If the VPC has a virtual private gateway, the reason is that none of its links works, or that it does not propagate
    routes to the table. Without any gateway to a site, the result is a gap if the VPN gateways or the VPC's transit
    gateway attachments were not read, and otherwise says that the VPC is not connected.

    The result is empty if no reason is evident: a working gateway does propagate, the VPC is attached to a transit
    gateway, the list of all attachments was not read, or the VPC's owner was not read (`is_shared`) and may hide a
    gateway.
    """
    gateways = site_gateways(snapshot, table.vpc_id)
    vgw = next((gateway for gateway in gateways if not gateway.attachments), None)
    if vgw is not None:
        links = check_gateway_links(snapshot, vgw, site, hsm)
        if not links.usable:
            return links.combined_findings(Direction.RETURN)
        if vgw.gateway_id in table.propagating:
            return ()
        return (_propagation_off_finding(vgw.gateway_id, table.id, site),)
    if gateways:
        return ()
    if snapshot.vpn_gateways is None:
        return (not_read_finding("VpnGateways", f"the virtual private gateway of {table.vpc_id}", Direction.RETURN),)
    attached = any(attachment.vpc_id == table.vpc_id for attachment in snapshot.vpc_attachments or ())
    if snapshot.vpc_attachments is None or (attached and snapshot.attachments is None):
        return (
            not_read_finding("TransitGatewayAttachments", f"the transit gateway of {table.vpc_id}", Direction.RETURN),
        )
    if attached or snapshot.attachments is None or snapshot.is_shared(table.vpc_id):
        return ()
    return (not_connected_finding(snapshot, table.vpc_id, site.name),)


def not_connected_finding(snapshot: Snapshot, vpc_id: str, other_network: str) -> NetFinding:
    """Return a finding that nothing connects the VPC with another VPC or an on-premises network."""
    sentence = f"{vpc_id} and {other_network} are not connected by peering, transit gateway, VPN or Direct Connect."
    fix: str | list[FixStep] = "aws ec2 create-vpn-connection help"
    if other_network.startswith("vpc-"):
        fix = [request_peering(_peering_side(snapshot, vpc_id), _peering_side(snapshot, other_network))]
        sentence += NEXT_STEPS
    evidence = (vpc_id, other_network)
    return make_finding(FindingCode.NO_CANDIDATE_PATH, Direction.BOTH, sentence, evidence=evidence, fix=fix)


def _peering_side(snapshot: Snapshot, vpc_id: str) -> Side:
    vpc = snapshot.vpcs.get(vpc_id)
    if vpc is None:
        return Side(vpc_id=vpc_id, region="", cidrs=())
    return Side(vpc_id=vpc_id, region=vpc.region, cidrs=vpc.cidrs, owner_id=vpc.owner_id)


def _links_of_vgw(snapshot: Snapshot, vgw_id: str, site: Endpoint, hsm: Endpoint) -> Iterator[SiteLink]:
    for vpn in (snapshot.vpns or {}).values():
        if vpn.vgw_id == vgw_id and vpn.state != "deleted":
            yield check_vpn_link(snapshot, vpn.id, site, hsm)
    for interface in snapshot.virtual_interfaces or ():
        if interface.vgw_id == vgw_id and interface.state != "deleted":
            yield check_interface_link(snapshot, interface, None, site, hsm)
    for association in snapshot.dx_associations or ():
        if association.associated_id == vgw_id and association.state != "disassociated":
            yield from check_association_links(snapshot, association, site, hsm)


def _vgw_gaps(snapshot: Snapshot, vgw_id: str) -> Iterator[NetFinding]:
    """Yield a gap for each kind of link of a virtual private gateway that was not read completely."""
    sections = (
        ("VpnConnections", snapshot.vpns),
        ("VirtualInterfaces", snapshot.virtual_interfaces),
        ("DxAssociations", snapshot.dx_associations),
    )
    return (
        not_read_finding(section, f"the list of links of {vgw_id}", Direction.BOTH)
        for section, objects in sections
        if objects is None or snapshot.is_incomplete(section)
    )


def _links_of_attachment(
    snapshot: Snapshot, attachment: Attachment, site: Endpoint, hsm: Endpoint
) -> Iterator[SiteLink]:
    if attachment.kind == "vpn":
        if snapshot.vpns is not None:
            yield check_vpn_link(snapshot, attachment.resource_id, site, hsm)
        return
    gateway_ids = (attachment.resource_id, attachment.gateway_id)
    associations = [
        association
        for association in snapshot.dx_associations or ()
        if (association.gateway_id, association.associated_id) == gateway_ids
    ]
    for association in associations:
        yield from check_association_links(snapshot, association, site, hsm)
    if not associations and snapshot.dx_associations is not None and not snapshot.is_incomplete("DxAssociations"):
        yield SiteLink(HopKind.DIRECT_CONNECT, attachment.resource_id, (_not_associated_finding(*gateway_ids),))


def _attachment_gaps(snapshot: Snapshot, attachment: Attachment) -> Iterator[NetFinding]:
    """Yield a gap if the links behind a transit gateway attachment were not read completely."""
    if attachment.kind == "vpn":
        section = "VpnConnections"
        was_read = snapshot.vpns is not None
    else:
        section = "DxAssociations"
        was_read = snapshot.dx_associations is not None
    if not was_read or snapshot.is_incomplete(section):
        yield not_read_finding(section, f"what is attached as {attachment.id}", Direction.BOTH)


def _no_link_finding(snapshot: Snapshot, vgw_id: str) -> NetFinding:
    """Report that a virtual private gateway has no link, or lacks its Direct Connect gateway association.

    The second is assumed if any private virtual interface ends at a Direct Connect gateway; the first such gateway is
    named.
    """
    dx_gateway_ids = [
        interface.gateway_id
        for interface in snapshot.virtual_interfaces or ()
        if interface.kind == "private" and interface.gateway_id
    ]
    if dx_gateway_ids:
        return _not_associated_finding(dx_gateway_ids[0], vgw_id)
    return make_finding(
        FindingCode.NO_HYBRID_LINK,
        Direction.BOTH,
        f"{vgw_id} has no VPN connection, virtual interface or Direct Connect gateway association.",
        evidence=(vgw_id,),
        fix="aws ec2 create-vpn-connection help",
    )


def _not_associated_finding(gateway_id: str, other_id: str) -> NetFinding:
    return make_finding(
        FindingCode.DX_ASSOC_MISSING,
        Direction.BOTH,
        f"Direct Connect gateway {gateway_id} is not associated with {other_id}.",
        evidence=(gateway_id, other_id),
        fix=aws_command(
            *("directconnect", "create-direct-connect-gateway-association"),
            *("--direct-connect-gateway-id", gateway_id, "--gateway-id", other_id),
        ),
    )


def _propagation_off_finding(vgw_id: str, table_id: str, site: Endpoint) -> NetFinding:
    return make_finding(
        FindingCode.VGW_PROPAGATION_OFF,
        Direction.RETURN,
        f"the links of {vgw_id} work, but its routes are not propagated to {table_id}, so {site.name} has no route.",
        evidence=(table_id, vgw_id),
        fix=aws_command("ec2", "enable-vgw-route-propagation", "--gateway-id", vgw_id, "--route-table-id", table_id),
    )

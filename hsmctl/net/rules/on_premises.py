"""Finds the gateways and links between a VPC and an on-premises network, and judges the links together.

The on-premises network is called a "site", and a link is a VPN connection or a Direct Connect virtual interface.
`on_premises_link.py` checks each link by itself. This module leaves out those that serve other networks, and combines
the rest: one working link is enough, so a broken link beside it only degrades the path.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.base.command import SAME_CLUSTER, Command, LiteralAwsCommand
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import (
    OUTAGES,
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
from hsmctl.net.rules.on_premises_link import (
    SiteLink,
    check_association_links,
    check_client_vpn_link,
    check_interface_link,
    check_vpn_link,
)
from hsmctl.net.rules.peering import NEXT_STEPS, Side, request_peering
from hsmctl.net.rules.route import RouteTable
from hsmctl.net.rules.served_ranges import (
    Serves,
    attachment_prefixes,
    has_exact_route,
    link_serves,
    propagated_prefixes,
    stated_prefixes,
)
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_findings import (
    check_state,
    no_route_finding,
    no_table_finding,
    not_propagated_finding,
    silent_attachment_finding,
)
from hsmctl.net.rules.transit_gateway import (
    SITE_KINDS,
    UNMODELLED_SITE_KINDS,
    Attachment,
    TransitRoute,
    attachments_towards,
    choose_route,
)
from hsmctl.net.rules.vpn import describe_vpn

_SET_UP_FOR_OTHERS = frozenset(
    {
        FindingCode.VPN_STATIC_ROUTE_MISSING,
        FindingCode.VPN_SELECTOR_MISMATCH,
        FindingCode.DX_BGP_NO_PEER_FOR_FAMILY,
        FindingCode.DX_VIF_TYPE_MISMATCH,
    }
)
_WITHOUT_ROUTES = _SET_UP_FOR_OTHERS | {FindingCode.VPN_NO_ACCEPTED_ROUTES, FindingCode.DX_PREFIX_NOT_RECEIVED}
"""The codes which mean that a link has no route to the client, although it may be up."""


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
    table_id: str = ""
    """The transit gateway route table that leads replies here; empty if none does."""
    prefix: Cidr | None = field(default=None, compare=False)
    """The prefix of the route that leads replies here; None if none does."""

    @property
    def exit_ids(self) -> set[str]:
        """The VPNs or Direct Connect gateways of the route, or the virtual private gateway."""
        return {attachment.resource_id for attachment in self.attachments} or {self.gateway_id}

    def narrowest_prefix(self, snapshot: Snapshot, addresses: Cidr) -> Cidr | None:
        """Return the route's prefix, or a narrower one that a working link here has for all these addresses."""
        if self.prefix is None:
            return None
        stated = (cidr for exit_id in self.exit_ids for cidr in stated_prefixes(snapshot, exit_id))
        return max((self.prefix, *(cidr for cidr in stated if cidr.covers(addresses))), key=lambda cidr: cidr.bits)


@dataclass(frozen=True, slots=True)
class SiteLinks:
    """All links between a gateway and an on-premises network, and what could not be read about them."""

    links: tuple[SiteLink, ...]
    gaps: tuple[NetFinding, ...]
    backups: tuple[SiteLink, ...] = ()
    """The links that no route leads to now."""
    fails_over: bool = True
    are_only_way: bool = False
    """Whether the HSMs' VPC has no other gateway to any site."""

    @property
    def lead_elsewhere(self) -> bool:
        """Whether the client's settings name none of the links, and no working backup that AWS merely likes less."""
        candidates = (*self.links, *(backup for backup in self.backups if backup.works))
        return not any(link.is_named for link in candidates)

    @property
    def best(self) -> SiteLink | None:
        """The link to draw: a working Direct Connect interface, which AWS prefers, else the best one."""
        for link in self.links:
            if link.kind is HopKind.DIRECT_CONNECT and link.verdict is NetVerdict.REACHABLE:
                return link
        return min(self.links, key=lambda link: (link.verdict.rank, link.serves is not Serves.YES), default=None)

    @property
    def usable(self) -> bool:
        """Whether at least one link works."""
        return any(link.works for link in self.links)

    @property
    def other_way_in(self) -> SiteLink | None:
        """A working backup for the requests, if the routed links lack only the advertisement of the HSM's prefix.

        The site then knows the HSM through the backup alone, while AWS still sends the replies the preferred way.
        """
        faults = [{finding.code for finding in link.findings if finding.blocks} for link in self.links]
        if self.usable or {FindingCode.DX_ALLOWED_PREFIX_MISMATCH} not in faults:
            return None
        return next((backup for backup in self.backups if backup.works), None)

    @property
    def serves(self) -> Serves:
        """Whether any of the links serves the address; one that was not read may."""
        answers = {link.serves for link in self.links}
        if Serves.YES in answers:
            return Serves.YES
        if Serves.UNKNOWN in answers or any(not gap.blocks for gap in self.gaps):
            return Serves.UNKNOWN
        return Serves.NO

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
        costs redundancy: its blocking findings become degraded, and its other findings become warnings.

        A blocking finding also becomes degraded if any link is unknown or was not read, because that one may carry the
        traffic, or if there is an `other_way_in`.
        """
        any_unknown = bool(self.gaps) or any(other.verdict is NetVerdict.UNKNOWN for other in self.links)
        is_spare = self.usable or link in self.backups or self.other_way_in is not None
        is_bypassed = is_spare and link.verdict in (NetVerdict.BLOCKED, NetVerdict.UNKNOWN)
        for finding in link.findings:
            if finding.direction not in (direction, Direction.BOTH):
                continue
            if finding.blocks and (is_bypassed or any_unknown):
                yield replace(finding, severity=NetSeverity.DEGRADED, sentence=self._bypass_sentence(link, finding))
            elif is_bypassed:
                yield replace(finding, severity=NetSeverity.WARN)
            else:
                yield finding

    def _bypass_sentence(self, link: SiteLink, finding: NetFinding) -> str:
        if self.other_way_in and finding.code is FindingCode.DX_ALLOWED_PREFIX_MISMATCH:
            detour = f"Requests can take {self.other_way_in.id}, but replies take {link.id}"
            return f"{finding.sentence} {detour}, which a stateful firewall does not allow."
        if self.best is None or not self.usable:
            return finding.sentence
        sentence = f"{finding.sentence} The traffic runs over {self.best.id}."
        if link.serves is Serves.UNKNOWN:
            sentence += f" AWS does not show whether {link.id} is its backup or serves another network."
        return sentence


def site_gateways(snapshot: Snapshot, vpc_id: str) -> tuple[SiteGateway, ...]:
    """Return the gateways through which any on-premises network can reach this VPC, also across peerings."""
    vpn_gateways = [SiteGateway(vgw.id) for vgw in (snapshot.vpn_gateways or {}).values() if vgw.vpc_id == vpc_id]
    transit_gateways = [
        SiteGateway(gateway_id, (attachment,))
        for gateway_id in snapshot.transit_gateways_from(vpc_id)
        for attachment in snapshot.attachments_of(gateway_id)
        if attachment.kind in SITE_KINDS
        or (attachment.kind in UNMODELLED_SITE_KINDS and _is_silent(snapshot, attachment))
    ]
    return (*vpn_gateways, *transit_gateways)


def _is_silent(snapshot: Snapshot, attachment: Attachment) -> bool:
    """Return whether an attachment propagates to a route table and yet has no route, as in an outage."""
    propagations = snapshot.propagations or {}
    propagates = any(attachment.id in (propagations.get(table_id) or ()) for table_id in snapshot.transit_tables)
    return propagates and not attachment_prefixes(snapshot, attachment.id)


def possible_gateways(
    snapshot: Snapshot, site: Endpoint, hsm: Endpoint, last_gateway_id: str = ""
) -> dict[SiteGateway, SiteLinks]:
    """Return the gateways that may serve an address to which no route leads, each with its links.

    If none does, all are returned, and their links' findings say that they serve other networks.

    Args:
        last_gateway_id: The transit gateway at which the reply was lost. Its own attachments are preferred if one of
            them serves the address or has failed. Otherwise an outage elsewhere may have led the reply there.
    """
    checked = {
        gateway: check_gateway_links(snapshot, gateway, site, hsm) for gateway in site_gateways(snapshot, hsm.vpc_id)
    }
    if len(checked) == 1:
        return {gateway: replace(links, are_only_way=True) for gateway, links in checked.items()}
    checked = {gateway: links for gateway, links in checked.items() if not links.lead_elsewhere} or checked
    possible = {gateway: links for gateway, links in checked.items() if links.serves is not Serves.NO}
    on_the_way = {gateway: links for gateway, links in possible.items() if gateway.gateway_id == last_gateway_id}
    if any(links.serves is Serves.YES or not links.usable for links in on_the_way.values()):
        return on_the_way
    return possible or checked


def gateways_for_fix(possible: Mapping[SiteGateway, SiteLinks]) -> list[SiteGateway]:
    """Return the gateways that a fix may concern: those known to serve the address, or the only one there is."""
    return [
        gateway
        for gateway, links in possible.items()
        if links.serves is Serves.YES or (links.serves is Serves.UNKNOWN and links.are_only_way)
    ]


def likely_cause(possible: Mapping[SiteGateway, SiteLinks], unpropagated_ids: Sequence[str] = ()) -> str:
    """Return a sentence on why a site has no route although no link is down; empty if that is not so.

    Args:
        unpropagated_ids: The VPNs and Direct Connect gateways whose announcements cannot reach the route table.
    """
    links = [link for checked in possible.values() for link in checked.links]
    if not links or any(link.is_down or link.serves is Serves.YES for link in links):
        return ""
    cause = "its site does not announce the range, or a static route is missing"
    if unpropagated_ids:
        cause = f"it is behind {list_names(unpropagated_ids)}, whose routes are not propagated there, or {cause}"
    return f"No link is known to serve the client. Probably {cause}."


def check_gateway_links(
    snapshot: Snapshot, gateway: SiteGateway, site: Endpoint, hsm: Endpoint, *, with_way_in: bool = False
) -> SiteLinks:
    """Check those links of a gateway that may serve this on-premises address, for packets to and from this HSM.

    Args:
        with_way_in: Also check that the routed attachments have a route to the HSM, as is always done for backups. A
            caller that follows the request finds that out itself.
    """
    checked = _check_own_links(snapshot, gateway, site, hsm, with_way_in=with_way_in)
    summary = gateway.narrowest_prefix(snapshot, site.address.host)
    if summary is None or site.links or site.client_vpn:
        return checked
    return _with_hidden_outages(snapshot, checked, gateway, summary, (site, hsm))


def _with_hidden_outages(
    snapshot: Snapshot, checked: SiteLinks, gateway: SiteGateway, summary: Cidr, ends: tuple[Endpoint, Endpoint]
) -> SiteLinks:
    """Add the VPNs that are down and name the address more narrowly than the route that its replies now follow.

    Such a VPN has withdrawn its route, and nothing shows that the site of the summary passes the replies on.
    """
    site, hsm = ends
    named_ranges = {
        vpn.id: cidr
        for vpn in (snapshot.vpns or {}).values()
        for cidr in (*vpn.site_selectors, *vpn.static_routes)
        if cidr.bits > summary.bits and cidr.holds(site.address)
    }
    unrouted = _failing_unrouted_links(snapshot, gateway, site, hsm) if named_ranges else ()
    hidden_ids = named_ranges.keys() - {link.id for link in checked.links}
    dead = {link.id: link for link in (*unrouted, *checked.backups) if link.id in hidden_ids and link.is_down}
    if not dead:
        return checked
    vpn_id = min(dead)
    doubt = make_finding(
        FindingCode.LINK_SUMMARY_ROUTE,
        Direction.BOTH,
        f"{vpn_id} is set up for {named_ranges[vpn_id]} but down, so replies follow the summary route {summary}.",
        evidence=(vpn_id, *sorted(gateway.exit_ids)),
        fix=Command("net probe", cluster=SAME_CLUSTER),
    )
    links = tuple(replace(link, findings=(*link.findings, doubt)) if link.works else link for link in checked.links)
    backups = (*dead.values(), *(backup for backup in checked.backups if backup.id not in dead))
    return replace(checked, links=links, backups=backups)


def _check_own_links(
    snapshot: Snapshot, gateway: SiteGateway, site: Endpoint, hsm: Endpoint, *, with_way_in: bool
) -> SiteLinks:
    if not gateway.attachments:
        checked = _check_vgw_links(snapshot, gateway.gateway_id, site, hsm)
        if checked.lead_elsewhere:
            return checked
        failing = _failing_unrouted_links(snapshot, gateway, site, hsm)
        return replace(checked, backups=tuple(link for link in failing if link.is_named))
    if gateway.attachments[0].kind in UNMODELLED_SITE_KINDS:
        return SiteLinks((), (silent_attachment_finding(gateway.attachments[0]),))
    links: list[SiteLink] = []
    for attachment in gateway.attachments:
        obstacles = tuple(_check_way_in(snapshot, attachment, hsm)) if with_way_in else ()
        for link in _links_of_attachment(snapshot, attachment, site, hsm):
            judged = _judge(snapshot, link, attachment, site)
            links.append(replace(judged, findings=judged.findings + obstacles))
    gaps = tuple(gap for attachment in gateway.attachments for gap in _attachment_gaps(snapshot, attachment))
    backups = tuple(link for backup in gateway.backups for link in _backup_links(snapshot, backup, site, hsm))
    if gateway.table_id and (other_ids := set(site.links) - {link.id for link in (*links, *backups)}):
        backups += tuple(link for link in _failing_unrouted_links(snapshot, gateway, site, hsm) if link.id in other_ids)
    return SiteLinks(_relevant(links), gaps, backups, gateway.fails_over)


def _failing_unrouted_links(
    snapshot: Snapshot, routed: SiteGateway, site: Endpoint, hsm: Endpoint
) -> Iterator[SiteLink]:
    """Of the links that the replies' table has no way to, yield those that are down or should propagate to it."""
    for other in site_gateways(snapshot, hsm.vpc_id):
        if not (routed.attachments or other.attachments):
            continue  # a VPC has only one virtual private gateway
        should_take_over = routed.fails_over and other.gateway_id == routed.gateway_id
        obstacles = tuple(
            not_propagated_finding(routed.table_id, attachment.id, Direction.RETURN)
            for attachment in other.attachments
            if should_take_over and not has_static_routing(snapshot, attachment)
        )
        for link in check_gateway_links(snapshot, other, site, hsm).links:
            if link.is_down or obstacles:
                yield replace(link, findings=link.findings + obstacles)


def _check_vgw_links(snapshot: Snapshot, vgw_id: str, site: Endpoint, hsm: Endpoint) -> SiteLinks:
    """Check a virtual private gateway, which does not show which link a route uses.

    So a working link replaces a failing one only if it serves the address, or if the route has outlasted the outage. A
    gateway that was read completely and has no link gets a blocking finding, which is returned in `gaps`.
    """
    all_links = [_judge(snapshot, link, vgw_id, site) for link in _links_of_vgw(snapshot, vgw_id, site, hsm)]
    links = _relevant(all_links, is_route_exact=bool(site.links) and has_exact_route(snapshot, vgw_id, site))
    if len(all_links) > 1 or len(site_gateways(snapshot, hsm.vpc_id)) > 1:
        links = tuple(link if link.is_named else _without_new_route(link) for link in links)
    gaps = tuple(_vgw_gaps(snapshot, vgw_id))
    if not links and not gaps:
        gaps = (_no_link_finding(snapshot, vgw_id),)
    if site.links and not any(link.is_named for link in links):
        return SiteLinks(tuple(_doubt(link, site) if link.works else link for link in links), gaps)
    if len(links) < 2:
        return SiteLinks(tuple(_with_unseen_routes_warning(link, site) for link in links), gaps)
    has_route = any(cidr.holds(site.address) for cidr in propagated_prefixes(snapshot, vgw_id))
    failing = [link for link in links if link.verdict is NetVerdict.BLOCKED and not (link.is_silent and has_route)]
    if failing and not any(link.works and link.serves is Serves.YES for link in links):
        links = tuple(_doubt(link, site) if link.works else link for link in links)
    return SiteLinks(links, gaps)


def _judge(snapshot: Snapshot, link: SiteLink, gateway: Attachment | str, site: Endpoint) -> SiteLink:
    """Add whether the link serves the address. If it does not, that blocks it, and its tunnels do not matter."""
    link = replace(link, serves=link_serves(snapshot, link.id, gateway, site), is_named=link.id in site.links)
    if link.serves is not Serves.NO:
        return link
    about_routes = [finding for finding in link.findings if finding.blocks and finding.code not in OUTAGES]
    if any(finding.code in _WITHOUT_ROUTES or link.kind is HopKind.VPN for finding in about_routes):
        return replace(link, findings=tuple(about_routes))
    sentence = f"{link.id} serves other networks: it has no route to {site.address}, which may not be announced."
    if isinstance(gateway, str):
        fix = aws_command("ec2", "describe-route-tables", "--filters", f"Name=route.gateway-id,Values={gateway}")
    else:
        fix = aws_command("ec2", "describe-transit-gateway-attachments", "--transit-gateway-attachment-ids", gateway.id)
    finding = make_finding(FindingCode.LINK_SERVES_OTHERS, Direction.RETURN, sentence, evidence=(link.id,), fix=fix)
    return replace(link, findings=(finding,))


def _relevant(links: Sequence[SiteLink], *, is_route_exact: bool = False) -> tuple[SiteLink, ...]:
    """Return the links that may serve the address; if there are none, all, so that they can say why."""
    if named := [link for link in links if link.is_named]:
        # Beside a working link of the client, one that has a route to it is not another site's summary.
        routed = [link for link in links if link.works and link.serves is Serves.YES and not link.is_named]
        has_taken_over = is_route_exact and all(link.is_silent for link in named)
        return (*named, *routed) if has_taken_over or any(link.works for link in named) else tuple(named)
    possible = [link for link in links if link.serves is not Serves.NO]
    if any(link.works for link in possible):
        return tuple(filter(_may_be_spare, possible))
    return tuple(possible or links)


def _may_be_spare(link: SiteLink) -> bool:
    """Return whether a link counts beside a working one: not if it is set up for other ranges."""
    if link.serves is not Serves.UNKNOWN:
        return link.serves is Serves.YES
    return all(finding.code not in _SET_UP_FOR_OTHERS for finding in link.findings)


def _with_unseen_routes_warning(link: SiteLink, site: Endpoint) -> SiteLink:
    """Warn of a VPN whose BGP routes no table shows. As the gateway's only link, it still counts as working."""
    is_unproven = link.kind is HopKind.VPN and link.works and link.serves is Serves.UNKNOWN
    return _doubt(link, site, NetSeverity.WARN) if is_unproven else link


def _doubt(link: SiteLink, site: Endpoint, severity: NetSeverity = NetSeverity.UNKNOWN) -> SiteLink:
    sentence = f"{link.id} is up, but AWS does not show whether it serves {site.address}."
    fix = Command("net probe", cluster=SAME_CLUSTER)
    finding = make_finding(FindingCode.LINK_ROUTES_OPAQUE, Direction.BOTH, sentence, evidence=(link.id,), fix=fix)
    return replace(link, findings=(*link.findings, replace(finding, severity=severity)))


def _without_new_route(link: SiteLink) -> SiteLink:
    """Remove the fix that would send the address into a static VPN, which is one of several links."""
    findings = []
    for finding in link.findings:
        if finding.code is FindingCode.VPN_STATIC_ROUTE_MISSING:
            finding = finding.without_fix("the client may be behind another link", describe_vpn(link.id))
        findings.append(finding)
    return replace(link, findings=tuple(findings))


def _check_way_in(snapshot: Snapshot, attachment: Attachment, hsm: Endpoint) -> Iterator[NetFinding]:
    """Check that the transit gateway forwards the requests that come in through an attachment."""
    yield from check_state(attachment, Direction.FORWARD)
    table = snapshot.transit_tables.get(attachment.table_id)
    if table is not None:
        route = choose_route(table, hsm.address)
        if route is None or route.state == "blackhole":
            yield no_route_finding(attachment.table_id, hsm.address, [], Direction.FORWARD)
    elif attachment.table_id or attachment.table_unread:
        yield not_read_finding("TgwRoutes", f"the route table of {attachment.id}", Direction.FORWARD)
    else:
        yield no_table_finding(attachment, "", Direction.FORWARD)


def is_isolated(snapshot: Snapshot, gateway: SiteGateway, hsm: Endpoint) -> bool:
    """Return whether a transit gateway drops the requests that come in through these attachments."""
    obstacles = (finding for attachment in gateway.attachments for finding in _check_way_in(snapshot, attachment, hsm))
    return any(obstacle.blocks for obstacle in obstacles)


def backup_attachments(
    snapshot: Snapshot, gateway_id: str, table_id: str, route: TransitRoute, site: Address
) -> tuple[Attachment, ...]:
    """Return the attachments that could give a table a route to `site` if it lost its present `route`.

    Such an attachment has a wider route there, or propagates to the table. If the propagations were not read, every
    attachment is taken to propagate (transit gateway guide, "Route evaluation order").
    """
    routed_ids = attachments_towards(snapshot.transit_tables[table_id], site)
    in_use = {attachment_id for attachment_id, _, _ in route.attachments}
    propagating = (snapshot.propagations or {}).get(table_id)
    backups = []
    for attachment in snapshot.attachments_of(gateway_id):
        if attachment.kind not in SITE_KINDS or attachment.id in in_use:
            continue
        propagates = propagating is None or attachment.id in propagating
        has_wider_route = attachment.id in routed_ids
        if has_wider_route or (propagates and not has_static_routing(snapshot, attachment)):
            backups.append(attachment)
    return tuple(backups)


def has_static_routing(snapshot: Snapshot, attachment: Attachment) -> bool:
    """Return whether the attachment is a VPN without BGP, which has no routes to propagate."""
    vpn = (snapshot.vpns or {}).get(attachment.resource_id)
    return vpn is not None and bool(vpn.static)


def _backup_links(snapshot: Snapshot, attachment: Attachment, site: Endpoint, hsm: Endpoint) -> Iterator[SiteLink]:
    """Yield the links that may be backups. A silent one without a way to the HSM never served this client."""
    kind = HopKind.VPN if attachment.kind == "vpn" else HopKind.DIRECT_CONNECT
    unread = [SiteLink(kind, attachment.resource_id, (gap,)) for gap in _attachment_gaps(snapshot, attachment)]
    obstacles = tuple(_check_way_in(snapshot, attachment, hsm))
    is_cut_off = any(obstacle.blocks for obstacle in obstacles)
    for link in (*_links_of_attachment(snapshot, attachment, site, hsm), *unread):
        backup = _judge(snapshot, link, attachment, site)
        may_be_backup = _may_be_spare(backup) and not (backup.is_silent and is_cut_off)
        if backup.is_named or (may_be_backup and not site.links):
            yield replace(backup, findings=backup.findings + obstacles)


def why_no_route(snapshot: Snapshot, table: RouteTable, site: Endpoint, hsm: Endpoint) -> tuple[NetFinding, ...]:
    """Return findings that explain why a VPC's route table has no route to an on-premises network.

    The result is empty if no reason is evident: a working gateway does propagate, the VPC is attached to a transit
    gateway, the list of all attachments was not read, or the VPC's owner was not read (`is_shared`) and may hide a
    gateway.
    """
    gateways = possible_gateways(snapshot, site, hsm)
    vgw = next((gateway for gateway in gateways_for_fix(gateways) or gateways if not gateway.attachments), None)
    if vgw is not None and table.vpc_id == hsm.vpc_id:
        links = gateways[vgw]
        if not links.usable:
            return links.combined_findings(Direction.RETURN)
        if vgw.gateway_id in table.propagating or vgw not in gateways_for_fix(gateways):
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
    fix: str | list[FixStep] = LiteralAwsCommand(t"ec2 create-vpn-connection help")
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
    if attachment.kind == "client-vpn":
        yield check_client_vpn_link(snapshot, attachment.resource_id, hsm)
        return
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
    if attachment.kind == "client-vpn":
        return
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

    The second is assumed if there is exactly one Direct Connect gateway with private virtual interfaces.
    """
    dx_gateway_ids = [
        interface.gateway_id
        for interface in snapshot.virtual_interfaces or ()
        if interface.kind == "private" and interface.gateway_id
    ]
    if len(set(dx_gateway_ids)) == 1:
        return _not_associated_finding(dx_gateway_ids[0], vgw_id)
    return make_finding(
        FindingCode.NO_HYBRID_LINK,
        Direction.BOTH,
        f"{vgw_id} has no VPN connection, virtual interface or Direct Connect gateway association.",
        evidence=(vgw_id,),
        fix=LiteralAwsCommand(t"ec2 create-vpn-connection help"),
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

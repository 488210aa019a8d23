"""Decides whether the route by which a reply leaves AWS is meant for the client.

A site may announce a summary such as 10.0.0.0/8, which also catches the replies to every network that lacks a route.
So the client is also looked for in the transit gateway's other route tables, its peered gateways, and the account's
unattached VPCs in the region. The path is unknown if another link has a narrower route for the client, or if a VPN
that is down names it in a static route or as its customer network.
"""

from collections.abc import Iterable, Iterator

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.net.rules.cidr import Cidr, collapse
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, make_finding
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.transit_gateway import SITE_KINDS, UNMODELLED_SITE_KINDS, TransitRoute


def summary_of(reply: PacketPath, client_range: Cidr) -> Cidr | None:
    """Return the narrowest prefix that the reply's site has for the client, if it is wider than the client."""
    if reply.site_gateway is None or reply.destination.client_vpn:
        return None
    narrowest = reply.site_gateway.narrowest_prefix(reply.snapshot, client_range)
    return narrowest if narrowest and narrowest.bits < client_range.bits else None


def is_better_place(networks: Iterable[Cidr], summary: Cidr, client_range: Cidr) -> bool:
    """Return whether networks that are narrower than the summary have all of the client's addresses.

    A range that merely includes such a network names the site.
    """
    narrower = (cidr for cidr in networks if cidr.bits > summary.bits and cidr.overlaps(client_range))
    return any(cidr.covers(client_range) for cidr in collapse(narrower))


def leads_to_other_site(route: TransitRoute, reply: PacketPath) -> bool:
    """Return whether a route leaves AWS over none of the links that the reply takes."""
    site_kinds = SITE_KINDS | UNMODELLED_SITE_KINDS
    resource_ids = {resource_id for _, kind, resource_id in route.attachments if kind in site_kinds}
    return bool(resource_ids) and resource_ids.isdisjoint(_exit_ids(reply))


def check_summary(reply: PacketPath, client_range: Cidr) -> Iterator[NetFinding]:
    """Report a reply that follows a summary, while another route table has the client behind another link."""
    summary = summary_of(reply, client_range)
    if summary is None or reply.destination.links:
        return
    for table_id, table in reply.snapshot.transit_tables.items():
        matches = (route for cidr, route in table.matches(reply.destination.address) if cidr.bits > summary.bits)
        rival = next((route for route in matches if leads_to_other_site(route, reply)), None)
        networks = (route.cidr for route in table.values() if leads_to_other_site(route, reply))
        if rival and is_better_place(networks, summary, client_range):
            _, _, resource_id = rival.attachments[0]
            yield make_finding(
                FindingCode.LINK_SUMMARY_ROUTE,
                Direction.RETURN,
                f"replies follow the summary route {summary} to {min(_exit_ids(reply))}, but {table_id} has"
                f" {rival.cidr} behind {resource_id}.",
                evidence=(table_id, resource_id),
                fix=Command("net probe", cluster=SAME_CLUSTER),
            )
            return


def _exit_ids(reply: PacketPath) -> set[str]:
    return reply.site_gateway.exit_ids if reply.site_gateway else set()

"""Compares a snapshot before and after a fix, for any route, denial or inspection that another network loses.

Each conflict is a clause that completes "No fix is offered:".
"""

from collections.abc import Iterator

from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.route import RouteChoice, RouteTable, TargetKind
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import TransitRoute, prefixes_by_attachment
from hsmctl.net.rules.tunnels import sends_to_internet

_WAYS_TO_INTERNET = (TargetKind.INTERNET, TargetKind.NAT)


def find_conflicts(before: Snapshot, after: Snapshot, client_range: Cidr | None) -> Iterator[str]:
    """Yield what a fix takes from others. `client_range` has the addresses of a client that is named by them."""
    yield from _overridden_denials(before, after)
    for user, table in before.tables.items():
        if after.tables[user] is not table:
            yield from _taken_vpc_routes(before, table, after.tables[user])
    for table_id, transit_table in before.transit_tables.items():
        if after.transit_tables[table_id] is not transit_table:
            added = set(after.transit_tables[table_id].values()) - set(transit_table.values())
            yield from _taken_transit_routes(before, table_id, added, client_range)
    yield from _overlapping_prefixes(before, after)


def _overridden_denials(before: Snapshot, after: Snapshot) -> Iterator[str]:
    for subnet_id, acl in before.acls.items():
        changed = after.acls[subnet_id]
        if changed is acl:
            continue
        for added in {*changed.ingress, *changed.egress} - {*acl.ingress, *acl.egress}:
            for rule in acl.rules(egress=added.egress):
                if rule.number > added.number and rule.is_exception_to(added.cidr, added.ports):
                    yield f"allowing {added.cidr} would override rule {rule.number}, which denies only {rule.cidr}"


def _taken_vpc_routes(snapshot: Snapshot, table: RouteTable, changed: RouteTable) -> Iterator[str]:
    """Check each route that is deleted or replaced, or that loses addresses to a new one."""
    for route in (route for route in table.routes if route not in changed.routes):
        for cidr in route.cidrs:
            yield from _taken_vpc_route(snapshot, table, RouteChoice(cidr, route), cidr)
    for added in (route for route in changed.routes if route not in table.routes):
        for cidr in added.cidrs:
            # A propagated route loses to any other of equal length.
            longest = cidr.bits - 1 if added.propagated else cidr.bits
            losers = (
                RouteChoice(*match) for match in table.by_prefix.matches(cidr.address) if match[0].bits <= longest
            )
            loser = next(losers, None)
            if loser and loser.route.target != added.target:
                yield from _taken_vpc_route(snapshot, table, loser, cidr)


def _taken_vpc_route(snapshot: Snapshot, table: RouteTable, loser: RouteChoice, cidr: Cidr) -> Iterator[str]:
    route = loser.route
    if cidr.bits and sends_to_internet(snapshot, route, cidr.address):
        return
    if route.inspects:
        yield f"a route for {cidr} in {table.id} would bypass {route.target}"
    elif not cidr.bits:
        yield f"it would move the default route of {table.id}"
    elif route.state == "blackhole" or route.kind in (*_WAYS_TO_INTERNET, TargetKind.LOCAL):
        return
    elif peering := (snapshot.peerings or {}).get(route.target):
        peer = peering.far_side(table.vpc_id)
        if any(map(cidr.overlaps, peer.cidrs)):
            yield f"{peer.vpc_id} also uses {cidr}, and would lose its route over {peering.id}"
    elif not _is_summary(snapshot, loser.cidr, cidr):
        yield f"{table.id} routes {cidr} to {route.target}, and the network there would lose it"


def _taken_transit_routes(
    snapshot: Snapshot, table_id: str, added: set[TransitRoute], client_range: Cidr | None
) -> Iterator[str]:
    """Check the routes that new ones take precedence over, and the inspection that they avoid."""
    gateway_id = next(user.gateway_id for user in (snapshot.attachments or {}).values() if user.table_id == table_id)
    firewall_ids = _firewalls_for_all(snapshot, gateway_id, table_id)
    for route in sorted(added, key=lambda route: route.cidr):
        if firewall_ids and firewall_ids.isdisjoint(resource_id for _, _, resource_id in route.attachments):
            yield f"a route for {route.cidr} in {table_id} would bypass the inspection in {min(firewall_ids)}"
        yield from _taken_transit_route(snapshot, gateway_id, table_id, route, client_range)


def _taken_transit_route(
    snapshot: Snapshot, gateway_id: str, table_id: str, added: TransitRoute, client_range: Cidr | None
) -> Iterator[str]:
    cidr = added.cidr
    covering = [
        route for prefix, route in snapshot.transit_tables[table_id].matches(cidr.address) if prefix.covers(cidr)
    ]
    if not covering or covering[0].attachments == added.attachments:
        return
    for route in covering:
        for _, _, resource_id in route.attachments:
            if route.attachments != added.attachments and snapshot.inspects(gateway_id, resource_id):
                yield f"a route for {cidr} in {table_id} would bypass the inspection in {resource_id}"
    loser = covering[0]
    if loser.state == "blackhole" and _lifts_quarantine(snapshot, loser.cidr, added, client_range):
        yield f"it would lift the blackhole route that {table_id} has for {loser.cidr}"
    loser_kinds = {kind for _, kind, _ in loser.attachments}
    added_kinds = {kind for _, kind, _ in added.attachments}
    is_vpn_announcement = added.kind == "propagated" and added_kinds == {"vpn"}
    if is_vpn_announcement and loser.cidr == cidr and loser_kinds == {"direct-connect-gateway"}:
        return  # AWS still prefers Direct Connect
    is_between_sites = loser_kinds | added_kinds <= {"vpn", "direct-connect-gateway"}
    if is_between_sites and client_range and cidr.covers(client_range) and loser.cidr.bits < cidr.bits:
        return  # the client's own link takes its range out of another site's summary
    for _, _, resource_id in loser.attachments:
        if resource_id in snapshot.vpcs:
            is_used = any(map(cidr.overlaps, snapshot.vpcs[resource_id].cidrs))
        else:
            is_used = not _is_summary(snapshot, loser.cidr, cidr)
        if is_used:
            yield f"{resource_id} also uses {cidr}, and would lose its route in {table_id}"


def _firewalls_for_all(snapshot: Snapshot, gateway_id: str, table_id: str) -> set[str]:
    """Return the gateway's inspection VPCs, unless the table is theirs or already has a route around them."""
    firewalls = [
        other for other in snapshot.attachments_of(gateway_id) if snapshot.inspects(gateway_id, other.resource_id)
    ]
    direct_ids = prefixes_by_attachment(snapshot.transit_tables[table_id]).keys() - {other.id for other in firewalls}
    if direct_ids or any(firewall.table_id == table_id for firewall in firewalls):
        return set()
    return {firewall.resource_id for firewall in firewalls}


def _lifts_quarantine(snapshot: Snapshot, blackhole: Cidr, route: TransitRoute, client_range: Cidr | None) -> bool:
    """Return whether a new route undoes a blackhole route that singles out a part of the client or of a subnet.

    An exception for exactly the client is allowed, but none for the other ranges that propagation brings along.
    """
    added = route.cidr
    if client_range and client_range.overlaps(added):
        return client_range.bits < blackhole.bits
    if route.kind == "propagated":
        return added != blackhole  # of equal prefixes, the static route wins
    subnet_cidrs = (cidr for subnet in snapshot.subnets.values() for cidr in subnet.cidrs)
    return added != added.address.host and any(cidr.covers(blackhole) and cidr != blackhole for cidr in subnet_cidrs)


def _is_summary(snapshot: Snapshot, route: Cidr, cidr: Cidr) -> bool:
    """Return whether a route is wider than the VPC or Client VPN range that `cidr` is in, and so not meant for it."""
    networks = [block for vpc in snapshot.vpcs.values() for block in vpc.cidrs]
    networks += [
        block for peering in (snapshot.peerings or {}).values() for side in peering.sides for block in side.cidrs
    ]
    networks += [vpn.cidr for vpn in snapshot.client_vpns.values() if vpn.cidr]
    return any(network.covers(cidr) and route.bits < network.bits for network in networks)


def _overlapping_prefixes(before: Snapshot, after: Snapshot) -> Iterator[str]:
    """Check that the transit gateways of one Direct Connect gateway keep separate allowed prefixes."""
    associations = [old for old in before.dx_associations or () if old.associated_id.startswith("tgw-")]
    for changed in set(after.dx_associations or ()) - set(before.dx_associations or ()):
        for other in associations:
            if other.id != changed.id and other.gateway_id == changed.gateway_id:
                for cidr in other.allowed or ():
                    if any(map(cidr.overlaps, changed.allowed or ())):
                        yield f"{other.gateway_id} already announces {cidr} for {other.associated_id}"

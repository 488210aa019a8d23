"""Carries out the AWS CLI command of a fix on a copy of a snapshot.

The command is read as it will be printed. Each command that a rule can propose must be in `EFFECTS` or `UNTRIED`.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

from hsmctl.base.command import AwsCommand
from hsmctl.base.shell_lines import posix_line
from hsmctl.net.rules.acl import AclRule
from hsmctl.net.rules.cidr import Cidr, PrefixMap
from hsmctl.net.rules.client_vpn import ClientVpnRoute
from hsmctl.net.rules.route import Route, RouteTable, TargetKind
from hsmctl.net.rules.security_group import Permission
from hsmctl.net.rules.served_ranges import attachment_prefixes, propagated_prefixes, stated_prefixes
from hsmctl.net.rules.snapshot import Snapshot, VpnGateway
from hsmctl.net.rules.transit_gateway import TransitRoute

UNTRIED = {
    "create-vpc-peering-connection": "it has no id yet, and no route uses it",
    "create-transit-gateway-vpc-attachment": "it has no id yet, and AWS propagates no range that another VPC has",
    "create-direct-connect-gateway-association": "it has no id yet, and AWS refuses ranges that overlap",
    "start-instances": "it does not change the network",
    "modify-network-interface-attribute": "it only lets one interface accept more",
}
"""The commands that are offered without a trial, each with the reason."""
_ROUTE_TARGETS = {
    "--vpc-peering-connection-id": TargetKind.PEERING,
    "--transit-gateway-id": TargetKind.TRANSIT_GATEWAY,
    "--gateway-id": TargetKind.VPN_GATEWAY,
}


@dataclass(frozen=True, slots=True)
class FixCall:
    """A command of a fix, split into its verb and options."""

    verb: str
    options: Mapping[str, str]
    client_range: Cidr | None
    """What a link is assumed to announce if AWS does not show its routes."""

    @classmethod
    def parse(cls, command: AwsCommand, client_range: Cidr | None) -> FixCall:
        """Split a command; several values of one option are joined with spaces."""
        _, verb, *words = shlex.split(posix_line(command.call))
        values: dict[str, list[str]] = {}
        current: list[str] = []
        needs_value = False  # an id in a snapshot file may look like an option
        for word in words:
            is_option = word.startswith("--") and not needs_value
            needs_value = is_option and word not in ("--egress", "--ingress")
            if is_option:
                current = values.setdefault(word, [])
            else:
                current.append(word)
        return cls(verb, {option: " ".join(texts) for option, texts in values.items()}, client_range)

    def __getitem__(self, option: str) -> str:
        return self.options.get(option, "")

    @property
    def cidrs(self) -> tuple[Cidr, ...]:
        """The prefixes that the command names."""
        texts = [value for option, value in self.options.items() if option.endswith("cidr-block")]
        lists = self["--ip-permissions"] + self["--add-allowed-prefixes-to-direct-connect-gateway"]
        texts += re.findall(r"(?:cidr|CidrIp|CidrIpv6)=([\da-f.:]+/\d+)", lists)
        return tuple(map(Cidr.parse, texts))

    @property
    def ports(self) -> tuple[int, int]:
        """The first and the last port of a new rule."""
        first, last, *_ = re.findall(r"=(\d+)", self["--ip-permissions"] or self["--port-range"])
        return int(first), int(last)


def _authorize(snapshot: Snapshot, call: FixCall) -> Snapshot:
    group = snapshot.groups[call["--group-id"]]
    group_ids = frozenset(re.findall(r"GroupId=([^}]+)", call["--ip-permissions"]))
    rule = Permission(ports=call.ports, cidrs=call.cidrs, group_ids=group_ids, stale_ids=(), unread_lists=())
    if call.verb.endswith("egress"):
        group = replace(group, egress=(*group.egress, rule))
    else:
        group = replace(group, ingress=(*group.ingress, rule))
    return replace(snapshot, groups={**snapshot.groups, group.id: group})


def _create_acl_entry(snapshot: Snapshot, call: FixCall) -> Snapshot:
    acl = next(acl for acl in snapshot.acls.values() if acl.id == call["--network-acl-id"])
    egress = "--egress" in call.options
    rule = AclRule(
        number=int(call["--rule-number"] or 0), egress=egress, allow=True, cidr=call.cidrs[0], ports=call.ports
    )
    rules = tuple(sorted((*acl.rules(egress=egress), rule), key=lambda rule: rule.number))
    acl = replace(acl, egress=rules) if egress else replace(acl, ingress=rules)
    return replace(snapshot, acls={name: acl if old.id == acl.id else old for name, old in snapshot.acls.items()})


def _route_table(snapshot: Snapshot, call: FixCall) -> RouteTable:
    return next(table for table in snapshot.tables.values() if table.id == call["--route-table-id"])


def _with_routes(snapshot: Snapshot, table: RouteTable, routes: list[Route]) -> Snapshot:
    by_prefix = PrefixMap((cidr, route) for route in routes for cidr in route.cidrs)
    table = replace(table, routes=tuple(routes), by_prefix=by_prefix)
    return replace(
        snapshot, tables={user: table if old.id == table.id else old for user, old in snapshot.tables.items()}
    )


def _new_route(cidrs: Iterable[Cidr], kind: TargetKind, target: str, *, propagated: bool = False) -> Route:
    return Route(
        cidrs=tuple(cidrs),
        prefix_list="",
        kind=kind,
        target=target,
        state="active",
        propagated=propagated,
        unread=False,
    )


def _change_route(snapshot: Snapshot, call: FixCall) -> Snapshot:
    table = _route_table(snapshot, call)
    destination = call["--destination-prefix-list-id"] or call.cidrs
    routes = [route for route in table.routes if route.propagated or (route.prefix_list or route.cidrs) != destination]
    routes += [_new_route(call.cidrs, kind, call[option]) for option, kind in _ROUTE_TARGETS.items() if call[option]]
    return _with_routes(snapshot, table, routes)


def _propagate_vgw(snapshot: Snapshot, call: FixCall) -> Snapshot:
    table = _route_table(snapshot, call)
    vgw_id = call["--gateway-id"]
    assumed = [cidr for cidr in (call.client_range, *stated_prefixes(snapshot, vgw_id)) if cidr]
    cidrs = propagated_prefixes(snapshot, vgw_id) or set(assumed)
    route = _new_route(cidrs, TargetKind.VPN_GATEWAY, vgw_id, propagated=True)
    return _with_routes(snapshot, replace(table, propagating=(*table.propagating, vgw_id)), [*table.routes, route])


def _next_hop(snapshot: Snapshot, call: FixCall) -> tuple[str, str, str]:
    """Return the id, type and resource of the attachment; of a peering, the side at the table's gateway."""
    attachment_id = call["--transit-gateway-attachment-id"]
    attachments = snapshot.attachments or {}
    user = next(other for other in attachments.values() if other.table_id == call["--transit-gateway-route-table-id"])
    if attachment := attachments.get((user.gateway_id, attachment_id)):
        return attachment_id, attachment.kind, attachment.resource_id
    return next(
        (other.id, "vpc", other.vpc_id) for other in snapshot.vpc_attachments or () if other.id == attachment_id
    )


def _add_transit_routes(snapshot: Snapshot, call: FixCall, cidrs: Iterable[Cidr], kind: str) -> Snapshot:
    table_id = call["--transit-gateway-route-table-id"]
    hops = (_next_hop(snapshot, call),)
    added = [TransitRoute(cidr=cidr, kind=kind, state="active", prefix_list="", attachments=hops) for cidr in cidrs]
    table = PrefixMap((route.cidr, route) for route in (*snapshot.transit_tables[table_id].values(), *added))
    return replace(snapshot, transit_tables={**snapshot.transit_tables, table_id: table})


def _create_transit_route(snapshot: Snapshot, call: FixCall) -> Snapshot:
    return _add_transit_routes(snapshot, call, call.cidrs, "static")


def _propagate_attachment(snapshot: Snapshot, call: FixCall) -> Snapshot:
    attachment_id, _, resource_id = _next_hop(snapshot, call)
    cidrs = attachment_prefixes(snapshot, attachment_id) | stated_prefixes(snapshot, resource_id)
    if resource_id in snapshot.vpcs:
        cidrs = set(snapshot.vpcs[resource_id].cidrs)
    table_id = call["--transit-gateway-route-table-id"]
    propagations = dict(snapshot.propagations or {})
    propagations[table_id] = frozenset({attachment_id, *(propagations.get(table_id) or ())})
    snapshot = replace(snapshot, propagations=propagations)
    return _add_transit_routes(snapshot, call, cidrs or filter(None, [call.client_range]), "propagated")


def _change_attachment(snapshot: Snapshot, call: FixCall) -> Snapshot:
    """Associate, accept or modify an attachment."""
    attachment_id = call["--transit-gateway-attachment-id"]
    state = "available" if call.verb.startswith("accept-") else ""
    attachments = dict(snapshot.attachments or {})
    for key, attachment in attachments.items():
        if attachment.id == attachment_id:
            table_id = attachment.table_id or call["--transit-gateway-route-table-id"]
            attachments[key] = replace(attachment, table_id=table_id, state=state or attachment.state)
    vpc_attachments = list(snapshot.vpc_attachments or ())
    for index, old in enumerate(vpc_attachments):
        if old.id == attachment_id:
            vpc_attachments[index] = replace(
                old,
                state=state or old.state,
                subnet_ids=(*old.subnet_ids, *call["--add-subnet-ids"].split()),
                carries_ipv6=call["--options"] == "Ipv6Support=enable" or old.carries_ipv6,
                appliance_mode=call["--options"] == "ApplianceModeSupport=enable" or old.appliance_mode,
            )
    return replace(snapshot, attachments=attachments, vpc_attachments=tuple(vpc_attachments))


def _accept_peering(snapshot: Snapshot, call: FixCall) -> Snapshot:
    peerings = snapshot.peerings or {}
    peering = replace(peerings[call["--vpc-peering-connection-id"]], status="active")
    return replace(snapshot, peerings={**peerings, peering.id: peering})


def _attach_vgw(snapshot: Snapshot, call: FixCall) -> Snapshot:
    """Attach a virtual private gateway; AWS refuses if another VPC has it."""
    gateways = snapshot.vpn_gateways or {}
    gateway = VpnGateway(id=call["--vpn-gateway-id"], vpc_id=call["--vpc-id"])
    if gateway.id in gateways and gateways[gateway.id].vpc_id:
        return snapshot
    return replace(snapshot, vpn_gateways={**gateways, gateway.id: gateway})


def _create_vpn_route(snapshot: Snapshot, call: FixCall) -> Snapshot:
    vpns = snapshot.vpns or {}
    vpn = vpns[call["--vpn-connection-id"]]
    route = _new_route(call.cidrs, TargetKind.VPN_GATEWAY, vpn.vgw_id, propagated=True)
    for table in snapshot.tables.values():
        if vpn.vgw_id in table.propagating:
            snapshot = _with_routes(snapshot, table, [*table.routes, route])
    return replace(snapshot, vpns={**vpns, vpn.id: replace(vpn, static_routes=vpn.static_routes + call.cidrs)})


def _create_client_vpn_route(snapshot: Snapshot, call: FixCall) -> Snapshot:
    vpn = snapshot.client_vpns[call["--client-vpn-endpoint-id"]]
    routes = (*(vpn.routes or ()), ClientVpnRoute(call.cidrs[0], call["--target-vpc-subnet-id"]))
    return replace(snapshot, client_vpns={**snapshot.client_vpns, vpn.id: replace(vpn, routes=routes)})


def _allow_prefixes(snapshot: Snapshot, call: FixCall) -> Snapshot:
    associations = {association.id: association for association in snapshot.dx_associations or ()}
    old = associations[call["--association-id"]]
    associations[old.id] = replace(old, allowed=(*(old.allowed or ()), *call.cidrs))
    vif_routes = dict(snapshot.vif_routes)
    for interface in snapshot.virtual_interfaces or ():
        if interface.gateway_id == old.gateway_id and (routes := vif_routes.get(interface.id)):
            vif_routes[interface.id] = replace(routes, advertised=routes.advertised + call.cidrs)
    return replace(snapshot, dx_associations=tuple(associations.values()), vif_routes=vif_routes)


EFFECTS: Mapping[str, Callable[[Snapshot, FixCall], Snapshot]] = {
    "authorize-security-group-ingress": _authorize,
    "authorize-security-group-egress": _authorize,
    "create-network-acl-entry": _create_acl_entry,
    "create-route": _change_route,
    "replace-route": _change_route,
    "delete-route": _change_route,
    "enable-vgw-route-propagation": _propagate_vgw,
    "create-transit-gateway-route": _create_transit_route,
    "enable-transit-gateway-route-table-propagation": _propagate_attachment,
    "associate-transit-gateway-route-table": _change_attachment,
    "accept-transit-gateway-vpc-attachment": _change_attachment,
    "modify-transit-gateway-vpc-attachment": _change_attachment,
    "accept-vpc-peering-connection": _accept_peering,
    "attach-vpn-gateway": _attach_vgw,
    "create-vpn-connection-route": _create_vpn_route,
    "create-client-vpn-route": _create_client_vpn_route,
    "update-direct-connect-gateway-association": _allow_prefixes,
}

"""Every healthy network, with what lies on the path to its first HSM, and the ways to break each such part.

The parts are listed here, and not taken from an answer, which would lack whatever the rules overlook.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address, ip_network

from support.net import inspected_networks as inspected
from support.net.connectivity import Document, row, scenario
from support.net.network_rows import ANYWHERE, acl, entry

type Break = Callable[[Document], None]
_ADDRESSES = {
    "hsm": "10.0.1.10",
    "app": "10.0.11.5",
    "c": "10.1.11.5",
    "nat": "10.1.9.9",
    "site": "192.168.50.7",
    "user": "10.200.1.7",
}


@dataclass(frozen=True)
class HealthyPath:
    make: Callable[[], Document]
    parts: str
    """Ids. `TABLE>END` is the route to that end, and `GROUP<` and `GROUP>` are the inbound and outbound rules."""

    def breaks(self) -> Iterator[tuple[str, Break]]:
        for part in self.parts.split():
            yield from ((f"{part} {how}", damage) for how, damage in _breaks_of(part).items())


def _named(name: str, parts: str) -> dict[str, HealthyPath]:
    return {name: HealthyPath(partial(scenario, name), parts)}


_HSM = "sn-h1 sg-hsm<"
_NEAR = f"{_HSM} sn-app"
_FAR = f"{_HSM} sn-c sg-c> rtb-c>hsm"
_PEERED = f"{_FAR} rtb-h>c pcx-1"
_JOINED = f"{_FAR} rtb-h>c sn-ct1 sn-ht1 att-c att-h tgw-rtb-1>hsm tgw-rtb-1>c"
_SITE = f"{_HSM} rtb-h>site"
_TRANSIT_SITE = f"{_SITE} sn-ht1 att-h att-x tgw-rtb-1>hsm tgw-rtb-1>site vpn-1"
_INSPECTED = f"{_JOINED} att-f sn-ft1 sn-f1 tgw-rtb-f>hsm tgw-rtb-f>c rtb-sn-ft1>hsm rtb-sn-f1>hsm"
_APPLIANCE = "sn-in eni-in"

HEALTHY_PATHS = {
    **_named("same-vpc", _NEAR),
    **_named("client-with-the-group-alone", f"{_NEAR} sg-hsm>"),
    **_named("acl-linux-replies", _NEAR),
    **_named("acl-denies-too-late", _NEAR),
    **_named("acl-denies-remote-desktop", _NEAR),
    **_named("closed-acl-in-one-subnet", "sg-hsm<"),
    **_named("peering", _PEERED),
    **_named("peering-group", _PEERED),
    **_named("transit", _JOINED),
    **_named("transit-group", _JOINED),
    **_named("vpn", f"{_SITE} vgw-1 vpn-1"),
    **_named("transit-vpn", _TRANSIT_SITE),
    **_named("direct-connect", f"{_SITE} vgw-1 dxvif-1 assoc-1"),
    **_named("dx-wide-prefix", f"{_SITE} vgw-1 dxvif-1 assoc-1"),
    **_named("client-vpn", f"{_HSM} sn-v1 sn-v2 sg-v> cvpn-1"),
    **_named("transit-client-vpn", f"{_HSM} rtb-h>user sn-ht1 att-h att-cvpn tgw-rtb-1>hsm tgw-rtb-1>user cvpn-1"),
    "nat": HealthyPath(inspected.behind_nat, f"{_FAR} sn-nat rtb-nat>hsm rtb-h>nat pcx-1"),
    "firewall-endpoint": HealthyPath(inspected.inspected, f"{_INSPECTED} vpce-1"),
    "attached-firewall": HealthyPath(inspected.attached_firewall, f"{_JOINED} att-fw tgw-rtb-fw>hsm tgw-rtb-fw>c"),
    "appliance-in-inspection-vpc": HealthyPath(
        partial(inspected.with_appliance, "sn-f1"), f"{_INSPECTED} eni-fw0 sg-fw< sg-fw>"
    ),
    "appliance-at-client": HealthyPath(
        inspected.appliance_at_client, f"{_JOINED} {_APPLIANCE} sg-in< sg-in> rtb-in>hsm"
    ),
    "appliance-with-two-arms": HealthyPath(
        inspected.appliance_with_two_arms, f"{_JOINED} eni-in eni-out sn-out sg-in< sg-out> rtb-out>hsm"
    ),
    "appliance-in-one-vpc": HealthyPath(inspected.appliance_in_one_vpc, f"{_NEAR} {_APPLIANCE} sg-in< sg-in>"),
    "appliance-before-site": HealthyPath(
        inspected.appliance_before_site, f"{_TRANSIT_SITE} {_APPLIANCE} sg-in< sg-in> rtb-in>site"
    ),
    "appliance-with-tunnel": HealthyPath(inspected.appliance_with_tunnel, f"{_SITE} {_APPLIANCE} sg-in>"),
    "tunnel-between-vpcs": HealthyPath(
        inspected.tunnel_between_vpcs, f"{_FAR} rtb-h>c {_APPLIANCE} sg-in< sn-out eni-out sg-out>"
    ),
    "private-nat-as-client": HealthyPath(inspected.private_nat_as_client, f"{_HSM} sn-nat rtb-nat>hsm rtb-h>nat pcx-1"),
    "balancer-as-client": HealthyPath(inspected.balancer_as_client, f"{_HSM} sn-c rtb-c>hsm rtb-h>c pcx-1"),
    "peering-beside-nat-instances": HealthyPath(inspected.peering_beside_nat_instances, _PEERED),
    "vpn-beside-nat-instance": HealthyPath(inspected.vpn_beside_nat_instance, f"{_SITE} vgw-1 vpn-1"),
    "sd-wan": HealthyPath(
        inspected.sd_wan,
        f"{_SITE} sn-ht1 sn-ct1 att-h att-c tgw-rtb-1>hsm tgw-rtb-1>site rtb-sn-ct1>site"
        f" {_APPLIANCE} sg-in> rtb-in>hsm",
    ),
    "firewall-before-vpn": HealthyPath(
        inspected.firewall_before_vpn,
        f"{_SITE} sn-ht1 att-h att-x tgw-rtb-1>hsm vpn-1 {_APPLIANCE} sg-in< sg-in> rtb-in>site",
    ),
}
_DAMAGE = {
    "pcx": ("VpcPeeringConnections", {"deleted": {"Status": {"Code": "deleted"}}}),
    "att": ("TransitGatewayAttachments", {"unassociated": {"Association": None}, "failed": {"State": "failed"}}),
    "vgw": ("VpnGateways", {"detached": {"VpcAttachments": []}}),
    "vpn": ("VpnConnections", {"deleted": {"State": "deleted"}}),
    "dxvif": ("VirtualInterfaces", {"down": {"virtualInterfaceState": "down"}}),
    "assoc": ("DxAssociations", {"disassociated": {"associationState": "disassociated"}}),
    "cvpn": ("ClientVpnEndpoints", {"unassociated": {"Status": {"Code": "pending-associate"}}}),
    "vpce": ("VpcEndpoints", {"rejected": {"State": "rejected"}}),
    "eni": ("NetworkInterfaces", {"checking": {"SourceDestCheck": True}, "detached": {"Status": "available"}}),
}
_WITH_ROUTES: dict[str, dict[str, Break]] = {
    "pcx": {"destroyed": inspected.destroy_peering},
    "vpn": {"tunnels down": inspected.lose_tunnels},
}
"""The breaks that take their routes with them."""


def _breaks_of(part: str) -> dict[str, Break]:
    kind = part.partition("-")[0]
    if kind == "sn":
        return {"denies inbound": partial(_deny, part, False), "denies outbound": partial(_deny, part, True)}
    if kind == "sg":
        rules = "IpPermissions" if part.endswith("<") else "IpPermissionsEgress"
        return {"revoked": partial(_update, "SecurityGroups", part[:-1], {rules: []})}
    if kind in ("rtb", "tgw"):
        return {"deleted": partial(_lose_route, part, False), "blackhole": partial(_lose_route, part, True)}
    section, damages = _DAMAGE[kind]
    return {how: partial(_update, section, part, fields) for how, fields in damages.items()} | _WITH_ROUTES.get(
        kind, {}
    )


def _update(section: str, identifier: str, fields: Document, document: Document) -> None:
    row(document, section, identifier).update(fields)


def _deny(subnet_id: str, is_outbound: bool, document: Document) -> None:
    """Give the subnet an ACL of its own, which allows only the other direction."""
    acls = document["snapshot"]["NetworkAcls"]
    for other in acls:
        other["Associations"] = [kept for kept in other["Associations"] if kept["SubnetId"] != subnet_id]
    vpc_id = row(document, "Subnets", subnet_id)["VpcId"]
    acls.append(acl("acl-broken", vpc_id, [subnet_id], [entry(100, "allow", ANYWHERE, out=not is_outbound)]))


def _lose_route(part: str, is_blackhole: bool, document: Document) -> None:
    table_id, _, end = part.partition(">")
    routes = document["snapshot"]["TgwRoutes"].get(table_id) or row(document, "RouteTables", table_id)["Routes"]
    networks = {ip_network(route["DestinationCidrBlock"]): route for route in routes if "DestinationCidrBlock" in route}
    matching = (network for network in networks if ip_address(_ADDRESSES[end]) in network)
    chosen = networks[max(matching, key=lambda network: network.prefixlen)]
    if is_blackhole:
        chosen["State"] = "blackhole"
    else:
        routes.remove(chosen)

"""The lab's injectable network faults, such as a missing route or a VPN tunnel that is down.

`lab_network.py` builds a healthy network document for each request and passes it to `with_faults`, so a cleared fault
needs no undo. Each fault also names the finding that `hsmctl net explain` must report for it in each topology, which is
the way the client host is connected.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import Fault
from hsmctl.lab.network.address_plan import NetworkPlan, Topology
from hsmctl.lab.network.vpc import HSM_PORTS, Document, Row
from hsmctl.net.rules.finding import FindingCode

type Edit = Callable[[Document, NetworkPlan, tuple[str, ...]], None]
"""Changes a document in place. It also gets the lab's addresses and ids, and the zones whose HSMs are affected.
`plan.id(prefix, *role)` computes the id that the healthy document gave to a resource, such as a zone's route table.
`plan.client_cidr` is the client's network, and `plan.vpc_cidr` that of the HSMs."""

_ALL_TOPOLOGIES = tuple(Topology)
_DENY_RULE_NUMBER = 50
"""The number of an inbound deny rule; an outbound one gets the next. The rule that allows everything has a higher
one."""


@dataclass(frozen=True, slots=True)
class NetFault:
    """One kind of network fault."""

    edit: Edit
    codes: Mapping[Topology, FindingCode]
    """The finding code that `net explain` must report, for each topology in which the fault is possible."""
    hits: Topology = Topology.SAME_VPC
    """The client host that it affects in a lab with all links."""


def check_possible(name: str, topology: Topology) -> None:
    """Raise Conflict unless the fault with this name is possible in the topology."""
    codes = NET_FAULTS[name].codes
    if topology not in codes:
        possible_topologies = " or ".join(codes)
        hint = f"hsmctl lab reset --yes, then hsmctl lab up --network {next(iter(codes))}"
        raise Conflict(f"{name} is not possible here", f"the network is {topology}, not {possible_topologies}", hint)


def with_faults(document: Document, plan: NetworkPlan, faults: Iterable[Fault]) -> Document:
    """Apply faults to a document in place and return it. Each affects its HSM's zone, or else all zones."""
    zones = {hsm.hsm_id: hsm.zone for hsm in plan.hsms}
    for fault in faults:
        kind = NET_FAULTS[fault.name]
        host = next(host for host in plan.hosts if host.topology is kind.hits) if plan.has_all_links else plan
        if fault.hsm is None:
            kind.edit(document, host, tuple(plan.subnets))
        elif zone := zones.get(fault.hsm):
            kind.edit(document, host, (zone,))
    return document


def _drop_routes(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    """Remove the route back to the client, and route propagation, from the HSMs' route tables."""
    for table in _hsm_tables(document, plan, zones):
        table["Routes"] = [route for route in table["Routes"] if route["DestinationCidrBlock"] != plan.client_cidr]
        if plan.topology.on_premises:
            table["PropagatingVgws"] = []


def _close_acl(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    _add_deny_rule(document, plan, zones, HSM_PORTS, egress=False)


def _close_acl_to_replies(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    """Deny the HSMs' outbound traffic to the client's ephemeral ports; network ACLs are stateless."""
    _add_deny_rule(document, plan, zones, (1024, 65535), egress=True)


def _revoke_group(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Remove the rule for the client's addresses, and the client's membership in the cluster's groups."""
    interface_ids = _affected_ids(plan, "eni")
    for group in document["SecurityGroups"]:
        if group["GroupId"] in plan.groups and not plan.has_all_links:
            group["IpPermissions"] = [rule for rule in group["IpPermissions"] if not rule["IpRanges"]]
    for interface in document["NetworkInterfaces"]:
        if interface["NetworkInterfaceId"] in interface_ids:
            interface["Groups"] = [
                membership for membership in interface["Groups"] if membership["GroupId"] not in plan.groups
            ]


def _delete_peering(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Mark each peering as deleted and its routes as black holes.

    EC2 still lists a deleted peering for some time (VPC peering guide, "Delete").
    """
    peering_ids = _affected_ids(plan, "pcx")
    for peering in document["VpcPeeringConnections"]:
        if peering["VpcPeeringConnectionId"] not in peering_ids:
            continue
        peering["Status"] = {"Code": "deleted", "Message": f"Deleted by {plan.account_id}"}
        for side in ("RequesterVpcInfo", "AccepterVpcInfo"):
            peering[side].pop("CidrBlock")
            peering[side].pop("CidrBlockSet")
    for table in document["RouteTables"]:
        for route in table["Routes"]:
            if route.get("VpcPeeringConnectionId") in peering_ids:
                route["State"] = "blackhole"


def _detach_zones(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    """Remove the subnets of these zones from the transit gateway attachment of the HSMs' VPC."""
    detached_ids = {plan.id("subnet", "tgw", plan.vpc_id, zone) for zone in zones}
    for attachment in document["TransitGatewayVpcAttachments"]:
        if attachment["VpcId"] == plan.vpc_id:
            attachment["SubnetIds"] = [
                subnet_id for subnet_id in attachment["SubnetIds"] if subnet_id not in detached_ids
            ]


def _stop_propagation(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Remove the propagated route to the HSMs' VPC from the transit gateway's route table."""
    attachment_id = plan.id("tgw-attach", "hsm")
    for table_id, routes in document["TgwRoutes"].items():
        document["TgwRoutes"][table_id] = [route for route in routes if route["DestinationCidrBlock"] != plan.vpc_cidr]
        document["TgwPropagations"][table_id].remove(attachment_id)


def _take_one_tunnel_down(document: Document, _: NetworkPlan, __: tuple[str, ...]) -> None:
    _mark_tunnels_down(document, "IPSEC IS DOWN", count=1)


def _take_tunnels_down(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    _mark_tunnels_down(document, "IPSEC IS DOWN")
    _withdraw_bgp_routes(document, plan)


def _take_bgp_down(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Leave the link up, but stop the exchange of routes over it."""
    if plan.topology is Topology.VPN:
        _mark_tunnels_down(document, "IPSEC IS UP")
    for interface in document["VirtualInterfaces"]:
        for peer in interface["bgpPeers"]:
            peer["bgpStatus"] = "down"
        document["VifRoutes"] = {}
    _withdraw_bgp_routes(document, plan)


def _narrow_prefixes(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Allow only the first subnet's prefix on Direct Connect, so that the VPC is no longer advertised.

    Each virtual interface keeps only the routes that it has `accepted` from on premises.
    """
    for association in document["DxAssociations"]:
        association["allowedPrefixesToDirectConnectGateway"] = [{"cidr": plan.in_lab_network("1.0/24")}]
    for interface_id, routes in document["VifRoutes"].items():
        document["VifRoutes"][interface_id] = [route for route in routes if route["routeDirection"] == "accepted"]


NET_FAULTS: Mapping[str, NetFault] = {
    "net-route": NetFault(
        _drop_routes,
        {
            Topology.PEERING: FindingCode.RT_NO_ROUTE,
            Topology.TGW: FindingCode.RT_NO_ROUTE,
            Topology.VPN: FindingCode.VGW_PROPAGATION_OFF,
            Topology.DX: FindingCode.VGW_PROPAGATION_OFF,
        },
        hits=Topology.PEERING,
    ),
    "net-acl": NetFault(_close_acl, dict.fromkeys(_ALL_TOPOLOGIES, FindingCode.NACL_FWD_INGRESS_DENY)),
    "net-acl-replies": NetFault(
        _close_acl_to_replies, dict.fromkeys(_ALL_TOPOLOGIES, FindingCode.NACL_RET_EGRESS_DENY)
    ),
    "net-group": NetFault(_revoke_group, dict.fromkeys(_ALL_TOPOLOGIES, FindingCode.SG_INGRESS_NO_MATCH)),
    "net-peering-deleted": NetFault(
        _delete_peering, {Topology.PEERING: FindingCode.PCX_NOT_ACTIVE}, hits=Topology.PEERING
    ),
    "net-zone-detached": NetFault(_detach_zones, {Topology.TGW: FindingCode.TGW_AZ_NOT_ATTACHED}, hits=Topology.VPN),
    "net-propagation": NetFault(
        _stop_propagation, {Topology.TGW: FindingCode.TGW_PROPAGATION_MISSING}, hits=Topology.VPN
    ),
    "net-tunnel": NetFault(_take_one_tunnel_down, {Topology.VPN: FindingCode.VPN_ONE_TUNNEL_DOWN}, hits=Topology.VPN),
    "net-tunnels": NetFault(_take_tunnels_down, {Topology.VPN: FindingCode.VPN_TUNNELS_ALL_DOWN}, hits=Topology.VPN),
    "net-bgp": NetFault(
        _take_bgp_down, {Topology.VPN: FindingCode.VPN_BGP_DOWN, Topology.DX: FindingCode.DX_BGP_DOWN}, hits=Topology.DX
    ),
    "net-prefixes": NetFault(_narrow_prefixes, {Topology.DX: FindingCode.DX_ALLOWED_PREFIX_MISMATCH}, hits=Topology.DX),
}
"""The faults by their names in `fault.KINDS`."""


def _affected_ids(plan: NetworkPlan, kind: str) -> set[str]:
    """Return the ids of this kind of every client host; in a lab with all links, only of the fault's own."""
    hosts = (plan,) if plan.has_all_links else plan.hosts
    return {host.client_id(kind) for host in hosts}


def _hsm_tables(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> Iterator[Row]:
    """Return the route tables of the HSMs in these zones."""
    table_ids = {plan.id("rtb", plan.vpc_id, zone) for zone in zones}
    return (table for table in document["RouteTables"] if table["RouteTableId"] in table_ids)


def _add_deny_rule(
    document: Document, plan: NetworkPlan, zones: tuple[str, ...], ports: tuple[int, int], *, egress: bool
) -> None:
    """Add a first network ACL rule that denies these TCP ports between the client and the HSMs in these zones."""
    acl_ids = {plan.id("acl", plan.vpc_id, zone) for zone in zones}
    entry = {
        "RuleNumber": _DENY_RULE_NUMBER + egress,
        "Egress": egress,
        "RuleAction": "deny",
        "Protocol": "6",
        "CidrBlock": plan.source_cidr,
        "PortRange": {"From": ports[0], "To": ports[1]},
    }
    for acl in document["NetworkAcls"]:
        if acl["NetworkAclId"] in acl_ids:
            acl["Entries"].insert(0, entry)


def _mark_tunnels_down(document: Document, message: str, count: int | None = None) -> None:
    """Set the first `count` tunnels of every VPN, or all, to DOWN with this status message."""
    for vpn in document["VpnConnections"]:
        for tunnel in vpn["VgwTelemetry"][:count]:
            tunnel |= {"Status": "DOWN", "StatusMessage": message, "AcceptedRouteCount": 0}


def _withdraw_bgp_routes(document: Document, plan: NetworkPlan) -> None:
    """Remove the client's routes that were learned over BGP; a VPC's route to a transit gateway is static."""
    for routes in (*(table["Routes"] for table in document["RouteTables"]), *document["TgwRoutes"].values()):
        routes[:] = [
            route
            for route in routes
            if route["DestinationCidrBlock"] != plan.client_cidr or "TransitGatewayId" in route
        ]

"""Network faults: each changes the document of a healthy network, and names the finding code that it must cause.

The changes are made to a new document each time, so a cleared fault needs no undo.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import Fault
from hsmctl.lab.network.address_plan import NetworkPlan, Topology
from hsmctl.lab.network.vpc import HSM_PORTS, Document, Row
from hsmctl.net.rules.finding import FindingCode

Edit = Callable[[Document, NetworkPlan, tuple[str, ...]], None]
"""Changes a document for the HSMs in these zones."""

_ALL = tuple(Topology)
_DENY_FIRST = 50
"""A rule number before that of the rule that allows everything."""


@dataclass(frozen=True, slots=True)
class NetFault:
    """One kind of network fault."""

    edit: Edit
    codes: Mapping[Topology, FindingCode]
    """The finding code that `net explain` must report, for each topology in which the fault is possible."""


def check_possible(name: str, topology: Topology) -> None:
    """Check that a fault is possible in a topology."""
    codes = NET_FAULTS[name].codes
    if topology not in codes:
        others = " or ".join(codes)
        hint = f"hsmctl lab reset --yes, then hsmctl lab up --network {next(iter(codes))}"
        raise Conflict(f"{name} is not possible here", f"the network is {topology}, not {others}", hint)


def with_faults(document: Document, plan: NetworkPlan, faults: Iterable[Fault]) -> Document:
    """Apply faults to a document, each in the zone of its HSM or in all zones; changes the document itself."""
    zones = {hsm.hsm_id: hsm.zone for hsm in plan.hsms}
    for fault in faults:
        if fault.hsm is None:
            NET_FAULTS[fault.name].edit(document, plan, tuple(plan.subnets))
        elif zone := zones.get(fault.hsm):
            NET_FAULTS[fault.name].edit(document, plan, (zone,))
    return document


def _drop_routes(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    for table in _hsm_tables(document, plan, zones):
        table["Routes"] = [each for each in table["Routes"] if each["DestinationCidrBlock"] != plan.client_cidr]
        table["PropagatingVgws"] = []


def _close_acl(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    _deny(document, plan, zones, HSM_PORTS, egress=False)


def _close_acl_to_replies(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    _deny(document, plan, zones, (1024, 65535), egress=True)


def _revoke_group(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Remove the rule for the client's addresses, and the client's membership in the cluster's groups."""
    for group in document["SecurityGroups"]:
        if group["GroupId"] in plan.groups:
            group["IpPermissions"] = [rule for rule in group["IpPermissions"] if not rule["IpRanges"]]
    for interface in document["NetworkInterfaces"]:
        if "Attachment" in interface:
            interface["Groups"] = [each for each in interface["Groups"] if each["GroupId"] not in plan.groups]


def _delete_peering(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """EC2 shows a deleted peering for some time; its routes become black holes (VPC peering guide, "Delete")."""
    for peering in document["VpcPeeringConnections"]:
        peering["Status"] = {"Code": "deleted", "Message": f"Deleted by {plan.account_id}"}
        for side in ("RequesterVpcInfo", "AccepterVpcInfo"):
            peering[side].pop("CidrBlock")
            peering[side].pop("CidrBlockSet")
    for table in document["RouteTables"]:
        for each in table["Routes"]:
            if "VpcPeeringConnectionId" in each:
                each["State"] = "blackhole"


def _detach_zones(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> None:
    gone = {plan.id("subnet", "tgw", plan.vpc_id, zone) for zone in zones}
    for attachment in document["TransitGatewayVpcAttachments"]:
        if attachment["VpcId"] == plan.vpc_id:
            attachment["SubnetIds"] = [name for name in attachment["SubnetIds"] if name not in gone]


def _stop_propagation(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """Remove the propagated route to the HSMs' VPC from the transit gateway's route table."""
    attachment_id = plan.id("tgw-attach", "hsm")
    for name, routes in document["TgwRoutes"].items():
        document["TgwRoutes"][name] = [each for each in routes if each["DestinationCidrBlock"] != plan.vpc_cidr]
        document["TgwPropagations"][name].remove(attachment_id)


def _one_tunnel_down(document: Document, _: NetworkPlan, __: tuple[str, ...]) -> None:
    _set_tunnels(document, "IPSEC IS DOWN", count=1)


def _tunnels_down(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    _set_tunnels(document, "IPSEC IS DOWN")
    _withdraw(document, plan)


def _bgp_down(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    """The link is up, but no routes are exchanged over it."""
    _set_tunnels(document, "IPSEC IS UP")
    for interface in document["VirtualInterfaces"]:
        for peer in interface["bgpPeers"]:
            peer["bgpStatus"] = "down"
        document["VifRoutes"] = {}
    _withdraw(document, plan)


def _narrow_prefixes(document: Document, plan: NetworkPlan, _: tuple[str, ...]) -> None:
    for association in document["DxAssociations"]:
        association["allowedPrefixesToDirectConnectGateway"] = [{"cidr": plan.within("1.0/24")}]
    for name, routes in document["VifRoutes"].items():
        document["VifRoutes"][name] = [each for each in routes if each["routeDirection"] == "accepted"]


NET_FAULTS: Mapping[str, NetFault] = {
    "net-route": NetFault(
        _drop_routes,
        {
            Topology.PEERING: FindingCode.RT_NO_ROUTE,
            Topology.TGW: FindingCode.RT_NO_ROUTE,
            Topology.VPN: FindingCode.VGW_PROPAGATION_OFF,
            Topology.DX: FindingCode.VGW_PROPAGATION_OFF,
        },
    ),
    "net-acl": NetFault(_close_acl, dict.fromkeys(_ALL, FindingCode.NACL_FWD_INGRESS_DENY)),
    "net-acl-replies": NetFault(_close_acl_to_replies, dict.fromkeys(_ALL, FindingCode.NACL_RET_EGRESS_DENY)),
    "net-group": NetFault(_revoke_group, dict.fromkeys(_ALL, FindingCode.SG_INGRESS_NO_MATCH)),
    "net-peering-deleted": NetFault(_delete_peering, {Topology.PEERING: FindingCode.PCX_NOT_ACTIVE}),
    "net-zone-detached": NetFault(_detach_zones, {Topology.TGW: FindingCode.TGW_AZ_NOT_ATTACHED}),
    "net-propagation": NetFault(_stop_propagation, {Topology.TGW: FindingCode.TGW_PROPAGATION_MISSING}),
    "net-tunnel": NetFault(_one_tunnel_down, {Topology.VPN: FindingCode.VPN_ONE_TUNNEL_DOWN}),
    "net-tunnels": NetFault(_tunnels_down, {Topology.VPN: FindingCode.VPN_TUNNELS_ALL_DOWN}),
    "net-bgp": NetFault(_bgp_down, {Topology.VPN: FindingCode.VPN_BGP_DOWN, Topology.DX: FindingCode.DX_BGP_DOWN}),
    "net-prefixes": NetFault(_narrow_prefixes, {Topology.DX: FindingCode.DX_ALLOWED_PREFIX_MISMATCH}),
}
"""The faults by their names in `fault.KINDS`."""


def _hsm_tables(document: Document, plan: NetworkPlan, zones: tuple[str, ...]) -> Iterator[Row]:
    """The route tables of the HSMs in these zones."""
    wanted = {plan.id("rtb", plan.vpc_id, zone) for zone in zones}
    return (table for table in document["RouteTables"] if table["RouteTableId"] in wanted)


def _deny(
    document: Document, plan: NetworkPlan, zones: tuple[str, ...], ports: tuple[int, int], *, egress: bool
) -> None:
    """Add a first rule that denies TCP between the client and the HSMs in these zones."""
    wanted = {plan.id("acl", plan.vpc_id, zone) for zone in zones}
    entry = {
        "RuleNumber": _DENY_FIRST + egress,
        "Egress": egress,
        "RuleAction": "deny",
        "Protocol": "6",
        "CidrBlock": plan.client_cidr,
        "PortRange": {"From": ports[0], "To": ports[1]},
    }
    for acl in document["NetworkAcls"]:
        if acl["NetworkAclId"] in wanted:
            acl["Entries"].insert(0, entry)


def _set_tunnels(document: Document, message: str, count: int | None = None) -> None:
    """Set the first `count` tunnels of every VPN, or all, to DOWN with this status message."""
    for vpn in document["VpnConnections"]:
        for tunnel in vpn["VgwTelemetry"][:count]:
            tunnel |= {"Status": "DOWN", "StatusMessage": message, "AcceptedRouteCount": 0}


def _withdraw(document: Document, plan: NetworkPlan) -> None:
    """Remove the routes that were learned over BGP."""
    for table in document["RouteTables"]:
        table["Routes"] = [each for each in table["Routes"] if each["DestinationCidrBlock"] != plan.client_cidr]

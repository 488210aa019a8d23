"""The cases: each network of `network_cases` as it is, and with one change."""

from support.net.network_cases import (
    CASES,
    SITE,
    attach,
    by_group,
    case,
    closed,
    connect,
    filtered,
    inspected,
    joined,
    near,
    peered,
    select,
    site,
    telling,
    tunnelled,
    tunnelled_transit,
)
from support.net.network_rows import Row, attachment, entry, interface, route, subnet, table, transit_route, vpc_peering
from support.net.network_rows import vpn as vpn_row
from support.net.other_networks import add_client_vpn

__all__ = ["CASES"]

REPLIES = entry(90, "allow", "10.0.0.0/16", (32_768, 61_000))
"""Lets in the ports from which Linux opens connections, and some of those of Windows."""


@case("REACHABLE")
def same_vpc() -> Row:
    return near()


@case("BLOCKED", "SG_INGRESS_NO_MATCH", absent="SG_EGRESS_NO_MATCH")
def client_without_the_group() -> Row:
    found = near()
    found["snapshot"]["NetworkInterfaces"][3]["Groups"].pop()
    return found


@case("REACHABLE")
def client_with_the_group_alone() -> Row:
    found = near()
    del found["snapshot"]["NetworkInterfaces"][3]["Groups"][0]
    return found


@case("BLOCKED", "NACL_RET_INGRESS_DENY", absent="NACL_FWD_EGRESS_DENY")
def acl_without_replies() -> Row:
    return filtered()


@case("REACHABLE")
def acl_linux_replies() -> Row:
    return filtered(REPLIES) | {"platform": "linux"}


@case("DEGRADED", "NACL_EPHEMERAL_PARTIAL")
def acl_windows_replies() -> Row:
    return filtered(REPLIES) | {"platform": "windows"}


def _with_entry(number: int) -> Row:
    found = near()
    found["snapshot"]["NetworkAcls"][0]["Entries"].append(entry(number, "deny", "10.0.11.0/24", (2200, 2300)))
    return found


@case("BLOCKED", "NACL_FWD_INGRESS_DENY")
def acl_denies_first() -> Row:
    return _with_entry(50)


@case("REACHABLE")
def acl_denies_too_late() -> Row:
    return _with_entry(150)


@case("REACHABLE")
def closed_acl_in_one_subnet() -> Row:
    return closed()


@case("BLOCKED", "NACL_FWD_EGRESS_DENY")
def closed_acl_between_subnets() -> Row:
    return select(closed(), 2)


@case("BLOCKED", "SG_INGRESS_NO_MATCH")
def group_without_the_port() -> Row:
    found = near() | {"port": 2225}
    rule = found["snapshot"]["SecurityGroups"][0]["IpPermissions"][0]
    found["snapshot"]["SecurityGroups"][0]["IpPermissions"][0] = rule | {"ToPort": 2223}
    return found


@case("BLOCKED", "RT_MIDDLEBOX", "SG_REF_NOT_PRESERVED")
def appliance_on_the_way() -> Row:
    return inspected(check=False)


@case("BLOCKED", "ENI_SRC_DST_CHECK")
def appliance_that_checks_addresses() -> Row:
    return inspected(check=True)


@case("BLOCKED", "HSM_NOT_ACTIVE")
def hsm_being_created() -> Row:
    found, new = near(), {"HsmId": "hsm-9", "State": "CREATE_IN_PROGRESS"}
    return found | {"hsm": new, "hsms": [*found["hsms"], new]}


@case("BLOCKED", "HSM_ENI_MISSING")
def hsm_without_its_interface() -> Row:
    found = near()
    found["hsms"][0]["EniId"] = "eni-gone"
    return found


@case("REACHABLE")
def peering() -> Row:
    return peered()


@case("REACHABLE")
def peering_group() -> Row:
    return by_group(peered())


@case("BLOCKED", "SG_REF_NOT_PRESERVED")
def peering_regions() -> Row:
    found = by_group(peered())
    found["snapshot"]["Vpcs"][1]["_region"] = "eu-west-1"
    found["snapshot"]["VpcPeeringConnections"][0]["RequesterVpcInfo"]["Region"] = "eu-west-1"
    return found


@case("BLOCKED", "PCX_NOT_ACTIVE", "RT_BLACKHOLE")
def peering_not_accepted() -> Row:
    found = peered()
    found["snapshot"]["VpcPeeringConnections"][0]["Status"]["Code"] = "pending-acceptance"
    for each in found["snapshot"]["RouteTables"]:
        each["Routes"][2]["State"] = "blackhole"
    return found


@case("BLOCKED", "RT_NO_ROUTE")
def peering_without_a_route() -> Row:
    found = peered()
    del found["snapshot"]["RouteTables"][1]["Routes"][2]
    return found


@case("BLOCKED", "RT_NO_ROUTE", per_hsm="REACHABLE REACHABLE BLOCKED")
def peering_one_subnet() -> Row:
    found = peered()
    seen = found["snapshot"]
    del seen["RouteTables"][0]["Associations"][3]
    seen["RouteTables"].append(table("rtb-h3", seen["Vpcs"][0], ["sn-h3"], main=False))
    return select(found, 3)


@case("BLOCKED", "RT_NO_ROUTE")
def peering_second_range() -> Row:
    found = peered()
    seen, cidr = found["snapshot"], "10.9.0.0/16"
    seen["Vpcs"][0]["CidrBlockAssociationSet"].append({"CidrBlock": cidr, "CidrBlockState": {"State": "associated"}})
    seen["Subnets"].append(subnet("sn-h9", "vpc-h", "10.9.1.0/24"))
    seen["RouteTables"][0]["Associations"].append({"SubnetId": "sn-h9"})
    seen["RouteTables"][0]["Routes"].append(route(cidr, "local"))
    seen["NetworkAcls"][0]["Associations"].append({"SubnetId": "sn-h9"})
    seen["NetworkInterfaces"].append(interface("eni-h9", "sn-h9", "10.9.1.10", "sg-hsm"))
    seen["VpcPeeringConnections"][0]["AccepterVpcInfo"]["CidrBlockSet"].append({"CidrBlock": cidr})
    new = {"HsmId": "hsm-9", "EniId": "eni-h9", "EniIp": "10.9.1.10", "State": "ACTIVE"}
    return found | {"hsm": new, "hsms": [*found["hsms"], new]}


@case("BLOCKED", "PCX_NO_TRANSIT")
def peering_through_a_hub() -> Row:
    found, hub = peered(), ("vpc-hub", "10.5.0.0/16")
    found["snapshot"]["RouteTables"][0]["Routes"][2] = route("10.1.0.0/16", "pcx-2")
    found["snapshot"]["VpcPeeringConnections"] = [
        vpc_peering("pcx-1", ("vpc-c", "10.1.0.0/16"), hub),
        vpc_peering("pcx-2", hub, ("vpc-h", "10.0.0.0/16")),
    ]
    return found


@case("BLOCKED", "PCX_NO_TRANSIT")
def peering_beside_an_old_one() -> Row:
    found = peered()
    found["snapshot"]["RouteTables"][0]["Routes"].append(route("10.1.11.0/24", "pcx-old"))
    old = vpc_peering("pcx-old", ("vpc-h", "10.0.0.0/16"), ("vpc-old", "10.77.0.0/16"))
    found["snapshot"]["VpcPeeringConnections"].append(old)
    return found


@case("REACHABLE")
def transit() -> Row:
    return joined()


@case("BLOCKED", "TGW_AZ_NOT_ATTACHED", per_hsm="REACHABLE REACHABLE BLOCKED")
def transit_zone() -> Row:
    found = joined()
    found["snapshot"]["TransitGatewayVpcAttachments"][0]["SubnetIds"].pop()
    return select(found, 3)


@case("BLOCKED", "TGW_PROPAGATION_MISSING")
def transit_propagation() -> Row:
    found = joined()
    del found["snapshot"]["TgwRoutes"]["tgw-rtb-1"][0]
    del found["snapshot"]["TgwPropagations"]["tgw-rtb-1"][0]
    return found


@case("BLOCKED", "TGW_BLACKHOLE", per_hsm="BLOCKED REACHABLE REACHABLE")
def transit_black_hole() -> Row:
    found = joined()
    found["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append(transit_route("10.0.1.0/24", None))
    return found


@case("BLOCKED", "TGW_NO_ASSOCIATION")
def transit_association() -> Row:
    found = joined()
    found["snapshot"]["TransitGatewayAttachments"][1]["Association"] = None
    return found


@case("BLOCKED", "SG_REF_NOT_PRESERVED")
def transit_group_disabled() -> Row:
    return by_group(joined())


@case("REACHABLE")
def transit_group() -> Row:
    found = by_group(joined())
    found["snapshot"]["TransitGateways"][0]["Options"]["SecurityGroupReferencingSupport"] = "enable"
    return found


@case("BLOCKED", "NACL_FWD_EGRESS_DENY")
def transit_acl() -> Row:
    found = joined()
    closing = entry(10, "deny", "10.0.0.0/16", (2223, 2225), out=True)
    found["snapshot"]["NetworkAcls"][1]["Entries"].append(closing)
    return found


@case("UNKNOWN", "PERMISSION_GAP")
def transit_hidden() -> Row:
    found = joined()
    found["snapshot"]["TgwRoutes"]["tgw-rtb-1"] = None
    return found


@case("REACHABLE")
def vpn() -> Row:
    return tunnelled()


@case("DEGRADED", "VPN_ONE_TUNNEL_DOWN")
def vpn_with_one_tunnel() -> Row:
    return telling(tunnelled(), "IPSEC IS DOWN", 1)


@case("BLOCKED", "RT_NO_ROUTE", "VPN_TUNNELS_ALL_DOWN")
def vpn_without_tunnels() -> Row:
    return telling(tunnelled(), "IPSEC IS DOWN", 0, 1)


@case("BLOCKED", "VPN_BGP_DOWN", absent="VPN_TUNNELS_ALL_DOWN")
def vpn_without_bgp() -> Row:
    return telling(tunnelled(), "IPSEC IS UP", 0, 1)


@case("BLOCKED", "RT_NO_ROUTE", "VGW_PROPAGATION_OFF")
def vpn_without_propagation() -> Row:
    found = tunnelled()
    del found["snapshot"]["RouteTables"][0]["Routes"][-1]
    found["snapshot"]["RouteTables"][0]["PropagatingVgws"] = []
    return found


@case("BLOCKED", "VPN_STATIC_ROUTE_MISSING")
def vpn_without_a_static_route() -> Row:
    found = tunnelled()
    connection = found["snapshot"]["VpnConnections"][0]
    connection["Options"]["StaticRoutesOnly"] = True
    connection["Routes"] = [{"DestinationCidrBlock": "192.168.99.0/24", "State": "available"}]
    return found


@case("BLOCKED", "ONPREM_CIDR_OVERLAPS_VPC")
def vpn_to_an_address_of_the_vpc() -> Row:
    found = tunnelled()
    found["client"]["addr"] = "10.0.200.9"
    return found


@case("BLOCKED", "PCX_EDGE_TO_EDGE")
def vpn_behind_a_peering() -> Row:
    found, hub = site("pcx-1"), ("vpc-hub", "10.5.0.0/16")
    found["snapshot"]["VpcPeeringConnections"] = [vpc_peering("pcx-1", ("vpc-h", "10.0.0.0/16"), hub)]
    return found


@case("REACHABLE")
def transit_vpn() -> Row:
    return tunnelled_transit()


@case("BLOCKED", "TGW_PROPAGATION_MISSING")
def transit_vpn_propagation() -> Row:
    found = tunnelled_transit()
    attached = found["snapshot"]["TransitGatewayAttachments"][1]
    attached["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-x"
    found["snapshot"]["TgwRoutes"]["tgw-rtb-x"] = []
    return found


@case("REACHABLE")
def direct_connect() -> Row:
    return connect(site("vgw-1"), "private", "vgw-1", "10.0.0.0/16")


@case("BLOCKED", "DX_ALLOWED_PREFIX_MISMATCH")
def dx_narrow_prefix() -> Row:
    return connect(site("vgw-1"), "private", "vgw-1", "10.0.1.0/24")


@case("REACHABLE")
def dx_wide_prefix() -> Row:
    return connect(site("vgw-1"), "private", "vgw-1", "10.0.0.0/8")


@case("BLOCKED", "DX_BGP_DOWN")
def dx_without_bgp() -> Row:
    found = direct_connect()
    found["snapshot"]["VirtualInterfaces"][0]["bgpPeers"][0]["bgpStatus"] = "down"
    return found


@case("BLOCKED", "DX_ALLOWED_PREFIX_MISMATCH", per_hsm="REACHABLE REACHABLE BLOCKED")
def transit_dx() -> Row:
    found = attach(site("tgw-1"), attachment("att-x", "direct-connect-gateway", "dxgw-1"), SITE)
    return select(connect(found, "transit", "tgw-1", "10.0.0.0/23", "10.0.2.0/24"), 3)


@case("BLOCKED", "DX_BGP_DOWN", "TGW_NO_ROUTE")
def transit_dx_down() -> Row:
    document = attach(site("tgw-1"), attachment("att-x", "direct-connect-gateway", "dxgw-1"), SITE)
    snapshot = connect(document, "transit", "tgw-1", "10.0.0.0/16")["snapshot"]
    snapshot["VirtualInterfaces"][0]["bgpPeers"][0]["bgpStatus"] = "down"
    snapshot["TgwRoutes"]["tgw-rtb-1"].pop()
    return document


@case("UNKNOWN", "TGW_ATTACHMENT_TYPE_OPAQUE")
def transit_connect() -> Row:
    return attach(site("tgw-1"), attachment("att-x", "connect", "att-transport"), SITE)


@case("BLOCKED", "TGW_ROUTE_WRONG_ATTACHMENT")
def transit_summary_to_a_site() -> Row:
    document = joined()
    snapshot = document["snapshot"]
    to_site = attachment("att-x", "vpn", "vpn-1")
    snapshot["TransitGatewayAttachments"].append(to_site)
    snapshot["VpnConnections"] = [vpn_row("TransitGatewayId", "tgw-1")]
    snapshot["TgwRoutes"]["tgw-rtb-1"][1] = transit_route("10.0.0.0/8", to_site)
    snapshot["TgwPropagations"]["tgw-rtb-1"][1] = "att-x"
    return document


@case("BLOCKED", "VGW_NOT_A_TRANSIT")
def peering_summary_to_a_site() -> Row:
    document = peered()
    document["snapshot"] |= {name: tunnelled()["snapshot"][name] for name in ("VpnGateways", "VpnConnections")}
    document["snapshot"]["RouteTables"][0]["Routes"][-1] = route("10.0.0.0/8", "vgw-1", propagated=True)
    return document


@case("REACHABLE", absent="NACL_EPHEMERAL_PARTIAL")
def acl_denies_remote_desktop() -> Row:
    return filtered(entry(10, "deny", "0.0.0.0/0", (3389, 3389)), entry(20, "allow", "0.0.0.0/0"))


_LAPTOP = {"client": {"kind": "ip", "addr": "10.200.1.7", "family": 4}}


@case("REACHABLE", "NAT_REWRITES_SOURCE")
def client_vpn() -> Row:
    return add_client_vpn(near()) | _LAPTOP


@case("DEGRADED", "CVPN_NO_ROUTE")
def client_vpn_route_for_one_subnet() -> Row:
    document = add_client_vpn(peered(), vpc_id="vpc-c") | _LAPTOP
    document["snapshot"]["ClientVpnRoutes"]["cvpn-1"].pop()
    return document


@case("REACHABLE", absent="NAT_REWRITES_SOURCE")
def transit_client_vpn() -> Row:
    return add_client_vpn(tunnelled_transit(), at_gateway=True) | _LAPTOP

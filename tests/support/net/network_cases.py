"""Networks between a client and three HSMs, each with the verdict that it must get.

A case changes one of seven working networks in one respect. Its name says which.
"""

from collections.abc import Callable

from support.net.network_rows import (
    Row,
    acl,
    allowed,
    attachment,
    denied,
    entry,
    group,
    interface,
    route,
    subnet,
    table,
    transit_route,
    virtual_interface,
    vpc,
    vpc_attachment,
    vpc_peering,
    vpn,
)

PORTS = (2223, 2225)
SITE = "192.168.0.0/16"
"""The range on premises."""
_INSIDE, _THERE = "10.0.0.0/16", "10.1.0.0/16"
"""The ranges of the HSMs' VPC and of the client's."""
_ZONES = ("use1-az1", "use1-az2", "use1-az3x")
_LISTS = (
    *("VpcPeeringConnections", "TransitGateways", "TransitGatewayAttachments", "TransitGatewayVpcAttachments"),
    *("VpnGateways", "VpnConnections", "VirtualInterfaces", "DxGateways", "DxAssociations"),
)
_MAPS = ("PrefixLists", "TgwRoutes", "TgwPropagations", "VifRoutes", "PeerAssoc")

type Make = Callable[[], Row]
CASES: dict[str, Make] = {}


def case(
    verdict: str, *codes: str, absent: str = "", per_hsm: str = ""
) -> Callable[[Callable[[], Row]], Callable[[], Row]]:
    """Add a case: its verdict, codes that are found, one that is not, and the verdict for each HSM if they differ."""

    def add(make: Make) -> Make:
        expected = {"verdict": verdict, "codes": codes, "absent": absent.split(), "per_hsm": per_hsm.split()}
        CASES[make.__name__.replace("_", "-")] = lambda: make() | {"expect": expected}
        return make

    return add


def hsm(number: int) -> Row:
    name = {"HsmId": f"hsm-{number}", "EniId": f"eni-h{number}", "State": "ACTIVE"}
    return name | {"EniIp": f"10.0.{number}.10", "EniIpV6": f"2600:aa:0:{number}::10"}


def near() -> Row:
    """The client is in the HSMs' VPC and has the cluster's security group."""
    inside, subnets = vpc("vpc-h", _INSIDE, "2600:aa::/56"), ("sn-h1", "sn-h2", "sn-h3", "sn-app")
    own, hsms = allowed(groups=["sg-hsm"], ports=PORTS), [hsm(number) for number in (1, 2, 3)]
    seen = {
        "Vpcs": [inside],
        "Subnets": [subnet(f"sn-h{n}", "vpc-h", f"10.0.{n}.0/24", zone) for n, zone in enumerate(_ZONES, 1)],
        "RouteTables": [table("rtb-h", inside, subnets)],
        "NetworkAcls": [acl("acl-h", "vpc-h", subnets)],
        "SecurityGroups": [group("sg-hsm", own, out=own), group("sg-app")],
        "NetworkInterfaces": [
            interface(each["EniId"], f"sn-h{n}", each["EniIp"], "sg-hsm", address6=each["EniIpV6"])
            for n, each in enumerate(hsms, 1)
        ],
        **{name: [] for name in _LISTS},
        **{name: {} for name in _MAPS},
    }
    seen["Subnets"].append(subnet("sn-app", "vpc-h", "10.0.11.0/24"))
    seen["NetworkInterfaces"].append(interface("eni-app", "sn-app", "10.0.11.5", "sg-app", "sg-hsm"))
    client = {"kind": "eni", "id": "eni-app", "family": 4}
    return {"client": client, "hsm": hsms[0], "hsms": hsms, "port": 2223, "platform": None, "snapshot": seen}


def far(target: str, back: str = _INSIDE) -> Row:
    """The client is in another VPC; both route to each other through this target."""
    found = near()
    seen, there = found["snapshot"], vpc("vpc-c", _THERE, "2600:bb::/56")
    seen["Vpcs"].append(there)
    seen["Subnets"].append(subnet("sn-c", "vpc-c", "10.1.11.0/24"))
    seen["RouteTables"][0]["Routes"].append(route(_THERE, target))
    seen["RouteTables"].append(table("rtb-c", there, ["sn-c"], route(back, target)))
    seen["NetworkAcls"].append(acl("acl-c", "vpc-c", ["sn-c"]))
    seen["SecurityGroups"][0]["IpPermissions"].append(allowed(cidrs=[_THERE], ports=PORTS))
    seen["SecurityGroups"].append(group("sg-c"))
    seen["NetworkInterfaces"].append(interface("eni-c", "sn-c", "10.1.11.5", "sg-c", address6="2600:bb::5"))
    found["client"]["id"] = "eni-c"
    return found


def peered() -> Row:
    """The client's VPC is peered with that of the HSMs."""
    found = far("pcx-1")
    made = vpc_peering("pcx-1", ("vpc-c", _THERE), ("vpc-h", _INSIDE))
    made["RequesterVpcInfo"]["Ipv6CidrBlockSet"] = [{"Ipv6CidrBlock": "2600:bb::/56"}]
    made["AccepterVpcInfo"]["Ipv6CidrBlockSet"] = [{"Ipv6CidrBlock": "2600:aa::/56"}]
    found["snapshot"]["VpcPeeringConnections"] = [made]
    return found


def attach(found: Row, other: Row, cidr: str) -> Row:
    """Add a transit gateway that joins the HSMs' VPC with another attachment."""
    seen, subnets = found["snapshot"], ["sn-ht1", "sn-ht2", "sn-ht3"]
    seen["Subnets"] += [subnet(f"sn-ht{n}", "vpc-h", f"10.0.10{n}.0/28", zone) for n, zone in enumerate(_ZONES, 1)]
    places = [{"SubnetId": name, "AssociationState": {"State": "associated"}} for name in subnets]
    seen["RouteTables"][0]["Associations"] += places
    seen["NetworkAcls"].insert(1, acl("acl-ht", "vpc-h", subnets))
    own = attachment("att-h", "vpc", "vpc-h")
    seen["TransitGateways"] = [{"TransitGatewayId": "tgw-1", "Options": {"SecurityGroupReferencingSupport": "disable"}}]
    seen["TransitGatewayAttachments"] = [own, other]
    seen["TransitGatewayVpcAttachments"] = [vpc_attachment("att-h", "vpc-h", subnets)]
    seen["TgwRoutes"] = {"tgw-rtb-1": [transit_route(_INSIDE, own), transit_route(cidr, other)]}
    seen["TgwPropagations"] = {"tgw-rtb-1": ["att-h", other["TransitGatewayAttachmentId"]]}
    return found


def joined() -> Row:
    """The client's VPC and that of the HSMs are attached to one transit gateway."""
    found = attach(far("tgw-1", "10.0.0.0/8"), attachment("att-c", "vpc", "vpc-c"), _THERE)
    seen = found["snapshot"]
    seen["Subnets"].append(subnet("sn-ct1", "vpc-c", "10.1.101.0/28"))
    seen["RouteTables"][1]["Associations"].append({"SubnetId": "sn-ct1", "AssociationState": {"State": "associated"}})
    seen["NetworkAcls"].append(acl("acl-ct", "vpc-c", ["sn-ct1"]))
    seen["TransitGatewayVpcAttachments"].append(vpc_attachment("att-c", "vpc-c", ["sn-ct1"]))
    return found


def site(target: str) -> Row:
    """The client is on premises; the HSMs' VPC routes there through this gateway."""
    found = near()
    seen = found["snapshot"]
    found["client"] = {"kind": "ip", "addr": "192.168.50.7", "family": 4}
    propagated = target.startswith("vgw-")
    seen["RouteTables"][0]["Routes"].append(route(SITE, target, propagated=propagated))
    seen["SecurityGroups"][0]["IpPermissions"].append(allowed(cidrs=[SITE], ports=PORTS))
    if propagated:
        seen["RouteTables"][0]["PropagatingVgws"] = [{"GatewayId": target}]
        attached = [{"VpcId": "vpc-h", "State": "attached"}]
        seen["VpnGateways"] = [{"VpnGatewayId": target, "VpcAttachments": attached}]
    return found


def tunnelled() -> Row:
    """A VPN leads from a virtual private gateway to the client's site."""
    found = site("vgw-1")
    found["snapshot"]["VpnConnections"] = [vpn("VpnGatewayId", "vgw-1")]
    return found


def tunnelled_transit() -> Row:
    """A VPN leads from a transit gateway to the client's site."""
    found = attach(site("tgw-1"), attachment("att-x", "vpn", "vpn-1"), SITE)
    found["snapshot"]["VpnConnections"] = [vpn("TransitGatewayId", "tgw-1")]
    return found


def connect(found: Row, kind: str, gateway_id: str, *prefixes: str) -> Row:
    """Add a Direct Connect gateway that announces these prefixes to the client's site."""
    association = {
        "associationId": "assoc-1",
        "directConnectGatewayId": "dxgw-1",
        "associationState": "associated",
        "associatedGateway": {"id": gateway_id},
        "allowedPrefixesToDirectConnectGateway": [{"cidr": cidr} for cidr in prefixes],
    }
    gateway = {"directConnectGatewayId": "dxgw-1", "directConnectGatewayState": "available"}
    added = {"VirtualInterfaces": [virtual_interface(kind)], "DxGateways": [gateway], "DxAssociations": [association]}
    found["snapshot"] |= added
    return found


def select(found: Row, number: int) -> Row:
    """The same network, asked about another HSM."""
    return found | {"hsm": found["hsms"][number - 1]}


def filtered(*entries: Row) -> Row:
    """The client's subnet has an ACL of its own: HSM ports out, HTTPS in, and these entries."""
    found = near()
    first = found["snapshot"]["NetworkAcls"][0]
    first["Associations"] = first["Associations"][:3]
    own = [entry(100, "allow", _INSIDE, PORTS, out=True), entry(100, "allow", _INSIDE, (443, 443)), *entries]
    found["snapshot"]["NetworkAcls"].append(acl("acl-app", "vpc-h", ["sn-app"], own))
    return found


def closed() -> Row:
    """The client is in the subnet of the first HSM, and the ACL denies everything."""
    found = near()
    found["client"]["id"] = "eni-same"
    found["snapshot"]["NetworkAcls"][0]["Entries"] = denied()
    found["snapshot"]["NetworkInterfaces"].append(interface("eni-same", "sn-h1", "10.0.1.77", "sg-app", "sg-hsm"))
    return found


def inspected(*, check: bool) -> Row:
    """A route sends traffic to the first HSM through an appliance, whose interface may check addresses."""
    found = near()
    found["snapshot"]["RouteTables"][0]["Routes"].append(route("10.0.1.0/24", "eni-fw"))
    found["snapshot"]["NetworkInterfaces"].append(interface("eni-fw", "sn-app", "10.0.11.99", "sg-app", check=check))
    return found


def by_group(found: Row) -> Row:
    """The HSMs allow the client's security group instead of its range."""
    rules = found["snapshot"]["SecurityGroups"][0]["IpPermissions"]
    rules[0]["UserIdGroupPairs"].append({"GroupId": "sg-c"})
    del rules[1]
    return found


def telling(found: Row, message: str, *tunnels: int) -> Row:
    """The same VPN with tunnels that are down for this reason."""
    for number in tunnels:
        down = {"Status": "DOWN", "StatusMessage": message, "AcceptedRouteCount": 0}
        found["snapshot"]["VpnConnections"][0]["VgwTelemetry"][number].update(down)
    if len(tunnels) == 2:  # then nothing is propagated
        del found["snapshot"]["RouteTables"][0]["Routes"][-1]
    return found

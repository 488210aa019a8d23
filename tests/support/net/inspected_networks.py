"""Working networks whose path runs through a NAT gateway, a firewall or an appliance."""

from support.net.connectivity import Document, row, scenario
from support.net.network_cases import SITE
from support.net.network_rows import (
    ANYWHERE,
    acl,
    allowed,
    attachment,
    group,
    interface,
    route,
    subnet,
    table,
    transit_route,
    vpc,
    vpc_attachment,
)

FIREWALL = attachment("att-fw", "network-function", "firewall-1")


def admit_only(document: Document, cidr: str) -> None:
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=[cidr])]


def behind_nat(kind: str = "private", addresses: tuple[str, ...] = ("10.1.9.9",)) -> Document:
    """`peering`; the client sends everything to nat-1, and the HSMs route and admit only its subnet."""
    document = scenario("peering")
    snapshot = document["snapshot"]
    snapshot["Subnets"].append(subnet("sn-nat", "vpc-c", "10.1.9.0/24"))
    snapshot["NetworkAcls"].append(acl("acl-nat", "vpc-c", ["sn-nat"]))
    client_vpc = row(document, "Vpcs", "vpc-c")
    snapshot["RouteTables"].append(table("rtb-nat", client_vpc, ["sn-nat"], route("10.0.0.0/16", "pcx-1"), main=False))
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = {
        "DestinationCidrBlock": ANYWHERE,
        "NatGatewayId": "nat-1",
        "State": "active",
        "Origin": "CreateRoute",
    }
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route("10.1.9.0/24", "pcx-1")
    gateway = {"NatGatewayId": "nat-1", "SubnetId": "sn-nat", "VpcId": "vpc-c", "ConnectivityType": kind}
    snapshot["NatGateways"] = [gateway | {"NatGatewayAddresses": [{"PrivateIp": address} for address in addresses]}]
    admit_only(document, "10.1.9.0/24")
    return document


def inspected(appliance_mode: str = "enable") -> Document:
    """`transit`; the gateway sends everything through a firewall with endpoints in two zones."""
    document = scenario("transit")
    snapshot = document["snapshot"]
    firewall_vpc = vpc("vpc-f", "100.64.0.0/16", "2600:cc::/56")
    snapshot["Vpcs"].append(firewall_vpc)
    snapshot["VpcEndpoints"] = []
    for zone in (1, 2):
        for name, third, target in ((f"sn-ft{zone}", zone, f"vpce-{zone}"), (f"sn-f{zone}", 10 + zone, "tgw-1")):
            snapshot["Subnets"].append(subnet(name, "vpc-f", f"100.64.{third}.0/28", f"use1-az{zone}"))
            snapshot["NetworkAcls"].append(acl(f"acl-{name}", "vpc-f", [name]))
            snapshot["RouteTables"].append(
                table(f"rtb-{name}", firewall_vpc, [name], route(ANYWHERE, target), main=False)
            )
        snapshot["VpcEndpoints"].append(
            {"VpcEndpointId": f"vpce-{zone}", "VpcId": "vpc-f", "SubnetIds": [f"sn-f{zone}"]}
        )
    firewall = attachment("att-f", "vpc", "vpc-f")
    firewall["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-f"
    snapshot["TransitGatewayAttachments"].append(firewall)
    snapshot["TransitGatewayVpcAttachments"].append(vpc_attachment("att-f", "vpc-f", ["sn-ft1", "sn-ft2"]))
    snapshot["TransitGatewayVpcAttachments"][-1]["Options"]["ApplianceModeSupport"] = appliance_mode
    snapshot["TgwRoutes"] = {
        "tgw-rtb-f": snapshot["TgwRoutes"]["tgw-rtb-1"],
        "tgw-rtb-1": [transit_route(ANYWHERE, firewall)],
    }
    snapshot["TgwPropagations"] = {"tgw-rtb-f": ["att-h", "att-c"], "tgw-rtb-1": []}
    return document


def with_appliance(*arms: str) -> Document:
    """`inspected`, but the firewall is an instance with an interface in each of these subnets."""
    document = inspected()
    document["snapshot"]["SecurityGroups"].append(group("sg-fw", allowed(cidrs=[ANYWHERE])))
    for index, subnet_id in enumerate(arms):
        address = row(document, "Subnets", subnet_id)["CidrBlock"].replace("0/28", "6")
        arm = interface(f"eni-fw{index}", subnet_id, address, "sg-fw", check=False)
        document["snapshot"]["NetworkInterfaces"].append(arm | {"Attachment": {"InstanceId": "i-fw"}})
    for zone in (1, 2):
        row(document, "RouteTables", f"rtb-sn-ft{zone}")["Routes"][-1] = route(ANYWHERE, "eni-fw0")
    return document


def attached_firewall() -> Document:
    """The routes of both VPCs lead to the firewall, whose own table leads on to them."""
    document = scenario("transit")
    snapshot = document["snapshot"]
    association = {"TransitGatewayRouteTableId": "tgw-rtb-fw", "State": "associated"}
    snapshot["TransitGatewayAttachments"].append(FIREWALL | {"Association": association})
    tables = snapshot["TgwRoutes"]
    tables["tgw-rtb-fw"] = tables["tgw-rtb-1"]
    tables["tgw-rtb-1"] = [transit_route("0.0.0.0/0", FIREWALL)]
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=["10.1.0.0/16"])]
    return document


def add_subnet(document: Document, name: str, vpc_id: str, cidr: str, *routes: Document) -> None:
    """Add sn-NAME, with the open acl-NAME and with these routes in rtb-NAME."""
    snapshot = document["snapshot"]
    snapshot["Subnets"].append(subnet(f"sn-{name}", vpc_id, cidr))
    snapshot["NetworkAcls"].append(acl(f"acl-{name}", vpc_id, [f"sn-{name}"]))
    own_vpc = row(document, "Vpcs", vpc_id)
    snapshot["RouteTables"].append(table(f"rtb-{name}", own_vpc, [f"sn-{name}"], *routes, main=False))


def add_arm(document: Document, name: str, vpc_id: str, cidr: str, *routes: Document) -> None:
    """Give the appliance i-fw the interface eni-NAME, in a new subnet and with the open group sg-NAME."""
    snapshot = document["snapshot"]
    add_subnet(document, name, vpc_id, cidr, *routes)
    snapshot["SecurityGroups"].append(group(f"sg-{name}", allowed(cidrs=[ANYWHERE])))
    arm = interface(f"eni-{name}", f"sn-{name}", cidr.replace("0/28", "6"), f"sg-{name}", check=False)
    snapshot["NetworkInterfaces"].append(arm | {"Attachment": {"InstanceId": "i-fw"}})


def own_table(document: Document, subnet_id: str, vpc_id: str, *routes: Document) -> None:
    """Move a subnet to a table of its own, named rtb-SUBNET."""
    tables = document["snapshot"]["RouteTables"]
    for other in tables:
        other["Associations"] = [kept for kept in other["Associations"] if kept.get("SubnetId") != subnet_id]
    tables.append(table(f"rtb-{subnet_id}", row(document, "Vpcs", vpc_id), [subnet_id], *routes, main=False))


def appliance_at_client() -> Document:
    """`transit`; requests and replies pass eni-in in the client's VPC."""
    document = scenario("transit")
    add_arm(document, "in", "vpc-c", "10.1.20.0/28", route("10.0.0.0/16", "tgw-1"))
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = route("10.0.0.0/16", "eni-in")
    own_table(document, "sn-ct1", "vpc-c", route("10.1.11.0/24", "eni-in"))
    return document


def appliance_with_two_arms() -> Document:
    """The same, but only the subnet of eni-out has a route to the gateway, and replies enter there."""
    document = appliance_at_client()
    row(document, "RouteTables", "rtb-in")["Routes"].pop()
    add_arm(document, "out", "vpc-c", "10.1.21.0/28", route("10.0.0.0/16", "tgw-1"))
    row(document, "RouteTables", "rtb-sn-ct1")["Routes"][-1] = route("10.1.11.0/24", "eni-out")
    return document


def appliance_in_one_vpc() -> Document:
    """`same-vpc`; requests to the first HSM and its replies pass eni-in."""
    document = scenario("same-vpc")
    add_arm(document, "in", "vpc-h", "10.0.20.0/28")
    own_table(document, "sn-app", "vpc-h", route("10.0.1.0/24", "eni-in"))
    own_table(document, "sn-h1", "vpc-h", route("10.0.11.0/24", "eni-in"))
    admit_only(document, "10.0.11.0/24")
    return document


def appliance_before_site() -> Document:
    """`transit-vpn`; the site's requests to the first HSM, and all replies, pass eni-in in the HSMs' VPC."""
    document = scenario("transit-vpn")
    add_arm(document, "in", "vpc-h", "10.0.20.0/28", route(SITE, "tgw-1"))
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route(SITE, "eni-in")
    for zone in (1, 2, 3):
        own_table(document, f"sn-ht{zone}", "vpc-h", route("10.0.1.0/24", "eni-in"))
    return document


def appliance_with_tunnel() -> Document:
    """No gateway leads to the site; the HSMs' replies go to eni-in, which has a tunnel of its own."""
    document = scenario("same-vpc") | {"client": scenario("vpn")["client"]}
    add_arm(document, "in", "vpc-h", "10.0.20.0/28", route(ANYWHERE, "igw-1"))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "eni-in"))
    admit_only(document, SITE)
    return document


def tunnel_between_vpcs() -> Document:
    """`peering` without the peering; eni-in in the client's VPC has a tunnel to eni-out in that of the HSMs."""
    document = scenario("peering")
    document["snapshot"]["VpcPeeringConnections"] = []
    add_arm(document, "in", "vpc-c", "10.1.20.0/28", route(ANYWHERE, "igw-1"))
    add_arm(document, "out", "vpc-h", "10.0.20.0/28", route(ANYWHERE, "igw-2"))
    row(document, "NetworkInterfaces", "eni-out")["Attachment"] = {"InstanceId": "i-far"}
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = route("10.0.0.0/16", "eni-in")
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route("10.1.0.0/16", "eni-out")
    admit_only(document, "10.1.0.0/16")
    return document


def private_nat_as_client() -> Document:
    """`behind_nat`; the client is the range of the gateway's subnet, which has no host."""
    document = behind_nat() | {"client": {"kind": "cidr", "addr": "10.1.9.0/24", "family": 4}}
    gateway = interface("eni-nat", "sn-nat", "10.1.9.9", check=False) | {"InterfaceType": "nat_gateway"}
    document["snapshot"]["NetworkInterfaces"].append(gateway)
    return document


def balancer_as_client() -> Document:
    """`peering`; the client is the address of a Network Load Balancer without security groups."""
    document = scenario("peering") | {"client": {"kind": "ip", "addr": "10.1.11.5", "family": 4}}
    row(document, "NetworkInterfaces", "eni-c").update(InterfaceType="network_load_balancer", Groups=[])
    admit_only(document, "10.1.11.0/24")
    return document


def add_nat_instance(document: Document, vpc_id: str, cidr: str, table_id: str) -> Document:
    """Make a NAT instance in a new public subnet the default route of a table."""
    name = f"nat-{vpc_id[-1]}"
    add_arm(document, name, vpc_id, cidr, route(ANYWHERE, "igw-1"))
    row(document, "NetworkInterfaces", f"eni-{name}")["Attachment"] = {"InstanceId": f"i-{name}"}
    row(document, "RouteTables", table_id)["Routes"].append(route(ANYWHERE, f"eni-{name}"))
    return document


def peering_beside_nat_instances() -> Document:
    document = add_nat_instance(scenario("peering"), "vpc-c", "10.1.30.0/28", "rtb-c")
    return add_nat_instance(document, "vpc-h", "10.0.30.0/28", "rtb-h")


def vpn_beside_nat_instance() -> Document:
    return add_nat_instance(scenario("vpn"), "vpc-h", "10.0.30.0/28", "rtb-h")


def sd_wan() -> Document:
    """`transit`; the gateway sends the site to eni-in in vpc-c, whose subnet routes everything back to the gateway."""
    document = scenario("transit") | {"client": scenario("vpn")["client"]}
    add_arm(document, "in", "vpc-c", "10.1.20.0/28", route(ANYWHERE, "tgw-1"))
    own_table(document, "sn-ct1", "vpc-c", route(SITE, "eni-in"))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "tgw-1"))
    to_appliance = transit_route(SITE, row(document, "TransitGatewayAttachments", "att-c")) | {"Type": "static"}
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append(to_appliance)
    admit_only(document, SITE)
    return document


def firewall_before_vpn() -> Document:
    """`appliance_before_site`, but the firewall's subnet has only a default route to the gateway."""
    document = appliance_before_site()
    row(document, "RouteTables", "rtb-in")["Routes"][-1] = route(ANYWHERE, "tgw-1")
    return document


def lose_tunnels(document: Document) -> None:
    """Take both tunnels of vpn-1 down, and with them the routes that BGP has brought."""
    snapshot = document["snapshot"]
    for tunnel in row(document, "VpnConnections", "vpn-1")["VgwTelemetry"]:
        tunnel.update(Status="DOWN", StatusMessage="IPSEC IS DOWN", AcceptedRouteCount=0)
    for routes in (*snapshot["TgwRoutes"].values(), *(other["Routes"] for other in snapshot["RouteTables"])):
        routes[:] = [kept for kept in routes if not _is_learned_from_site(kept)]


def _is_learned_from_site(known: Document) -> bool:
    is_learned = known.get("Type") == "propagated" or known.get("Origin") == "EnableVgwRoutePropagation"
    return is_learned and known.get("DestinationCidrBlock") == SITE


def destroy_peering(document: Document) -> None:
    """Remove pcx-1 together with its routes, as Terraform does."""
    snapshot = document["snapshot"]
    snapshot["VpcPeeringConnections"] = []
    for other in snapshot["RouteTables"]:
        other["Routes"] = [kept for kept in other["Routes"] if kept.get("VpcPeeringConnectionId") != "pcx-1"]

"""Proves that reusing open paths gives the same results as following every pair by itself."""

from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.net.connectivity import NAMES, large_network, row, scenario

from hsmctl.net.explain import explain, finish_fixes, load
from hsmctl.net.rules.explain import PathQuery
from hsmctl.net.rules.explain import explain as explain_alone
from hsmctl.net.rules.finding import NetVerdict

pytestmark = pytest.mark.extended


def same_as_alone(document):
    inquiry = load(document)
    pairs = explain(inquiry).pairs
    cluster = {"group_id": inquiry.group_id, "subnet_ids": inquiry.subnet_ids, "hsm_interfaces": inquiry.hsm_interfaces}
    alone = tuple(
        pair
        for client in inquiry.clients
        for hsm in inquiry.hsms
        for family in client.families or (client.family,)
        for pair in explain_alone(
            inquiry.snapshot, client, PathQuery(hsm=hsm, ports=inquiry.ports, family=family, **cluster)
        )
    )
    assert pairs == finish_fixes(inquiry, alone)
    return pairs


@pytest.mark.parametrize("name", NAMES)
def test_a_neighbor_of_the_client_in_every_kind_of_network(name):
    document = scenario(name)
    client, interfaces = document["client"], document["snapshot"].get("NetworkInterfaces") or []
    document["clients"] = [client, client]
    for own in [each for each in interfaces if each["NetworkInterfaceId"] == client.get("id")]:
        address = str(ip_address(own["PrivateIpAddress"]) + 1)
        interfaces.append(own | {"NetworkInterfaceId": "eni-next", "PrivateIpAddress": address})
        document["clients"].append(client | {"id": "eni-next"})
    assert same_as_alone(document)


def test_one_address_group_or_state_sets_an_end_apart_from_its_neighbors():
    document = large_network()
    del document["clients"][4:], document["hsms"][7:]
    for acl in document["snapshot"]["NetworkAcls"]:
        deny = {"RuleAction": "deny", "Protocol": "-1", "Egress": True}
        acl["Entries"] += [
            deny | {"RuleNumber": 30, "CidrBlock": "10.1.11.51/32"},
            deny | {"RuleNumber": 31, "CidrBlock": "10.0.1.103/32"},
        ]
    row(document, "NetworkInterfaces", "eni-c2")["Groups"] = [{"GroupId": "sg-unread"}]
    document["hsms"][4]["State"] = "DELETE_IN_PROGRESS"
    reached = {(pair.client, pair.hsm) for pair in same_as_alone(document) if pair.verdict is NetVerdict.REACHABLE}
    assert reached == {(f"eni-c{client}", f"hsm-x{hsm}") for client in (0, 3) for hsm in (0, 1, 2, 5, 6)}


SUBNETS = {"client": "10.1.11", "hsm": "10.0.1"}
HOSTS = (64, 65, 66, 68)
PREFIXES = st.builds(
    lambda subnet, host, length: str(ip_network(f"{subnet}.{host}/{length}", strict=False)),
    st.sampled_from(list(SUBNETS.values())),
    st.sampled_from(HOSTS),
    st.sampled_from((16, 24, 30, 31, 32)),
)
PORTS = st.sampled_from(((2223, 2223), (2224, 2225), (1024, 40000), (50000, 65535), (0, 65535)))
GROUPS = ("sg-hsm", "sg-extra", "sg-unread")


def add_neighbors(document, draw):
    """Put clients and HSMs beside the first ones; some have other groups, another platform or a second address."""
    client, hsm = document["client"], document["hsm"]
    document["clients"], document["hsms"] = [client], [hsm]
    for end, model in (("client", client["id"]), ("hsm", hsm["EniId"])):
        for host in HOSTS:
            name, address = f"eni-{end}{host}", f"{SUBNETS[end]}.{host}"
            interface = row(document, "NetworkInterfaces", model) | {
                "NetworkInterfaceId": name,
                "PrivateIpAddress": address,
            }
            if draw(st.booleans()):
                interface["Groups"] = [*interface["Groups"], {"GroupId": draw(st.sampled_from(GROUPS))}]
            if draw(st.booleans()):
                interface["PrivateIpAddresses"] = [{"PrivateIpAddress": f"{SUBNETS[end]}.{host + 100}"}]
            document["snapshot"]["NetworkInterfaces"].append(interface)
            if end == "hsm":
                document["hsms"].append(hsm | {"HsmId": f"hsm-{host}", "EniId": name, "EniIp": address})
                continue
            named = draw(st.sampled_from(({"kind": "eni", "id": name}, {"kind": "ip", "addr": address})))
            document["clients"].append(named | {"platform": draw(st.sampled_from(("linux", "windows")))})
    document["clients"].append({"kind": "cidr", "addr": f"{SUBNETS['client']}.64/29"})


def add_rule(snapshot, draw):
    """Add an entry of an ACL, a route or a rule of a group that can tell neighbors apart."""
    prefix, (first, last) = draw(PREFIXES), draw(PORTS)
    section = draw(st.sampled_from(("NetworkAcls", "RouteTables", "SecurityGroups", "TgwRoutes")))
    if section == "TgwRoutes":
        for routes in (snapshot.get(section) or {}).values():
            routes.append({"DestinationCidrBlock": prefix, "Type": "static", "State": "blackhole"})
        return
    owner = draw(st.sampled_from(snapshot[section]))
    if section == "NetworkAcls":
        entry = {"RuleNumber": len(owner["Entries"]), "Protocol": "6", "PortRange": {"From": first, "To": last}}
        action, egress = draw(st.sampled_from(("deny", "allow"))), draw(st.booleans())
        owner["Entries"].append(entry | {"CidrBlock": prefix, "RuleAction": action, "Egress": egress})
    elif section == "RouteTables":
        owner["Routes"].append({"DestinationCidrBlock": prefix, "GatewayId": "igw-1", "State": "active"})
    else:
        by_group = {"UserIdGroupPairs": [{"GroupId": draw(st.sampled_from(GROUPS))}]}
        source = draw(st.sampled_from(({"IpRanges": [{"CidrIp": prefix}]}, by_group)))
        direction = draw(st.sampled_from(("IpPermissions", "IpPermissionsEgress")))
        kept = owner[direction] if draw(st.booleans()) else []
        owner[direction] = [*kept, {"IpProtocol": "tcp", "FromPort": first, "ToPort": last} | source]


@settings(max_examples=60, deadline=None)
@given(name=st.sampled_from(("peering", "transit")), rules=st.integers(1, 4), data=st.data())
def test_any_rules_between_any_neighbors(name, rules, data):
    document = scenario(name) | {"ports": [2223, 2225]}
    groups = document["snapshot"]["SecurityGroups"]
    groups.append(groups[0] | {"GroupId": "sg-extra", "IpPermissions": [], "IpPermissionsEgress": []})
    add_neighbors(document, data.draw)
    for _ in range(rules):
        add_rule(document["snapshot"], data.draw)
    same_as_alone(document)

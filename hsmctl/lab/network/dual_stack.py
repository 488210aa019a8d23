"""Adds IPv6 to the lab's emulated network, for clusters that are created as DUALSTACK.

Only root could add addresses to this machine, so each IPv6 address is the IPv4-mapped form (RFC 4291) of a loopback
address.
"""

from ipaddress import IPv6Address
from typing import Any

type Row = dict[str, Any]


def ipv6(ipv4: str) -> str:
    """Return the IPv6 address or CIDR block that corresponds to an IPv4 one."""
    address, _, length = ipv4.partition("/")
    mapped = str(IPv6Address(f"::ffff:{address}"))
    if length == "0":
        return "::/0"
    if length:
        return f"{mapped}/{96 + int(length)}"
    return mapped


def ipv6_block(cidr: str) -> Row:
    """Return the members that give a VPC's or subnet's row the IPv6 counterpart of this IPv4 CIDR block."""
    association = {"Ipv6CidrBlock": ipv6(cidr), "Ipv6CidrBlockState": {"State": "associated"}}
    return {"Ipv6CidrBlockAssociationSet": [association]}


def add_ipv6(document: dict[str, Any], vpc_id: str, ipv4_only_interfaces: set[str]) -> None:
    """Give a VPC an IPv6 counterpart of each address, local route, ACL entry and outbound rule, in place.

    Links to other networks stay IPv4 only, and so do the interfaces whose ids are in `ipv4_only_interfaces`.
    """

    def rows(section: str) -> list[Row]:
        return [row for row in document[section] if row["VpcId"] == vpc_id]

    for row in (*rows("Vpcs"), *rows("Subnets")):
        row.update(ipv6_block(row["CidrBlock"]))
    for row in rows("NetworkInterfaces"):
        if row["NetworkInterfaceId"] not in ipv4_only_interfaces:
            row["Ipv6Addresses"] = [{"Ipv6Address": ipv6(row["PrivateIpAddress"])}]
    for row in rows("RouteTables"):
        local_routes = [route for route in row["Routes"] if route.get("GatewayId") == "local"]
        row["Routes"] += [
            _ipv6_copy(route, "DestinationCidrBlock", "DestinationIpv6CidrBlock") for route in local_routes
        ]
    for row in rows("NetworkAcls"):
        ipv6_entries = [_ipv6_copy(entry, "CidrBlock", "Ipv6CidrBlock") for entry in row["Entries"]]
        row["Entries"] += [entry | {"RuleNumber": entry["RuleNumber"] + 1} for entry in ipv6_entries]
    for row in rows("SecurityGroups"):
        for rule in row["IpPermissionsEgress"]:
            rule["Ipv6Ranges"] = [_ipv6_copy(ip_range, "CidrIp", "CidrIpv6") for ip_range in rule["IpRanges"]]


def _ipv6_copy(row: Row, ipv4_member: str, ipv6_member: str) -> Row:
    """Return a copy of a row in which the IPv4 member is replaced by its IPv6 counterpart."""
    return {name: value for name, value in row.items() if name != ipv4_member} | {ipv6_member: ipv6(row[ipv4_member])}

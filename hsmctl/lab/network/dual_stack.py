"""IPv6 in the lab. Only root could add addresses to this machine, so they are its IPv4 addresses, mapped (RFC 4291)."""

from __future__ import annotations

from ipaddress import IPv6Address
from typing import Any

Row = dict[str, Any]


def ipv6(ipv4: str) -> str:
    """The IPv6 address or prefix that belongs to an IPv4 one."""
    address, _, length = ipv4.partition("/")
    mapped = str(IPv6Address(f"::ffff:{address}"))
    if length == "0":
        return "::/0"
    if length:
        return f"{mapped}/{96 + int(length)}"
    return mapped


def ipv6_block(cidr: str) -> Row:
    """The members with which a VPC or subnet has the IPv6 prefix of this one."""
    association = {"Ipv6CidrBlock": ipv6(cidr), "Ipv6CidrBlockState": {"State": "associated"}}
    return {"Ipv6CidrBlockAssociationSet": [association]}


def add_ipv6(document: dict[str, Any], vpc_id: str, without: set[str]) -> None:
    """Let a VPC carry IPv6 as it does IPv4, except on some interfaces. Its links to other networks do not."""

    def rows(section: str) -> list[Row]:
        return [row for row in document[section] if row["VpcId"] == vpc_id]

    for row in (*rows("Vpcs"), *rows("Subnets")):
        row.update(ipv6_block(row["CidrBlock"]))
    for row in rows("NetworkInterfaces"):
        if row["NetworkInterfaceId"] not in without:
            row["Ipv6Addresses"] = [{"Ipv6Address": ipv6(row["PrivateIpAddress"])}]
    for row in rows("RouteTables"):
        local = [each for each in row["Routes"] if each.get("GatewayId") == "local"]
        row["Routes"] += [_twin(each, "DestinationCidrBlock", "DestinationIpv6CidrBlock") for each in local]
    for row in rows("NetworkAcls"):
        twins = [_twin(each, "CidrBlock", "Ipv6CidrBlock") for each in row["Entries"]]
        row["Entries"] += [each | {"RuleNumber": each["RuleNumber"] + 1} for each in twins]
    for row in rows("SecurityGroups"):
        for rule in row["IpPermissionsEgress"]:
            rule["Ipv6Ranges"] = [_twin(each, "CidrIp", "CidrIpv6") for each in rule["IpRanges"]]


def _twin(row: Row, old: str, new: str) -> Row:
    return {name: value for name, value in row.items() if name != old} | {new: ipv6(row[old])}

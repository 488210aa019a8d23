"""Reads and changes the inbound rules of a cluster's security group in EC2.

Plans such as those of `client add` and `client remove` use it to let client hosts reach the HSMs' ports, and to take
that back.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import ip_network
from typing import Any

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.aws.managed_resources import with_managed_resources
from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import Denied, UsageError
from hsmctl.cluster.rules.admission import ClientOrigin, InboundRule, is_admitted, rule_description
from hsmctl.connection import Service
from hsmctl.host.rules.probe import PORTS


class AwsClusterGroups(Service):
    """Makes the EC2 calls for clusters' security groups. All methods can raise Denied and Unreachable."""

    def addresses(self, region: str, source: str) -> tuple[str, ...]:
        """Return the private addresses of an instance or interface; empty if it is not in this region."""
        filter_name = "attachment.instance-id" if source.startswith("i-") else "network-interface-id"
        interfaces = self._interfaces(region, filter_name, source)
        return tuple(row["PrivateIpAddress"] for row in interfaces if "PrivateIpAddress" in row)

    def prefixes(self, source: str, region: str) -> tuple[str, ...]:
        """Return the peers for a source: the prefixes of an instance, interface or subnet, else the source."""
        if source.startswith("subnet-"):
            return tuple(self._subnet_prefixes(region, [source]).values())
        if source.startswith(("i-", "eni-")):
            return tuple(map(_parse_peer, self.addresses(region, source)))
        return (_parse_peer(source),)

    def peers_without_rule(self, cluster: Cluster, peers: Sequence[str]) -> tuple[str, ...]:
        """Return those of the peers for which the cluster's group has no rule yet.

        Raises UsageError if one is neither a security group nor a prefix, or is the whole internet.
        """
        wanted = dict.fromkeys(map(_parse_peer, peers))
        admitted = self._admitted_peers(cluster)
        return tuple(peer for peer in wanted if peer not in admitted)

    def _admitted_peers(self, cluster: Cluster) -> set[str]:
        """Return the peers that have exactly the rule that `admit` adds; a wider rule does not count."""
        return {
            entry[key]
            for rule in self._rules(cluster)
            if (rule.get("IpProtocol"), rule.get("FromPort"), rule.get("ToPort")) == ("tcp", *_PORT_RANGE)
            for kind, key in _KINDS
            for entry in rule.get(kind, ())
        }

    def sources(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the prefixes, prefix lists and groups that may connect to any port of the HSMs.

        If the cluster's group allows itself, its members other than HSMs are returned in its place.
        """
        rules = filter(_allows_hsm_port, self._rules(cluster))
        kinds = (*_KINDS, ("PrefixListIds", "PrefixListId"))
        peers = dict.fromkeys(entry[key] for rule in rules for kind, key in kinds for entry in rule.get(kind, ()))
        members: tuple[str, ...] = ()
        if cluster.security_group in peers:
            members = self._members(cluster)
        return (*members, *(peer for peer in peers if peer != cluster.security_group))

    def _rules(self, cluster: Cluster) -> list[Mapping[str, Any]]:
        if not cluster.security_group:
            return []
        with aws_errors("ec2:DescribeSecurityGroups"):
            answer = self.aws.client("ec2", cluster.region).describe_security_groups(GroupIds=[cluster.security_group])
        return [rule for group in answer["SecurityGroups"] for rule in group.get("IpPermissions", ())]

    def _members(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the ids of the group's members other than HSMs: the instance, or else the interface."""
        interfaces = self._interfaces(cluster.region, "group-id", cluster.security_group)
        hsm_interfaces = {hsm.eni_id for hsm in cluster.hsms}
        members = (
            interface.get("Attachment", {}).get("InstanceId") or interface["NetworkInterfaceId"]
            for interface in interfaces
            if interface["NetworkInterfaceId"] not in hsm_interfaces
        )
        return tuple(dict.fromkeys(members))

    def origins(self, region: str, source: str) -> tuple[ClientOrigin, ...]:
        """Return the network interfaces or prefixes behind a source; empty if it is not in this region."""
        if source.startswith("sg-"):
            return self._origins_of_group(region, source)
        if not source.startswith(("i-", "eni-")):
            return tuple(ClientOrigin(prefix=prefix) for prefix in self.prefixes(source, region))
        filter_name = "attachment.instance-id" if source.startswith("i-") else "network-interface-id"
        interfaces = self._interfaces(region, filter_name, source)
        return tuple(_interface_origin(interface) for interface in interfaces if "PrivateIpAddress" in interface)

    def _origins_of_group(self, region: str, group_id: str) -> tuple[ClientOrigin, ...]:
        """Return an origin for each member of a group, with its subnet's prefix instead of its address.

        Members come and go, so only the group and the subnets are fit for a lasting rule.
        """
        members = self._interfaces(region, "group-id", group_id)
        if not members:
            return ()
        prefixes = self._subnet_prefixes(region, sorted({member["SubnetId"] for member in members}))
        return tuple(
            replace(_interface_origin(member), prefix=prefixes[member["SubnetId"]], groups=(group_id,))
            for member in members
            if member["SubnetId"] in prefixes
        )

    def _subnet_prefixes(self, region: str, subnet_ids: list[str]) -> dict[str, str]:
        describe = self.aws.client("ec2", region).describe_subnets
        with aws_errors("ec2:DescribeSubnets"):
            subnets = rows(describe, "Subnets", Filters=[{"Name": "subnet-id", "Values": subnet_ids}])
        return {subnet["SubnetId"]: subnet["CidrBlock"] for subnet in subnets if "CidrBlock" in subnet}

    def interface_ids(self, region: str, group_id: str) -> tuple[str, ...]:
        """Return the ids of the network interfaces in a security group."""
        return tuple(interface["NetworkInterfaceId"] for interface in self._interfaces(region, "group-id", group_id))

    def admitted_by(self, cluster: Cluster, peer: str) -> tuple[ClientOrigin, ...]:
        """Return the members of a group, or the network interfaces of the cluster's VPC that lie in a prefix."""
        if "/" in peer:
            interfaces = self._interfaces(cluster.region, "vpc-id", cluster.vpc_id)
        else:
            interfaces = self._interfaces(cluster.region, "group-id", peer)
        origins = (_interface_origin(interface) for interface in interfaces if "PrivateIpAddress" in interface)
        return tuple(origin for origin in origins if is_admitted(origin, [peer]))

    def inbound_rules(self, cluster: Cluster) -> tuple[InboundRule, ...]:
        """Return a rule for each prefix and group that is allowed on the port to which clients connect."""
        return tuple(
            InboundRule(peer=entry[key], description=entry.get("Description", ""))
            for rule in self._rules(cluster)
            if _allows_hsm_port(rule, PORTS[:1])
            for kind, key in _KINDS
            for entry in rule.get(kind, ())
        )

    def admit(self, cluster: Cluster, peers: Sequence[str], host: str = "") -> None:
        """Allow peers to reach the cluster's HSMs, in rules that name hsmctl and the host. It can be repeated."""
        ec2 = self.aws.client("ec2", cluster.region)
        try:
            admitted = self._admitted_peers(cluster)
        except Denied:  # the step needs only the permission to add a rule
            admitted = set()
        for peer in peers:  # one duplicate makes EC2 refuse a whole request
            if peer in admitted:
                continue  # CloudTrail would show a failed change of the group
            rule = _ip_permission(peer, rule_description(host))
            with aws_errors("ec2:AuthorizeSecurityGroupIngress"):
                try:
                    ec2.authorize_security_group_ingress(GroupId=cluster.security_group, IpPermissions=[rule])
                except ec2.exceptions.ClientError as error:
                    if error.response["Error"]["Code"] != "InvalidPermission.Duplicate":
                        raise

    def revoke(self, cluster: Cluster, added: InboundRule) -> None:
        """Take back a rule that `admit` has added."""
        rule = _ip_permission(added.peer, added.description)
        ec2 = self.aws.client("ec2", cluster.region)
        with aws_errors("ec2:RevokeSecurityGroupIngress"):
            ec2.revoke_security_group_ingress(GroupId=cluster.security_group, IpPermissions=[rule])

    def _interfaces(self, region: str, filter_name: str, value: str) -> Sequence[Mapping[str, Any]]:
        describe = partial(with_managed_resources, self.aws.client("ec2", region).describe_network_interfaces)
        filters = [{"Name": filter_name, "Values": [value]}]
        with aws_errors("ec2:DescribeNetworkInterfaces"):
            # In an account with very many interfaces, a request without pages fails.
            return rows(describe, "NetworkInterfaces", Filters=filters, MaxResults=1000)


_GROUPS = ("UserIdGroupPairs", "GroupId")
_IPV4_PREFIXES = ("IpRanges", "CidrIp")
_IPV6_PREFIXES = ("Ipv6Ranges", "CidrIpv6")
_KINDS = (_GROUPS, _IPV4_PREFIXES, _IPV6_PREFIXES)
"""For each kind of peer, the name of its list in a rule and the key of an entry."""
_PORT_RANGE = min(PORTS), max(PORTS)


def revoke_command(cluster: Cluster, added: InboundRule) -> str:
    """Return the AWS CLI's command that takes back a rule which `admit` has added."""
    rule = json.dumps([_ip_permission(added.peer, added.description)], separators=(",", ":"))
    return AwsCommand(
        t"ec2 revoke-security-group-ingress --group-id {cluster.security_group} --ip-permissions {rule}",
        region=cluster.region,
    )


def _allows_hsm_port(rule: Mapping[str, Any], ports: Sequence[int] = PORTS) -> bool:
    covers = any(rule.get("FromPort", 0) <= port <= rule.get("ToPort", 0) for port in ports)
    return rule.get("IpProtocol") == "-1" or (rule.get("IpProtocol") in ("tcp", "6") and covers)


def _parse_peer(text: str) -> str:
    """Return a group id unchanged, or an address or prefix in CIDR form.

    Raises UsageError for any other text, and for a prefix that covers the whole internet.
    """
    if re.fullmatch("sg-[0-9a-f]+", text):
        return text
    fix = "give the security group of the client hosts, or their prefix: --admit sg-0a1b2c3d"
    try:
        network = ip_network(text)
    except ValueError as error:
        raise UsageError(text, "it is neither a security group nor a prefix", fix) from error
    if not network.prefixlen:
        raise UsageError(text, "anyone who reaches an HSM can zeroize it", fix)
    return str(network)


def _peer_kind(peer: str) -> tuple[str, str]:
    if ":" in peer:
        return _IPV6_PREFIXES
    if "/" in peer:
        return _IPV4_PREFIXES
    return _GROUPS


def _ip_permission(peer: str, description: str) -> dict[str, object]:
    kind, key = _peer_kind(peer)
    return {
        "IpProtocol": "tcp",
        "FromPort": min(PORTS),
        "ToPort": max(PORTS),
        kind: [{key: peer, "Description": description}],
    }


def _interface_origin(interface: Mapping[str, Any]) -> ClientOrigin:
    groups = interface.get("Groups", ())
    return ClientOrigin(
        prefix=_parse_peer(interface["PrivateIpAddress"]),
        interface_id=interface["NetworkInterfaceId"],
        vpc_id=interface.get("VpcId", ""),
        groups=tuple(group["GroupId"] for group in groups),
        default_group=next((group["GroupId"] for group in groups if group.get("GroupName") == "default"), ""),
    )

"""Checks of the rules about a cluster's subnets and security group."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.exposure import AccessFound, AccessSourceKind
from hsmctl.net.rules.route import TargetKind
from hsmctl.net.rules.security_group import SecurityGroup
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.facts import ClusterFacts, NetworkAccess
from hsmctl.posture.rules.observation import Observation, broken, kept, or_kept, unknown

_FIRST_PORT, _LAST_PORT = min(PORTS), max(PORTS)
_LEAST_FREE = 2


def exposure(found: NetworkAccess, _: ClusterFacts) -> Iterator[Observation]:
    """NW-01."""
    for each in found.exposure.opened:
        says = f"{each.source.name} can reach {', '.join(dict.fromkeys(hsm for hsm, _ in each.reaches))}"
        if each.sure:
            fix = _closing(each, found)
            yield broken(says, each.source.name, fix and f"{fix}  # first give clients in this range their own rule")
        else:
            yield unknown(f"{each.source.name} may reach the HSMs: a part of its path is unknown", each.source.name)
    for gap in found.exposure.gaps:
        yield unknown(f"{gap.code}: {gap.sentence}", about=gap.code)
    if not found.exposure.opened and not found.exposure.gaps:
        yield kept("security groups, ACLs and routes let only registered clients through")


def internet_routes(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """NW-02."""
    for subnet_id in dict.fromkeys(hsm.subnet_id for hsm in facts.cluster.hsms if hsm.subnet_id):
        subnet = found.snapshot.subnets.get(subnet_id)
        table = found.snapshot.table_of(subnet) if subnet else None
        if table is None:
            yield unknown(f"the route table of {subnet_id} could not be read", about=subnet_id)
        elif any(route.kind is TargetKind.INTERNET for route in table.routes):
            yield broken(f"{subnet_id} has a route to the internet in {table.id}", about=subnet_id)
        else:
            yield kept(f"{subnet_id} has no route to the internet")


def own_rules(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """NW-03."""
    return _of_group(found, facts, _missing_rules, f"allows ports {_FIRST_PORT}-{_LAST_PORT} among its members")


def _missing_rules(group: SecurityGroup) -> Iterator[Observation]:
    wanted = f"IpProtocol=tcp,FromPort={_FIRST_PORT},ToPort={_LAST_PORT},UserIdGroupPairs=[{{GroupId={group.id}}}]"
    for direction, rules in (("ingress", group.ingress), ("egress", group.egress)):
        ranges = [rule.ports for rule in rules if group.id in rule.group_ids]
        if not all(any(first <= port <= last for first, last in ranges) for port in PORTS):
            fix = f"aws ec2 authorize-security-group-{direction} --group-id {group.id} --ip-permissions '{wanted}'"
            yield broken(f"{group.id} lacks the {direction} rule for its own members", group.id, fix)


def other_rules(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """NW-04."""
    return _of_group(found, facts, _needless_rules, "has no other inbound TCP rules")


def _needless_rules(group: SecurityGroup) -> Iterator[Observation]:
    listing = f"aws ec2 describe-security-group-rules --filters Name=group-id,Values={group.id}"
    for rule in group.ingress:
        first, last = rule.ports
        if first < _FIRST_PORT or last > _LAST_PORT:
            fix = "; ".join(_revoke(group.id, rule.ports, str(cidr)) for cidr in rule.cidrs)
            in_use = first <= _LAST_PORT and last >= _FIRST_PORT
            yield broken(f"{group.id} allows ports {first}-{last}", group.id, listing if in_use or not fix else fix)
        if rule.stale_ids:
            yield broken(f"{group.id} names {', '.join(rule.stale_ids)} across a deleted peering", group.id, listing)


def _of_group(
    found: NetworkAccess, facts: ClusterFacts, judge: Callable[[SecurityGroup], Iterator[Observation]], good: str
) -> Iterator[Observation]:
    name = facts.cluster.security_group
    if group := found.snapshot.groups.get(name):
        yield from or_kept(judge(group), f"{name} {good}")
    elif facts.cluster.hsms:
        yield unknown(f"the security group {name} could not be read")


def _closing(opened: AccessFound, found: NetworkAccess) -> str:
    """The commands that remove the rules that admit an address range; empty if they are about other ports too."""
    if opened.source.kind is not AccessSourceKind.RANGE:
        return ""
    admitted = Cidr.parse(opened.source.name)
    groups = [group for name in opened.group_ids if (group := found.snapshot.groups.get(name))]
    return "; ".join(
        _revoke(group.id, rule.ports, str(cidr))
        for group in groups
        for rule in group.ingress
        for cidr in rule.cidrs
        if cidr.covers(admitted) and _FIRST_PORT <= rule.ports[0] <= rule.ports[1] <= _LAST_PORT
    )


def _revoke(group_id: str, ports: tuple[int, int], cidr: str) -> str:
    source = f"Ipv6Ranges=[{{CidrIpv6={cidr}}}]" if ":" in cidr else f"IpRanges=[{{CidrIp={cidr}}}]"
    rule = f"IpProtocol=tcp,FromPort={ports[0]},ToPort={ports[1]},{source}"
    return f"aws ec2 revoke-security-group-ingress --group-id {group_id} --ip-permissions '{rule}'"


def flow_logs(logged: frozenset[str], facts: ClusterFacts) -> Iterator[Observation]:
    """NW-05."""
    vpc = facts.cluster.vpc_id
    without = [hsm for hsm in facts.cluster.hsms if logged.isdisjoint((vpc, hsm.subnet_id, hsm.eni_id))]
    if without:
        fix = (
            f"aws ec2 create-flow-logs --resource-type VPC --resource-ids {vpc} --traffic-type ALL "
            "--log-destination-type s3 --log-destination BUCKET_ARN"
        )
        yield broken(f"no flow log of this account covers {len(without)} of {len(facts.cluster.hsms)} HSMs", vpc, fix)
    elif facts.cluster.hsms:
        yield kept("a flow log covers every HSM")


def api_endpoint(vpcs: frozenset[str], facts: ClusterFacts) -> Iterator[Observation]:
    """NW-06."""
    cluster = facts.cluster
    fix = (
        f"aws ec2 create-vpc-endpoint --vpc-endpoint-type Interface --vpc-id {cluster.vpc_id} --service-name "
        f"com.amazonaws.{cluster.region}.cloudhsmv2 --subnet-ids {' '.join(cluster.subnets.values())}"
    )
    if cluster.vpc_id in vpcs:
        yield kept(f"{cluster.vpc_id} has an endpoint for cloudhsmv2")
    else:
        yield broken(f"this account has no endpoint for cloudhsmv2 in {cluster.vpc_id}", cluster.vpc_id, fix)


def subnets(known: Mapping[str, SubnetSettings], facts: ClusterFacts) -> Iterator[Observation]:
    """NW-07."""
    for name in facts.cluster.subnets.values():
        if (subnet := known.get(name)) is None:
            yield unknown(f"this account does not see {name}", name)
        elif subnet.free_addresses < _LEAST_FREE:
            fix = f"aws ec2 describe-network-interfaces --filters Name=subnet-id,Values={name}"
            yield broken(f"free addresses in {name}: {subnet.free_addresses}", name, fix)
        elif subnet.gives_public_addresses:
            fix = f"aws ec2 modify-subnet-attribute --subnet-id {name} --no-map-public-ip-on-launch"
            yield broken(f"{name} gives new instances a public address", name, fix)
        else:
            yield kept(f"{name} has {subnet.free_addresses:,} free addresses")

"""Checks of the rules about a cluster's subnets and security group."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from hsmctl.base.evidence import Ok
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.exposure import AccessFound, AccessSourceKind
from hsmctl.net.rules.route import TargetKind
from hsmctl.net.rules.security_group import SecurityGroup
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.aws_commands import arn, aws
from hsmctl.posture.rules.facts import ClusterFacts, NetworkAccess
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown

_HSM_PORTS = _FIRST_PORT, _LAST_PORT = min(PORTS), max(PORTS)
_LEAST_FREE = 2
_AUTHORIZE = "authorize-security-group-ingress"
_REVOKE = "revoke-security-group-ingress"


def exposure(network: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """Check who can reach the HSMs (NW-01). Instances come first, to be registered before their rule is revoked."""
    open_sources = {access.source.name for access in network.exposure.opened if access.sure}
    for host in network.hosts:
        observe = broken if host.admitted_as in open_sources else unknown
        says = f"{host.title} is allowed in as {host.admitted_as}, and is not a registered client"
        yield observe(says, host.admitted_as, host.registration + "  # if it is one of your clients")
    for access in network.exposure.opened:
        source = access.source.name
        if access.sure:
            says = f"{source} can reach {', '.join(dict.fromkeys(hsm for hsm, _ in access.reaches))}"
            yield broken(says, source, _closing_commands(access, network, facts.cluster.region))
        else:
            yield unknown(f"{source} may reach the HSMs; part of its path could not be checked", source)
    for gap in network.exposure.gaps:
        yield unknown(gap.sentence, about=gap.code)
    if facts.cluster.hsms and not network.exposure.opened and not network.exposure.gaps:
        yield kept("security groups, ACLs and routes let only registered clients through")


def internet_routes(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """Check the subnets of the HSMs for routes to the internet (NW-02)."""
    for subnet_id in dict.fromkeys(hsm.subnet_id for hsm in facts.cluster.hsms if hsm.subnet_id):
        subnet = found.snapshot.subnets.get(subnet_id)
        table = found.snapshot.table_of(subnet) if subnet else None
        if table is None:
            yield unknown(f"the route table of {subnet_id} could not be read", about=subnet_id)
        elif any(route.kind is TargetKind.INTERNET and route.state != "blackhole" for route in table.routes):
            fix = aws(facts.cluster.region, f"ec2 describe-route-tables --route-table-ids {table.id}")
            yield _of_own_subnet(
                broken(f"{subnet_id} has a route to the internet in {table.id}", subnet_id, fix), facts
            )
        else:
            yield kept(f"{subnet_id} has no route to an internet gateway")


def own_rules(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster's security group allows the HSM ports among its members (NW-03)."""
    return _of_group(found, facts, _missing_rules, f"allows ports {_FIRST_PORT}-{_LAST_PORT} among its members")


def _missing_rules(group: SecurityGroup, region: str) -> Iterator[Observation]:
    for direction, rules in (("ingress", group.ingress), ("egress", group.egress)):
        ranges = [rule.ports for rule in rules if group.id in rule.group_ids]
        if not all(any(first <= port <= last for first, last in ranges) for port in PORTS):
            fix = aws(region, _change(f"authorize-security-group-{direction}", group.id, _HSM_PORTS, group.id))
            yield broken(f"{group.id} lacks the self-referencing {direction} rule", group.id, fix)


def other_rules(found: NetworkAccess, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster's security group opens no other ports (NW-04)."""
    return _of_group(found, facts, _needless_rules, "opens no other ports")


def _needless_rules(group: SecurityGroup, region: str) -> Iterator[Observation]:
    listing = aws(region, f"ec2 describe-security-group-rules --filters Name=group-id,Values={group.id}")
    for rule in group.ingress:
        first, last = rule.ports
        if first < _FIRST_PORT or last > _LAST_PORT:
            sources = (*(name for name, _ in rule.sources), *sorted(rule.group_ids))
            fix = aws(region, *(_change(_REVOKE, group.id, rule.ports, name) for name in sources))
            in_use = first <= _LAST_PORT and last >= _FIRST_PORT
            yield broken(f"{group.id} allows ports {first}-{last}", group.id, listing if in_use or not fix else fix)
        if rule.stale_ids:
            yield broken(
                f"{group.id} references {', '.join(rule.stale_ids)} across a deleted peering connection",
                group.id,
                listing,
            )
    if group.udp_ingress:
        yield broken(f"{group.id} allows UDP ports", group.id, listing)


def _of_group(
    found: NetworkAccess, facts: ClusterFacts, judge: Callable[[SecurityGroup, str], Iterator[Observation]], good: str
) -> Iterator[Observation]:
    name = facts.cluster.security_group
    if group := found.snapshot.groups.get(name):
        yield from or_kept(judge(group, facts.cluster.region), f"{name} {good}")
    elif facts.cluster.hsms:
        yield unknown(f"the security group {name} could not be read")


def _closing_commands(opened: AccessFound, network: NetworkAccess, region: str) -> str:
    """Return the commands that replace the rules that admit an address range by rules for the registered clients in it.

    Empty if such a rule is about other ports too.
    """
    if opened.source.kind is not AccessSourceKind.RANGE:
        return ""
    admitted = Cidr.parse(opened.source.name)
    commands = list[str]()
    for group in filter(None, map(network.snapshot.groups.get, opened.group_ids)):
        rules = [rule for rule in group.ingress if rule.ports[0] <= _LAST_PORT and rule.ports[1] >= _FIRST_PORT]
        named = {name for rule in rules for name, _ in rule.sources}
        for rule in rules:
            for name, cidrs in rule.sources:
                if not any(cidr.covers(admitted) for cidr in cidrs):
                    continue
                if rule.ports[0] < _FIRST_PORT or rule.ports[1] > _LAST_PORT:
                    return ""
                clients = (str(client) for client in network.clients if any(cidr.covers(client) for cidr in cidrs))
                commands += [
                    _change(_AUTHORIZE, group.id, rule.ports, client) for client in clients if client not in named
                ]
                commands.append(_change(_REVOKE, group.id, rule.ports, name))
    fix = aws(region, *dict.fromkeys(commands))
    caution = "  # this blocks clients that are not in the context"
    if network.hosts:
        caution += "; if you register one, check again first"
    return fix and fix + caution


def _change(operation: str, group_id: str, ports: tuple[int, int], source: str) -> str:
    """Return the command about one rule; `source` is an address range, a prefix list or a security group."""
    if "/" in source:
        who = f"Ipv6Ranges=[{{CidrIpv6={source}}}]" if ":" in source else f"IpRanges=[{{CidrIp={source}}}]"
    elif source.startswith("pl-"):
        who = f"PrefixListIds=[{{PrefixListId={source}}}]"
    else:
        who = f"UserIdGroupPairs=[{{GroupId={source}}}]"
    rule = f"IpProtocol=tcp,FromPort={ports[0]},ToPort={ports[1]},{who}"
    return f"ec2 {operation} --group-id {group_id} --ip-permissions '{rule}'"


def _of_own_subnet(seen: Observation, facts: ClusterFacts) -> Observation:
    """Adapt an observation to a shared VPC, whose owner alone changes routes and sees flow logs and endpoints."""
    known = facts.subnets.value if isinstance(facts.subnets, Ok) else {}
    owners = {known[name].owner for name in facts.cluster.subnets.values() if name in known} - {"", facts.account}
    if owners:
        return not_applicable(f"{facts.cluster.vpc_id} belongs to account {min(owners)}: {seen.says}")
    return seen


def flow_logs(logged: frozenset[str], facts: ClusterFacts) -> Iterator[Observation]:
    """Check that flow logs cover the HSMs (NW-05)."""
    vpc = facts.cluster.vpc_id
    region = facts.cluster.region
    hsms = facts.cluster.hsms
    without = [hsm for hsm in hsms if logged.isdisjoint((vpc, hsm.subnet_id, hsm.eni_id))]
    if without:
        bucket = f"flow-logs-{facts.account}-{vpc}"
        fix = aws(
            region,
            f"s3 mb s3://{bucket}",
            f"ec2 create-flow-logs --resource-type VPC --resource-ids {vpc} --traffic-type ALL "
            f"--log-destination-type s3 --log-destination {arn('s3', region, '', bucket)}",
        )
        says = f"no flow log of this account records connections to {len(without)} of {len(hsms)} HSMs"
        yield _of_own_subnet(broken(says, vpc, fix), facts)
    elif hsms:
        yield kept("a flow log covers every HSM")


def api_endpoint(vpcs: frozenset[str], facts: ClusterFacts) -> Iterator[Observation]:
    """Check for an API endpoint (NW-06). Its group must admit HTTPS, or its private DNS would cut clients off."""
    vpc = facts.cluster.vpc_id
    region = facts.cluster.region
    if vpc in vpcs:
        yield kept(f"{vpc} has an endpoint for cloudhsmv2")
        return
    group = f"ec2 create-security-group --vpc-id {vpc} --group-name cloudhsm-api --description 'CloudHSM API'"
    rest = aws(
        region,
        "ec2 authorize-security-group-ingress --group-id $group --protocol tcp --port 443 --cidr $cidr",
        f"ec2 create-vpc-endpoint --vpc-endpoint-type Interface --vpc-id {vpc} --service-name "
        f"com.amazonaws.{region}.cloudhsmv2 --subnet-ids {' '.join(facts.cluster.subnets.values())} "
        "--security-group-ids $group --private-dns-enabled",
    )
    cidr = aws(region, f"ec2 describe-vpcs --vpc-ids {vpc} --query 'Vpcs[0].CidrBlock' --output text")
    fix = "cidr=$(" + cidr + ") && group=$(" + aws(region, f"{group} --query GroupId --output text") + ") && " + rest
    says = f"this account has no endpoint with private DNS for cloudhsmv2 in {vpc}"
    yield _of_own_subnet(broken(says, vpc, fix), facts)


def subnets(known: Mapping[str, SubnetSettings], facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster's subnets have free addresses and assign no public ones (NW-07)."""
    for name in facts.cluster.subnets.values():
        if (subnet := known.get(name)) is None:
            yield unknown(f"{name} is not visible to this account", name)
        elif subnet.free_addresses < _LEAST_FREE:
            fix = aws(facts.cluster.region, f"ec2 describe-network-interfaces --filters Name=subnet-id,Values={name}")
            yield broken(f"free addresses in {name}: {subnet.free_addresses}", name, fix)
        elif subnet.gives_public_addresses:
            fix = aws(
                facts.cluster.region, f"ec2 modify-subnet-attribute --subnet-id {name} --no-map-public-ip-on-launch"
            )
            yield _of_own_subnet(broken(f"{name} gives new instances a public address", name, fix), facts)
        else:
            yield kept(f"{name} has {subnet.free_addresses:,} free addresses")

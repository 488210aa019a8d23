"""The posture rules about a cluster's subnets and security group (NW).

A registered client is a host or address range that hsmctl's configuration lists as a client of the cluster.
"""

from collections.abc import Callable, Iterator, Mapping
from string.templatelib import Template

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.shell_lines import shell_line
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.exposure import AccessFound, AccessSourceKind
from hsmctl.net.rules.finding import FindingCode
from hsmctl.net.rules.route import TargetKind
from hsmctl.net.rules.security_group import SecurityGroup
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.aws_commands import arn, aws
from hsmctl.posture.rules.facts import ClusterFacts, NetworkAccess
from hsmctl.posture.rules.observation import PostureFinding, broken, kept, kept_if_empty, not_applicable, unknown
from hsmctl.posture.rules.rule import cluster_rule

_FIRST_PORT = min(PORTS)
_LAST_PORT = max(PORTS)
_HSM_PORTS = (_FIRST_PORT, _LAST_PORT)
_MIN_FREE_ADDRESSES = 2
_AUTHORIZE = "authorize-security-group-ingress"
_REVOKE = "revoke-security-group-ingress"


@cluster_rule(
    "NW-01",
    RuleSeverity.CRITICAL,
    says="only registered clients should be able to reach the HSMs",
    why="anyone who reaches the ports can try to log in, and can zeroize an HSM",
    fix=Command("net exposure", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, security groups; NIST SP 800-53 SC-7; PCI DSS 1.3",
    needs="network",
)
def check_exposure(network: NetworkAccess, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that only registered clients can reach the HSMs (NW-01).

    `exposure.opened` has the unregistered sources, such as address ranges, that reach an HSM. One fails the rule if its
    whole path is known to be open (`sure`), and is unknown otherwise. `exposure.gaps` says what else could not be
    checked.

    `network.hosts` has the EC2 instances behind those sources, each with its source in `admitted_as`. Instances are
    reported first, so that the operator registers them before revoking the rule that admits them.
    """
    open_sources = {access.source.name for access in network.exposure.opened if access.sure}
    for host in network.hosts:
        make_finding = broken if host.admitted_as in open_sources else unknown
        says = f"{host.title} is allowed in as {host.admitted_as}, and is not a registered client"
        yield make_finding(says, host.admitted_as, host.registration + "  # if it is one of your clients")
    for access in network.exposure.opened:
        source = access.source.name
        if access.sure:
            says = f"{source} can reach {', '.join(dict.fromkeys(hsm for hsm, _ in access.reaches))}"
            yield broken(says, source, _closing_commands(access, network, facts.cluster.region))
        elif access.why and access.why.code is FindingCode.KMS_INTERFACE_UNMARKED:
            yield unknown(f"{source} may belong to a KMS key store, but AWS does not mark it as one", source)
        else:
            yield unknown(f"{source} may reach the HSMs; part of its path could not be checked", source)
    for gap in network.exposure.gaps:
        yield unknown(gap.sentence, about=gap.code)
    if facts.cluster.hsms and not network.exposure.opened and not network.exposure.gaps:
        says = "security groups, ACLs and routes let only registered clients through"
        if empty_groups := network.exposure.empty_groups:
            says += f", and the future hosts of {', '.join(empty_groups)}"
        yield kept(says)


@cluster_rule(
    "NW-02",
    RuleSeverity.HIGH,
    says="HSMs should be in subnets without a route to the internet",
    why="a wrong rule in a security group would be enough to expose the HSMs",
    basis="CloudHSM user guide, best practices for cluster management; AWS FSBP EC2.15",
    needs="network",
    also_needs=("subnets",),
)
def check_internet_routes(network: NetworkAccess, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no subnet with an HSM has a route to an internet gateway (NW-02)."""
    for subnet_id in dict.fromkeys(hsm.subnet_id for hsm in facts.cluster.hsms if hsm.subnet_id):
        subnet = network.snapshot.subnets.get(subnet_id)
        table = network.snapshot.table_of(subnet) if subnet else None
        if table is None:
            yield unknown(f"the route table of {subnet_id} could not be read", about=subnet_id)
        elif any(route.kind is TargetKind.INTERNET and route.state != "blackhole" for route in table.routes):
            fix = aws(facts.cluster.region, t"ec2 describe-route-tables --route-table-ids {table.id}")
            yield _excuse_in_shared_vpc(
                broken(f"{subnet_id} has a route to the internet in {table.id}", subnet_id, fix), facts
            )
        else:
            yield kept(f"{subnet_id} has no route to an internet gateway")


@cluster_rule(
    "NW-03",
    RuleSeverity.HIGH,
    says="the cluster's security group should keep the rules that AWS created",
    why="KMS and clients in this group cannot reach the HSMs",
    fix=Command("net explain", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, security groups",
    needs="network",
)
def check_own_rules(network: NetworkAccess, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster's security group allows the HSM ports among its members (NW-03)."""
    return _judge_security_group(
        network, facts, _missing_rules, f"allows ports {_FIRST_PORT}-{_LAST_PORT} among its members"
    )


def _missing_rules(group: SecurityGroup, region: str) -> Iterator[PostureFinding]:
    """Yield a finding for each direction in which the group does not allow the HSM ports among its members."""
    for direction, rules in (("ingress", group.ingress), ("egress", group.egress)):
        ranges = [rule.ports for rule in rules if group.id in rule.group_ids]
        if not all(any(first <= port <= last for first, last in ranges) for port in PORTS):
            fix = aws(region, _rule_command(f"authorize-security-group-{direction}", group.id, _HSM_PORTS, group.id))
            yield broken(f"{group.id} lacks the self-referencing {direction} rule", group.id, fix)


@cluster_rule(
    "NW-04",
    RuleSeverity.LOW,
    says="the cluster's security group should open no other ports and have no stale rules",
    why="its rules also apply to every client in the group",
    fix=Command("net exposure", cluster=SAME_CLUSTER),
    basis="NIST SP 800-53 CM-7",
    needs="network",
)
def check_other_rules(network: NetworkAccess, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster's security group opens no other ports (NW-04)."""
    return _judge_security_group(network, facts, _needless_rules, "opens no other ports")


def _needless_rules(group: SecurityGroup, region: str) -> Iterator[PostureFinding]:
    """Yield a finding for each inbound rule that opens other ports than those of the HSMs, or is stale.

    If a rule also covers the HSM ports, the fix only lists the rules, because revoking it could cut off clients.
    """
    list_command = aws(region, t"ec2 describe-security-group-rules --filters Name=group-id,Values={group.id}")
    for rule in group.ingress:
        first, last = rule.ports
        if first < _FIRST_PORT or last > _LAST_PORT:
            sources = (*(name for name, _ in rule.sources), *sorted(rule.group_ids))
            fix = aws(region, *(_rule_command(_REVOKE, group.id, rule.ports, name) for name in sources))
            in_use = first <= _LAST_PORT and last >= _FIRST_PORT
            fix = list_command if in_use or not fix else fix + "  # this closes the ports on every host in the group"
            yield broken(f"{group.id} allows ports {first}-{last}", group.id, fix)
        if rule.stale_ids:
            yield broken(
                f"{group.id} references {', '.join(rule.stale_ids)} across a deleted peering connection",
                group.id,
                list_command,
            )
    if group.udp_ingress:
        yield broken(f"{group.id} allows UDP ports", group.id, list_command)


def _judge_security_group(
    network: NetworkAccess,
    facts: ClusterFacts,
    judge: Callable[[SecurityGroup, str], Iterator[PostureFinding]],
    passed_text: str,
) -> Iterator[PostureFinding]:
    """Judge the cluster's security group, if it could be read.

    Args:
        judge: Gets the group and the region, and yields what is wrong.
        passed_text: The evidence if nothing is wrong, to follow the group's id.
    """
    group_id = facts.cluster.security_group
    if group := network.snapshot.groups.get(group_id):
        yield from kept_if_empty(judge(group, facts.cluster.region), f"{group_id} {passed_text}")
    elif facts.cluster.hsms:
        yield unknown(f"the security group {group_id} could not be read")


def _closing_commands(opened: AccessFound, network: NetworkAccess, region: str) -> str:
    """Return the commands that narrow an admitted address range to the registered clients in it.

    For each inbound rule on the HSM ports that covers the range, the registered clients inside it are authorized first,
    unless they have their own rule, and then the rule's source is revoked. `rule.sources` pairs each range or prefix
    list, as the rule names it, with its addresses.

    The result is empty if the source is not an address range, or if a rule that admits it also covers other ports.
    """
    if opened.source.kind is not AccessSourceKind.RANGE:
        return ""
    admitted = Cidr.parse(opened.source.name)
    commands = list[Template]()
    for group in filter(None, map(network.snapshot.groups.get, opened.group_ids)):
        rules = [rule for rule in group.ingress if rule.ports[0] <= _LAST_PORT and rule.ports[1] >= _FIRST_PORT]
        allowed_sources = {name for rule in rules for name, _ in rule.sources}
        for rule in rules:
            for name, cidrs in rule.sources:
                if not any(cidr.covers(admitted) for cidr in cidrs):
                    continue
                if rule.ports[0] < _FIRST_PORT or rule.ports[1] > _LAST_PORT:
                    return ""
                clients = (str(client) for client in network.clients if any(cidr.covers(client) for cidr in cidrs))
                commands += [
                    _rule_command(_AUTHORIZE, group.id, rule.ports, client)
                    for client in clients
                    if client not in allowed_sources
                ]
                commands.append(_rule_command(_REVOKE, group.id, rule.ports, name))
    commands_by_line = {shell_line(command): command for command in commands}
    fix = aws(region, *commands_by_line.values())
    caution = "  # this blocks clients that are not in the context"
    if network.hosts:
        caution += "; if you register one, check again first"
    return fix and fix + caution


def _rule_command(operation: str, group_id: str, ports: tuple[int, int], source: str) -> Template:
    """Return the EC2 command that adds or revokes one rule of a security group.

    Args:
        source: An address range, a prefix list or a security group.
    """
    if "/" in source:
        peer = f"Ipv6Ranges=[{{CidrIpv6={source}}}]" if ":" in source else f"IpRanges=[{{CidrIp={source}}}]"
    elif source.startswith("pl-"):
        peer = f"PrefixListIds=[{{PrefixListId={source}}}]"
    else:
        peer = f"UserIdGroupPairs=[{{GroupId={source}}}]"
    rule = f"IpProtocol=tcp,FromPort={ports[0]},ToPort={ports[1]},{peer}"
    return t"ec2 {operation} --group-id {group_id} --ip-permissions {rule}"


def _excuse_in_shared_vpc(finding: PostureFinding, facts: ClusterFacts) -> PostureFinding:
    """Return the finding, or make it not applicable if the cluster's subnets belong to another account.

    In a shared VPC, only the owner can change routes and see flow logs and endpoints.
    """
    settings_by_subnet = facts.subnets.value if isinstance(facts.subnets, Ok) else {}
    owners = {
        settings_by_subnet[name].owner for name in facts.cluster.subnets.values() if name in settings_by_subnet
    } - {"", facts.account}
    if owners:
        return not_applicable(f"{facts.cluster.vpc_id} belongs to account {min(owners)}: {finding.says}")
    return finding


@cluster_rule(
    "NW-05",
    RuleSeverity.MEDIUM,
    says="VPC flow logs should record connections to the HSMs",
    why="you cannot find out which hosts connected",
    basis="AWS FSBP EC2.6; CIS AWS 4.7 (v6.0); NIST SP 800-53 AU-12",
    needs="flow_logs",
    also_needs=("subnets",),
)
def check_flow_logs(logged_ids: frozenset[str], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that flow logs cover the HSMs (NW-05)."""
    vpc = facts.cluster.vpc_id
    region = facts.cluster.region
    hsms = facts.cluster.hsms
    unlogged_hsms = [hsm for hsm in hsms if logged_ids.isdisjoint((vpc, hsm.subnet_id, hsm.eni_id))]
    if unlogged_hsms:
        bucket = f"flow-logs-{facts.account}-{vpc}"
        fix = aws(
            region,
            t"s3 mb s3://{bucket}",
            t"ec2 create-flow-logs --resource-type VPC --resource-ids {vpc} --traffic-type ALL "
            t"--log-destination-type s3 --log-destination {arn('s3', region, '', bucket)}",
        )
        says = f"no flow log of this account records connections to {len(unlogged_hsms)} of {len(hsms)} HSMs"
        yield _excuse_in_shared_vpc(broken(says, vpc, fix), facts)
    elif hsms:
        yield kept("a flow log covers every HSM")


@cluster_rule(
    "NW-06",
    RuleSeverity.LOW,
    says="the VPC should have an endpoint for the CloudHSM API",
    why="clients need the internet to look up the HSMs' addresses",
    basis="CloudHSM user guide, VPC endpoints; NIST SP 800-53 AC-4",
    needs="api_endpoints",
    also_needs=("subnets",),
)
def check_api_endpoint(vpcs_with_endpoint: frozenset[str], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the VPC has an endpoint for the CloudHSM API (NW-06).

    The fix also creates a security group that admits HTTPS from every range of the VPC, to which the private DNS name
    applies. Other networks are not admitted, because their requests would then meet IAM conditions on aws:SourceVpc.
    """
    vpc = facts.cluster.vpc_id
    region = facts.cluster.region
    if vpc in vpcs_with_endpoint:
        yield kept(f"{vpc} has an endpoint for cloudhsmv2")
        return
    create_group = t"ec2 create-security-group --vpc-id {vpc} --group-name cloudhsm-api --description 'CloudHSM API'"
    create_endpoint = aws(
        region,
        t'ec2 authorize-security-group-ingress --group-id $group --ip-permissions "$rules"',
        t"ec2 create-vpc-endpoint --vpc-endpoint-type Interface --vpc-id {vpc} --service-name "
        t"com.amazonaws.{region}.cloudhsmv2 --subnet-ids {facts.cluster.subnets.values()} "
        t"--security-group-ids $group --private-dns-enabled",
    )
    ranges = 'CidrBlockAssociationSet[?CidrBlockState.State==`"associated"`].{CidrIp:CidrBlock}'
    rules = f'Vpcs[].{{IpProtocol:`"tcp"`,FromPort:`443`,ToPort:`443`,IpRanges:{ranges}}}'
    fix = "rules=$(" + aws(region, t"ec2 describe-vpcs --vpc-ids {vpc} --query {rules} --output json") + ") && "
    fix += "group=$(" + aws(region, t"{create_group} --query GroupId --output text") + ") && " + create_endpoint
    fix += "  # also admit networks that use the DNS of this VPC; IAM then sees aws:SourceVpc instead of aws:SourceIp"
    says = f"this account has no endpoint with private DNS for cloudhsmv2 in {vpc}"
    yield _excuse_in_shared_vpc(broken(says, vpc, fix), facts)


@cluster_rule(
    "NW-07",
    RuleSeverity.MEDIUM,
    says="every subnet should have two free addresses and not assign public ones",
    why="new HSMs and KMS need an address; a host with a public address is exposed",
    basis="KMS developer guide, AWS CloudHSM key stores; AWS FSBP EC2.15",
    needs="subnets",
)
def check_subnets(settings_by_subnet: Mapping[str, SubnetSettings], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster's subnets have free addresses and assign no public ones (NW-07)."""
    for name in facts.cluster.subnets.values():
        if (subnet := settings_by_subnet.get(name)) is None:
            yield unknown(f"{name} is not visible to this account", name)
        elif subnet.free_addresses < _MIN_FREE_ADDRESSES:
            fix = aws(facts.cluster.region, t"ec2 describe-network-interfaces --filters Name=subnet-id,Values={name}")
            yield broken(f"free addresses in {name}: {subnet.free_addresses}", name, fix)
        elif subnet.gives_public_addresses:
            fix = aws(
                facts.cluster.region, t"ec2 modify-subnet-attribute --subnet-id {name} --no-map-public-ip-on-launch"
            )
            yield _excuse_in_shared_vpc(broken(f"{name} gives new instances a public address", name, fix), facts)
        else:
            yield kept(f"{name} has {subnet.free_addresses:,} free addresses")

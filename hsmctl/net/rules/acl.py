"""Evaluates network ACLs: which ports an ACL allows, and what blocks a packet at a subnet's border.

The path analysis of `net explain` records a `Crossing` wherever a packet enters or leaves a subnet. `check_crossing`
turns it into a finding, with the AWS CLI commands that would fix it.

An ACL is stateless, so a connection is checked four times, out of one subnet and into the other: the request with the
HSM's port, and the reply with every port that the client may have chosen. That is why ACLs are evaluated for ranges of
ports. Source: VPC user guide, "Network ACL rules".
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, reduce
from itertools import islice
from typing import NamedTuple

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, NetSeverity, aws_command, make_finding
from hsmctl.net.rules.json_row import Row, incomplete_row_error

type PortRange = tuple[int, int]
"""The first and the last port."""

LAST_RULE = 32767
"""Number of the last rule, which denies everything and cannot be removed."""

_CODES = {
    (Direction.FORWARD, True): FindingCode.NACL_FWD_EGRESS_DENY,
    (Direction.FORWARD, False): FindingCode.NACL_FWD_INGRESS_DENY,
    (Direction.RETURN, True): FindingCode.NACL_RET_EGRESS_DENY,
    (Direction.RETURN, False): FindingCode.NACL_RET_INGRESS_DENY,
}
"""The finding code by the packet's direction and by whether it leaves the subnet."""
_EPHEMERAL = {"linux": (32768, 60999), "windows": (49152, 65535)}
_MOST_RULES = 40
"""The highest quota for the rules of one direction."""
_ANY_TCP = frozenset({"-1", "6", "tcp", "all"})


@dataclass(frozen=True, slots=True, kw_only=True)
class AclRule:
    """A rule that can match TCP."""

    number: int
    egress: bool
    allow: bool
    cidr: Cidr
    ports: PortRange

    def is_exception_to(self, prefix: Cidr, ports: PortRange) -> bool:
        """Return whether this rule denies only some of these addresses, or a service among these reply ports."""
        if self.allow or not self.cidr.overlaps(prefix) or not intersect((ports,), self.ports):
            return False
        return self.cidr.bits > prefix.bits or _are_gaps((self.ports,), ports)


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Acl:
    """A network ACL: its subnets, and its rules in the order in which AWS tries them. Compared by identity."""

    id: str
    vpc_id: str
    subnet_ids: tuple[str, ...]
    egress: tuple[AclRule, ...]
    ingress: tuple[AclRule, ...]
    numbers: frozenset[tuple[bool | None, int | None]] = frozenset()
    """The rule numbers in use by rules of any protocol, as pairs of (is outbound, number)."""

    @classmethod
    def read(cls, row: Row) -> Acl:
        """Parse a row of DescribeNetworkAcls, keeping the rules that can match TCP."""
        tcp_entries = [entry for entry in map(_read_entry, row.need_rows("Entries")) if entry is not None]
        entries = sorted(tcp_entries, key=lambda entry: entry.number)
        return cls(
            id=row.need("NetworkAclId"),
            vpc_id=row.text("VpcId"),
            subnet_ids=tuple(association.text("SubnetId") for association in row.rows("Associations")),
            egress=tuple(entry for entry in entries if entry.egress),
            ingress=tuple(entry for entry in entries if not entry.egress),
            numbers=frozenset((entry.flag("Egress"), entry.number("RuleNumber")) for entry in row.rows("Entries")),
        )

    def rules(self, *, egress: bool) -> tuple[AclRule, ...]:
        """Return the outbound or the inbound rules."""
        return self.egress if egress else self.ingress


class AllowedPorts(NamedTuple):
    """The result of evaluating an ACL for a range of ports."""

    allowed: tuple[PortRange, ...]
    denied_by: int
    """Number of the rule that denies the most ports."""


class Crossing(NamedTuple):
    """A packet that enters or leaves a subnet, or one of several subnets that a transit gateway may use."""

    subnets: tuple[tuple[str, Acl], ...]
    """The id and the ACL of each subnet."""
    egress: bool
    remote: Address
    """The address of the other end: the destination on the way out, the source on the way in."""
    prefixes: tuple[Cidr, ...] = ()
    """The prefixes that a fix should allow for the other end; the first contains `remote`."""
    ports: PortRange | None = None
    """The ports of these packets, if a NAT gateway has replaced those of the client."""


def ephemeral_ports(platform: str) -> PortRange:
    """Return a client's source ports: its platform's default, or all unprivileged ports if that is unknown.

    Sources: net.ipv4.ip_local_port_range (Linux), netsh dynamicport (Windows); VPC user guide, "Ephemeral ports".
    """
    return _EPHEMERAL.get(platform, (1024, 65535))


def tells_platforms_apart(acl: Acl) -> bool:
    """Return whether the ACL may judge the reply ports of Linux, Windows and an unknown platform differently."""
    spans = (rule.ports for rule in (*acl.ingress, *acl.egress) if not _are_gaps((rule.ports,), ephemeral_ports("")))
    return any(intersect((span,), ephemeral_ports("")) not in ((), (ephemeral_ports(""),)) for span in spans)


def _are_gaps(denied: Sequence[PortRange], span: PortRange) -> bool:
    """Return whether these are a few of the reply ports, such as 3389, that neither Linux nor Windows chooses."""
    are_low = all(last < _EPHEMERAL["linux"][0] for _, last in denied)
    return are_low and 100 * port_count(denied) <= port_count((span,))


@lru_cache(maxsize=16384)
def allowed_ports(acl: Acl, *, egress: bool, remote: Address, span: PortRange) -> AllowedPorts:
    """Return the ports in `span` that the ACL allows to or from the address `remote`.

    The first matching rule decides; a port that no rule matches is denied. The result is cached, because the same
    question about an HSM's subnet recurs for every client, and about a client's subnet for every HSM.
    """
    remaining: tuple[PortRange, ...] = (span,)
    allowed: list[PortRange] = []
    denied_count_by_rule: dict[int, int] = {}
    for entry in acl.rules(egress=egress):
        if not entry.cidr.holds(remote):
            continue
        matched_ports = intersect(remaining, entry.ports)
        if not matched_ports:
            continue
        remaining = subtract(remaining, entry.ports)
        if entry.allow:
            allowed.extend(matched_ports)
        else:
            denied_count_by_rule[entry.number] = port_count(matched_ports)
        if not remaining:
            break
    denied_count_by_rule.setdefault(LAST_RULE, port_count(remaining))
    return AllowedPorts(union(allowed), max(denied_count_by_rule, key=denied_count_by_rule.__getitem__))


@lru_cache(maxsize=16384)
def check_crossing(crossing: Crossing, span: PortRange, direction: Direction) -> NetFinding | None:
    """Return a finding if the ACL denies some or all ports in `span`; otherwise None.

    If a transit gateway may use several subnets, the path is blocked only if all of them deny every port (transit
    gateway guide, "How network ACLs work"). It is degraded if only some subnets do, or if a subnet denies only some of
    the ports.
    """
    ports_by_subnet = [
        allowed_ports(acl, egress=crossing.egress, remote=crossing.remote, span=span) for _, acl in crossing.subnets
    ]
    all_ports_count = port_count((span,))
    allowed_counts = [port_count(ports.allowed) for ports in ports_by_subnet]
    if all(count == all_ports_count for count in allowed_counts):
        return None
    if all(count == 0 for count in allowed_counts):
        return _all_ports_denied_finding(crossing, ports_by_subnet[0], span, direction)
    if any(count == 0 for count in allowed_counts):
        return _some_subnets_deny_finding(crossing, allowed_counts, span, direction)
    worst_index = allowed_counts.index(min(allowed_counts))
    return _some_ports_denied_finding(crossing, worst_index, ports_by_subnet[worst_index], span, direction)


def _denied_ports(ports: AllowedPorts, span: PortRange) -> tuple[PortRange, ...]:
    return reduce(subtract, ports.allowed, union((span,)))


def ports_to_open(span: PortRange) -> PortRange:
    """Return the ports that a new rule should open.

    Any HSM port is widened to all HSM ports, as in the cluster's own security group.
    """
    if span[0] in PORTS and span[1] in PORTS:
        return (PORTS[0], PORTS[-1])
    return span


def intersect(spans: Iterable[PortRange], other: PortRange) -> tuple[PortRange, ...]:
    """Return the ports that are both in `spans` and in `other`."""
    low, high = other
    return tuple((max(first, low), min(last, high)) for first, last in spans if max(first, low) <= min(last, high))


def subtract(spans: Iterable[PortRange], other: PortRange) -> tuple[PortRange, ...]:
    """Return the ports that are in `spans` but not in `other`."""
    low, high = other
    pieces = [piece for first, last in spans for piece in ((first, min(last, low - 1)), (max(first, high + 1), last))]
    return tuple((first, last) for first, last in pieces if first <= last)


def union(spans: Iterable[PortRange]) -> tuple[PortRange, ...]:
    """Return the same ports in as few ranges as possible, sorted."""
    merged: list[PortRange] = []
    for low, high in sorted(spans):
        if merged and low <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(high, merged[-1][1]))
        else:
            merged.append((low, high))
    return tuple(merged)


def port_count(spans: Iterable[PortRange]) -> int:
    """Return the number of ports in ranges that do not overlap."""
    return sum(high - low + 1 for low, high in spans)


def port_text(spans: Sequence[PortRange]) -> str:
    """Format port ranges as text, such as `2223, 2224-2225`."""
    return ", ".join(_range_text(low, high) for low, high in spans)


def _range_text(low: int, high: int) -> str:
    if low == high:
        return str(low)
    return f"{low}-{high}"


def _read_entry(row: Row) -> AclRule | None:
    """Parse one entry of an ACL; return None if it does not apply to TCP."""
    if row.need("Protocol").lower() not in _ANY_TCP:
        return None
    number = row.number("RuleNumber")
    egress = row.flag("Egress")
    cidr = row.cidr("CidrBlock") or row.cidr("Ipv6CidrBlock")
    action = row.need("RuleAction").lower()
    if number is None or egress is None or cidr is None or action not in ("allow", "deny"):
        raise incomplete_row_error(row.place, "it needs RuleNumber, Egress, RuleAction and one CIDR block")
    return AclRule(number=number, egress=egress, allow=action == "allow", cidr=cidr, ports=_ports(row))


def _ports(row: Row) -> PortRange:
    if row.text("Protocol").lower() in ("-1", "all"):
        return (0, 65535)
    low = row.row("PortRange").number("From")
    high = row.row("PortRange").number("To")
    if low is None or high is None:
        raise incomplete_row_error(row.place, "a TCP rule needs PortRange.From and .To")
    return (low, high)


def _all_ports_denied_finding(
    crossing: Crossing, ports: AllowedPorts, span: PortRange, direction: Direction
) -> NetFinding:
    subnet_id, acl = crossing.subnets[0]
    sentence_start = "the reply is dropped: " if direction is Direction.RETURN else ""
    if crossing.egress:
        route = f"out of {subnet_id} to {crossing.remote}"
    else:
        route = f"into {subnet_id} from {crossing.remote}"
    return make_finding(
        _CODES[direction, crossing.egress],
        direction,
        f"{sentence_start}rule {_rule_name(ports.denied_by)} of {acl.id} denies tcp/{port_text((span,))} {route}.",
        evidence=(acl.id, f"{acl.id}#{_rule_name(ports.denied_by)}", *(subnet for subnet, _ in crossing.subnets)),
        fix=_allow_steps(crossing, span),
    )


def denying_rule(finding: NetFinding, acl_id: str) -> int | None:
    """Return the number of the rule of this ACL that, according to the finding, denies all the ports.

    Return None for the final default rule, and for any other kind of finding.
    """
    if finding.code not in _CODES.values():
        return None
    for reference in finding.evidence:
        resource, _, rule = reference.partition("#")
        if resource == acl_id and rule.isdecimal():
            return int(rule)
    return None


def _some_ports_denied_finding(
    crossing: Crossing, subnet_index: int, ports: AllowedPorts, span: PortRange, direction: Direction
) -> NetFinding | None:
    """Report denied reply ports. Those of a few services matter only behind NAT, and there they are a warning."""
    subnet_id, acl = crossing.subnets[subnet_index]
    denied = _denied_ports(ports, span)
    if _are_gaps(denied, span):
        if crossing.ports is None:
            return None
        sentence = f"{acl.id} denies replies to tcp/{port_text(denied)}, which NAT may choose for a rare connection."
        fix = aws_command("ec2", "describe-network-acls", "--network-acl-ids", acl.id)
        finding = make_finding(FindingCode.NACL_EPHEMERAL_PARTIAL, direction, sentence, evidence=(acl.id,), fix=fix)
        return replace(finding, severity=NetSeverity.WARN)
    share = 100 * port_count(ports.allowed) // port_count((span,))
    return make_finding(
        FindingCode.NACL_EPHEMERAL_PARTIAL,
        direction,
        f"only {share}% of the reply ports {port_text((span,))} pass {acl.id} at {subnet_id}"
        f" ({port_text(ports.allowed)}): some connections hang, others work.",
        evidence=(acl.id, f"{acl.id}#{_rule_name(ports.denied_by)}", subnet_id),
        fix=_allow_steps(crossing, span),
    )


def _some_subnets_deny_finding(
    crossing: Crossing, allowed_counts: Sequence[int], span: PortRange, direction: Direction
) -> NetFinding:
    denying_subnets = [subnet for subnet, count in zip(crossing.subnets, allowed_counts, strict=True) if not count]
    return make_finding(
        FindingCode.NACL_SOME_TGW_SUBNETS_DENY,
        direction,
        f"{len(denying_subnets)} of {len(crossing.subnets)} subnets the transit gateway may use"
        f" deny tcp/{port_text((span,))}: {', '.join(subnet_id for subnet_id, _ in denying_subnets)}.",
        evidence=(*(subnet_id for subnet_id, _ in denying_subnets), *sorted({acl.id for _, acl in denying_subnets})),
        fix=_allow_steps(crossing, span),
    )


def _allow_steps(crossing: Crossing, span: PortRange) -> list[FixStep]:
    """Return the commands that add allow rules to each ACL of the crossing that denies any of the ports."""
    steps = []
    for acl in dict.fromkeys(acl for _, acl in crossing.subnets):
        passing = allowed_ports(acl, egress=crossing.egress, remote=crossing.remote, span=span)
        denied = _denied_ports(passing, span)
        if denied and not _are_gaps(denied, span):
            steps += _allow_steps_in(acl, crossing, span)
    return steps


def _allow_steps_in(acl: Acl, crossing: Crossing, span: PortRange) -> list[FixStep]:
    """Return the commands that allow the other end's first prefix, and each further one that is denied."""
    ports = ports_to_open(span)
    own_prefix, *other_prefixes = crossing.prefixes or (crossing.remote.host,)
    steps = _allow_prefix(acl, own_prefix, crossing.remote, ports, egress=crossing.egress)
    for prefix in other_prefixes:
        passing = allowed_ports(acl, egress=crossing.egress, remote=prefix.address, span=span)
        if not passing.allowed:
            steps += _allow_prefix(acl, prefix, prefix.address, ports, egress=crossing.egress)
    return steps


def _allow_prefix(acl: Acl, prefix: Cidr, address: Address, ports: PortRange, *, egress: bool) -> list[FixStep]:
    """Return the commands that allow a prefix, with the rule numbers that they could use.

    A new rule must come before the rule that blocks the address, and after the exceptions that precede that rule. The
    free numbers between them are listed, highest first; `runnable_fixes.py` later picks one that no other fix takes.
    The ports of services that a later rule denies are left out.
    """
    rules = acl.rules(egress=egress)
    exceptions = [rule for rule in rules if rule.is_exception_to(prefix, ports)]
    services = [rule for rule in exceptions if rule.is_exception_to(rule.cidr, ports)]
    denying = [
        rule for rule in rules if not rule.allow and rule.cidr.holds(address) and intersect((ports,), rule.ports)
    ]
    first_denial = min((LAST_RULE, *(rule.number for rule in denying if rule not in services)))
    last_exception = max(
        (rule.number for rule in exceptions if rule.number < first_denial and rule not in services), default=0
    )
    used_numbers = acl.numbers | {(egress, rule.number) for rule in rules}
    numbers = (number for number in range(first_denial - 1, last_exception, -1) if (egress, number) not in used_numbers)
    free_numbers = tuple(islice(numbers, _MOST_RULES))
    later_services = [rule.ports for rule in services if rule.number > min(free_numbers, default=0)]
    direction_option = "--egress" if egress else "--ingress"
    cidr_option = "--cidr-block" if prefix.family == 4 else "--ipv6-cidr-block"
    steps = []
    spans = reduce(subtract, later_services, union((ports,)))
    for first, last in reversed(spans):
        command = aws_command(
            *("ec2", "create-network-acl-entry", "--network-acl-id", acl.id, direction_option),
            *("--protocol", "tcp", "--rule-action", "allow"),
            *("--port-range", f"From={first},To={last}", cidr_option, str(prefix)),
        )
        steps.append(FixStep(command, numbered_in=(acl.id, egress), free_numbers=free_numbers))
    return steps


def _rule_name(number: int) -> str:
    if number >= LAST_RULE:
        return "*"
    return str(number)

"""Network ACLs: which ports a subnet's ACL allows, and the findings where a packet enters or leaves a subnet.

An ACL is stateless, so a connection is checked four times: the request with the HSM's port, the reply with every port
that the client may have chosen. That is why ACLs are evaluated for ranges of ports. Source: VPC user guide, "Network
ACL rules".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, aws_command, make_finding
from hsmctl.net.rules.json_row import Row, incomplete

PortRange = tuple[int, int]
"""The first and the last port."""

LAST_RULE = 32767
"""Number of the last rule, which denies everything and cannot be removed."""

_CODES = {
    (Direction.FORWARD, True): FindingCode.NACL_FWD_EGRESS_DENY,
    (Direction.FORWARD, False): FindingCode.NACL_FWD_INGRESS_DENY,
    (Direction.RETURN, True): FindingCode.NACL_RET_EGRESS_DENY,
    (Direction.RETURN, False): FindingCode.NACL_RET_INGRESS_DENY,
}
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


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Acl:
    """A network ACL: its subnets, and its rules in the order in which AWS tries them. Compared by identity."""

    id: str
    vpc_id: str
    subnet_ids: tuple[str, ...]
    egress: tuple[AclRule, ...]
    ingress: tuple[AclRule, ...]
    numbers: frozenset[tuple[bool | None, int | None]] = frozenset()
    """Whether outbound, and the number, of the rules for all protocols."""

    @classmethod
    def read(cls, row: Row) -> Acl:
        """The ACL of a DescribeNetworkAcls row."""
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
        """The rules for one direction."""
        return self.egress if egress else self.ingress


class AllowedPorts(NamedTuple):
    """What an ACL does with a range of ports."""

    allowed: tuple[PortRange, ...]
    denied_by: int
    """Number of the rule that denies the most ports."""


class Crossing(NamedTuple):
    """A packet that enters or leaves a subnet, or one of several subnets that a transit gateway may use."""

    subnets: tuple[tuple[str, Acl], ...]
    """Subnet id and its ACL."""
    egress: bool
    remote: Address
    """The address of the other end: the destination on the way out, the source on the way in."""
    prefixes: tuple[Cidr, ...] = ()
    """The prefixes that the other end stands for, the one with its address first."""
    ports: PortRange | None = None
    """The ports of these packets, if a NAT gateway has replaced those of the client."""


def ephemeral_ports(platform: str) -> PortRange:
    """The ports a client may send from: the default of its system, or all unprivileged ports if the system is unknown.

    Sources: net.ipv4.ip_local_port_range (Linux), netsh dynamicport (Windows); VPC user guide, "Ephemeral ports".
    """
    return _EPHEMERAL.get(platform, (1024, 65535))


@lru_cache(maxsize=16384)
def allowed_ports(acl: Acl, *, egress: bool, remote: Address, span: PortRange) -> AllowedPorts:
    """The ports of the range that the ACL allows: the first matching rule decides, without one a port is denied.

    Cached, because a matrix asks the same about an HSM's subnet for every client and about a client's for every HSM.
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
    """A finding if the ACL denies some or all of these ports, else None.

    If a transit gateway may use several subnets, all of them must deny to block (its guide, "How network ACLs work").
    """
    ports_by_subnet = [
        allowed_ports(acl, egress=crossing.egress, remote=crossing.remote, span=span) for _, acl in crossing.subnets
    ]
    all_ports_count = port_count((span,))
    allowed_counts = [port_count(ports.allowed) for ports in ports_by_subnet]
    if all(count == all_ports_count for count in allowed_counts):
        return None
    if all(count == 0 for count in allowed_counts):
        return _denied(crossing, ports_by_subnet[0], span, direction)
    if any(count == 0 for count in allowed_counts):
        return _some_subnets_deny(crossing, allowed_counts, span, direction)
    worst_index = allowed_counts.index(min(allowed_counts))
    return _partly_denied(crossing, worst_index, ports_by_subnet[worst_index], span, direction)


def ports_to_open(span: PortRange) -> PortRange:
    """The ports of a new rule: for one port of an HSM all of them, as in the cluster's own security group."""
    if span[0] in PORTS and span[1] in PORTS:
        return (PORTS[0], PORTS[-1])
    return span


def intersect(spans: Iterable[PortRange], other: PortRange) -> tuple[PortRange, ...]:
    """The ports that are both in the ranges and in the other range."""
    low, high = other
    return tuple((max(first, low), min(last, high)) for first, last in spans if max(first, low) <= min(last, high))


def subtract(spans: Iterable[PortRange], other: PortRange) -> tuple[PortRange, ...]:
    """The ports that are in the ranges but not in the other range."""
    low, high = other
    pieces = [piece for first, last in spans for piece in ((first, min(last, low - 1)), (max(first, high + 1), last))]
    return tuple((first, last) for first, last in pieces if first <= last)


def union(spans: Iterable[PortRange]) -> tuple[PortRange, ...]:
    """The same ports in as few ranges as possible, sorted."""
    merged: list[PortRange] = []
    for low, high in sorted(spans):
        if merged and low <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(high, merged[-1][1]))
        else:
            merged.append((low, high))
    return tuple(merged)


def port_count(spans: Iterable[PortRange]) -> int:
    """Number of ports in ranges that do not overlap."""
    return sum(high - low + 1 for low, high in spans)


def port_text(spans: Sequence[PortRange]) -> str:
    """Port ranges as text: `2223, 2224-2225`."""
    return ", ".join(_range_text(low, high) for low, high in spans)


def _range_text(low: int, high: int) -> str:
    if low == high:
        return str(low)
    return f"{low}-{high}"


def _read_entry(row: Row) -> AclRule | None:
    """The rule, or None if it does not apply to TCP."""
    if row.need("Protocol").lower() not in _ANY_TCP:
        return None
    number = row.number("RuleNumber")
    egress = row.flag("Egress")
    cidr = row.cidr("CidrBlock") or row.cidr("Ipv6CidrBlock")
    action = row.need("RuleAction").lower()
    if number is None or egress is None or cidr is None or action not in ("allow", "deny"):
        raise incomplete(row.place, "it needs RuleNumber, Egress, RuleAction and one CIDR block")
    return AclRule(number=number, egress=egress, allow=action == "allow", cidr=cidr, ports=_ports(row))


def _ports(row: Row) -> PortRange:
    if row.text("Protocol").lower() in ("-1", "all"):
        return (0, 65535)
    low = row.row("PortRange").number("From")
    high = row.row("PortRange").number("To")
    if low is None or high is None:
        raise incomplete(row.place, "a TCP rule needs PortRange.From and .To")
    return (low, high)


def _denied(crossing: Crossing, ports: AllowedPorts, span: PortRange, direction: Direction) -> NetFinding:
    subnet_id, acl = crossing.subnets[0]
    opening = "the reply is dropped: " if direction is Direction.RETURN else ""
    if crossing.egress:
        route = f"out of {subnet_id} to {crossing.remote}"
    else:
        route = f"into {subnet_id} from {crossing.remote}"
    return make_finding(
        _CODES[direction, crossing.egress],
        direction,
        f"{opening}rule {_rule_name(ports.denied_by)} of {acl.id} denies tcp/{port_text((span,))} {route}.",
        evidence=(acl.id, f"{acl.id}#{_rule_name(ports.denied_by)}", *(subnet for subnet, _ in crossing.subnets)),
        fix=_allow_steps(crossing, span),
    )


def denying_rule(finding: NetFinding, acl_id: str) -> int | None:
    """The number of the rule of this ACL that denies all the ports; None for the last rule, and for other findings."""
    if finding.code not in _CODES.values():
        return None
    for reference in finding.evidence:
        resource, _, rule = reference.partition("#")
        if resource == acl_id and rule.isdecimal():
            return int(rule)
    return None


def _partly_denied(
    crossing: Crossing, subnet_index: int, ports: AllowedPorts, span: PortRange, direction: Direction
) -> NetFinding:
    subnet_id, acl = crossing.subnets[subnet_index]
    share = 100 * port_count(ports.allowed) / port_count((span,))
    return make_finding(
        FindingCode.NACL_EPHEMERAL_PARTIAL,
        direction,
        f"only {share:.0f}% of the reply ports {port_text((span,))} pass {acl.id} at {subnet_id}"
        f" ({port_text(ports.allowed)}): some connections hang, others work.",
        evidence=(acl.id, f"{acl.id}#{_rule_name(ports.denied_by)}", subnet_id),
        fix=_allow_steps(crossing, span),
    )


def _some_subnets_deny(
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
    """New rules in every ACL of the crossing that denies any of the ports."""
    steps = []
    for acl in dict.fromkeys(acl for _, acl in crossing.subnets):
        passing = allowed_ports(acl, egress=crossing.egress, remote=crossing.remote, span=span)
        if passing.allowed != (span,):
            steps += _allow_steps_in(acl, crossing, span)
    return steps


def _allow_steps_in(acl: Acl, crossing: Crossing, span: PortRange) -> list[FixStep]:
    """A new rule for the other end, and one for each further prefix of it that the ACL denies too."""
    ports = ports_to_open(span)
    own_prefix, *other_prefixes = crossing.prefixes or (crossing.remote.host,)
    steps = [_allow_step(acl, own_prefix, crossing.remote, ports, egress=crossing.egress)]
    for prefix in other_prefixes:
        passing = allowed_ports(acl, egress=crossing.egress, remote=prefix.address, span=span)
        if not passing.allowed:
            steps.append(_allow_step(acl, prefix, prefix.address, ports, egress=crossing.egress))
    return steps


def _allow_step(acl: Acl, prefix: Cidr, address: Address, ports: PortRange, *, egress: bool) -> FixStep:
    """The rule must come before every rule that denies one of the ports to this address."""
    rules = acl.rules(egress=egress)
    denying = (
        rule for rule in rules if not rule.allow and rule.cidr.holds(address) and intersect((ports,), rule.ports)
    )
    first_denial = min((LAST_RULE, *(rule.number for rule in denying)))
    used_numbers = acl.numbers | {(egress, rule.number) for rule in rules}
    free_numbers = (number for number in range(first_denial - 1, 0, -1) if (egress, number) not in used_numbers)
    direction_option = "--egress" if egress else "--ingress"
    cidr_option = "--cidr-block" if prefix.family == 4 else "--ipv6-cidr-block"
    command = aws_command(
        *("ec2", "create-network-acl-entry", "--network-acl-id", acl.id, direction_option),
        *("--protocol", "tcp", "--rule-action", "allow"),
        *("--port-range", f"From={ports[0]},To={ports[1]}", cidr_option, str(prefix)),
    )
    return FixStep(command, numbered_in=(acl.id, egress), free_numbers=tuple(islice(free_numbers, _MOST_RULES)))


def _rule_name(number: int) -> str:
    if number >= LAST_RULE:
        return "*"
    return str(number)

"""Parses security groups, and checks whether the groups of an interface allow a connection.

A group is stateful, so `explain.py` checks only the first packet: against the client's groups on the way out, and the
HSM's on the way in. Each of the two checks is an `Opening`, with the checked end as `near` and the other as `far`. Some
paths, such as through a NAT gateway, lose the sender's groups; a rule that names a group cannot match then.

Sources: VPC user guide, "Security group rules"; VPC peering guide, "Reference peer security groups"; transit gateway
guide, "Security group referencing".
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.net.rules.acl import PortRange, ports_to_open
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, aws_command, make_finding
from hsmctl.net.rules.group_fixes import GroupFix, inbound_rule_fix, outbound_rule_fix
from hsmctl.net.rules.json_row import Row, incomplete_row_error
from hsmctl.net.rules.missing_data import not_read_finding

type PrefixLists = Mapping[str, tuple[Cidr, ...]]
"""The entries of each managed prefix list that could be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Permission:
    """A rule that can match TCP: its ports, and the addresses and groups it allows."""

    ports: PortRange
    cidrs: tuple[Cidr, ...]
    group_ids: frozenset[str]
    stale_ids: tuple[str, ...]
    """The groups it names across a deleted peering."""
    unread_lists: tuple[str, ...]
    """The ids of the prefix lists that the rule names and that could not be read."""
    sources: tuple[tuple[str, tuple[Cidr, ...]], ...] = ()
    """Each address range and prefix list as the rule names it, with its addresses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecurityGroup:
    """A security group."""

    id: str
    ingress: tuple[Permission, ...]
    egress: tuple[Permission, ...]
    udp_ingress: bool = False
    """Whether an inbound rule opens UDP ports."""
    is_default: bool = False

    @classmethod
    def read(cls, row: Row, lists: PrefixLists) -> SecurityGroup:
        """Parse a row of DescribeSecurityGroups; `lists` has the entries of the prefix lists that were read."""
        return cls(
            id=row.need("GroupId"),
            ingress=tuple(_read_permissions(row, "IpPermissions", lists)),
            egress=tuple(_read_permissions(row, "IpPermissionsEgress", lists)),
            udp_ingress=any(rule.text("IpProtocol").lower() in ("udp", "17") for rule in row.rows("IpPermissions")),
            is_default=row.text("GroupName") == "default",
        )

    def rules(self, *, egress: bool) -> tuple[Permission, ...]:
        """Return the outbound or the inbound rules."""
        return self.egress if egress else self.ingress


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupReferences:
    """Whether rules can still match the sender's security groups at the other end; None if unknown."""

    ingress: bool | None = True
    """For ingress rules that name the client's group."""
    egress: bool | None = True
    """For egress rules that name the HSM's group."""
    broken_at: str = ""
    """The id of the gateway, peering or appliance at which references stop working or become unknown."""
    why: str = ""
    """The reason, as a clause that follows `broken_at` in a sentence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Opening:
    """A connection as the security groups of one end see it."""

    egress: bool
    near: Endpoint
    """The end whose groups are checked."""
    far: Endpoint
    port: int
    references: GroupReferences

    @property
    def references_work(self) -> bool | None:
        """Whether rules that name a group can match."""
        return self.references.egress if self.egress else self.references.ingress


def check_opening(opening: Opening, groups: Mapping[str, SecurityGroup]) -> NetFinding | None:
    """Return None if a rule of the near end's groups allows the connection; otherwise a finding.

    A rule for the port allows it if it contains the far end's address, or if it names one of the far end's groups and
    references are known to work on this path. Without such a rule, the finding says "not checked" if data that was not
    read could contain one, and else that the connection is blocked.

    Args:
        groups: The security groups that were read, by id.
    """
    group_ids = opening.near.group_ids
    if group_ids is None:
        return not_read_finding(
            "NetworkInterfaces", f"the list of security groups of {opening.near.name}", Direction.FORWARD
        )
    rules = [
        rule
        for group_id in group_ids
        if group_id in groups
        for rule in groups[group_id].rules(egress=opening.egress)
        if rule.ports[0] <= opening.port <= rule.ports[1]
    ]
    rules_naming_far_end = [rule for rule in rules if _names_far_end(rule, opening.far)]
    if any(_allows_address(rule, opening.far.address) for rule in rules):
        return None
    if rules_naming_far_end and opening.references_work:
        return None
    gap = _missing_data_finding(opening, group_ids, groups, rules, rules_naming_far_end)
    return gap or _not_allowed_finding(
        opening, _suggest_rule(opening, groups), reference_lost=bool(rules_naming_far_end)
    )


def check_passage(opening: Opening, groups: Mapping[str, SecurityGroup]) -> NetFinding | None:
    """Check the groups of an appliance. A denial has its own code, because admitting a client does not repair it."""
    finding = check_opening(opening, groups)
    if finding is not None and finding.blocks:
        return replace(finding, code=FindingCode.SG_APPLIANCE_NO_MATCH)
    return finding


def check_stale_references(opening: Opening, groups: Mapping[str, SecurityGroup]) -> NetFinding | None:
    """Return a warning if an inbound rule names a group across a deleted peering (EC2 `PeeringStatus`)."""
    for group_id in opening.near.group_ids or ():
        if group_id not in groups:
            continue
        for rule in groups[group_id].ingress:
            if rule.stale_ids:
                return make_finding(
                    FindingCode.SG_REF_STALE,
                    Direction.FORWARD,
                    f"a rule of {group_id} names {', '.join(rule.stale_ids)}, but the peering to it no longer exists.",
                    evidence=(group_id, *rule.stale_ids),
                    fix=aws_command(
                        "ec2", "describe-security-group-rules", "--filters", f"Name=group-id,Values={group_id}"
                    ),
                )
    return None


def _allows_address(rule: Permission, address: Address) -> bool:
    return any(cidr.holds(address) for cidr in rule.cidrs)


def _names_far_end(rule: Permission, far: Endpoint) -> bool:
    return not rule.group_ids.isdisjoint(far.group_ids or ())


def _missing_data_finding(
    opening: Opening,
    group_ids: tuple[str, ...],
    groups: Mapping[str, SecurityGroup],
    rules: list[Permission],
    rules_naming_far_end: list[Permission],
) -> NetFinding | None:
    """Return a finding if data that was not read could contain a matching rule; otherwise None."""
    unread_groups = [group_id for group_id in group_ids if group_id not in groups]
    unread_lists = [name for rule in rules for name in rule.unread_lists]
    by_group = any(rule.group_ids for rule in rules) and opening.references_work is not False
    if opening.far.group_ids is None and by_group:
        return _unknown_groups_finding(opening, group_ids)
    if unread_groups:
        return not_read_finding("SecurityGroups", f"security group {unread_groups[0]}", Direction.FORWARD)
    if unread_lists:
        return not_read_finding("PrefixLists", f"prefix list {unread_lists[0]}", Direction.FORWARD)
    if rules_naming_far_end and opening.references_work is None:
        section = "TransitGateways" if opening.references.broken_at.startswith("tgw-") else "VpcPeeringConnections"
        return not_read_finding(
            section, f"security group referencing through {opening.references.broken_at}", Direction.FORWARD
        )
    return None


def _unknown_groups_finding(opening: Opening, group_ids: tuple[str, ...]) -> NetFinding:
    """Report that a rule allows by security group, but the groups of the far end are unknown."""
    far = opening.far
    if far.interface is not None:
        return not_read_finding("NetworkInterfaces", f"the list of security groups of {far.name}", Direction.FORWARD)
    if far.vacancy and far.subnet:
        finding = make_finding(
            FindingCode.CLIENT_NOT_FOUND,
            Direction.FORWARD,
            f"no host is in {far.name} ({far.subnet.id}) now, and the rules of {', '.join(group_ids)} allow"
            f" tcp/{opening.port} only by security group.",
            evidence=(*group_ids, far.subnet.id),
            fix=aws_command(
                "ec2", "describe-network-interfaces", "--filters", f"Name=subnet-id,Values={far.subnet.id}"
            ),
        )
        return replace(finding, invisible=far.vacancy)
    return make_finding(
        FindingCode.PERMISSION_GAP,
        Direction.FORWARD,
        f"the rules of {', '.join(group_ids)} allow tcp/{opening.port} by security group; whether {far.name} has one"
        " is unknown: no interface with its address is visible.",
        evidence=(*group_ids, str(far.address)),
        fix=Command("net explain", cluster=SAME_CLUSTER, options={"--client": Blank("ENI")}),
    )


def _not_allowed_finding(opening: Opening, fix: GroupFix, *, reference_lost: bool) -> NetFinding:
    """Report that no rule matches or, with `reference_lost`, that one would if the path kept the groups."""
    near = opening.near
    far = opening.far
    references = opening.references
    group_ids = near.group_ids or ()
    groups = ", ".join(group_ids)
    interface = near.interface.id if near.interface else near.name
    if reference_lost:
        return make_finding(
            FindingCode.SG_REF_NOT_PRESERVED,
            Direction.FORWARD,
            f"a rule of {groups} on {interface} names a security group of {far.name}, but {references.broken_at}"
            f" {references.why}, so the rule cannot match.{fix.remark}",
            evidence=(interface, *group_ids, references.broken_at),
            fix=fix.command,
        )
    if opening.egress:
        code = FindingCode.SG_EGRESS_NO_MATCH
        kind = "egress"
        far_end = f"to {far.address}"
    else:
        code = FindingCode.SG_INGRESS_NO_MATCH
        kind = "ingress"
        far_end = f"from {far.address}"
    return make_finding(
        code,
        Direction.FORWARD,
        f"no {kind} rule of {groups or 'any group'} on {interface} allows tcp/{opening.port} {far_end}.{fix.remark}",
        evidence=(interface, *group_ids),
        fix=fix.command,
    )


def _suggest_rule(opening: Opening, groups: Mapping[str, SecurityGroup]) -> GroupFix:
    """Return the fix that adds the missing rule.

    The rule may name the far end's security group only where references work. An outbound rule does so only within one
    VPC. An inbound rule also does so across VPCs if the client stands for many addresses (it has `ranges`), as a
    security group does. A single host in another VPC is named by its address, which works over every link.
    """
    same_vpc = opening.near.vpc_id == opening.far.vpc_id
    if not opening.egress:
        by_group = bool(opening.references_work) and (same_vpc or bool(opening.far.ranges))
        return inbound_rule_fix(opening.near, opening.far, opening.port, by_group=by_group)
    near_groups = [groups[group_id] for group_id in opening.near.group_ids or () if group_id in groups]
    default_group = next((group.id for group in near_groups if group.is_default), "")
    by_group = bool(opening.references_work) and same_vpc
    hsm = replace(opening.far, ranges=_prefixes_without_egress_rule(opening, near_groups))
    return outbound_rule_fix(opening.near, hsm, opening.port, default_group, by_group=by_group)


def _prefixes_without_egress_rule(opening: Opening, near_groups: list[SecurityGroup]) -> tuple[Cidr, ...]:
    """Return the cluster's prefixes that no outbound rule allows yet.

    One duplicate rule makes EC2 refuse the whole request.
    """
    first, last = ports_to_open((opening.port, opening.port))
    rules = [rule for group in near_groups for rule in group.egress if rule.ports[0] <= first and last <= rule.ports[1]]
    open_cidrs = [cidr for rule in rules for cidr in rule.cidrs]
    return tuple(prefix for prefix in opening.far.prefixes if not any(cidr.covers(prefix) for cidr in open_cidrs))


def _read_permissions(row: Row, key: str, lists: PrefixLists) -> Iterator[Permission]:
    for rule in row.need_rows(key):
        ports = _ports(rule)
        if ports is None:
            continue
        list_ids = tuple(entry.need("PrefixListId") for entry in rule.rows("PrefixListIds"))
        pairs = rule.rows("UserIdGroupPairs")
        cidrs = rule.cidrs("IpRanges", "CidrIp") + rule.cidrs("Ipv6Ranges", "CidrIpv6")
        if not (list_ids or pairs or cidrs):
            raise incomplete_row_error(rule.place, "it names no address, group or prefix list")
        stale_ids = tuple(pair.need("GroupId") for pair in pairs if pair.text("PeeringStatus") not in ("", "active"))
        yield Permission(
            ports=ports,
            cidrs=cidrs + tuple(cidr for name in list_ids for cidr in lists.get(name, ())),
            group_ids=frozenset(pair.need("GroupId") for pair in pairs) - frozenset(stale_ids),
            stale_ids=stale_ids,
            unread_lists=tuple(name for name in list_ids if name not in lists),
            sources=(*((str(cidr), (cidr,)) for cidr in cidrs), *((name, lists.get(name, ())) for name in list_ids)),
        )


def _ports(row: Row) -> PortRange | None:
    """Return the ports of the rule, or None if it does not apply to TCP."""
    protocol = row.need("IpProtocol").lower()
    if protocol in ("-1", "all"):
        return (0, 65535)
    if protocol not in ("tcp", "6"):
        return None
    low = row.number("FromPort")
    high = row.number("ToPort")
    if low is None or high is None:
        raise incomplete_row_error(row.place, "a TCP rule needs FromPort and ToPort")
    return (low, high)

"""Finds the unregistered sources that security groups, ACLs and routes allow to reach the HSMs.

This is the analysis of `net exposure`, on a snapshot of the AWS network configuration. The HSMs' security groups allow
prefixes and other groups. Every part of such a prefix is checked from every place that may use it: a subnet of the
snapshot, or a network outside AWS. Every interface with an allowed group is checked too. `explain` evaluates each path.

In a subnet, the check assumes a new interface whose own group allows all outgoing traffic, because anyone who may start
an instance there can choose such a group. Data that is missing in the snapshot is reported as a "gap"; it never means
that nobody has access.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.settings.hints import NAME, set_client
from hsmctl.net.rules.address_places import has_only_users
from hsmctl.net.rules.cidr import Cidr, TooFragmentedError, collapse, split_range
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface
from hsmctl.net.rules.explain import PathQuery, explain
from hsmctl.net.rules.finding import (
    OUTAGES,
    Direction,
    FindingCode,
    HopKind,
    NetFinding,
    NetSeverity,
    NetVerdict,
    PairResult,
    make_finding,
    too_fragmented_finding,
    verdict_of,
)
from hsmctl.net.rules.hidden_owners import add_reason, unread_owner_finding
from hsmctl.net.rules.interface_roles import InterfaceRole
from hsmctl.net.rules.links import MISSING_ROUTES
from hsmctl.net.rules.locate import locate_client_vpn, locate_hsm
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.packet_path import PacketFlow
from hsmctl.net.rules.security_group import Permission, SecurityGroup
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_findings import is_about_silent_attachment
from hsmctl.net.rules.vpc_path import follow_from_subnet

_NEW_INTERFACE = "eni-of-anybody"
_EVERYWHERE = (Cidr(4, 0, 0), Cidr(6, 0, 0))
_GROUP_OF_NEW_INTERFACE = SecurityGroup(
    id=_NEW_INTERFACE,
    ingress=(),
    egress=(Permission(ports=(0, 65535), cidrs=_EVERYWHERE, group_ids=frozenset(), stale_ids=(), unread_lists=()),),
)


_PASSING_FAULTS = OUTAGES | {FindingCode.VPN_NO_ACCEPTED_ROUTES}
"""The faults of a link that can end by themselves, and bring its routes back."""
_OF_OTHER_LINKS = frozenset(
    {FindingCode.VPN_STATIC_ROUTE_MISSING, FindingCode.DX_PREFIX_NOT_RECEIVED, FindingCode.LINK_SERVES_OTHERS}
)
"""What the links to other sites report while a source's own link has no routes."""
_NO_DENIALS = frozenset({FindingCode.DX_ALLOWED_PREFIX_MISMATCH, FindingCode.TGW_ATTACHMENT_STATE})
"""A site can route to a prefix that is not announced, and an attachment's state can change by itself."""


class AccessSourceKind(StrEnum):
    """The type of a source."""

    RANGE = "range"
    """An address range."""
    INTERFACE = "interface"
    """An interface with a security group that an HSM's group allows."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class AccessSource:
    """An unregistered source that can, or perhaps can, connect to an HSM."""

    kind: AccessSourceKind
    name: str
    """The prefix, or the interface's id."""
    place: str
    """Its subnet or Client VPN endpoint, "" outside AWS."""
    instance_id: str = ""
    """The instance that the interface is attached to; empty if there is none."""
    address: str = ""
    """An interface's primary address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessFound:
    """The HSMs that a source can reach."""

    source: AccessSource
    sure: bool
    """Whether a stranger's path is open; otherwise part of it is unknown, or the source may be KMS's."""
    reaches: tuple[tuple[str, int], ...]
    """The pairs of HSM id and port that the source can reach."""
    group_ids: tuple[str, ...]
    """The HSMs' security groups that allow it."""
    why: NetFinding | None = None
    """What is unknown about its path."""
    holds_group: str = ""
    """For a subnet's range, a registered security group with hosts there, which a rule by address may mean."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Exposure:
    """All unregistered sources, and what could not be checked."""

    opened: tuple[AccessFound, ...]
    """The sources that can, or perhaps can, reach an HSM."""
    gaps: tuple[NetFinding, ...]
    """Findings about what could not be checked."""
    gateways: tuple[str, ...] = ()
    """The Client VPN endpoints and other gateways' interfaces that count as registered by their subnet or group."""
    empty_groups: tuple[str, ...] = ()
    """The unregistered security groups that the HSMs allow, and that no host has now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Registered:
    """The clients that are meant to reach the HSMs, and the HSMs themselves. Any other source is *unregistered*.

    A client's `name` is an address, a prefix, or the id of an instance, interface, subnet or security group. A subnet
    or group registers all of its interfaces.
    """

    clients: tuple[Client, ...]
    hsms: tuple[Hsm, ...]

    def includes_interface(self, interface: Interface) -> bool:
        """Return whether the interface belongs to a registered client or to an HSM."""
        registered_ids = {*(hsm.eni_id for hsm in self.hsms), *(client.name for client in self.clients)}
        addresses = [client.address for client in self.clients if client.address is not None]
        ranges = [client.cidr for client in self.clients if client.cidr is not None]
        names = (interface.id, interface.instance_id, interface.subnet_id, *(interface.group_ids or ()))
        if not registered_ids.isdisjoint(names):
            return True
        return any(map(interface.has_address, addresses)) or any(map(interface.address_in, ranges))

    def is_hsm(self, interface: Interface) -> bool:
        """Return whether the interface is that of an HSM."""
        return any(hsm.eni_id == interface.id for hsm in self.hsms)

    def group_with_hosts_in(self, snapshot: Snapshot, subnet_id: str) -> str:
        """Return a registered security group that has hosts in the subnet; empty if there is none."""
        for client in self.clients:
            hosts = (member for member in snapshot.members_of(client.name) if member.role is InterfaceRole.HOST)
            if any(host.subnet_id == subnet_id for host in hosts):
                return client.name
        return ""

    def includes_users_of(self, snapshot: Snapshot, gateway: Interface) -> bool:
        """Return whether a client stands for a gateway's users: it has the gateway, and no host that it could mean."""
        roles = (InterfaceRole.HOST, InterfaceRole.SERVICE)
        hosts = [other for other in (snapshot.interfaces or {}).values() if other.role in roles]
        for client in self.clients:
            includes = Registered(clients=(client,), hsms=()).includes_interface
            # The hosts of a range are not read.
            if client.cidr is None and includes(gateway) and not any(map(includes, hosts)):
                return True
        return False

    def prefixes(self, snapshot: Snapshot) -> tuple[Cidr, ...]:
        """Return the addresses of all registered clients and HSMs, as few prefixes as possible."""
        interfaces = [
            interface for interface in (snapshot.interfaces or {}).values() if self.includes_interface(interface)
        ]
        interface_addresses = [address.host for interface in interfaces for address in interface.addresses]
        client_addresses = [client.address.host for client in self.clients if client.address is not None]
        ranges = [client.cidr for client in self.clients if client.cidr is not None]
        subnets = [snapshot.subnets[client.name] for client in self.clients if client.name in snapshot.subnets]
        ranges += [cidr for subnet in subnets for cidr in subnet.cidrs]
        return collapse((*interface_addresses, *client_addresses, *ranges))


def find_exposure(
    snapshot: Snapshot, registered: Registered, ports: tuple[int, ...], *, members_known: bool
) -> Exposure:
    """Find the unregistered sources whose path to an HSM on one of the ports has no lasting denial.

    Each HSM is checked as if it were ACTIVE, so that its state hides no open path.

    Args:
        members_known: Whether the snapshot has every interface of the allowed security groups. If not, that is reported
            as a gap.
    """
    snapshot = replace(
        snapshot, client_vpns={vpn.id: vpn.without_exclusions() for vpn in snapshot.client_vpns.values()}
    )
    pairs_by_source: dict[AccessSource, list[PairResult]] = {}
    gaps: list[NetFinding] = []
    prefixes = registered.prefixes(snapshot)
    allowed_group_ids: set[str] = set()
    for hsm in registered.hsms:
        if not hsm.eni_id:
            continue  # an HSM without an interface cannot be reached
        allowed = _allowed_sources(snapshot, hsm, ports)
        allowed_group_ids |= allowed.member_ids
        gaps += allowed.gaps
        gaps += _hidden_members(snapshot, registered, allowed.member_ids)
        if allowed.member_ids and not members_known:
            gaps.append(
                not_read_finding(
                    "NetworkInterfaces",
                    f"the list of interfaces with {', '.join(sorted(allowed.member_ids))}",
                    Direction.FORWARD,
                )
            )
        query = PathQuery(hsm=replace(hsm, state=HsmState.ACTIVE), ports=ports)
        for source, pairs in _check_sources(snapshot, registered, allowed, prefixes, query, gaps):
            pairs_by_source.setdefault(source, []).extend(
                pair for pair in map(_judge_access, pairs) if pair.verdict is not NetVerdict.BLOCKED
            )
    accesses = [
        _summarize_access(snapshot, registered, source, pairs)
        for source, pairs in sorted(pairs_by_source.items())
        if pairs
    ]
    return Exposure(
        opened=tuple(accesses),
        gaps=tuple(dict.fromkeys(add_reason(snapshot.accounts, gap) for gap in gaps)),
        gateways=tuple(
            sorted(
                set(_registered_gateways(snapshot, registered, ports)) - {access.source.place for access in accesses}
            )
        ),
        empty_groups=tuple(_empty_groups(snapshot, registered, allowed_group_ids)) if members_known else (),
    )


def _empty_groups(snapshot: Snapshot, registered: Registered, group_ids: set[str]) -> Iterator[str]:
    """Yield those of the groups that are no client, and that neither a host nor an HSM has."""
    for group_id in sorted(group_ids - {client.name for client in registered.clients}):
        members = snapshot.members_of(group_id)
        is_used = any(member.role.can_connect or registered.is_hsm(member) for member in members)
        if not is_used and not snapshot.accounts.hides_members(group_id):
            yield group_id


def _registered_gateways(snapshot: Snapshot, registered: Registered, ports: tuple[int, ...]) -> Iterator[str]:
    """Yield the gateways among the registered interfaces from which an HSM may be reached."""
    queries = [PathQuery(hsm=replace(hsm, state=HsmState.ACTIVE), ports=ports) for hsm in registered.hsms if hsm.eni_id]
    for interface in (snapshot.interfaces or {}).values():
        if interface.role is not InterfaceRole.GATEWAY or not registered.includes_interface(interface):
            continue
        unfiltered = replace(interface, group_ids=interface.group_ids or (_NEW_INTERFACE,))
        pairs = (pair for query in queries for pair in _check_from(snapshot, unfiltered, query))
        if any(pair.verdict is not NetVerdict.BLOCKED for pair in pairs):
            yield next((vpn.id for vpn in snapshot.client_vpns.values() if vpn.owns(interface)), interface.id)


def _check_from(snapshot: Snapshot, interface: Interface, query: PathQuery) -> tuple[PairResult, ...]:
    """Check the paths of a made-up interface, whose group `_NEW_INTERFACE` allows all outgoing traffic."""
    with_interface = replace(
        snapshot,
        interfaces={**(snapshot.interfaces or {}), interface.id: interface},
        groups={**snapshot.groups, _NEW_INTERFACE: _GROUP_OF_NEW_INTERFACE},
    )
    return explain(with_interface, Client(kind=ClientKind.ENI, name=interface.id), query)


def _judge_access(pair: PairResult) -> PairResult:
    """Return the result as exposure judges it: an outage closes nothing, and some users of a Client VPN are enough."""
    codes = {finding.code for finding in pair.findings}
    passing = _NO_DENIALS
    if codes & _PASSING_FAULTS or any(map(is_about_silent_attachment, pair.findings)):
        passing |= _PASSING_FAULTS | MISSING_ROUTES | _OF_OTHER_LINKS
    if codes.isdisjoint({*passing, FindingCode.CVPN_USERS_OPAQUE}):
        return pair
    findings = tuple(
        replace(finding, severity=NetSeverity.UNKNOWN) if finding.blocks and finding.code in passing else finding
        for finding in pair.findings
        if finding.code is not FindingCode.CVPN_USERS_OPAQUE
    )
    verdict = min(pair.verdict, verdict_of(findings), key=lambda verdict: verdict.rank)
    return replace(pair, findings=findings, verdict=verdict)


def _hidden_members(snapshot: Snapshot, registered: Registered, group_ids: frozenset[str]) -> Iterator[NetFinding]:
    """Yield a gap for each allowed security group of an account that was not read.

    AWS lists none of its members, so an empty list proves nothing.
    """
    for group_id in sorted(group_ids - {client.name for client in registered.clients}):
        if snapshot.accounts.hides_members(group_id):
            consequence = "its members cannot be listed, and the HSMs' security group admits them"
            yield unread_owner_finding(snapshot.accounts, group_id, consequence, Direction.FORWARD)


def admits_group_of_unknown_owner(snapshot: Snapshot, registered: Registered, ports: tuple[int, ...]) -> bool:
    """Return whether the HSMs allow a security group that may belong to another account.

    Snapshot files of older versions do not name a group's owner.
    """
    by_hsm = [_allowed_sources(snapshot, hsm, ports) for hsm in registered.hsms]
    group_ids = {group_id for allowed in by_hsm for group_id in allowed.member_ids}
    group_ids -= {client.name for client in registered.clients}
    return any(group_id not in snapshot.groups and not snapshot.accounts.owner_of(group_id) for group_id in group_ids)


def allowed_clients(snapshot: Snapshot, registered: Registered, ports: tuple[int, ...]) -> tuple[Client, ...]:
    """Return the ranges and interfaces that the HSMs' security groups allow, as clients to collect paths for."""
    by_hsm = [_allowed_sources(snapshot, hsm, ports) for hsm in registered.hsms if hsm.eni_id]
    cidrs = collapse(cidr for allowed in by_hsm for cidr in allowed.cidrs)
    ranges = [Client(kind=ClientKind.CIDR, name=str(cidr), cidr=cidr) for cidr in cidrs]
    member_ids = frozenset(group_id for allowed in by_hsm for group_id in allowed.member_ids)
    members = [
        Client(kind=ClientKind.ENI, name=interface.id)
        for interface in _unregistered_members(snapshot, registered, member_ids)
    ]
    return (*ranges, *members)


def _check_client_vpns(
    snapshot: Snapshot, registered: Registered, allowed: _AllowedSources, query: PathQuery
) -> Iterator[tuple[AccessSource, tuple[PairResult, ...]]]:
    """Yield the users of each Client VPN endpoint whose interfaces the HSM allows, as one source."""
    for vpn in snapshot.client_vpns.values():
        senders = [locate_client_vpn(snapshot, vpn, subnet_id).endpoint for subnet_id in vpn.subnet_ids or ()]
        interfaces = [sender.interface for sender in senders if sender and sender.interface]
        present_interfaces = list(filter(vpn.owns, (snapshot.interfaces or {}).values()))
        is_registered = all(registered.includes_users_of(snapshot, own) for own in present_interfaces or interfaces)
        if vpn.cidr is None or is_registered:
            continue
        ranges = (client.cidr for client in registered.clients if client.cidr)
        if any(cidr.covers(vpn.cidr) and has_only_users(snapshot, cidr) for cidr in ranges):
            continue
        by_address = any(interface.address_in(cidr) for interface in interfaces for cidr in allowed.cidrs)
        if by_address or not allowed.member_ids.isdisjoint(vpn.group_ids):
            users = Client(kind=ClientKind.CIDR, name=str(vpn.cidr), address=vpn.cidr.address, vpc_id=vpn.vpc_id)
            source = AccessSource(kind=AccessSourceKind.RANGE, name=users.name, place=vpn.id)
            yield source, explain(replace(snapshot, client_vpns={vpn.id: vpn}), users, query)


@dataclass(frozen=True, slots=True, kw_only=True)
class _AllowedSources:
    """What an HSM's security groups allow."""

    cidrs: tuple[Cidr, ...] = ()
    member_ids: frozenset[str] = frozenset()
    """The ids of the security groups whose members are allowed."""
    gaps: tuple[NetFinding, ...] = ()


def _allowed_sources(snapshot: Snapshot, hsm: Hsm, ports: tuple[int, ...]) -> _AllowedSources:
    """Return what the HSM's inbound rules allow on these ports, with a gap for whatever was not read."""
    interface = (snapshot.interfaces or {}).get(hsm.eni_id)
    if interface is None:
        return _AllowedSources(
            gaps=(not_read_finding("NetworkInterfaces", f"interface {hsm.eni_id}", Direction.FORWARD),)
        )
    if interface.group_ids is None:
        return _AllowedSources(
            gaps=(not_read_finding("NetworkInterfaces", f"the security groups of {hsm.eni_id}", Direction.FORWARD),)
        )
    groups = [snapshot.groups[group_id] for group_id in interface.group_ids if group_id in snapshot.groups]
    rules = [rule for group in groups for rule in group.ingress if _opens_ports(rule, ports)]
    unread_group_ids = [group_id for group_id in interface.group_ids if group_id not in snapshot.groups]
    unread_lists = dict.fromkeys(name for rule in rules for name in rule.unread_lists)
    return _AllowedSources(
        cidrs=collapse(cidr for rule in rules for cidr in rule.cidrs),
        member_ids=frozenset(group_id for rule in rules for group_id in rule.group_ids),
        gaps=(
            *(
                not_read_finding("SecurityGroups", f"security group {group_id}", Direction.FORWARD)
                for group_id in unread_group_ids
            ),
            *(not_read_finding("PrefixLists", f"prefix list {name}", Direction.FORWARD) for name in unread_lists),
        ),
    )


def _opens_ports(rule: Permission, ports: Iterable[int]) -> bool:
    return any(rule.ports[0] <= port <= rule.ports[1] for port in ports)


def _check_sources(
    snapshot: Snapshot,
    registered: Registered,
    allowed: _AllowedSources,
    registered_prefixes: Sequence[Cidr],
    query: PathQuery,
    gaps: list[NetFinding],
) -> Iterator[tuple[AccessSource, tuple[PairResult, ...]]]:
    """Yield each allowed, unregistered source with the results of its paths to one HSM.

    An allowed prefix is split wherever a subnet, route or rule has a narrower prefix, so that all addresses of a part
    are treated alike and one address can stand for the part. For example, a subnet 10.0.1.0/24 splits an allowed
    10.0.0.0/23 into two /24 parts.

    Args:
        query: The HSM and the ports to check.
        gaps: A list to which findings about missing data are appended.
    """
    boundaries = [*snapshot.prefixes(), *(cidr for subnet in snapshot.subnets.values() for cidr in subnet.cidrs)]
    for cidr in allowed.cidrs:
        try:
            parts = split_range(cidr, boundaries)
        except TooFragmentedError:
            gaps.append(too_fragmented_finding(str(cidr)))
            continue
        for part in parts:
            if not any(registered_prefix.covers(part) for registered_prefix in registered_prefixes):
                gaps.extend(_unread_subnets(snapshot, part))
                yield from _check_range(snapshot, part, replace(query, family=part.family))
    yield from _check_client_vpns(snapshot, registered, allowed, query)
    for interface in _unregistered_members(snapshot, registered, allowed.member_ids):
        if any(vpn.owns(interface) for vpn in snapshot.client_vpns.values() if vpn.cidr):
            continue  # the endpoint's users were checked instead
        source = AccessSource(
            kind=AccessSourceKind.INTERFACE,
            name=interface.id,
            place=interface.subnet_id,
            instance_id=interface.instance_id,
            address=str(next(iter(interface.addresses), "")),
        )
        client = Client(kind=ClientKind.ENI, name=interface.id)
        for family in {address.family for address in interface.addresses}:
            yield source, explain(snapshot, client, replace(query, family=family))


def _unread_subnets(snapshot: Snapshot, part: Cidr) -> Iterator[NetFinding]:
    """Yield a gap if a VPC contains these addresses, but its subnets were not read or are partly hidden.

    They are partly hidden if the VPC's owner is an account that was not read (`is_shared`), and no visible subnet has
    the addresses.
    """
    vpcs_with_subnets = {subnet.vpc_id for subnet in snapshot.subnets.values()}
    for vpc in snapshot.vpcs.values():
        if vpc.cidr_of(part.address) and vpc.id not in vpcs_with_subnets:
            yield not_read_finding("Subnets", f"every subnet of {vpc.id}", Direction.FORWARD)
        elif vpc.cidr_of(part.address) and snapshot.is_shared(vpc.id) and not snapshot.subnets_at(part.address):
            consequence = "the subnets that it does not share were not checked"
            yield unread_owner_finding(snapshot.accounts, vpc.id, consequence, Direction.FORWARD)


def _unregistered_members(snapshot: Snapshot, registered: Registered, group_ids: frozenset[str]) -> Iterator[Interface]:
    """Yield the unregistered interfaces that have one of these security groups.

    The interfaces of a KMS custom key store are left out: KMS puts them into the cluster's own group.
    """
    interfaces = snapshot.interfaces or {}
    hsm_interfaces = (interfaces[hsm.eni_id] for hsm in registered.hsms if hsm.eni_id in interfaces)
    hsm_group_ids = {group_id for interface in hsm_interfaces for group_id in interface.group_ids or ()}
    for interface in interfaces.values():
        if not interface.role.can_connect:
            continue
        groups = interface.group_ids or ()
        of_key_store = interface.of_kms and not hsm_group_ids.isdisjoint(groups)
        if not group_ids.isdisjoint(groups) and not of_key_store and not registered.includes_interface(interface):
            yield interface


def _check_range(
    snapshot: Snapshot, part: Cidr, query: PathQuery
) -> Iterator[tuple[AccessSource, tuple[PairResult, ...]]]:
    """Check the addresses `part` from every subnet that contains them, and from outside AWS.

    For a subnet, a made-up interface with such an address and unrestricted outgoing traffic is added to a copy of the
    snapshot.
    """
    subnets = [subnet for subnet in snapshot.subnets.values() if any(cidr.covers(part) for cidr in subnet.cidrs)]
    for subnet in subnets:
        new_interface = Interface.stand_in(_NEW_INTERFACE, subnet.id, part.address, (_NEW_INTERFACE,))
        source = AccessSource(kind=AccessSourceKind.RANGE, name=str(part), place=subnet.id)
        yield source, _check_from(snapshot, new_interface, query)
    yield from _check_from_outside(snapshot, part, query)


def _check_from_outside(
    snapshot: Snapshot, part: Cidr, query: PathQuery
) -> Iterator[tuple[AccessSource, tuple[PairResult, ...]]]:
    """Check addresses as those of a site. If a VPC has them too, that counts only if their replies leave AWS."""
    hsm = locate_hsm(snapshot, query.hsm, query.family).endpoint
    vpc_ids = {vpc.id for vpc in snapshot.vpcs.values() if vpc.cidr_of(part.address)}
    vpc_ids |= {subnet.vpc_id for subnet in snapshot.subnets_at(part.address)}
    if vpc_ids:
        if hsm is None:
            return
        reply = follow_from_subnet(
            snapshot, PacketFlow(Direction.RETURN, hsm, Endpoint(name=str(part), address=part.address))
        )
        if not reply.site_gateway:
            return
    outside = replace(
        snapshot,
        subnets={name: subnet for name, subnet in snapshot.subnets.items() if subnet.vpc_id not in vpc_ids},
        client_vpns={name: vpn for name, vpn in snapshot.client_vpns.items() if vpn.gateway_id},
    )
    site = Client(kind=ClientKind.CIDR, name=str(part), address=part.address)
    pairs = tuple(_unknown_if_unread(snapshot, pair) for pair in explain(outside, site, query))
    place = next((hop.id for hop in pairs[0].forward.hops if hop.kind is HopKind.CLIENT_VPN), "")
    yield AccessSource(kind=AccessSourceKind.RANGE, name=str(part), place=place), pairs


def _unknown_if_unread(snapshot: Snapshot, pair: PairResult) -> PairResult:
    """Make the pair unknown if its path leads into a VPC that was not read: the address may be there."""
    named_vpc_ids = {
        resource_id for finding in pair.findings for resource_id in finding.evidence if resource_id.startswith("vpc-")
    }
    if named_vpc_ids - set(snapshot.vpcs):
        return replace(pair, verdict=NetVerdict.UNKNOWN)
    return pair


def _summarize_access(
    snapshot: Snapshot, registered: Registered, source: AccessSource, pairs: Sequence[PairResult]
) -> AccessFound:
    """Combine a source's results, one for each HSM and port that is not blocked.

    If any path is known to be open, only those paths are listed and the access is `sure`. Otherwise the unknown paths
    are listed, with the finding that leaves the first one in doubt.
    """
    certain_pairs = [pair for pair in pairs if pair.verdict is not NetVerdict.UNKNOWN]
    reached_hsm_ids = {pair.hsm: None for pair in certain_pairs or pairs}
    interfaces = snapshot.interfaces or {}
    groups = {
        group_id: None
        for hsm in registered.hsms
        if hsm.hsm_id in reached_hsm_ids and hsm.eni_id in interfaces
        for group_id in interfaces[hsm.eni_id].group_ids or ()
    }
    uncertainty = None
    if not certain_pairs:
        uncertainty = next((finding for finding in pairs[0].findings if finding.decides), None)
    if uncertainty and uncertainty.steps and not uncertainty.only_shows_details:  # that fix would open the path
        details = Command("net explain", cluster=SAME_CLUSTER, options={"--client": source.name})
        uncertainty = replace(uncertainty, fix=details, steps=())
    is_range = source.kind is AccessSourceKind.RANGE
    kms_doubt = _kms_doubt(interfaces.get(source.name), groups)
    return AccessFound(
        source=source,
        sure=bool(certain_pairs) and kms_doubt is None,
        reaches=tuple(dict.fromkeys((pair.hsm, pair.port) for pair in certain_pairs or pairs)),
        group_ids=tuple(groups),
        why=kms_doubt or uncertainty,
        holds_group=registered.group_with_hosts_in(snapshot, source.place) if is_range else "",
    )


def _kms_doubt(interface: Interface | None, hsm_group_ids: Collection[str]) -> NetFinding | None:
    """Return the doubt about an interface that is in all but RequesterManaged like those of a key store.

    KMS gives them the cluster's group and one of their own.
    """
    if interface is None or not interface.may_be_of_kms:
        return None
    group_ids = set(interface.group_ids or ())
    own_ids = sorted(group_ids.difference(hsm_group_ids))
    if len(own_ids) != 1 or group_ids.isdisjoint(hsm_group_ids):
        return None
    return make_finding(
        FindingCode.KMS_INTERFACE_UNMARKED,
        Direction.FORWARD,
        "it looks like an interface of a KMS key store, but AWS does not mark it as one.",
        evidence=(interface.id, *own_ids),
        fix=f"if KMS has made {own_ids[0]}, register it: " + set_client(NAME, source=own_ids[0]),
    )

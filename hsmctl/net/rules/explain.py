"""Works out why a client can or cannot reach an HSM, from a snapshot of the AWS network configuration.

This is the core of `net explain`; nothing here calls AWS. Each pair of client and HSM is checked in both directions:
the request to the HSM's port, and the reply to the port that the client chose. The request passes the client's security
groups, network ACLs, route tables, any peering, transit gateway, VPN or Direct Connect link, and the HSM's security
groups. The reply passes the same kinds of hops, except the security groups. The check continues past a hop that blocks,
so the result lists all problems of a pair.

The verdict is that of the worst finding: blocked, then unknown, then degraded. What could not be read is unknown, never
reachable or blocked, and the finding names the IAM action that would read it or the account that hides it. Findings
also say what a snapshot cannot show, such as what a firewall appliance or the customer's own routers do.

`vpc_path` and `transit_path` follow the packets. The rules for each kind of AWS resource are in `security_group`,
`acl`, `route`, `peering`, `transit_gateway`, `vpn` and `direct_connect`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.acl import PortRange, ephemeral_ports
from hsmctl.net.rules.address_places import nearest_vpcs, section_hiding_client_vpn
from hsmctl.net.rules.alternatives import merge_alternatives
from hsmctl.net.rules.cidr import Cidr, TooFragmentedError, split_range
from hsmctl.net.rules.client_vpn import ClientVpn, check_client_vpn, translation_finding
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint
from hsmctl.net.rules.finding import (
    OUTAGES,
    WHEN_GATEWAYS_COUNT,
    Direction,
    FindingCode,
    HopKind,
    Invisible,
    NetFinding,
    NetPath,
    NetSeverity,
    NetVerdict,
    PairResult,
    aws_command,
    make_finding,
    merge_parts,
    too_fragmented_finding,
    verdict_of,
)
from hsmctl.net.rules.hidden_owners import add_reason
from hsmctl.net.rules.lasting_names import widen_to_client, widen_to_cluster, widen_to_subnet
from hsmctl.net.rules.link_advice import may_be_on_premises
from hsmctl.net.rules.locate import locate_client, locate_client_vpn, locate_hsm, platform_of
from hsmctl.net.rules.members import (
    bystanders,
    had_pods,
    has_gateways,
    is_fully_visible,
    is_known_empty,
    is_known_vacant,
    may_have_had_nat,
    members_by_part,
    members_of_group,
    nat_routes,
    nat_senders,
    resolve_subnet_to_range,
)
from hsmctl.net.rules.missing_data import ACTIONS, not_read_finding
from hsmctl.net.rules.open_paths import OpenPaths
from hsmctl.net.rules.packet_path import CheckedHop, PacketFlow, PacketPath, make_hop
from hsmctl.net.rules.pods import as_doubt_about_pod, may_use_node_address, node_of, source_translated_finding
from hsmctl.net.rules.security_group import Opening, check_opening, check_stale_references
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.summary_routes import check_summary
from hsmctl.net.rules.transit_findings import appliance_mode_off_finding
from hsmctl.net.rules.vpc_path import follow_from_hidden_vpc, follow_from_site, follow_from_subnet, follow_reply


@dataclass(frozen=True, slots=True, kw_only=True)
class PathQuery:
    """What to check for a client: one HSM, its ports and an address family."""

    hsm: Hsm
    ports: tuple[int, ...]
    family: int = 4
    group_id: str = ""
    """The security group of the HSM's cluster, "" if unknown."""
    subnet_ids: tuple[str, ...] = ()
    """The subnets of the cluster."""
    hsm_interfaces: frozenset[str] = frozenset()
    """The interface ids of all the cluster's HSMs, which never count as clients."""
    expects_hosts: bool = False
    """Whether a range without hosts is judged for its next ones, as a plan must, instead of getting a note."""


def explain(
    snapshot: Snapshot, client: Client, query: PathQuery, open_paths: OpenPaths | None = None
) -> tuple[PairResult, ...]:
    """Return the result for each port of the query.

    Args:
        open_paths: A cache of paths without findings, which saves work over many queries about one snapshot.
    """
    check = _PairCheck(snapshot, resolve_subnet_to_range(snapshot, client, query.family), query, open_paths)
    if check.client.cidr is not None:
        return check.check_range(check.client.cidr)
    if client.kind is ClientKind.GROUP:
        return check.check_group()
    return check.check_host(check.client)


class _PairCheck:
    """The check of one client against one HSM; its methods return a result for each port.

    An "end" is the client or the HSM, located as one address. The `widen_to_*` functions do not change the address that
    is checked. They only add the subnet, range or security group that a suggested fix should name, so that it still
    works when the host or the HSM is replaced.
    """

    def __init__(self, snapshot: Snapshot, client: Client, query: PathQuery, open_paths: OpenPaths | None) -> None:
        self.client = client
        self._snapshot = snapshot
        self._query = query
        self._open_paths = open_paths
        self._hsm, hsm_findings = locate_hsm(snapshot, query.hsm, query.family, query.group_id)
        self._hsm_findings = tuple(add_reason(snapshot.accounts, finding) for finding in hsm_findings)

    def check_host(self, host: Client) -> tuple[PairResult, ...]:
        """Check an instance, an interface or an address."""
        end, findings = locate_client(self._snapshot, host, self._query.family, self._hsm)
        return self._check_endpoint(end, _EndFindings(host.name, findings, self._hsm_findings))

    def check_group(self) -> tuple[PairResult, ...]:
        """Check the members of a security group."""
        name = self.client.name
        if self._snapshot.interfaces is None:
            return self._unchecked_results(
                not_read_finding("NetworkInterfaces", f"the list of interfaces with {name}", Direction.BOTH)
            )
        members = members_of_group(self._snapshot, name, self._query.family, self._query.hsm_interfaces)
        if is_known_empty(self._snapshot, name, self._query.hsm_interfaces):
            return self._with_bystanders(
                self._unchecked_results(_no_hosts_finding(name, f"no host has {name} now.")), ()
            )
        if not members:
            return self._unchecked_results(_no_members_finding(name, self._query.family))
        return self._with_bystanders(self._merge_results(self._check_members(members)), members)

    def check_range(self, cidr: Cidr) -> tuple[PairResult, ...]:
        """Check an address range, split into parts wherever rules or routes may differ.

        In each part, the known interfaces are checked; if it has none, its first address stands for all. Parts that lie
        in a VPC but in none of its subnets (`is_unused`) are skipped, unless there are no others. So are the empty
        subnets of a range that only pods use, because a pod there would have its node's address too.

        A range without any host raises no alarm, because nothing shows which subnets and addresses its hosts will use.
        Nor is it allowed if it may have lost a NAT gateway. If private NAT gateways send from it, their addresses stand
        for the range.
        """
        try:
            parts = split_range(cidr, self._snapshot.prefixes())
        except TooFragmentedError:
            return self._unchecked_results(too_fragmented_finding(self.client.name))
        parts = tuple(part for part in parts if not self._snapshot.is_unused(part.address)) or parts
        candidates = members_by_part(self._snapshot, self.client, cidr, parts, self._query.hsm_interfaces)
        by_part = {part: self._nearest_members(part, members) for part, members in candidates.items()}
        all_members = [member for members in by_part.values() for member in members]
        is_vacant = is_known_vacant(self._snapshot, self.client, cidr, parts, self._query.hsm_interfaces)
        if is_vacant and (of_gateways := self._check_nat_gateways(cidr)):
            return self._with_bystanders(self._merge_results(of_gateways), ())
        if self._hsm and not all_members and had_pods(self._snapshot, self.client, cidr, self._hsm.vpc_id):
            sentence = f"no pod runs in {self.client.name} now, and the path of a pod depends on its node."
            return self._unchecked_results(_no_hosts_finding(self.client.name, sentence))
        pod_vpc_ids = {member.vpc_id for member in all_members} if all(map(self._is_pod, all_members)) else set()
        vacancy = Invisible.UNUSED_PART if all_members else Invisible.NO_HOSTS
        results: dict[Cidr, tuple[PairResult, ...]] = {}
        for part, members in by_part.items():
            if members:
                results |= self._check_members(members)
            elif pod_vpc_ids.isdisjoint(subnet.vpc_id for subnet in self._snapshot.subnets_at(part.address)):
                results[part] = self._check_empty_part(part, vacancy)
        pairs = self._merge_results(results)
        if is_vacant and self._concern_no_host(pairs, cidr, parts):
            sentence = f"no host is in {self.client.name} now. To check a future host, give its address as the client."
            pairs = self._unchecked_results(_no_hosts_finding(self.client.name, sentence))
        if has_gateways(self._snapshot, self.client, cidr):
            pairs = tuple(map(_with_gateways_note, pairs))
        return self._with_bystanders(pairs, all_members)

    def _check_nat_gateways(self, cidr: Cidr) -> dict[Cidr, tuple[PairResult, ...]]:
        """Check the private NAT gateways that send from a range. A connection may get any address of its gateway."""
        results: dict[Cidr, tuple[PairResult, ...]] = {}
        for gateway_id in nat_routes(self._snapshot, self.client, cidr, self._hsm) if self._hsm else ():
            if gateway_id not in self._snapshot.nat_gateways:
                gap = not_read_finding("NatGateways", f"the subnet and address of {gateway_id}", Direction.FORWARD)
                results[cidr] = self._unchecked_results(gap)
            elif by_address := self._check_members(nat_senders(self._snapshot, gateway_id, cidr)):
                by_port = zip(*by_address.values(), strict=True)
                results[min(by_address)] = tuple(merge_alternatives(pairs, NetSeverity.DEGRADED) for pairs in by_port)
        return results

    def _concern_no_host(self, pairs: Sequence[PairResult], cidr: Cidr, parts: Sequence[Cidr]) -> bool:
        """Return whether the results for a vacant range report a fault, or a path, that may concern nobody."""
        if self._query.expects_hosts or may_be_on_premises(pairs):  # AWS does not show the hosts of a site
            return False
        if self._hsm and all(pair.visible_verdict is NetVerdict.REACHABLE for pair in pairs):
            return may_have_had_nat(self._snapshot, self.client, cidr, parts, self._hsm)
        return True

    def _nearest_members(self, part: Cidr, candidates: Sequence[Endpoint]) -> list[Endpoint]:
        """Return the members of a part that are meant if several VPCs have its addresses."""
        if part.family != self._query.family:
            return []
        vpc_ids = (member.vpc_id for member in candidates)
        nearest_ids = nearest_vpcs(self._snapshot, vpc_ids, self.client, part.address, self._hsm)
        return [member for member in candidates if member.vpc_id in nearest_ids]

    def _is_pod(self, end: Endpoint) -> bool:
        return self._hsm is not None and may_use_node_address(self._snapshot, end, self._hsm)

    def _check_empty_part(self, part: Cidr, vacancy: Invisible) -> tuple[PairResult, ...]:
        """Check a part's first address. A client of one address is not vacant without a host, but lost."""
        stand_in = replace(self.client, kind=ClientKind.CIDR, name=str(part), address=part.address)
        end, findings = locate_client(self._snapshot, stand_in, self._query.family, self._hsm)
        is_one_address = self.client.cidr == part.address.host
        if end and end.subnet and is_fully_visible(self._snapshot, end.subnet) and not is_one_address:
            end = replace(end, vacancy=vacancy)
        return self._check_endpoint(end, _EndFindings(stand_in.name, findings, self._hsm_findings))

    def _with_bystanders(self, pairs: tuple[PairResult, ...], members: Sequence[Endpoint]) -> tuple[PairResult, ...]:
        """Add a note that names the blocked interfaces of AWS's services beside the members."""
        ends = bystanders(self._snapshot, self.client, members, self._query.family, self._query.hsm_interfaces)
        results = self._check_members(ends).values()
        noted_pairs = []
        for index, pair in enumerate(pairs):
            blocked_ids = [others[index].client for others in results if others[index].verdict is NetVerdict.BLOCKED]
            notes = (_blocked_services_finding(blocked_ids),) if blocked_ids else ()
            noted_pairs.append(replace(pair, findings=(*pair.findings, *notes)))
        return tuple(noted_pairs)

    def _check_members(self, members: Sequence[Endpoint]) -> dict[Cidr, tuple[PairResult, ...]]:
        return {
            member.address.host: self._check_endpoint(member, _EndFindings(member.name, (), self._hsm_findings))
            for member in members
        }

    def _merge_results(self, results: Mapping[Cidr, tuple[PairResult, ...]]) -> tuple[PairResult, ...]:
        """Merge the results for the client's members or parts into one for each port, with the worst verdict."""
        by_port = zip(*results.values(), strict=True)
        return tuple(merge_parts(self.client.name, dict(zip(results, pairs, strict=True))) for pairs in by_port)

    def _unchecked_results(self, reason: NetFinding) -> tuple[PairResult, ...]:
        """Return results without a path, whose finding says why the client could not be checked."""
        return self._check_endpoint(None, _EndFindings(self.client.name, (reason,)))

    def _check_endpoint(self, end: Endpoint | None, ends: _EndFindings) -> tuple[PairResult, ...]:
        """Check the paths from one located client. If either end was not found, only report why.

        A Kubernetes pod that connects to another VPC over IPv4 may send from its node's address, and is checked with
        both.

        Args:
            end: The client as one address; None if it was not found.
            ends: The findings about the client and the HSM themselves, which every result includes.
        """
        hsm = self._hsm
        named_findings = tuple(add_reason(self._snapshot.accounts, finding) for finding in ends.client_findings)
        ends = ends._replace(client_findings=named_findings)
        if end is None or hsm is None:
            return tuple(_pair_result(self._query, port, ends) for port in self._query.ports)
        if self._is_pod(end):
            return self._check_pod(end, hsm, ends)
        if end.client_vpn and not self._snapshot.client_vpns[end.client_vpn].gateway_id:
            return self._check_client_vpn(self._snapshot.client_vpns[end.client_vpn], hsm, ends)
        ports = (self._query.ports, self._reply_ports(end))
        if self._open_paths and not ends.client_findings and not ends.hsm_findings:
            pairs = self._open_paths.find(end, hsm, ports)
            if pairs:
                return pairs
        pairs = self._check_all_alternatives(widen_to_client(self._snapshot, end, self.client), hsm, ends)
        if section := section_hiding_client_vpn(self._snapshot, end, hsm):
            return tuple(self._unknown_if_blocked(pair, ends, section) for pair in pairs)
        if self._open_paths:
            self._open_paths.add(end, hsm, ports, pairs)
        return pairs

    def _unknown_if_blocked(self, as_site: PairResult, ends: _EndFindings, section: str) -> PairResult:
        """Add to a blocked path from a site the alternative of a Client VPN endpoint that `section` would show."""
        if as_site.verdict is not NetVerdict.BLOCKED:
            return as_site
        gap = _unlisted_client_vpn_finding(self._snapshot, ends.client, section)
        findings = (gap, *(finding for finding in as_site.findings if finding.sentence != gap.sentence))
        as_user = _pair_result(self._query, as_site.port, ends)
        return merge_alternatives((replace(as_site, findings=findings), as_user), NetSeverity.UNKNOWN)

    def _reply_ports(self, end: Endpoint) -> PortRange:
        return ephemeral_ports(self.client.platform or platform_of(self._snapshot, end))

    def _check_client_vpn(self, vpn: ClientVpn, hsm: Endpoint, ends: _EndFindings) -> tuple[PairResult, ...]:
        """Check a user of a Client VPN endpoint from each of its subnets, because a session may land on any."""
        cluster = widen_to_cluster(self._snapshot, hsm, self._query.group_id, self._query.subnet_ids)
        results = []
        for subnet_id in vpn.subnet_ids or ("",):
            findings = tuple(check_client_vpn(vpn, cluster, subnet_id))
            sender = None
            if subnet_id:
                sender, gaps = locate_client_vpn(self._snapshot, vpn, subnet_id)
                findings += (*gaps, translation_finding(vpn))
            findings = tuple(add_reason(self._snapshot.accounts, finding) for finding in findings)
            pairs = self._check_all_alternatives(sender, hsm, ends) if sender else self._check_endpoint(None, ends)
            results.append([_add_client_vpn_hop(pair, vpn.id, findings) for pair in pairs])
        return tuple(merge_alternatives(pairs, NetSeverity.DEGRADED) for pairs in zip(*results, strict=True))

    def _check_pod(self, pod: Endpoint, hsm: Endpoint, ends: _EndFindings) -> tuple[PairResult, ...]:
        """Check a Kubernetes pod with its node's address and its own; if only one works, the result is unknown.

        No AWS API shows which of the two addresses the pod sends from. If the client is one address or interface, a fix
        names only the node's address. Otherwise it names the node's subnet, because pods move between nodes.
        """
        node = node_of(self._snapshot, pod)
        ends = ends._replace(client_findings=(*ends.client_findings, source_translated_finding(pod, node)))
        # No fix for the pod's own address is shown, so neither is the remark on whom that would admit.
        own_address = replace(widen_to_client(self._snapshot, pod, self.client), shared_with="")
        as_pod = self._check_all_alternatives(own_address, hsm, ends)
        if node is None:
            as_node = self._unchecked_results(
                not_read_finding("NetworkInterfaces", f"the node of {pod.name}", Direction.FORWARD)
            )
        elif self.client.kind in (ClientKind.IP, ClientKind.ENI):
            as_node = self._check_all_alternatives(node, hsm, ends)
        else:
            as_node = self._check_all_alternatives(widen_to_subnet(node), hsm, ends)
        return tuple(_merge_node_and_pod_results(*results) for results in zip(as_node, as_pod, strict=True))

    def _check_all_alternatives(self, client: Endpoint, hsm: Endpoint, ends: _EndFindings) -> tuple[PairResult, ...]:
        """Check each alternative path that AWS may choose, and merge the results.

        AWS may pick any address of a NAT gateway, or any of several subnets of a transit gateway attachment. Following
        the first alternative reveals their number (`ways`), and `way` selects each further one.

        If every path is blocked behind a public NAT gateway, check again with the gateway as a dead end, so that the
        finding is the missing route around it.
        """
        cluster = widen_to_cluster(self._snapshot, hsm, self._query.group_id, self._query.subnet_ids)
        flow = PacketFlow(direction=Direction.FORWARD, source=client, destination=cluster)
        reply_ports = self._reply_ports(client)
        forward, reply = _follow_both(self._snapshot, flow)
        if self.client.range and (doubts := tuple(check_summary(reply, self.client.range))):
            reply.add_findings(*doubts)
        results = [_check_paths(forward, reply, self._query, ends, reply_ports)]
        for way in range(1, max(forward.ways, reply.ways)):
            paths = _follow_both(self._snapshot, flow._replace(way=way))
            results.append(_check_paths(*paths, self._query, ends, reply_ports))
        if all(_blocked_behind_public_nat(forward, pair) for pairs in results for pair in pairs):
            paths = _follow_both(self._snapshot, flow._replace(avoids_public_nat=True))
            return _check_paths(*paths, self._query, ends, reply_ports)
        if len(results) == 1:
            return results[0]
        return tuple(merge_alternatives(pairs, NetSeverity.DEGRADED) for pairs in zip(*results, strict=True))


def _add_client_vpn_hop(pair: PairResult, endpoint_id: str, findings: tuple[NetFinding, ...]) -> PairResult:
    """Put a Client VPN endpoint between the client and the path of the endpoint's interface."""
    client, *request_hops = pair.forward.hops
    way_in = make_hop(HopKind.CLIENT_VPN, endpoint_id, findings)
    way_out = make_hop(
        HopKind.CLIENT_VPN, endpoint_id, [finding for finding in findings if finding.direction is Direction.BOTH]
    )
    return replace(
        pair,
        verdict=verdict_of(findings + pair.findings),
        findings=findings + pair.findings,
        forward=NetPath(Direction.FORWARD, (client, way_in, *request_hops)),
        reply=NetPath(Direction.RETURN, (*pair.reply.hops[:-1], way_out, client)),
    )


def _merge_node_and_pod_results(as_node: PairResult, as_pod: PairResult) -> PairResult:
    """Merge the results for the two addresses from which a pod may send.

    If both are blocked, only the node's result is reported. If just one is, its blocking findings become unknown,
    because it is not known which address applies.
    """
    if as_node.verdict is NetVerdict.BLOCKED and as_pod.verdict is NetVerdict.BLOCKED:
        return as_node
    as_pod = replace(as_pod, findings=tuple(map(as_doubt_about_pod, as_pod.findings)))
    return merge_alternatives((as_node, as_pod), NetSeverity.UNKNOWN)


def _blocked_behind_public_nat(forward: PacketPath, pair: PairResult) -> bool:
    """Return whether the path passes a public NAT gateway and is blocked after it or on the way back.

    `public_nat_step` is the index in `forward.steps` at which the packet reaches that gateway. The hops of the result
    have the client, and its security groups if it has any, before those steps. The slices leave out the client
    and the HSM, the first and last hop of each direction, because findings about those two do not count.
    """
    if forward.public_nat_step is None:
        return False
    hops_before_steps = 2 if forward.sender.has_own_groups else 1  # the client and its security groups
    hops = (*pair.forward.hops[hops_before_steps + forward.public_nat_step : -1], *pair.reply.hops[1:-1])
    return any(hop.verdict is NetVerdict.BLOCKED for hop in hops)


def _blocked_services_finding(interface_ids: Sequence[str]) -> NetFinding:
    sentence = f"the blocked interfaces of AWS services do not count: {list_names(interface_ids)}."
    return make_finding(
        FindingCode.SERVICE_INTERFACE_BLOCKED, Direction.FORWARD, sentence, evidence=interface_ids, fix=""
    )


def _no_hosts_finding(name: str, sentence: str) -> NetFinding:
    finding = make_finding(FindingCode.CLIENT_NOT_FOUND, Direction.BOTH, sentence, evidence=(name,), fix="")
    return replace(finding, invisible=Invisible.NO_HOSTS)


def _with_gateways_note(pair: PairResult) -> PairResult:
    """Say in each finding that calls a range empty why its NAT gateway or load balancer does not count."""
    findings = (
        replace(finding, sentence=f"{finding.sentence} {WHEN_GATEWAYS_COUNT}.", skips_gateways=True)
        if finding.invisible is Invisible.NO_HOSTS
        else finding
        for finding in pair.findings
    )
    return replace(pair, findings=tuple(findings))


def _no_members_finding(group_id: str, family: int) -> NetFinding:
    return make_finding(
        FindingCode.CLIENT_NOT_FOUND,
        Direction.BOTH,
        f"no host with an IPv{family} address has {group_id}: nothing runs with it now, or it is in another"
        " account or region.",
        evidence=(group_id,),
        fix=aws_command("ec2", "describe-network-interfaces", "--filters", f"Name=group-id,Values={group_id}"),
    )


def _check_paths(
    forward: PacketPath, reply: PacketPath, query: PathQuery, ends: _EndFindings, reply_ports: PortRange
) -> tuple[PairResult, ...]:
    """Evaluate the request and reply paths for each port of the query."""
    remarks = tuple(path_remarks(forward.sender, forward, reply))
    reply_hops = tuple(_add_reasons(forward, reply.hops_for_ports(reply_ports)))
    pairs = []
    for port in query.ports:
        forward_hops = tuple(_add_reasons(forward, _check_first_packet(forward.snapshot, forward, port)))
        pair = _pair_result(query, port, ends, forward_hops, reply_hops, remarks)
        pairs.append(_with_tunnel_advice(pair, reply.tunnel_advice | forward.tunnel_advice))
    return tuple(pairs)


def _with_tunnel_advice(pair: PairResult, advice_by_sentence: Mapping[str, str]) -> PairResult:
    """Add the advice to the findings of either direction, after those that both have in common were merged."""
    if not advice_by_sentence:
        return pair
    findings = []
    for finding in pair.findings:
        advice = advice_by_sentence.get(finding.sentence)
        findings.append(replace(finding, sentence=f"{finding.sentence} {advice}") if advice else finding)
    return replace(pair, findings=tuple(findings))


def _add_reasons(forward: PacketPath, hops: Iterable[CheckedHop]) -> Iterator[CheckedHop]:
    """Yield the hops, with the owner in each finding about something that another account hides."""
    for hop, findings in hops:
        named = tuple(add_reason(forward.snapshot.accounts, finding, forward.sender.vpc_id) for finding in findings)
        if named == findings:
            yield hop, findings
        else:
            yield make_hop(hop.kind, hop.id, named, hop.leads_to), named


class _EndFindings(NamedTuple):
    """The client's name, and the findings about the client and the HSM themselves."""

    client: str
    client_findings: tuple[NetFinding, ...]
    hsm_findings: tuple[NetFinding, ...] = ()


def _follow_both(snapshot: Snapshot, flow: PacketFlow) -> tuple[PacketPath, PacketPath]:
    """Return the path of the request and that of the reply.

    For a client in a visible subnet, the request is followed first. For any other client there is no route table to
    start from, so the reply is followed first, and shows where the request comes in: from a VPC that is not visible, or
    else from an on-premises network (a "site").

    If a request from a site then passes a NAT gateway, the reply is followed again, because the HSM sends it to the
    gateway and not to the client.
    """
    client = flow.source
    if client.subnet:
        forward = follow_from_subnet(snapshot, flow)
        return forward, follow_reply(forward)
    reply = follow_reply(PacketPath(snapshot, flow))
    hidden_place = client.vpc_id or _hidden_connection(reply)
    if hidden_place:
        hidden_flow = flow._replace(source=replace(client, hidden_vpc=hidden_place))
        return follow_from_hidden_vpc(snapshot, hidden_flow, reply), reply
    forward = follow_from_site(snapshot, flow, reply)
    if forward.earlier_senders or forward.has_unknown_source:
        reply = follow_reply(forward)
    return forward, reply


def _hidden_connection(reply: PacketPath) -> str:
    """Return the id of the core network, or of another account's gateway or peering, at which the reply is lost.

    The client may be in a VPC behind it. The result is empty if there is none, or if the reply has reached a gateway to
    an on-premises network (`site_gateway`).
    """
    if reply.site_gateway:
        return ""
    if any(finding.code is FindingCode.CLOUDWAN_OPAQUE for finding in reply.findings):
        return reply.unmodelled
    connection_ids = [step.id for step in reply.steps if step.kind in (HopKind.TRANSIT_GATEWAY, HopKind.PEERING)]
    return next(filter(reply.snapshot.accounts.hidden_owner, connection_ids), "")


def _check_first_packet(snapshot: Snapshot, forward: PacketPath, port: int) -> Iterator[CheckedHop]:
    """Check the first packet: the client's security groups, the path, the HSM's security groups.

    The client's groups see the original `sender`, whereas the HSM's see `flow.source`, which is a NAT gateway if one
    has replaced the address. If that gateway's address is not known (`has_unknown_source`), the HSM's rules cannot be
    checked.
    """
    client = forward.sender
    hsm = forward.flow.destination
    if client.has_own_groups:
        egress = Opening(egress=True, near=client, far=hsm, port=port, references=forward.references)
        yield _group_hop(egress, check_opening(egress, snapshot.groups))
    yield from forward.hops_for_ports((port, port))
    if hsm.interface is None:  # a planned HSM
        return
    ingress = Opening(egress=False, near=hsm, far=forward.flow.source, port=port, references=forward.references)
    denial = None
    if not forward.has_unknown_source:
        denial = check_opening(ingress, snapshot.groups)
    yield _group_hop(ingress, denial, check_stale_references(ingress, snapshot.groups))


def _group_hop(opening: Opening, *findings: NetFinding | None) -> CheckedHop:
    hop_findings = tuple(finding for finding in findings if finding is not None)
    return make_hop(HopKind.SECURITY_GROUP, "|".join(opening.near.group_ids or ()), hop_findings), hop_findings


def _pair_result(
    query: PathQuery,
    port: int,
    ends: _EndFindings,
    forward: Sequence[CheckedHop] = (),
    reply: Sequence[CheckedHop] = (),
    remarks: Sequence[NetFinding] = (),
) -> PairResult:
    """Combine all findings into the answer; there are no hops if one end was not found."""
    forward_findings = (*ends.client_findings, *_findings_of(forward), *ends.hsm_findings)
    findings = (*merge_directions(causes_first(forward_findings), causes_first(_findings_of(reply))), *remarks)
    client = make_hop(HopKind.CLIENT, ends.client, ends.client_findings)
    hsm = make_hop(HopKind.HSM, query.hsm.hsm_id, ends.hsm_findings)
    return PairResult(
        client=ends.client,
        hsm=query.hsm.hsm_id,
        port=port,
        family=query.family,
        verdict=verdict_of(findings),
        findings=findings,
        forward=NetPath(direction=Direction.FORWARD, hops=(client, *(hop for hop, _ in forward), hsm)),
        reply=NetPath(direction=Direction.RETURN, hops=(hsm, *(hop for hop, _ in reply), client)),
    )


def _findings_of(hops: Sequence[CheckedHop]) -> tuple[NetFinding, ...]:
    return tuple(finding for _, hop_findings in hops for finding in hop_findings)


_LINK_DOWN = OUTAGES | frozenset(
    {
        FindingCode.NO_HYBRID_LINK,
        FindingCode.VPN_STATIC_ROUTE_MISSING,
        FindingCode.VPN_NO_ACCEPTED_ROUTES,
        FindingCode.VPN_IPV6_UNSUPPORTED,
        FindingCode.DX_BGP_NO_PEER_FOR_FAMILY,
        FindingCode.DX_PREFIX_NOT_RECEIVED,
        FindingCode.DX_NO_VIF,
        FindingCode.DX_VIF_TYPE_MISMATCH,
        FindingCode.DX_ASSOC_MISSING,
        FindingCode.LINK_SERVES_OTHERS,
    }
)

CAUSES: Mapping[FindingCode, frozenset[FindingCode]] = {
    FindingCode.RT_NO_ROUTE: _LINK_DOWN | {FindingCode.NO_CANDIDATE_PATH, FindingCode.VGW_PROPAGATION_OFF},
    FindingCode.RT_TARGET_UNSUITABLE: _LINK_DOWN | {FindingCode.NO_CANDIDATE_PATH, FindingCode.VGW_PROPAGATION_OFF},
    FindingCode.TGW_NO_ROUTE: _LINK_DOWN,
    FindingCode.TGW_ROUTE_WRONG_ATTACHMENT: OUTAGES,
    FindingCode.RT_BLACKHOLE: frozenset(
        {
            FindingCode.PCX_NOT_ACTIVE,
            FindingCode.PCX_CIDR_OVERLAP,
            FindingCode.TGW_ATTACHMENT_MISSING,
            FindingCode.TGW_ATTACHMENT_STATE,
            FindingCode.VGW_NOT_ATTACHED,
        }
    ),
    FindingCode.DX_BGP_DOWN: frozenset({FindingCode.DX_CONNECTION_DOWN, FindingCode.DX_VIF_DOWN}),
    FindingCode.DX_VIF_DOWN: frozenset({FindingCode.DX_CONNECTION_DOWN}),
}
"""For each code, the codes that explain it if both are found on one path."""


def causes_first(findings: Sequence[NetFinding]) -> tuple[NetFinding, ...]:
    """Mark the causes among one direction's findings, and move each before the finding that it explains.

    For example, a route is missing because both VPN tunnels are down. The tunnels come later on the path, but their
    finding is moved before that of the route, and gets the route's code in `cause_of`.

    A finding that explains several others is assigned to the first of them.
    """
    if len(findings) < 2:
        return tuple(findings)
    consequence_index_of_cause: dict[int, int] = {}
    marked = list(findings)
    for consequence_index, consequence in enumerate(findings):
        for index, finding in enumerate(findings):
            if finding.code in CAUSES.get(consequence.code, ()) and index not in consequence_index_of_cause:
                consequence_index_of_cause[index] = consequence_index
                marked[index] = replace(finding, cause_of=consequence.code)

    for index, consequence_index in consequence_index_of_cause.items():
        if _cause_fix_is_enough(marked[index], findings[consequence_index]):
            marked[consequence_index] = marked[consequence_index].with_fix_of(marked[index])

    def position(index: int) -> tuple[int, int, int]:
        if index in consequence_index_of_cause:
            return (consequence_index_of_cause[index], 0, index)  # just before its consequence
        return (index, 1, index)

    order = sorted(range(len(marked)), key=position)
    return tuple(marked[index] for index in order)


def _cause_fix_is_enough(cause: NetFinding, consequence: NetFinding) -> bool:
    """Return whether the cause's fix should replace that of the consequence.

    The cause must block the path. Its fix is then better in two cases: the consequence's fix is only a describe command
    (`only_shows_details`), or the cause is disabled route propagation, and enabling it will add the missing route.
    """
    brings_route = cause.code is FindingCode.VGW_PROPAGATION_OFF and consequence.code is FindingCode.RT_NO_ROUTE
    return cause.blocks and (consequence.only_shows_details or brings_route)


def merge_directions(forward: Sequence[NetFinding], reply: Sequence[NetFinding]) -> tuple[NetFinding, ...]:
    """Return the findings of both directions; one that is the same in both appears once."""
    merged: dict[tuple[object, ...], NetFinding] = {}
    for finding in (*forward, *reply):
        key = (finding.code, finding.severity, finding.evidence, finding.sentence, finding.fix)
        earlier = merged.setdefault(key, finding)
        if earlier is not finding:
            direction = earlier.direction if earlier.direction is finding.direction else Direction.BOTH
            merged[key] = replace(earlier, direction=direction, cause_of=earlier.cause_of or finding.cause_of)
    return tuple(merged.values())


_MTUS = (({HopKind.VPN, HopKind.DIRECT_CONNECT}, 1500), ({HopKind.TRANSIT_GATEWAY}, 8500))
"""Largest packet by type of hop, smallest first (VPN and transit gateway guides, "MTU").

A virtual interface may allow more.
"""


def path_remarks(client: Endpoint, forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """Yield the findings about the path as a whole: appliance mode, asymmetry, MTU, on-premises devices."""
    yield from _check_appliance_mode(forward, reply)
    yield from _check_asymmetry(forward, reply)
    yield from _check_mtu(forward, reply)
    if not client.vpc_id:
        yield make_finding(
            FindingCode.ONPREM_UNVERIFIABLE,
            Direction.BOTH,
            f"AWS cannot see the routers and firewalls on the side of {client.name}: only a probe can test them.",
            evidence=(client.name,),
            fix=_PROBE,
        )
        if reply.blocked and reply.snapshot.accounts.has_failed(ACTIONS["ClientVpnEndpoints"]):
            yield replace(_unlisted_client_vpn_finding(reply.snapshot, client.name), severity=NetSeverity.WARN)


def _unlisted_client_vpn_finding(snapshot: Snapshot, name: str, section: str = "ClientVpnEndpoints") -> NetFinding:
    gap = not_read_finding(section, f"whether Client VPN serves {name}", Direction.BOTH)
    return add_reason(snapshot.accounts, gap)


def _check_appliance_mode(forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """Report attachments without appliance mode, if request and reply pass different appliances.

    A path's `inspections` are the transit gateway attachments of the VPCs that it only passes through.
    """
    if _appliances(forward) != _appliances(reply):
        for attachment in forward.inspections:
            if attachment in reply.inspections and not attachment.appliance_mode:
                yield appliance_mode_off_finding(attachment)


def _appliances(path: PacketPath) -> set[str]:
    return {step.id for step in path.steps if step.kind is HopKind.APPLIANCE}


def _check_asymmetry(forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """Report different paths for request and reply; a stateful appliance on only one of them drops packets.

    The paths are compared by `via`, the ids of their gateways, peerings and appliances, and only if both are known to
    the end and not blocked. The finding is a warning, unless the appliances differ: then the path is degraded.
    """
    if forward.via == reply.via or forward.blocked or reply.blocked or forward.has_unknown_source:
        return
    if reply.unmodelled and not forward.sender.subnet:  # the request was not followed
        return
    findings = (add_reason(path.snapshot.accounts, finding) for path in (forward, reply) for finding in path.findings)
    if any(finding.code is FindingCode.CROSS_ACCOUNT_OPAQUE for finding in findings):  # a part of the way is unknown
        return
    request_way, reply_way = (", ".join(sorted(path.via)) or "the VPC itself" for path in (forward, reply))
    finding = make_finding(
        FindingCode.ASYMMETRIC_PATH,
        Direction.BOTH,
        f"requests go through {request_way}, replies through {reply_way}.",
        evidence=tuple(sorted(forward.via ^ reply.via)),
        fix=_PROBE,
    )
    if _appliances(forward) != _appliances(reply):
        finding = replace(finding, severity=NetSeverity.DEGRADED)
    yield finding


def _check_mtu(forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """Report a hop that allows smaller packets than the ends send: TCP connects, but TLS may hang."""
    kinds = {step.kind for path in (forward, reply) for step in path.steps}
    for limiting_kinds, size in _MTUS:
        if kinds & limiting_kinds:
            yield make_finding(
                FindingCode.MTU_RISK,
                Direction.BOTH,
                f"the path allows packets of at most {size} bytes: if ICMP is filtered, TCP connects but TLS hangs.",
                evidence=tuple(sorted(forward.via | reply.via)),
                fix=_PROBE,
            )
            return


_PROBE = Command("net probe", cluster=SAME_CLUSTER)

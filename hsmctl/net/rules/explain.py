"""Why a client can or cannot reach an HSM, according to what the AWS APIs say about the network between them.

Every pair of client and HSM is checked in both directions: the client's request to the HSM's port, and the reply to
the port that the client chose. Each direction passes route tables, network ACLs, peerings, gateways and links; the
first packet also passes the security groups of both ends. The check goes on behind a hop that blocks, so the answer
lists *all* problems of a pair.

    client ─ sg ─ acl ─ route table ─ peering | transit gateway | VPN, Direct Connect ─ acl ─ sg ─ HSM     forward
    HSM ─ acl ─ route table ─ ... ─ acl ─ client                                                          reply

The verdict is the worst finding: blocked, then unknown, then degraded. What could not be read is unknown, and the
finding names the IAM action that would read it; it never counts as reachable or as blocked. Nothing here calls AWS:
the input is a snapshot. Findings also say what a snapshot cannot show, such as what a firewall appliance or the
customer's own routers do.

Each module has the rules for one kind of AWS resource: `security_group`, `acl`, `route`, `peering`,
`transit_gateway`, `vpn`, `direct_connect`. `vpc_path` and `transit_path` follow packets.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm
from hsmctl.net.rules.acl import PortRange, ephemeral_ports
from hsmctl.net.rules.cidr import Cidr, TooFragmentedError, split_range
from hsmctl.net.rules.endpoint import Client, Endpoint
from hsmctl.net.rules.finding import (
    Direction,
    FindingCode,
    HopKind,
    NetFinding,
    NetPath,
    NetSeverity,
    PairResult,
    make_finding,
    merge_parts,
    too_fragmented,
    verdict_of,
)
from hsmctl.net.rules.locate import locate_client, locate_hsm, platform_of
from hsmctl.net.rules.open_paths import OpenPaths
from hsmctl.net.rules.packet_path import CheckedHop, PacketFlow, PacketPath, make_hop
from hsmctl.net.rules.security_group import Opening, check_opening, check_stale_references
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.vpc_path import follow_from_hidden_vpc, follow_from_site, follow_from_subnet


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """What to check for a client: one HSM, its ports and an address family."""

    hsm: Hsm
    ports: tuple[int, ...]
    family: int = 4
    group_id: str = ""
    """The security group of the HSM's cluster, "" if unknown."""


def explain(
    snapshot: Snapshot, client: Client, question: Question, open_paths: OpenPaths | None = None
) -> tuple[PairResult, ...]:
    """The answer for each port; `known` saves work if there are many questions about one snapshot."""
    if client.cidr is not None:
        return _explain_range(snapshot, client, client.cidr, question, open_paths)
    hsm, hsm_findings = locate_hsm(snapshot, question.hsm, question.family, question.group_id)
    client_end, client_findings = locate_client(snapshot, client, question.family, hsm)
    ends = _Ends(client.name, client_findings, hsm_findings)
    if client_end is None or hsm is None:
        return tuple(_pair_result(question, port, ends) for port in question.ports)
    reply_ports = ephemeral_ports(platform_of(snapshot, client))
    ports = (question.ports, reply_ports)
    if open_paths and not client_findings and not hsm_findings:
        pairs = open_paths.find(client_end, hsm, ports)
        if pairs:
            return pairs
    forward, reply = _follow_both(snapshot, client_end, hsm)
    pairs = _check_paths(forward, reply, question, ends, reply_ports)
    if open_paths:
        open_paths.add(client_end, hsm, ports, pairs)
    return pairs


def _check_paths(
    forward: PacketPath, reply: PacketPath, question: Question, ends: _Ends, reply_ports: PortRange
) -> tuple[PairResult, ...]:
    remarks = tuple(path_remarks(forward.flow.source, forward, reply))
    reply_hops = tuple(reply.hops_for_ports(reply_ports))
    pairs = []
    for port in question.ports:
        forward_hops = tuple(_check_first_packet(forward.snapshot, forward, port))
        pairs.append(_pair_result(question, port, ends, forward_hops, reply_hops, remarks))
    return tuple(pairs)


class _Ends(NamedTuple):
    """Findings about the client and the HSM themselves."""

    client: str
    client_findings: tuple[NetFinding, ...]
    hsm_findings: tuple[NetFinding, ...] = ()


def _follow_both(snapshot: Snapshot, client: Endpoint, hsm: Endpoint) -> tuple[PacketPath, PacketPath]:
    """Follow both directions; the reply first, because it shows the gateway to a client outside AWS."""
    reply = follow_from_subnet(snapshot, PacketFlow(direction=Direction.RETURN, source=hsm, destination=client))
    flow = PacketFlow(direction=Direction.FORWARD, source=client, destination=hsm)
    if client.subnet:
        forward = follow_from_subnet(snapshot, flow)
    elif client.vpc_id:
        forward = follow_from_hidden_vpc(snapshot, flow, reply)
    else:
        forward = follow_from_site(snapshot, flow, reply)
    return forward, reply


def _check_first_packet(snapshot: Snapshot, forward: PacketPath, port: int) -> Iterator[CheckedHop]:
    """Check the first packet: the client's security groups, the path, the HSM's security groups."""
    client = forward.flow.source
    hsm = forward.flow.destination
    if client.interface is not None:
        egress = Opening(egress=True, near=client, far=hsm, port=port, references=forward.references)
        yield _group_hop(egress, check_opening(egress, snapshot.groups))
    yield from forward.hops_for_ports((port, port))
    if hsm.interface is None:  # a planned HSM
        return
    ingress = Opening(egress=False, near=hsm, far=client, port=port, references=forward.references)
    denial = None
    if not forward.has_new_source:
        denial = check_opening(ingress, snapshot.groups)
    yield _group_hop(ingress, denial, check_stale_references(ingress, snapshot.groups))


def _group_hop(opening: Opening, *findings: NetFinding | None) -> CheckedHop:
    hop_findings = tuple(finding for finding in findings if finding is not None)
    return make_hop(HopKind.SECURITY_GROUP, "|".join(opening.near.group_ids or ()), hop_findings), hop_findings


def _pair_result(
    question: Question,
    port: int,
    ends: _Ends,
    forward: Sequence[CheckedHop] = (),
    reply: Sequence[CheckedHop] = (),
    remarks: Sequence[NetFinding] = (),
) -> PairResult:
    """Combine all findings into the answer; there are no hops if one end was not found."""
    forward_findings = (*ends.client_findings, *_findings_of(forward), *ends.hsm_findings)
    findings = (*merge_directions(causes_first(forward_findings), causes_first(_findings_of(reply))), *remarks)
    client = make_hop(HopKind.CLIENT, ends.client, ends.client_findings)
    hsm = make_hop(HopKind.HSM, question.hsm.hsm_id, ends.hsm_findings)
    return PairResult(
        client=ends.client,
        hsm=question.hsm.hsm_id,
        port=port,
        family=question.family,
        verdict=verdict_of(findings),
        findings=findings,
        forward=NetPath(direction=Direction.FORWARD, hops=(client, *(hop for hop, _ in forward), hsm)),
        reply=NetPath(direction=Direction.RETURN, hops=(hsm, *(hop for hop, _ in reply), client)),
    )


def _findings_of(hops: Sequence[CheckedHop]) -> tuple[NetFinding, ...]:
    return tuple(finding for _, hop_findings in hops for finding in hop_findings)


def _explain_range(
    snapshot: Snapshot, client: Client, cidr: Cidr, question: Question, open_paths: OpenPaths | None
) -> tuple[PairResult, ...]:
    """Split the range where rules or routes may differ, and check the first address of each part."""
    try:
        parts = split_range(cidr, snapshot.prefixes())
    except TooFragmentedError:
        ends = _Ends(client.name, (too_fragmented(client.name),))
        return tuple(_pair_result(question, port, ends) for port in question.ports)
    parts = tuple(part for part in parts if not snapshot.is_unused(part.address)) or parts
    part_clients = (replace(client, name=str(part), cidr=None, address=part.address) for part in parts)
    pairs_by_part = [explain(snapshot, part_client, question, open_paths) for part_client in part_clients]
    return tuple(
        merge_parts(client.name, dict(zip(parts, pairs, strict=True))) for pairs in zip(*pairs_by_part, strict=True)
    )


_LINK_DOWN = frozenset(
    {
        FindingCode.NO_HYBRID_LINK,
        FindingCode.VPN_STATE,
        FindingCode.VPN_TUNNELS_ALL_DOWN,
        FindingCode.VPN_BGP_DOWN,
        FindingCode.VPN_STATIC_ROUTE_MISSING,
        FindingCode.VPN_NO_ACCEPTED_ROUTES,
        FindingCode.VPN_IPV6_UNSUPPORTED,
        FindingCode.DX_CONNECTION_DOWN,
        FindingCode.DX_VIF_DOWN,
        FindingCode.DX_BGP_DOWN,
        FindingCode.DX_BGP_NO_PEER_FOR_FAMILY,
        FindingCode.DX_PREFIX_NOT_RECEIVED,
        FindingCode.DX_NO_VIF,
        FindingCode.DX_VIF_TYPE_MISMATCH,
        FindingCode.DX_DXGW_STATE,
        FindingCode.DX_ASSOC_MISSING,
        FindingCode.DX_ASSOC_STATE,
    }
)

CAUSES: Mapping[FindingCode, frozenset[FindingCode]] = {
    FindingCode.RT_NO_ROUTE: _LINK_DOWN | {FindingCode.NO_CANDIDATE_PATH, FindingCode.VGW_PROPAGATION_OFF},
    FindingCode.TGW_NO_ROUTE: _LINK_DOWN,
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
    """Findings of one direction with causes marked and moved before what they explain; others keep their order."""
    if len(findings) < 2:
        return tuple(findings)
    consequence_index_of_cause: dict[int, int] = {}
    marked = list(findings)
    for consequence_index, consequence in enumerate(findings):
        for index, finding in enumerate(findings):
            if finding.code in CAUSES.get(consequence.code, ()) and index not in consequence_index_of_cause:
                consequence_index_of_cause[index] = consequence_index
                marked[index] = replace(finding, cause_of=consequence.code)

    def position(index: int) -> tuple[int, int, int]:
        if index in consequence_index_of_cause:
            return (consequence_index_of_cause[index], 0, index)  # just before its consequence
        return (index, 1, index)

    order = sorted(range(len(marked)), key=position)
    return tuple(marked[index] for index in order)


def merge_directions(forward: Sequence[NetFinding], reply: Sequence[NetFinding]) -> tuple[NetFinding, ...]:
    """Findings of both directions; one that is the same in both appears once."""
    merged: dict[tuple[object, ...], NetFinding] = {}
    for finding in (*forward, *reply):
        key = (finding.code, finding.severity, finding.evidence, finding.sentence)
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
    """The remarks on the two directions."""
    yield from _asymmetry(forward, reply)
    yield from _packet_size(forward, reply)
    if not client.vpc_id:
        yield make_finding(
            FindingCode.ONPREM_UNVERIFIABLE,
            Direction.BOTH,
            f"AWS cannot see the routers and firewalls on the side of {client.name}: only a probe can test them.",
            evidence=(client.name,),
            fix=_PROBE,
        )


def _asymmetry(forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """Different paths for request and reply are allowed, but a stateful appliance on only one of them drops packets."""
    if forward.via == reply.via or forward.blocked or reply.blocked:
        return
    request_way, reply_way = (", ".join(sorted(path.via)) or "the VPC itself" for path in (forward, reply))
    finding = make_finding(
        FindingCode.ASYMMETRIC_PATH,
        Direction.BOTH,
        f"requests go through {request_way}, replies through {reply_way}.",
        evidence=tuple(sorted(forward.via ^ reply.via)),
        fix=_PROBE,
    )
    has_appliance = any(step.kind is HopKind.APPLIANCE for path in (forward, reply) for step in path.steps)
    if has_appliance:
        finding = replace(finding, severity=NetSeverity.DEGRADED)
    yield finding


def _packet_size(forward: PacketPath, reply: PacketPath) -> Iterator[NetFinding]:
    """If a hop allows smaller packets than the ends send, TCP connects but the TLS handshake may hang."""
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


_PROBE = "hsmctl net probe"

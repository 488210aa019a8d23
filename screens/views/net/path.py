"""Draws the network path from one client to one HSM, hop by hop."""

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from functools import lru_cache
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.net.rules.acl import denying_rule
from hsmctl.net.rules.finding import FindingCode, Hop, HopKind, Invisible, NetPath, NetVerdict, PairResult
from hsmctl.screens.state.content.reachability import Reachability
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.widgets.column import fit_spans, share_room
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign
from hsmctl.screens.widgets.tinted import tinted

_HOPS = {
    HopKind.CLIENT: ("Client", ""),
    HopKind.HSM: ("HSM", ""),
    HopKind.SECURITY_GROUP: ("Security group", "allows"),
    HopKind.NETWORK_ACL: ("Network ACL", "allows"),
    HopKind.ROUTE_TABLE: ("Route table", "has a route"),
    HopKind.APPLIANCE: ("Appliance", "forwards"),
    HopKind.PEERING: ("VPC peering", "active"),
    HopKind.TRANSIT_GATEWAY: ("Transit gateway", "attached"),
    HopKind.TRANSIT_GATEWAY_TABLE: ("Transit route table", "has a route"),
    HopKind.VPN_GATEWAY: ("VPN gateway", "attached"),
    HopKind.VPN: ("VPN", "up"),
    HopKind.DIRECT_CONNECT: ("Direct Connect", "up"),
    HopKind.CLIENT_VPN: ("Client VPN", "forwards"),
    HopKind.OTHER_LINK: ("Other link", "not used"),
}
"""The name of each kind of hop, and what is said if it lets the packet pass."""
_IN_VPC = (HopKind.CLIENT, HopKind.HSM, HopKind.SECURITY_GROUP, HopKind.NETWORK_ACL, HopKind.ROUTE_TABLE)
_ENDPOINTS = (HopKind.CLIENT, HopKind.HSM)
_ON_PREMISES_LINKS = (HopKind.VPN, HopKind.DIRECT_CONNECT, HopKind.CLIENT_VPN)
_FAULT_TEXTS = {
    FindingCode.SG_EGRESS_NO_MATCH: "no outbound rule",
    FindingCode.SG_INGRESS_NO_MATCH: "no inbound rule",
    FindingCode.SG_APPLIANCE_NO_MATCH: "its security group denies",
    FindingCode.NACL_FWD_EGRESS_DENY: "denies outbound",
    FindingCode.NACL_RET_EGRESS_DENY: "denies outbound",
    FindingCode.NACL_FWD_INGRESS_DENY: "denies inbound",
    FindingCode.NACL_RET_INGRESS_DENY: "denies inbound",
    FindingCode.NACL_EPHEMERAL_PARTIAL: "denies some ports",
    FindingCode.CVPN_STATE: "not available",
    FindingCode.CVPN_USERS_OPAQUE: "depends on the user",
    FindingCode.LINK_ROUTES_OPAQUE: "routes not known",
    FindingCode.TGW_NAT_OPAQUE: "NAT not checked",
    FindingCode.PERMISSION_GAP: "could not be read",
    FindingCode.CROSS_ACCOUNT_OPAQUE: "in another account",
}
"""Texts for the finding codes that would read badly if derived from the code's name."""


class HopLine(NamedTuple):
    """One hop with its result in each direction. A direction is None if it does not use this hop."""

    hop: Hop
    request: Hop | None
    reply: Hop | None

    @property
    def passes(self) -> bool:
        """Return whether the hop lets through every direction that uses it."""
        return all(hop.verdict is NetVerdict.REACHABLE for hop in (self.request, self.reply) if hop)


@lru_cache(maxsize=1024)
def hop_lines(forward: NetPath, reply: NetPath) -> Sequence[HopLine]:
    """Align the hops of the request and of the reply, in the order of the request.

    The reply is reversed, and the two lists are compared like the lines of a diff. A hop in both gets one line, and a
    hop that only one direction uses gets a line of its own. The request's own hops come first, except just before the
    HSM, so that the reply's own hops do not separate them from it.
    """
    request_hops = forward.hops
    reply_hops = reply.hops[::-1]
    # `hop[:2]` is a hop's kind and id; its verdict can differ between the directions.
    matcher = SequenceMatcher(None, [hop[:2] for hop in request_hops], [hop[:2] for hop in reply_hops], autojunk=False)
    lines: list[HopLine] = []
    for opcode, request_start, request_end, reply_start, reply_end in matcher.get_opcodes():
        if opcode == "equal":
            both_ways = zip(request_hops[request_start:request_end], reply_hops[reply_start:reply_end], strict=True)
            lines += (HopLine(request_hop, request_hop, reply_hop) for request_hop, reply_hop in both_ways)
        else:
            only_request = [HopLine(hop, hop, None) for hop in request_hops[request_start:request_end]]
            only_reply = [HopLine(hop, None, hop) for hop in reply_hops[reply_start:reply_end]]
            if request_end == len(request_hops) - 1:  # just before the HSM
                lines += [*only_reply, *only_request]
            else:
                lines += [*only_request, *only_reply]
    return lines


def path_lines(reachability: Reachability, pair: PairResult, room: Size) -> list[Spans]:
    """Return a table with a row for each hop, and the result of the request and of the reply in it.

    If there is too little room, hops that pass are left out.
    """
    hops = hop_lines(pair.forward, pair.reply)
    rows = list(zip(_location_labels(hops), hops, strict=True))
    visible_rows = rows
    if len(rows) >= room.height:
        by_importance = sorted(
            range(len(hops)), key=lambda index: (hops[index].passes, hops[index].hop.kind not in _ENDPOINTS)
        )
        count = max(room.height - 2, sum(not line.passes for line in hops))
        visible_rows = [rows[index] for index in sorted(by_importance[:count])]
    head = [((text, TextRole.MUTED),) for text in ("", "Hop", "Resource", "Request ↓", "Reply ↑")]
    table: list[Sequence[Spans]] = [head]
    previous_side = ""
    for side, line in visible_rows:
        label = "" if side == previous_side else side
        table.append([((label, TextRole.HEADING),), *_cells(reachability, pair, line)])
        previous_side = side
    if room.width < 96:
        table = [cells[1:] for cells in table]
    full_widths = [max(sum(len(text) for text, _ in cell) for cell in column) for column in zip(*table, strict=True)]
    least_widths = [min(12, width) for width in full_widths[:-2]] + [min(26, width) for width in full_widths[-2:]]
    widths = share_room(least_widths, full_widths, room.width - 2 * len(full_widths))
    gap = " " * max(2, min(8, (room.width - sum(widths)) // len(widths))), TextRole.PLAIN
    lines: list[Spans] = []
    for cells in table:
        spans = [span for cell, width in zip(cells, widths, strict=True) for span in (*fit_spans(cell, width), gap)]
        lines.append((SPACE, *spans[:-1]))  # no gap after the last cell
    for index, (_, line) in enumerate(visible_rows, 1):
        if not line.passes:
            worst = min((hop.verdict.mark for hop in (line.request, line.reply) if hop), key=rank)
            lines[index : index + 1] = tinted([lines[index]], role(worst))
    if hidden_count := len(rows) - len(visible_rows):
        lines.append(
            (SPACE, sign(Mark.REPORTED), (f" {pluralize(hidden_count, 'other hop')}; d lists all", TextRole.MUTED))
        )
    return lines


def _location_labels(lines: Sequence[HopLine]) -> Iterator[str]:
    """Yield for each hop the part of the network that it is in, such as "Client VPC" or "Link".

    Hops that belong to no VPC, such as a peering or a VPN, form the link and divide the path into three parts. Without
    any, the path stays in one VPC, and the client's subnet ends with the last hop that routes the request (`leads_to`).
    """
    link_indexes = [index for index, line in enumerate(lines) if line.hop.kind not in _IN_VPC]
    last_routing_index = max(
        (index for index, line in enumerate(lines) if line.request and line.request.leads_to), default=0
    )
    is_on_premises = any(line.hop.kind in _ON_PREMISES_LINKS for line in lines)
    for index in range(len(lines)):
        if not link_indexes:
            yield "Client subnet" if index <= last_routing_index else "HSM subnet"
        elif index < link_indexes[0]:
            yield "On premises" if is_on_premises else "Client VPC"
        else:
            yield "Link" if index <= link_indexes[-1] else "HSM VPC"


def _cells(reachability: Reachability, pair: PairResult, line: HopLine) -> Sequence[Spans]:
    """Return the cells of a hop's row: its kind, its resource, and the results of the request and the reply.

    A security group lets the reply to an allowed request pass, so its reply cell only says "stateful". A hop that
    stands for several security groups or network ACLs has their ids joined with `|`.
    """
    kind = line.hop.kind
    if kind is HopKind.CLIENT:
        name = reachability.client_name(pair)
    else:
        name = line.hop.id
    endpoint_texts = {HopKind.CLIENT: (f"to port {pair.port}", "receives"), HopKind.HSM: ("receives", "replies")}
    request, reply = endpoint_texts.get(kind, (_HOPS[kind][1],) * 2)
    stateful = kind is HopKind.SECURITY_GROUP
    kind_role = TextRole.PLAIN if line.passes else TextRole.STRONG
    reply_cell: Spans
    if stateful:
        reply_cell = (sign(Mark.REPORTED), (" stateful", TextRole.PLAIN))
    else:
        reply_cell = _direction_cell(line.reply, pair.reply, pair, reply)
    request_cell = _direction_cell(line.request, pair.forward, pair, request)
    if kind in _ENDPOINTS and pair.primary is None and (problem := reachability.hsm_problems.get(pair.hsm)):
        reply_cell = sign(Mark.UNPROVEN), (" not known", TextRole.MUTED)
        if kind is HopKind.HSM:
            request_cell = sign(problem.mark), (f" {problem.brief}", role(problem.mark))
    if kind is HopKind.CLIENT and (problem := reachability.client_problem(pair)):
        request_cell = sign(problem.mark), (" has a fault", role(problem.mark))
        reply_cell = sign(Mark.UNPROVEN), (" not known", TextRole.MUTED)
    return ((_HOPS[kind][0], kind_role),), ((name.replace("|", ", "), TextRole.MUTED),), request_cell, reply_cell


def _direction_cell(hop: Hop | None, path: NetPath, pair: PairResult, passed: str) -> Spans:
    """Return the cell that says what a hop does with a packet in one direction.

    Each hop is judged by itself, even behind a blocking one. An endpoint, however, shows "not reached" or "not known"
    if a hop before it is blocked or unknown. For the HSM, those are the hops of the request; for the client that
    receives the reply, those of both directions.

    Args:
        hop: None if this direction does not use the hop.
        path: The direction: `pair.forward` or `pair.reply`.
        passed: The text for a hop that lets the packet through.
    """
    if hop is None:
        return (("  not used", TextRole.MUTED),)
    mark = hop.verdict.mark
    if hop.verdict is not NetVerdict.REACHABLE:
        return sign(mark), (f" {_fault_text(hop, pair)}", role(mark))
    if hop.kind in _ENDPOINTS and (path is pair.reply or hop.kind is HopKind.HSM):
        route = list(pair.forward.hops)
        if hop.kind is HopKind.CLIENT:
            route += path.hops
        verdicts = {earlier.verdict for earlier in route}
        if NetVerdict.BLOCKED in verdicts:
            return (("– not reached", TextRole.MUTED),)
        if NetVerdict.UNKNOWN in verdicts:
            return sign(Mark.UNPROVEN), (" not known", TextRole.MUTED)
    if hop.leads_to == "local":
        words = "local route"
    elif hop.leads_to:
        words = f"to {hop.leads_to}"
    else:
        words = passed
    return sign(mark), (f" {words}", TextRole.PLAIN)


def _fault_text(hop: Hop, pair: PairResult) -> str:
    """Return a few words on why a hop does not let the packet pass, such as "rule 100 denies inbound".

    Of the hop's finding codes, one that decides the path's verdict is preferred. A code without an entry in
    `_FAULT_TEXTS` is spelled out without its prefix.
    """
    code = next(
        (finding.code for finding in pair.findings if finding.decides and finding.code in hop.codes), hop.codes[0]
    )
    words = _FAULT_TEXTS.get(code) or code.partition("_")[2].replace("_", " ").lower()
    for finding in pair.findings:
        if finding.code is code and finding.invisible is Invisible.NO_HOSTS:
            words = "no hosts"
        if finding.code is code and (number := denying_rule(finding, hop.id)):
            return f"rule {number} {words}"
    return words

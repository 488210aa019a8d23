"""Draws the network path from one client to one HSM, and the cause and fix if it is blocked."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from functools import lru_cache
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.base.command import begins_with_aws
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant, join_first_names, pluralize
from hsmctl.host.rules.probe import ProbeResult
from hsmctl.net.rules.acl import denying_rule
from hsmctl.net.rules.finding import FindingCode, Hop, HopKind, NetFinding, NetPath, NetVerdict, PairResult
from hsmctl.net.rules.probe_verdict import Agreement
from hsmctl.screens.state.content.reachability import PathsOfClient, Reachability
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import fit_spans, share_room, wrap_text
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, role, sign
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
_MAX_HEIGHT_WITHOUT_COPY_HINT = 8
"""Up to this height of the pane, only the footer names the key that copies the fix."""
_MARGIN = 8
"""Width of the labels Cause, Fix and Test."""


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
    widths = share_room([min(12, width) for width in full_widths], full_widths, room.width - 2 * len(full_widths))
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
    return (
        ((_HOPS[kind][0], kind_role),),
        ((name.replace("|", ", "), TextRole.MUTED),),
        _direction_cell(line.request, pair.forward, pair, request),
        reply_cell,
    )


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
        if hop is pair.reply.hops[-1]:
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
        if finding.code is code and (number := denying_rule(finding, hop.id)):
            return f"rule {number} {words}"
    return words


def cause_lines(reachability: Reachability, paths: PathsOfClient, pair: PairResult, room: Size) -> list[Spans]:
    """Return the causes of a blocked path with their fixes, the result of the connection test, and notes.

    Args:
        paths: The paths from the same client to all HSMs.
    """
    blocks: list[Sequence[Spans]] = []
    are_links_due = bool(reachability.due_link_advice(pair))
    has_copy_hint = room.height > _MAX_HEIGHT_WITHOUT_COPY_HINT and not are_links_due
    causes = sorted(pair.causes, key=lambda finding: finding is not pair.primary)
    for finding in causes:
        blocks.append(_labelled_lines("Cause", _sentence(finding), TextRole.STRONG, room.width))
        caution, command = reachability.admission(pair) if finding is pair.primary else ("", "")
        blocks.append(_labelled_lines("Note", caution, TextRole.WARN, room.width))
        blocks.append(_fix_lines(command or finding.fix, room.width))
        if command:
            blocks.append(_fix_lines(finding.fix, room.width, "In AWS"))
        elif finding is pair.primary and begins_with_aws(finding.fix) and has_copy_hint:
            blocks.append(
                [
                    (
                        (" " * _MARGIN, TextRole.PLAIN),
                        *keycap("f", "Copy"),
                        (_fix_coverage_text(paths, pair), TextRole.MUTED),
                    )
                ]
            )
    if link_advice := reachability.link_advice.get(pair.client):
        position = 0 if are_links_due else len(blocks)
        blocks.insert(position, _labelled_lines("Links", link_advice, TextRole.PLAIN, room.width))
    untested_text = "Not tested. c connects from the client hosts, which also shows firewalls that AWS cannot see."
    test_result = _test_result_text(reachability, pair)
    if test_result or not causes:
        blocks.append(_labelled_lines("Test", test_result or untested_text, TextRole.PLAIN, room.width))
    blocks += (
        _labelled_lines("Note", _sentence(finding), TextRole.PLAIN, room.width)
        for finding in pair.findings
        if not finding.decides
    )
    for other in _other_causes(paths, pair):
        block = list(_other_cause_lines(other, room.width))
        if sum(len(earlier) + 1 for earlier in blocks) + len(block) > room.height:
            break
        blocks.append(block)
    room_for_blank_lines = sum(len(block) + 1 for block in blocks) <= room.height + 1
    lines: list[Spans] = []
    for part in filter(None, blocks):
        if lines and room_for_blank_lines:
            lines.append(())
        lines += part
    return lines


def _other_causes(paths: PathsOfClient, pair: PairResult) -> Iterable[Sequence[PairResult]]:
    """Group the client's failing paths that need another fix than this one."""
    groups: dict[str, list[PairResult]] = {}
    for other in paths.pairs.values():
        if other.primary and not (pair.primary and pair.primary.fix == other.primary.fix):
            groups.setdefault(other.primary.fix, []).append(other)
    return groups.values()


def _other_cause_lines(pairs: Sequence[PairResult], width: int) -> Iterator[Spans]:
    if finding := pairs[0].primary:
        yield heading(f"Path to {join_first_names([pair.hsm for pair in pairs], 3)}")
        yield from _labelled_lines("Cause", _sentence(finding), TextRole.PLAIN, width)
        yield from _fix_lines(finding.fix, width)


def _test_result_text(reachability: Reachability, pair: PairResult) -> str:
    """Return the result of the connection test and what follows from it; empty if there was none.

    `answer` is the result or the error of a probe that this screen ran, and `combined` compares that result with the
    analysis of the configuration. Without either, the stored result of an earlier probe is used.
    """
    answer = reachability.answer(pair)
    combined = reachability.combined_result(pair)
    if isinstance(answer, HsmctlError):
        return f"Could not test: {answer}"
    if answer and combined and combined.agreement is Agreement.AGREES and combined.verdict.value == pair.verdict.value:
        return f"{capital(probe_words(reachability, pair))}, as the configuration predicts."
    if combined:
        return capital(combined.sentence)
    if test := reachability.past_test(pair):
        return f"The last test, at {instant(test.at)}, {probe_words(reachability, pair)}: {test.why}"
    return ""


def probe_words(reachability: Reachability, pair: PairResult) -> str:
    """Return the result of the connection test in a few words, such as "connected in 1.2 ms"."""
    probe = reachability.answer(pair)
    if probe is None and (test := reachability.past_test(pair)):
        return "passed" if test.verdict is NetVerdict.REACHABLE else "failed"
    if not isinstance(probe, ProbeResult):
        return "could not test" if probe else "not tested"
    if reachability.mark(pair) is Mark.PROVED:
        result_text = "connected"
    else:
        result_text = probe.answer.replace("_", " ").replace("tls", "TLS")
    if probe.p50:
        return f"{result_text} in {probe.p50 * 1000:.1f} ms"
    return result_text


def _fix_coverage_text(paths: PathsOfClient, pair: PairResult) -> str:
    """Say how many of the client's paths have the same fix."""
    fixes = [other.primary.fix for other in paths.pairs.values() if other.primary]
    if pair.primary:
        with_same_fix = fixes.count(pair.primary.fix)
    else:
        with_same_fix = 0
    others = "; h shows the next" if with_same_fix < len(fixes) else ""
    return f"For {with_same_fix} of {pluralize(len(fixes), 'failing path')}{others}. hsmctl does not run it."


def _sentence(finding: NetFinding) -> str:
    ranges = ""
    if finding.ranges:
        ranges = f" This concerns {', '.join(finding.ranges)}."
    return capital(finding.sentence) + ranges


def _labelled_lines(label: str, text: str, text_role: TextRole, width: int) -> list[Spans]:
    lines: list[Spans] = []
    for line in wrap_text(text, max(20, width - _MARGIN)):
        lines.append(((f" {label:<{_MARGIN - 1}}", TextRole.MUTED), (line, text_role)))
        label = ""
    return lines


def _fix_lines(fix: str, width: int, title: str = "Next") -> list[Spans]:
    """Return the lines of a fix. A wrapped AWS CLI command gets backslashes, so that it can be pasted into a shell."""
    if not begins_with_aws(fix):
        return _labelled_lines(title, fix, TextRole.ACCENT, width)
    lines = _labelled_lines(title, fix, TextRole.ACCENT, width - 2)
    is_in_quotes = False
    for index, (label, (text, text_role)) in enumerate(lines[:-1]):
        if text.count("'") % 2:
            is_in_quotes = not is_in_quotes
        if not is_in_quotes:  # inside quotes, a backslash would become part of the value
            lines[index] = label, (f"{text} \\", text_role)
    return tinted(lines, TextRole.ACCENT)

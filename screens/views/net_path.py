"""Draw the path from a client to an HSM, a hop in each line with request beside reply, and its cause and fix."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from functools import lru_cache
from textwrap import wrap
from typing import NamedTuple

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.state.short_names import listed
from hsmctl.screens.widgets.column import fit_spans, share_room
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.tinted import tinted
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.host.rules.probe import ProbeResult
from hsmctl.net.rules.finding import FindingCode, Hop, HopKind, NetFinding, NetPath, NetVerdict, PairResult
from hsmctl.net.rules.probe_verdict import Agreement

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
}
"""The name of each kind of hop, and what is said if it lets the packet pass."""
_IN_VPC = (HopKind.CLIENT, HopKind.HSM, HopKind.SECURITY_GROUP, HopKind.NETWORK_ACL, HopKind.ROUTE_TABLE)
_TO_SITE = (HopKind.VPN, HopKind.DIRECT_CONNECT)
_FAULTS = {
    FindingCode.SG_EGRESS_NO_MATCH: "no outbound rule",
    FindingCode.SG_INGRESS_NO_MATCH: "no inbound rule",
    FindingCode.NACL_FWD_EGRESS_DENY: "denies outbound",
    FindingCode.NACL_RET_EGRESS_DENY: "denies outbound",
    FindingCode.NACL_FWD_INGRESS_DENY: "denies inbound",
    FindingCode.NACL_RET_INGRESS_DENY: "denies inbound",
    FindingCode.NACL_EPHEMERAL_PARTIAL: "denies some ports",
    FindingCode.PERMISSION_GAP: "could not be read",
    FindingCode.CROSS_ACCOUNT_OPAQUE: "in another account",
}
"""Words for the codes that do not read well without their prefix."""
_LOW = 8
"""Height up to which only the key line names the key that copies the fix."""
_MARGIN = 8
"""Width of the labels Cause, Fix and Test."""


class HopLine(NamedTuple):
    """A hop as the request and the reply meet it; None if one of them does not pass it."""

    hop: Hop
    request: Hop | None
    reply: Hop | None

    @property
    def passes(self) -> bool:
        """Whether it lets both through."""
        return all(each.verdict is NetVerdict.REACHABLE for each in (self.request, self.reply) if each)


@lru_cache(maxsize=1024)
def hop_lines(forward: NetPath, reply: NetPath) -> Sequence[HopLine]:
    """Join both directions, in the order of the request."""
    there, back = forward.hops, reply.hops[::-1]
    matcher = SequenceMatcher(None, [hop[:2] for hop in there], [hop[:2] for hop in back], autojunk=False)
    lines: list[HopLine] = []
    for what, start, end, first, last in matcher.get_opcodes():
        if what == "equal":
            lines += (HopLine(one, one, other) for one, other in zip(there[start:end], back[first:last], strict=True))
        else:
            own = [HopLine(hop, hop, None) for hop in there[start:end]]
            other = [HopLine(hop, None, hop) for hop in back[first:last]]
            lines += (*other, *own) if end == len(there) - 1 else (*own, *other)
    return lines


def path_lines(known: Reachability, pair: PairResult, room: Size) -> list[Spans]:
    """Show a line for each hop. If not all fit, those that let both directions pass are counted."""
    hops = hop_lines(pair.forward, pair.reply)
    rows = [(side, line, _cells(known, pair, line)) for side, line in zip(_sides(hops), hops, strict=True)]
    fold = len(rows) >= room.height
    shown = [row for row in rows if not (fold and row[1].passes and row[1].hop.kind not in _IN_VPC[:2])]
    shown = [row for row in shown if not row[1].passes] if fold and len(shown) + 2 > room.height else shown
    head = [((text, TextRole.MUTED),) for text in ("", "Hop", "Resource", "Request ↓", "Reply ↑")]
    table: list[Sequence[Spans]] = [head]
    for index, (side, _, cells) in enumerate(shown):
        table.append([(("" if index and shown[index - 1][0] == side else side, TextRole.HEADING),), *cells])
    table = table if room.width >= 96 else [cells[1:] for cells in table]
    wanted = [max(sum(len(text) for text, _ in cell) for cell in column) for column in zip(*table, strict=True)]
    widths = share_room([min(12, each) for each in wanted], wanted, room.width - 2 * len(wanted))
    gap = " " * max(2, min(8, (room.width - sum(widths)) // len(widths))), TextRole.PLAIN
    lines: list[Spans] = [
        (SPACE, *(span for cell, width in zip(cells, widths, strict=True) for span in (*fit_spans(cell, width), gap)))[
            :-1
        ]
        for cells in table
    ]
    for index, (_, line, _) in enumerate(shown, 1):
        if not line.passes:
            worst = min((each.verdict.mark for each in (line.request, line.reply) if each), key=rank)
            lines[index : index + 1] = tinted([lines[index]], role(worst))
    if folded := len(rows) - len(shown):
        lines.append((SPACE, sign(Mark.REPORTED), (f" {counted(folded, 'other hop')}; d lists all", TextRole.MUTED)))
    return lines


def _sides(lines: Sequence[HopLine]) -> Iterator[str]:
    """Yield where each hop is."""
    between = [index for index, line in enumerate(lines) if line.hop.kind not in _IN_VPC]
    routed = max((index for index, line in enumerate(lines) if line.request and line.request.leads_to), default=0)
    outside = any(line.hop.kind in _TO_SITE for line in lines)
    for index in range(len(lines)):
        if not between:
            yield "Client subnet" if index <= routed else "HSM subnet"
        elif index < between[0]:
            yield "On premises" if outside else "Client VPC"
        else:
            yield "Link" if index <= between[-1] else "HSM VPC"


def _cells(known: Reachability, pair: PairResult, line: HopLine) -> Sequence[Spans]:
    kind = line.hop.kind
    name = known.client_name(pair) if kind is HopKind.CLIENT else line.hop.id
    sent = {HopKind.CLIENT: (f"to port {pair.port}", "receives"), HopKind.HSM: ("receives", "replies")}
    request, reply = sent.get(kind, (_HOPS[kind][1],) * 2)
    stateful = kind is HopKind.SECURITY_GROUP
    return (
        ((_HOPS[kind][0], TextRole.PLAIN if line.passes else TextRole.STRONG),),
        ((name.replace("|", ", "), TextRole.MUTED),),
        _outcome(line.request, pair.forward, pair, request),
        (sign(Mark.REPORTED), (" stateful", TextRole.PLAIN))
        if stateful
        else _outcome(line.reply, pair.reply, pair, reply),
    )


def _outcome(hop: Hop | None, path: NetPath, pair: PairResult, passed: str) -> Spans:
    """Say what a hop does with a packet. Rules are checked behind a blocked hop too, but the packet does not arrive."""
    if hop is None:
        return (("  not used", TextRole.MUTED),)
    mark = hop.verdict.mark
    if hop.verdict is not NetVerdict.REACHABLE:
        return sign(mark), (f" {_fault(hop, pair)}", role(mark))
    if hop.kind in _IN_VPC[:2] and (path is pair.reply or hop.kind is HopKind.HSM):
        way = (*pair.forward.hops, *(path.hops if hop is pair.reply.hops[-1] else ()))
        if any(each.verdict is NetVerdict.BLOCKED for each in way):
            return (("– not reached", TextRole.MUTED),)
        if any(each.verdict is NetVerdict.UNKNOWN for each in way):
            return sign(Mark.UNPROVEN), (" not known", TextRole.MUTED)
    route = "local route" if hop.leads_to == "local" else f"to {hop.leads_to}"
    return sign(mark), (f" {route if hop.leads_to else passed}", TextRole.PLAIN)


def _fault(hop: Hop, pair: PairResult) -> str:
    code = next((each.code for each in pair.findings if each.decides and each.code in hop.codes), hop.codes[0])
    words = _FAULTS.get(code) or code.partition("_")[2].replace("_", " ").lower()
    said = " ".join(each.sentence for each in pair.findings if each.code is code)
    rule = re.search(rf"rule (\d+) of {re.escape(hop.id)} denies", said)
    return f"rule {rule[1]} {words}" if rule else words


def cause_lines(known: Reachability, ways: ClientPaths, pair: PairResult, room: Size) -> list[Spans]:
    """Show what decides the path with its fix, the connection test, and the remarks."""
    blocks: list[Sequence[Spans]] = []
    deciding = sorted((each for each in pair.findings if each.decides), key=lambda each: each is not pair.primary)
    for finding in deciding:
        blocks.append(_labelled("Cause", _sentence(finding), TextRole.STRONG, room.width))
        blocks.append(_fix(finding.fix, room.width))
        if finding is pair.primary and finding.fix and room.height > _LOW:
            blocks.append(
                [((" " * _MARGIN, TextRole.PLAIN), *keycap("f", "Copy"), (_helps(ways, pair), TextRole.MUTED))]
            )
    untested = "Not tested. c connects from the client hosts, which also shows firewalls that AWS cannot see."
    if (tested := _tested(known, pair)) or not deciding:
        blocks.append(_labelled("Test", tested or untested, TextRole.PLAIN, room.width))
    blocks += (
        _labelled("Note", _sentence(each), TextRole.PLAIN, room.width) for each in pair.findings if not each.decides
    )
    for other in _other_causes(ways, pair):
        block = list(_cause_of(other, room.width))
        if sum(len(each) + 1 for each in blocks) + len(block) > room.height:
            break
        blocks.append(block)
    spaced = sum(len(block) + 1 for block in blocks) <= room.height + 1
    return [line for block in blocks if block for line in (*[()] * spaced, *block)][spaced:]


def _other_causes(ways: ClientPaths, pair: PairResult) -> Iterable[Sequence[PairResult]]:
    """Group the client's failing paths that need another fix than this one."""
    groups: dict[str, list[PairResult]] = {}
    for each in ways.pairs.values():
        if each.primary and not (pair.primary and pair.primary.fix == each.primary.fix):
            groups.setdefault(each.primary.fix, []).append(each)
    return groups.values()


def _cause_of(pairs: Sequence[PairResult], width: int) -> Iterator[Spans]:
    if finding := pairs[0].primary:
        yield heading(f"Path to {listed([each.hsm for each in pairs], 3)}")
        yield from _labelled("Cause", _sentence(finding), TextRole.PLAIN, width)
        yield from _fix(finding.fix, width)


def _tested(known: Reachability, pair: PairResult) -> str:
    """Return the result of the connection test and what follows from it; empty if there was none."""
    answer, both = known.answer(pair), known.together(pair)
    if isinstance(answer, HsmctlError):
        return f"Could not test: {answer}"
    if answer and both and both.agreement is Agreement.AGREES and both.verdict.value == pair.verdict.value:
        return f"{capital(probe_words(known, pair))}, as the configuration predicts."
    return capital(both.sentence) if both else ""


def probe_words(known: Reachability, pair: PairResult) -> str:
    """Return what the connection test met, in a few words."""
    answer = known.answer(pair)
    if not isinstance(answer, ProbeResult):
        return "could not test" if answer else "not tested"
    met = "connected" if known.mark(pair) is Mark.PROVED else answer.answer.replace("_", " ").replace("tls", "TLS")
    return met + (f" in {answer.p50 * 1000:.1f} ms" if answer.p50 else "")


def _helps(ways: ClientPaths, pair: PairResult) -> str:
    """Say how many of the client's paths have the same fix."""
    fixes = [each.primary.fix for each in ways.pairs.values() if each.primary]
    same = fixes.count(pair.primary.fix) if pair.primary else 0
    others = "; h shows the next" if same < len(fixes) else ""
    return f"For {same} of {counted(len(fixes), 'failing path')}{others}. hsmctl does not run it."


def _sentence(finding: NetFinding) -> str:
    ranges = f" This concerns {', '.join(finding.ranges)}." if finding.ranges else ""
    return capital(finding.sentence) + ranges


def _labelled(label: str, text: str, its: TextRole, width: int) -> list[Spans]:
    lines = wrap(text, max(20, width - _MARGIN), break_on_hyphens=False)
    return [
        ((f" {'' if index else label:<{_MARGIN - 1}}", TextRole.MUTED), (line, its)) for index, line in enumerate(lines)
    ]


def _fix(fix: str, width: int) -> list[Spans]:
    """Show a fix; a command is wrapped as in a shell."""
    if not fix.startswith("aws "):
        return _labelled("Fix", ui_hint(fix), TextRole.ACCENT, width)
    *first, last = _labelled("Fix", re.sub(r"(--[\w-]+) (?!-)", "\\1\0", fix), TextRole.ACCENT, width - 2)
    lines = [*((*line, (" \\", TextRole.ACCENT)) for line in first), last]
    return tinted((tuple((text.replace("\0", " "), its) for text, its in line) for line in lines), TextRole.ACCENT)

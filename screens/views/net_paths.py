"""Draw network paths from a client to HSMs: each hop in both directions, what blocks it, and how to fix it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from textwrap import wrap

from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, rank, role, sign
from rich.cells import cell_len
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import REACHES, Mark
from hsmctl.base.text_format import counted, shortened
from hsmctl.net.rules.finding import Hop, HopKind, NetFinding, NetPath, NetSeverity, NetVerdict, PairResult

_INDENT = 7
_SHORT = 15
"""Width of an id at a hop without a problem: `tgw-000…d583c34`, as on the command line."""
_WHOLE = 100
_DECIDING = (NetSeverity.BLOCK, NetSeverity.UNKNOWN, NetSeverity.DEGRADED)


def client_path_lines(known: Reachability, ways: ClientPaths, chosen: PairResult, room: Size) -> list[Spans]:
    """Show the chosen path, then the client's other paths, worst first. Paths with the same cause are combined.

    They are drawn if there is room, else only named.
    """
    kinds: dict[object, list[PairResult]] = {_likeness(known, chosen): [chosen]}
    rest = (pair for pair in ways.pairs.values() if pair is not chosen)
    for pair in sorted(rest, key=lambda pair: rank(known.mark(pair))):
        kinds.setdefault(_likeness(known, pair), []).append(pair)
    (_, *same), *other = kinds.values()
    lines = [*path_lines(known, chosen, room.width), *_named("also", same, room.width)]
    if len(lines) > room.height:
        lines = [*path_lines(known, chosen, room.width, folded=True), *_named("also", same, room.width)]
    short = [list(_in_short(known, pairs, room.width)) for pairs in other]
    spare = room.height - len(lines) - 1 - sum(map(len, short))
    named: list[Spans] = []
    for pairs, words in zip(other, short, strict=True):
        whole = [(), *path_lines(known, pairs[0], room.width), *_named("also", pairs[1:], room.width)]
        if len(whole) - len(words) <= spare and not named:
            spare -= len(whole) - len(words)
            lines += whole
        else:
            named += words
    lines += [(), *named] if named else []
    return lines


def path_lines(
    known: Reachability, pair: PairResult, width: int, *, whole: bool = False, folded: bool = False
) -> Iterator[Spans]:
    """Show a path: probe result, both directions, and all findings, the decisive ones first.

    Ids without a problem are shortened unless `whole`. `folded` shows only the number of hops in a direction without a
    problem.
    """
    name, length = known.client_name(pair), _WHOLE if whole else _SHORT
    verdict = REACHES[pair.verdict]
    title = f" {name} → {pair.hsm}   tcp/{pair.port}  IPv{pair.family}"
    word = f" {pair.verdict.upper()} "
    gap = " " * max(2, width - cell_len(title) - cell_len(word) - 2)
    yield (title, TextRole.STRONG), (gap, TextRole.PLAIN), sign(verdict), (word, role(verdict))
    yield from _probed(known, pair, width)
    for word, path in (("there", pair.forward), ("back", pair.reply)):
        sound = all(hop.verdict is NetVerdict.REACHABLE for hop in path.hops)
        yield from _ends(word, path, name) if folded and sound else _path(word, path, name, length, width)
    deciding = [finding for finding in pair.findings if finding.severity in _DECIDING]
    for finding in (*deciding, *(finding for finding in pair.findings if finding not in deciding)):
        yield from _finding(finding, width)


def fix_command(pair: PairResult) -> str:
    """Return the command that fixes the main problem."""
    return pair.primary.fix if pair.primary else ""


def _likeness(known: Reachability, pair: PairResult) -> object:
    """Return a value that is equal for paths with the same cause and fix."""
    deciding = tuple((found.code, found.fix) for found in pair.findings if found.severity in _DECIDING)
    return pair.verdict, known.mark(pair), deciding


def _in_short(known: Reachability, pairs: Sequence[PairResult], width: int) -> Iterator[Spans]:
    """Show paths with the same cause in a few lines."""
    first, mark = pairs[0], known.mark(pairs[0])
    code = f" {first.primary.code.value}" if first.primary else ""
    head = f" {first.verdict.upper()}{code} "
    names = ", ".join(pair.hsm for pair in pairs)
    lines = wrap(names, max(20, width - len(head) - 4), break_on_hyphens=False)
    yield (" ", TextRole.PLAIN), sign(mark), (head, role(mark)), (f" {lines[0]}", TextRole.PLAIN)
    yield from (((" " * (len(head) + 3), TextRole.PLAIN), (line, TextRole.PLAIN)) for line in lines[1:])


def _named(word: str, pairs: Sequence[PairResult], width: int) -> Iterator[Spans]:
    """List the HSMs of these paths after a word."""
    lines = wrap(", ".join(pair.hsm for pair in pairs), max(20, width - _INDENT - 1), break_on_hyphens=False)
    for index, line in enumerate(lines):
        yield (f" {word if index == 0 else '':<{_INDENT - 1}}", TextRole.MUTED), (line, TextRole.PLAIN)


def _probed(known: Reachability, pair: PairResult, width: int) -> Iterator[Spans]:
    """Show the probe's result and what follows from it."""
    answer, both = known.answer(pair), known.together(pair)
    if answer is None:
        return
    if isinstance(answer, HsmctlError) or both is None:
        mark, words = Mark.UNREADABLE, str(answer)
    else:
        took = f", {answer.p50 * 1000:.1f} ms" if answer.p50 else ""
        met = answer.answer.replace("_", " ").replace("tls", "TLS")
        mark, words = known.mark(pair), f"{met}{took}: {both.sentence}"
    first, *more = wrap(words, max(20, width - _INDENT - 3), break_on_hyphens=False)
    yield (f" {'probe':<{_INDENT - 1}}", TextRole.MUTED), sign(mark), (f" {first}", TextRole.PLAIN)
    yield from (((f"{' ' * _INDENT}  {line}", TextRole.PLAIN),) for line in more)


def _ends(word: str, path: NetPath, client: str) -> Iterator[Spans]:
    """Show a direction without a problem: both ends and the number of hops between them."""
    first, *between, last = path.hops
    amid = (sign(Mark.REPORTED), (f" {counted(len(between), 'hop')} OK", TextRole.MUTED), (" ─ ", TextRole.MUTED))
    lead = (f" {word:<{_INDENT - 1}}", TextRole.MUTED)
    yield lead, *_hop(first, client, _SHORT, last=False), *amid, *_hop(last, client, _SHORT, last=True)


def _path(word: str, path: NetPath, client: str, length: int, width: int) -> Iterator[Spans]:
    """Show one direction, wrapped; ids have at most `length` characters."""
    line: list[Span] = [(f" {word:<{_INDENT - 1}}", TextRole.MUTED)]
    used = _INDENT
    for index, hop in enumerate(path.hops):
        spans = _hop(hop, client, length, last=index == len(path.hops) - 1)
        size = sum(cell_len(text) for text, _ in spans)
        if used + size > width and used > _INDENT:
            yield tuple(line)
            line, used = [(" " * _INDENT, TextRole.PLAIN)], _INDENT
        line += spans
        used += size
    yield tuple(line)


def _hop(hop: Hop, client: str, length: int, *, last: bool) -> Sequence[Span]:
    """Show a hop: the client by name, and whole ids if there is a problem."""
    broken = hop.verdict is not NetVerdict.REACHABLE
    room = _WHOLE if broken else length
    name = client if hop.kind is HopKind.CLIENT else shortened(hop.id, room)
    leads = f" →{shortened(hop.leads_to, room)}" if hop.leads_to else ""
    codes = " ".join(("", *(code.value for code in hop.codes))) if broken else ""
    mark = REACHES[hop.verdict]
    return (
        sign(mark),
        (f" {name}{leads}{codes}", role(mark) if broken else TextRole.PLAIN),
        (_gap(last=last), TextRole.MUTED),
    )


def _gap(*, last: bool) -> str:
    return "" if last else " ─ "


def _finding(finding: NetFinding, width: int) -> Iterator[Spans]:
    cause = f" (this is why {finding.cause_of.value})" if finding.cause_of else ""
    ranges = f" for {', '.join(finding.ranges)}" if finding.ranges else ""
    head = f"{finding.code.value}{cause}{ranges}: "
    first, *more = wrap(head + finding.sentence, max(20, width - 4), break_on_hyphens=False)
    deciding = finding.severity in _DECIDING
    yield (
        (" ", TextRole.PLAIN),
        (first[: len(head)], TextRole.STRONG if deciding else TextRole.MUTED),
        (first[len(head) :], TextRole.PLAIN),
    )
    yield from (((f"   {line}", TextRole.PLAIN),) for line in more)
    if deciding:
        for index, line in enumerate(wrap(finding.fix, max(20, width - 8), break_on_hyphens=False)):
            yield (" fix   " if index == 0 else " " * 7, TextRole.MUTED), (line, TextRole.ACCENT)

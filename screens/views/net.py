"""Which client reaches which HSM: as AWS configures it, as probes measured it, and one path in detail."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from textwrap import wrap
from typing import ClassVar

from hsmctl.screens.state.background_threads import stream
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import CLIENT, DESCRIBE, FILTER, FIX, HELP, LINE, NEXT_HSM, PROBE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.state.read_network import checked_client, read_paths
from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import error_details, error_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, rank, role, sign
from hsmctl.screens.widgets.table import Table
from rich.cells import cell_len
from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.marks import REACHES, Mark
from hsmctl.base.text_format import age, counted, shortened
from hsmctl.host.rules.probe import probe_targets
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.finding import Hop, HopKind, NetFinding, NetPath, NetSeverity, NetVerdict, PairResult

_PITCHES = (17, 11, 6, 3, 2)
"""Widths of an HSM's column, from wide to narrow; else 1."""
_NAMED = 6
"""From this width on, the heading shows the HSM's id, not only its number."""
_PORT = 9
_WHY = 28
"""Widths of the columns beside the HSMs."""


def client_columns(
    known: Reachability, zones: Mapping[str, str], chosen: str, width: int
) -> tuple[TableColumn[ClientPaths], ...]:
    """Return the columns for this width.

    `zones` gives the zone of each HSM. The path shown below the table is marked: to the chosen HSM, or the worst one of
    each client. There are no columns before the first result.
    """
    if not known.pairs:
        return ()
    client = min(28, max(len("CLIENT"), *(len(ways.name) for ways in known.ways)) + 3)
    hsms = list(enumerate(known.hsms, 1))
    groups = [list(members) for _, members in groupby(hsms, key=lambda each: zones.get(each[1], ""))]
    names = zone_names(filter(None, (zones.get(hsm) for _, hsm in hsms)))
    room = (width - client - _PORT - _WHY - 4 - len(groups)) // len(hsms)
    pitch = next((pitch for pitch in _PITCHES if pitch <= room), 1)
    return (
        TableColumn(
            heading=("CLIENT",), text=lambda ways: ways.name, draw=lambda ways: _client(known, ways), width=client
        ),
        TableColumn(
            heading=("PORT",),
            text=_port,
            role=TextRole.MUTED,
            width=_PORT,
            from_width=70,
        ),
        *(_zone(known, members, names.get(zones.get(members[0][1], ""), ""), chosen, pitch) for members in groups),
        TableColumn(
            heading=("WHY",),
            text=lambda ways: _why(known, ways),
            draw=lambda ways: ((_why(known, ways), role(known.mark(known.worst(ways)))),),
            width=16,
            grows=True,
        ),
    )


def _zone(
    known: Reachability, members: Sequence[tuple[int, str]], zone: str, chosen: str, pitch: int
) -> TableColumn[ClientPaths]:
    """Return the column for the HSMs of one zone."""
    width = pitch * len(members)
    title = f"az {zone}" if zone and len(zone) + 3 <= width else zone
    return TableColumn(
        heading=(f"{' ' * (pitch > 1)}{title}", *_heads(members, pitch)),
        text=lambda _: "",  # filters search for clients and reasons
        draw=lambda ways: _cells(known, ways, [hsm for _, hsm in members], known.shown_path(ways, chosen), pitch),
        width=width,
        sortable=False,
        saved=lambda ways: {hsm: str(ways.pairs[hsm].verdict) for _, hsm in members if hsm in ways.pairs},
    )


def _heads(members: Sequence[tuple[int, str]], pitch: int) -> Sequence[str]:
    """Return the numbers of the HSMs, and their ids if there is room."""
    if pitch < 3:
        lead = " " * (pitch - 1)
        tens = "".join(f"{lead}{number // 10 or ' '}" for number, _ in members)
        ones = "".join(f"{lead}{number % 10}" for number, _ in members)
        return tens, ones
    numbers = "".join(f"{number:>2}".ljust(pitch) for number, _ in members)
    if pitch < _NAMED:
        return (numbers,)
    return (
        numbers,
        "".join(f" {hsm if len(hsm) < pitch else '…' + hsm[2 - pitch :]}".ljust(pitch) for _, hsm in members),
    )


def _cells(known: Reachability, ways: ClientPaths, hsms: Sequence[str], drawn: PairResult, pitch: int) -> Spans:
    """Draw the symbols of a client's paths to one zone; arrows mark the one shown below."""
    return tuple(span for hsm in hsms for span in _cell(known, ways.pairs.get(hsm), drawn, pitch))


def _cell(known: Reachability, pair: PairResult | None, drawn: PairResult, pitch: int) -> Spans:
    mark, chosen = sign(known.mark(pair)) if pair else (" ", TextRole.PLAIN), pair is drawn
    if pitch < 3:
        return (("›" if chosen else " ") * (pitch - 1), TextRole.ACCENT), mark
    left, right = ("‹", "›") if chosen else ("", "")
    return (left.ljust(1), TextRole.ACCENT), mark, (right.ljust(pitch - 2), TextRole.ACCENT)


def _port(ways: ClientPaths) -> str:
    return f"{ways.port} IPv{ways.family}"


def _client(known: Reachability, ways: ClientPaths) -> Spans:
    return sign(known.mark(known.worst(ways))), (f" {ways.name}", TextRole.STRONG)


def _why(known: Reachability, ways: ClientPaths) -> str:
    """Return how many HSMs have a problem, and the main reason; empty if there is none."""
    worst, amiss = known.worst(ways), known.problem_count(ways)
    reason = worst.primary.code.value if worst.primary else "the probe disagrees"
    return f"{amiss} of {len(ways.pairs)}: {reason}" if amiss else ""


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


PROBE_SECONDS = 20.0
"""Time limit for the client hosts to try all HSMs."""

_ASKING: tuple[Spans, ...] = (((f"{Mark.PENDING.glyph} reading the network configuration from AWS", TextRole.ACCENT),),)
_NO_HSM: tuple[Spans, ...] = ((("This cluster has no active HSM.", TextRole.STRONG),),)
_NOBODY: tuple[Spans, ...] = (
    (("This context has no clients.", TextRole.STRONG),),
    (
        (
            "A client uses the HSMs. It can be an instance, a network interface, an IP address or a range.",
            TextRole.MUTED,
        ),
    ),
    ((":client i-0a1b2c3d4e5f60718", TextRole.ACCENT), ("  adds one now", TextRole.MUTED)),
    (
        ("[[context.NAME.clients]]", TextRole.ACCENT),
        ("     in the configuration file adds one for good", TextRole.MUTED),
    ),
)


class NetScreen(ClusterBaseScreen):
    """The matrix of clients and HSMs."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, NEXT_HSM, PROBE, CLIENT)
    reload_seconds = 120.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (
        NEXT_HSM,
        PROBE,
        FIX._replace(label="copy fix"),
        DESCRIBE,
        FILTER,
        LINE,
        HELP,
    )

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._asked: tuple[str, ...] = ()
        """Clients added here, besides those of the context."""
        self._known = Reachability()
        self._at: datetime | None = None
        self._busy = ""
        self._probed_in, self._probed_at = session.epoch, session.connection.clock.now()
        self._error: HsmctlError | None = None
        self._hsm = ""
        """The HSM chosen by the operator; empty shows the worst path of each client."""
        self.matrix: Table[ClientPaths] = Table(
            (), lambda ways: (ways.client, ways.port, ways.family), id="net", empty=_ASKING
        )
        super().__init__(session, cluster, self.matrix)

    @property
    def data_time(self) -> datetime | None:
        """When the network was read."""
        return self._at

    @property
    def pair(self) -> PairResult | None:
        """The path shown in detail: from the selected client to the chosen HSM, or its worst one."""
        ways = self.matrix.current
        return self._known.shown_path(ways, self._hsm) if ways else None

    @property
    def selected_id(self) -> str | None:
        """The id of the HSM."""
        return self.pair.hsm if self.pair else None

    def on_mount(self) -> None:
        """Read the network."""
        super().on_mount()
        self.verdict.draw(lambda _: [((" ", TextRole.PLAIN), *self._sum())])
        self.read()

    def describe(self, width: int) -> Description | None:
        """The whole path, or the error."""
        if self.pair is None:
            return error_details(self._error) if self._error else None
        title = f"{self._known.client_name(self.pair)} → {self.pair.hsm}"
        return title, list(path_lines(self._known, self.pair, width, whole=True))

    def action_refresh(self) -> None:
        """Read the network again."""
        self.read()

    def reload(self) -> None:
        """Read the network again."""
        self.read()

    def action_next_hsm(self) -> None:
        """Show the path to the next HSM."""
        hsms = self._known.hsms
        if self.pair:
            self._hsm = hsms[(hsms.index(self.pair.hsm) + 1) % len(hsms)]
            self._fill()

    async def action_fix(self) -> None:
        """Copy the command that fixes the path. It is never run automatically."""
        command = fix_command(self.pair) if self.pair else ""
        if command:
            self.app.copy_to_clipboard(command)
            self.notify(f"copied {command}", markup=False)
        else:
            self.warn("no problem is known here")

    def action_client(self, word: str = "") -> None:
        """Add a client."""
        try:
            checked_client(word)
        except UsageError as error:
            self.warn(f"{error}; {error.hint}")
        else:
            self._asked = (*self._asked, word)
            self.read()

    def action_probe(self) -> None:
        """Try to reach the HSMs from every client host."""
        if any(entry.remote for entry in self.session.connection.context.clients):
            self.probe()
        else:
            self.warn("this context has no client host to test from")

    @work(group="net", exclusive=True)
    async def read(self) -> None:
        """Read and explain the network in the background; the old result stays until then."""
        self._tell("reading")
        try:
            found = await read_paths(self.session.connection, self.cluster, self._asked)
            same = self._probed_in == self.session.epoch and set(_verdicts(self._known)) <= set(_verdicts(found))
            self._known = replace(found, answers=self._known.answers if same else {})
            self._error, self._at = None, self.session.connection.clock.now()
            self.matrix.set_empty_text(_NOBODY if self.cluster.active_hsms else _NO_HSM)
        except HsmctlError as error:
            self._error = error
            self.matrix.set_empty_text(error_lines(error, self.size.width))
        finally:
            self._tell("")
            self._fill()

    @work(group="probe", exclusive=True)
    async def probe(self) -> None:
        """Probe in the background and show results as they arrive."""
        connection, cluster = self.session.connection, self.cluster
        clients = [entry.name for entry in connection.context.clients if entry.remote]
        targets = probe_targets(cluster, (2223,))
        self._known = replace(self._known, answers={})
        self._probed_in, self._probed_at = self.session.epoch, connection.clock.now()
        self._tell("probing")
        try:
            until = connection.clock.monotonic() + PROBE_SECONDS
            async for batch in stream(lambda: connection.use(NetProbes).probe(clients, targets, deadline=until)):
                for pair, outcome in batch:
                    answer = outcome.error if isinstance(outcome, Failed) else outcome.value
                    self._known = self._known.with_answer(pair.client, pair.target.hsm_id, answer)
                self._fill()
        except HsmctlError as error:
            self.warn(f"{error}; {error.hint}")
        finally:
            self._tell("")
            self._fill()

    def on_resize(self) -> None:
        """Make the columns for the new width."""
        self._fill()

    def _tell(self, busy: str) -> None:
        self._busy = busy
        self.verdict.refresh()
        self.update_header()

    def _fill(self) -> None:
        zones = {hsm.hsm_id: hsm.zone for hsm in self.cluster.hsms}
        self.matrix.show(self._known.ways, client_columns(self._known, zones, self._hsm, self.size.width))
        self.verdict.refresh()
        self.detail.draw(self._detail)

    def _sum(self) -> Spans:
        pending: Spans = (sign(Mark.PENDING), (f" {self._busy}  ", TextRole.ACCENT)) if self._busy else ()
        if not self._known.pairs:
            return pending
        if self._error:
            return *pending, sign(Mark.UNREADABLE), (f" refresh failed: {self._error}", TextRole.BAD)
        mark, words = self._known.summary()
        words += f", {age(self.session.connection.clock.now(), self._probed_at)} ago" if self._known.answers else ""
        return *pending, sign(mark), (f" {words}", role(mark))

    def _detail(self, room: Size) -> list[Spans]:
        """The path to the chosen HSM, then the client's other paths."""
        ways = self.matrix.current
        return client_path_lines(self._known, ways, self.pair, room) if ways and self.pair else []


def _verdicts(known: Reachability) -> Iterator[tuple[str, str, str]]:
    """What probe results were compared with; when it changes, they are dropped."""
    return ((pair.client, pair.hsm, pair.verdict) for pair in known.pairs)

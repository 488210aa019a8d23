"""Which client reaches which HSM: as AWS configures it, as probes measured it, and one path in detail."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from typing import ClassVar

from hsmctl.screens.state.background_threads import stream
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import CLIENT, DESCRIBE, FIX, NEXT_HSM, PROBE, SHELL
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.state.read_network import checked_client, read_paths
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.data_screen import Description
from hsmctl.screens.views.net_path import cause_lines, hop_lines, path_lines, probe_words
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, fit_spans, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.facts import error_details, error_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.tinted import TintedDetail
from textual import on, work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age, counted, shortened
from hsmctl.host.rules.probe import probe_targets
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.finding import PairResult

_PITCHES = (18, 14, 12, 3, 2)
"""Widths of an HSM's column, from wide to narrow; else 1."""
_NAMED = 12
"""From this width on, a column has the HSM's id and a word beside each sign."""
_LINK, _PORT = 16, 9


def client_columns(
    known: Reachability, zones: Mapping[str, str], chosen: str, width: int
) -> tuple[TableColumn[ClientPaths], ...]:
    """Return the columns for this width; none before the first result. `zones` gives the zone of each HSM."""
    if not known.pairs:
        return ()
    client = min(28, max(len("Client"), *(len(known.client_name(pair)) for pair in known.pairs)) + 2)
    groups = [(zone, list(hsms)) for zone, hsms in groupby(known.hsms, key=lambda hsm: zones.get(hsm, ""))]
    port = TableColumn(heading=("PORT",), text=_port, role=TextRole.MUTED, width=_PORT)
    ports = (port,) if len({(pair.port, pair.family) for pair in known.pairs}) > 1 else ()
    room = (width - client - _LINK - (_PORT + 2) * len(ports) - 4 - 2 * len(groups)) // len(known.hsms)
    pitch = next((pitch for pitch in _PITCHES if pitch <= room), 1)
    return (
        TableColumn(
            heading=("CLIENT",),
            text=lambda ways: ways.name,
            draw=lambda ways: (sign(known.mark(known.worst(ways))), (f" {ways.name}", TextRole.STRONG)),
            width=client,
        ),
        TableColumn(heading=("CONNECTS THROUGH",), text=_link, role=TextRole.MUTED, width=_LINK),
        *ports,
        *(_zone(known, zone, hsms, chosen, pitch) for zone, hsms in groups),
    )


def _zone(known: Reachability, zone: str, hsms: Sequence[str], chosen: str, pitch: int) -> TableColumn[ClientPaths]:
    """Return the column for the HSMs of one zone."""
    width = pitch * len(hsms)
    ids = "".join(f" {shortened(hsm, pitch - 2)}".ljust(pitch) for hsm in hsms)
    title = f" AZ {zone[-2:]}" if width > 5 else zone[-min(2, width) :]
    return TableColumn(
        heading=(title, ids) if pitch >= _NAMED else (title,),
        text=lambda ways: " ".join(_searched(known, ways.pairs[hsm]) for hsm in hsms if hsm in ways.pairs),
        draw=lambda ways: tuple(span for hsm in hsms for span in _cell(known, ways.pairs.get(hsm), chosen, pitch)),
        width=width,
        sortable=False,
        saved=lambda ways: {hsm: str(ways.pairs[hsm].verdict) for hsm in hsms if hsm in ways.pairs},
    )


def _searched(known: Reachability, pair: PairResult) -> str:
    return f"{known.word(pair)} {pair.primary.code if pair.primary else ''}"


def _cell(known: Reachability, pair: PairResult | None, chosen: str, pitch: int) -> Iterator[Span]:
    """Draw the result of a path; an arrow marks the chosen HSM."""
    if pair is None:
        return fit_spans((), pitch)
    mark = known.mark(pair)
    arrow: Span = ("›" if pair.hsm == chosen else " ") * (pitch > 1), TextRole.ACCENT
    word: Span = f" {known.word(pair)}" * (pitch >= _NAMED), TextRole.MUTED if mark.tone is Tone.GOOD else role(mark)
    return fit_spans((arrow, sign(mark), word), pitch)


def _port(ways: ClientPaths) -> str:
    return f"{ways.port} IPv{ways.family}"


def _link(ways: ClientPaths) -> str:
    return next((pair.link for pair in ways.pairs.values() if pair.link), "")


def target_lines(known: Reachability, ways: ClientPaths, cluster: Cluster, room: Size) -> Iterator[Spans]:
    """Show the client's path to each HSM with its address and its connection test, worst first."""
    hsms = {hsm.hsm_id: hsm for hsm in cluster.hsms}
    pairs = sorted((pair for pair in ways.pairs.values() if pair.hsm in hsms), key=lambda pair: rank(known.mark(pair)))
    shown = pairs if len(pairs) < room.height else pairs[: max(0, room.height - 2)]
    addresses = {name: (hsm.address6 if ways.family == 6 else hsm.address) or "" for name, hsm in hsms.items()}
    named, wide = max(map(len, hsms), default=0), max(7, *map(len, addresses.values()), 0)
    yield ((f" {'HSM':<{named + 2}}  AZ  {'Address':<{wide}}  Test", TextRole.MUTED),)
    for pair in shown:
        where = f"  {hsms[pair.hsm].zone[-2:]}  {addresses[pair.hsm]:<{wide}}  ", TextRole.MUTED
        test = probe_words(known, pair), TextRole.PLAIN if known.answer(pair) else TextRole.MUTED
        yield SPACE, sign(known.mark(pair)), (f" {pair.hsm:<{named}}", TextRole.PLAIN), where, test
    if rest := pairs[len(shown) :]:
        yield SPACE, sign(known.mark(rest[0])), (f" {counted(len(rest), 'more HSM')}", TextRole.MUTED)


PROBE_SECONDS = 20.0
"""Time limit for the client hosts to try all HSMs."""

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
        self.matrix: Table[ClientPaths] = Table((), lambda ways: (ways.client, ways.port, ways.family), id="net")
        self._verdict: tuple[Mark, str, str] | None = None
        super().__init__(session, cluster, self.matrix)
        self._path, self._targets, self.detail = TintedDetail(), Detail(), TintedDetail(id="detail")
        self._path_panel = Panel("Path", self._path, note="from the AWS configuration", id="path")
        self._cause_panel = Panel("Notes", self.detail, id="cause")
        self._targets_panel = Panel("HSMs", self._targets, id="targets")
        self._explained = Area(self._cause_panel, self._targets_panel, id="explained", classes="row rest")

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

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands in the key line."""
        fix = (FIX._replace(label="copy fix"),) if any(pair.primary for pair in self._known.pairs) else ()
        more = (DESCRIBE,) if self.has_class("-narrow") else (SHELL, DESCRIBE)
        return (*fix, PROBE._replace(label="test"), NEXT_HSM, *more) if self._known.pairs else (CLIENT,)

    def body(self) -> ComposeResult:
        """The verdict, clients by HSMs, one path, and its cause and fix beside the client's other paths."""
        self.list_panel.entitle("Clients and HSMs")
        yield from (self.verdict, self.list_panel, self._path_panel, self._explained)

    def list_note(self, shown: int, total: int) -> str:
        """Count the rows only if they are filtered, or too many to be seen at once."""
        return super().list_note(shown, total) if shown < total or total > 2 else ""

    def on_mount(self) -> None:
        """Read the network."""
        super().on_mount()
        self.verdict.draw(self._verdict_lines)
        self.read()

    def describe(self, width: int) -> Description | None:
        """The whole path with its cause and fix, or the error."""
        pair, room = self.pair, Size(width, 100)
        if pair is None:
            return error_details(self._error) if self._error else None
        title = f"Path {self._known.client_name(pair)} → {pair.hsm}"
        return title, [*path_lines(self._known, pair, room), (), *self._detail(room)]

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
        command = self.pair.primary.fix if self.pair and self.pair.primary else ""
        if command:
            self.app.copy_to_clipboard(command)
            self.notify(f"Copied: {command}", markup=False)
        else:
            self.notify("Nothing to fix on this path")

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
        if any(entry.remote for entry in self.session.connection.context_of(self.cluster).clients):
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
        clients = [entry.name for entry in connection.context_of(cluster).clients if entry.remote]
        targets = probe_targets(cluster, (2223,))
        self._known = replace(self._known, answers={})
        self._probed_in, self._probed_at = self.session.epoch, connection.clock.now()
        self._tell("testing")
        try:
            until = connection.clock.monotonic() + PROBE_SECONDS
            async for batch in stream(
                lambda: connection.use(NetProbes).probe(clients, targets, deadline=until, cluster_id=cluster.cluster_id)
            ):
                for pair, outcome in batch:
                    answer = outcome.error if isinstance(outcome, Failed) else outcome.value
                    self._known = self._known.with_answer(pair.client, pair.target.hsm_id, answer)
                self._fill()
        except HsmctlError as error:
            self.warn(f"{error}; {error.hint}")
        finally:
            self._tell("")
            self._fill()
        await self.session.read_stored(cluster)

    def on_resize(self) -> None:
        """Make the columns for the new width."""
        self._fill()

    def _tell(self, busy: str) -> None:
        self._busy = busy
        self.verdict.update()
        self.update_header()

    def _fill(self) -> None:
        """Show the result. The panels get their height here, so that moving the cursor needs no layout."""
        known, size = self._known, self.app.size
        zones = {hsm.hsm_id: hsm.zone for hsm in self.cluster.hsms}
        self._verdict = known.verdict(zones) if known.pairs else None
        self.matrix.show(known.ways, client_columns(known, zones, self._hsm, size.width - 2))
        self.set_class(not known.pairs, "-empty")
        quiet, tall = all(known.mark(pair).tone is Tone.GOOD for pair in known.pairs), size.height >= 36
        self.set_class(quiet, "-quiet")
        hops = max((len(hop_lines(pair.forward, pair.reply)) for pair in known.pairs), default=0)
        most = size.height // 2 - 2 if tall else size.height // 4 - 1
        self._explained.display = bool(known.pairs) and (tall or not quiet)
        self._path_panel.styles.height = min(hops + 3, most) if self._explained.display else "1fr"
        self.verdict.update()
        self.update_header()

    def _verdict_lines(self, room: Size) -> list[Spans]:
        known, now = self._known, self.session.connection.clock.now()
        if self._error:
            return verdict_lines(Mark.UNREADABLE, "unknown", f"Could not read the network: {self._error}", room.width)
        if self._verdict is None:
            if self._at is None:
                return verdict_lines(Mark.PENDING, "checking", "Reading the network configuration", room.width)
            return verdict_lines(Mark.UNPROVEN, "not checked", "There is no path to check", room.width)
        note = " and ".join(sorted({f"TCP {pair.port} · IPv{pair.family}" for pair in known.pairs}))
        summary = wrap_spans((SPACE, (known.summary(age(now, self._probed_at)), TextRole.MUTED)), room.width)
        return [*verdict_lines(*self._verdict, room.width, f"{self._busy}…" if self._busy else note), *summary]

    @on(Table.Moved)
    def _show_path(self) -> None:
        known, ways, pair = self._known, self.matrix.current, self.pair
        self._path_panel.entitle(f"Path {ways.name} → {pair.hsm}" if ways and pair else "Path")
        self._path.draw(lambda room: path_lines(known, pair, room) if pair else ())
        self._targets_panel.entitle(f"From {ways.name}" if ways else "HSMs")
        self._targets.draw(lambda room: target_lines(known, ways, self.cluster, room) if ways else ())
        self._cause_panel.entitle("Cause and fix" if pair and pair.primary else "Notes")
        self._cause_panel.note(pair.primary.code if pair and pair.primary else "")

    def _detail(self, room: Size) -> list[Spans]:
        ways, pair = self.matrix.current, self.pair
        return cause_lines(self._known, ways, pair, room) if ways and pair else []


def _verdicts(known: Reachability) -> Iterator[tuple[str, str, str]]:
    """What probe results were compared with; when it changes, they are dropped."""
    return ((pair.client, pair.hsm, pair.verdict) for pair in known.pairs)

"""The lab: its HSM processes, faults and scenarios. The effects show on the other screens.

No `:arm` is needed here, because the lab contains no real cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import ClassVar

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.frame.session_app import SessionApp
from hsmctl.screens.state.background_threads import call, stream
from hsmctl.screens.state.command import ArgumentKind, UiCommand
from hsmctl.screens.state.command_list import CLEAR, FILTER, INJECT, PLAY
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import Detail, fact_lines, heading
from hsmctl.screens.widgets.facts import muted_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.table import Table
from rich.cells import cell_len
from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import LabFault, LabFaultKind, LabNode, LabStatus

_STATES = {"running": Mark.REPORTED, "building": Mark.PENDING, "stopped": Mark.UNPROVEN}
_NETWORK = ("net",)
_CLIENT = ("client", "certificate")
_CLOUD = ("cloud", "region", "kms", "metrics", "trail", "logs")
"""Prefixes of faults that do not concern an HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabState:
    """The state of the lab at one moment."""

    status: LabStatus
    faults: tuple[LabFault, ...]
    kinds: tuple[LabFaultKind, ...]
    scenarios: tuple[str, ...]


def node_mark(node: LabNode) -> Mark:
    """Return the symbol of an HSM: its process state, or a fault."""
    if node.faults:
        return Mark.BAD
    return _STATES.get(node.state, Mark.BAD)


def topology_lines(world: LabState, width: int) -> Iterator[Spans]:
    """Draw the client host on the left, the network, and a line for each zone on the right."""
    host = world.status.client_host
    options = world.status.options
    network = options.network if options else "network"
    client = host.name if host else "no client host"
    if host is None:
        host_mark = Mark.UNPROVEN
    elif host.state == "running":
        host_mark = Mark.REPORTED
    else:
        host_mark = Mark.BAD
    head: list[Span] = [
        (" ", TextRole.PLAIN),
        *_station(world, client, host_mark, _CLIENT),
        (" ── ", TextRole.MUTED),
        *_station(world, network, Mark.REPORTED, _NETWORK),
        (" ─", TextRole.MUTED),
    ]
    margin = sum(cell_len(text) for text, _ in head)
    rows = list(_zones(world.status.nodes, max(20, width - margin - 10)))
    for index, (zone, tiles) in enumerate(rows):
        if index == 0:
            lead = head
        else:
            lead = [(" " * margin, TextRole.PLAIN)]
        yield *lead, (_branch(zone, index, rows), TextRole.MUTED), *tiles
    if not rows:
        yield *head, (" no HSM yet", TextRole.MUTED)
    address = world.status.endpoint_url or "not running"
    yield ()
    aws_mark = Mark.REPORTED if world.status.running else Mark.BAD
    yield (
        (" AWS  ", TextRole.MUTED),
        *_station(world, address, aws_mark, _CLOUD),
    )


def active_fault_lines(world: LabState, now: datetime) -> Iterator[Spans]:
    """Show the active faults, newest first, or how to inject one."""
    yield heading("Active faults")
    if not world.faults:
        yield SPACE, *keycap("i", "None; inject one at the selected HSM")
        return
    says_of = {kind.name: kind.says for kind in world.kinds}
    for fault in reversed(world.faults):
        since = ""
        if fault.since:
            since = age(now, datetime.fromtimestamp(fault.since, UTC))
        about = " ".join(filter(None, (fault.hsm, fault.key, fault.user, fault.region)))
        description = f" {fault.name:<18} {since:>6}  {about}"
        yield (
            (" ", TextRole.PLAIN),
            sign(Mark.BAD),
            (f" {fault.fault_id:<3}", TextRole.ACCENT),
            (description, TextRole.STRONG),
        )
        if fault.name in says_of:
            yield ((f"       {says_of[fault.name]}", TextRole.MUTED),)


def fault_kind_lines(world: LabState, room: Size) -> Iterator[Spans]:
    """Show the scenarios, and the kinds of faults."""
    if world.scenarios:
        yield heading("Scenarios", "P plays one")
        yield from muted_lines(", ".join(world.scenarios), room.width)
        yield ()
    yield heading("Faults", "i injects one, d lists all")
    if room.width < _ROOMY:
        yield from muted_lines(", ".join(kind.name for kind in world.kinds), room.width)
        return
    for kind in world.kinds:
        yield (f" {kind.name:<20}", TextRole.PLAIN), (kind.says, TextRole.MUTED)


def _station(world: LabState, name: str, mark_without_fault: Mark, families: Sequence[str]) -> Iterator[Span]:
    """Show a part of the lab with its faults."""
    fault_names = [
        fault.name for fault in world.faults if fault.name.startswith(tuple(f"{family}-" for family in families))
    ]
    mark = Mark.BAD if fault_names else mark_without_fault
    yield sign(mark)
    if mark is Mark.BAD:
        name_role = role(mark)
    else:
        name_role = TextRole.STRONG
    yield f" {name}", name_role
    if fault_names:
        yield f" {' '.join(fault_names)}", TextRole.BAD


def _zones(nodes: Sequence[LabNode], width: int) -> Iterator[tuple[str, list[Span]]]:
    """Yield the zones with their HSMs, wrapped to this width. Only the first line of a zone names it."""
    names = zone_names(node.zone for node in nodes)
    groups: dict[tuple[str, str], list[LabNode]] = {}
    for node in sorted(nodes, key=lambda node: (node.cluster_id, node.zone, node.hsm_id)):
        groups.setdefault((node.cluster_id, node.zone), []).append(node)
    for (_, zone), members in groups.items():
        line: list[Span] = []
        word = names[zone]
        used = 0
        for node in members:
            tile = _tile(node)
            size = sum(cell_len(text) for text, _ in tile)
            if line and used + size > width:
                yield word, line
                line = []
                word = ""
                used = 0
            line += tile
            used += size
        yield word, line


def _tile(node: LabNode) -> list[Span]:
    mark = node_mark(node)
    trouble = " ".join(node.faults)
    if not trouble and mark not in (Mark.REPORTED, Mark.PENDING):
        trouble = node.state
    name = f" {node.hsm_id}"
    gap = "  ", TextRole.PLAIN
    if trouble:
        return [sign(mark), (name, role(mark)), (f" {trouble}", role(mark)), gap]
    return [sign(mark), (name, TextRole.PLAIN), gap]


def _branch(zone: str, index: int, rows: Sequence[tuple[str, list[Span]]]) -> str:
    """Return the line that connects the network to a zone."""
    zones_follow = any(name for name, _ in rows[index + 1 :])
    if not zone:
        stroke = "│" if zones_follow else " "
        return f"{stroke}       "
    if index == 0:
        stroke = "┬" if zones_follow else "─"
    else:
        stroke = "├" if zones_follow else "└"
    return f"{stroke} az {zone:<3}"


_ROOMY = 60
"""Width from which each kind of fault is explained."""
_NONE: tuple[Spans, ...] = (
    (("No lab is running.", TextRole.STRONG),),
    (("hsmctl lab up", TextRole.ACCENT), ("  starts one on this machine", TextRole.MUTED)),
)


_EMPTY: tuple[Spans, ...] = (
    (("The lab has no HSM yet.", TextRole.STRONG),),
    keycap("I", "Make a cluster"),
)


class LabScreen(BaseScreen):
    """The lab's HSMs and faults."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, INJECT, CLEAR, PLAY)
    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (INJECT, CLEAR, PLAY, FILTER)
    own: OwnData[LabState]
    spans_clusters = True

    def __init__(self, session: ContextSession) -> None:
        self._scenario_messages: tuple[str, ...] = ()
        """Messages of the running scenario."""
        self._kinds = Detail()
        self.nodes: Table[LabNode] = Table(self._columns(), lambda node: node.hsm_id, id="nodes")
        self.own = OwnData(self, "the lab", self._ask, show=self._show, judge=_verdict)
        super().__init__(session, self.nodes)

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster of the selected HSM."""
        node = self.nodes.current
        if node:
            return self.session.fleet.cluster(node.cluster_id)
        return None

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected HSM."""
        return self.nodes.current.hsm_id if self.nodes.current else None

    @property
    def detail_title(self) -> str:
        """Return the title of the details, which is the same for all HSMs."""
        return "Lab"

    def body(self) -> ComposeResult:
        """Lay out the verdict, the HSMs, and the lab with its faults beside those that can be injected."""
        self.list_panel.entitle("HSM processes")
        yield from (self.verdict, self.list_panel)
        yield Area(self.detail_panel, Panel("Try", self._kinds, id="kinds"), id="below")

    def arguments(self, takes: ArgumentKind) -> list[str]:
        """Offer faults, active faults and scenarios for completion."""
        world = self.own.value
        if world is not None and takes is ArgumentKind.FAULT:
            return [kind.name for kind in world.kinds]
        if world is not None and takes is ArgumentKind.ACTIVE_FAULT:
            return [*(fault.fault_id for fault in world.faults), "all"]
        if world is not None and takes is ArgumentKind.SCENARIO:
            return list(world.scenarios)
        return list(super().arguments(takes))

    def cluster_values(self, form: Form) -> FieldValues:
        """Fill in nothing for a fault that is typed with options: not every fault concerns an HSM."""
        if form.path[0] == "lab":
            return {}
        return super().cluster_values(form)

    def describe(self, width: int) -> Description | None:
        """Describe the lab's folder, address and options, and all kinds of faults."""
        if self.own.value is None:
            return None
        status = self.own.value.status
        facts = [("folder", status.folder), ("endpoint", status.endpoint_url or ""), ("process", str(status.pid or ""))]
        host = status.client_host
        if host:
            facts.append(("client host", f"{host.name} {host.state} {host.address}:{host.port}"))
        facts += sorted(status.env.items())
        kinds = [(kind.name, kind.says) for kind in self.own.value.kinds]
        return "lab", [*fact_lines(facts, width), (), heading("Faults"), *fact_lines(kinds)]

    def action_refresh(self) -> None:
        """Read the lab and its emulated AWS again."""
        super().action_refresh()
        self.hsmctl_app.look(afresh=True)

    async def action_inject(self, words: str = "") -> None:
        """Inject a fault at the selected HSM; after its name, the key, user or region it concerns."""
        if self.own.value is None:
            self.warn("the lab has not answered yet")
            return
        if any(word.startswith("-") for word in words.split()):
            await self.perform(INJECT._replace(form=("lab", "fault", "inject")), words)
            return
        name, *about = words.split()[:2] or [""]
        kind = next((kind for kind in self.own.value.kinds if kind.name == name), None)
        if kind is None:
            await self.prompt.open("inject ")
        else:
            subject = None
            if about:
                subject = about[0]
            fault = self._fault(kind, subject)
            self._run_in_lab(lambda: f"injected {self.session.connection.use(LabProgram).inject(fault, None).name}")

    async def action_clear(self, fault_id: str = "") -> None:
        """Clear one fault, or all."""
        if not fault_id:
            await self.prompt.open("clear ")
            return
        only_id = None if fault_id == "all" else fault_id
        self._run_in_lab(
            lambda: f"cleared {counted(len(self.session.connection.use(LabProgram).clear(only_id)), 'fault')}"
        )

    async def action_play(self, name: str = "") -> None:
        """Play a scenario."""
        if name:
            self.app.run_worker(self._play(name, self.hsmctl_app), group="play", exclusive=True)
        else:
            await self.prompt.open("play ")

    @work(group="lab change")
    async def _run_in_lab(self, change: Callable[[], str]) -> None:
        """Change the lab, show what was done, and refresh everything."""
        try:
            self.notify(await call(change), markup=False)
        except HsmctlError as error:
            self.warn(error_text(error))
        self.hsmctl_app.look_anew()

    async def _play(self, name: str, app: SessionApp) -> None:
        """Play a scenario and show its messages as they arrive. It continues when this screen is closed."""
        self._scenario_messages = ()
        try:
            async for batch in stream(lambda: self._play_scenario(name)):
                self._scenario_messages = (
                    *self._scenario_messages,
                    *(line for text in batch for line in text.splitlines()),
                )
                app.look_anew()
        except HsmctlError as error:
            app.notify(error_text(error), severity="warning", markup=False)

    async def _ask(self) -> LabState:
        """Read the lab. The kinds of faults and the scenarios never change, so they are read once."""
        lab = self.session.connection.use(LabRunner)
        if previous := self.own.value:
            status = await call(lab.status)
            return LabState(status=status, faults=status.faults, kinds=previous.kinds, scenarios=previous.scenarios)
        status, kinds, names = await asyncio.gather(
            call(lab.status),
            call(lambda: lab.use(LabProgram).kinds()),
            call(lambda: tuple(lab.use(LabProgram).scenarios())),
        )
        return LabState(status=status, faults=status.faults, kinds=kinds, scenarios=names)

    def _play_scenario(self, name: str) -> Iterator[str]:
        from hsmctl.lab_client.scenario import parse

        lab = self.session.connection.use(LabRunner)
        scripts = lab.use(LabProgram).scenarios()
        if name not in scripts:
            raise UsageError(f"scenario {name}", f"it does not exist; known: {', '.join(scripts)}", ":play NAME")
        yield from lab.scenarios().play(parse(scripts[name]))

    def _fault(self, kind: LabFaultKind, about: str | None) -> LabFault:
        node = self.nodes.current
        hsm_id = node.hsm_id if node and "hsm" in kind.takes else None
        subjects = {name: about for name in ("key", "user", "region") if name in kind.takes}
        return LabFault(
            name=kind.name,
            hsm=hsm_id,
            key=subjects.get("key"),
            user=subjects.get("user"),
            region=subjects.get("region"),
        )

    def _show(self, world: LabState) -> None:
        empty_text = _EMPTY if world.status.running else _NONE
        self.nodes.set_empty_text(empty_text)
        self.nodes.show(sorted(world.status.nodes, key=lambda node: (rank(node_mark(node)), node.zone, node.hsm_id)))
        self._kinds.draw(partial(fault_kind_lines, world))

    def _detail(self, room: Size) -> list[Spans]:
        """Describe the lab with its active faults, and the messages of the scenario."""
        world = self.own.value
        if world is None:
            return []
        lines = [*active_fault_lines(world, self.session.connection.clock.now()), ()]
        if self._scenario_messages:
            lines += [heading("Scenario"), *(((f" {text}", TextRole.PLAIN),) for text in self._scenario_messages), ()]
        return [*lines, heading("Network"), *topology_lines(world, room.width)]

    def _columns(self) -> tuple[TableColumn[LabNode], ...]:
        def mark(node: LabNode) -> Spans:
            return sign(node_mark(node)), (f" {node.hsm_id}", TextRole.STRONG)

        def zone(node: LabNode) -> str:
            nodes = self.own.value.status.nodes if self.own.value else ()
            return zone_names(peer.zone for peer in nodes).get(node.zone, node.zone)

        return (
            TableColumn(heading=("HSM",), text=lambda node: node.hsm_id, draw=mark, width=19),
            TableColumn(heading=("ZONE",), text=zone, width=6),
            TableColumn(heading=("PROCESS",), text=lambda node: node.state, width=12),
            TableColumn(heading=("ADDRESS",), text=lambda node: node.address, width=14),
            TableColumn(
                heading=("PID",), text=_process, role=TextRole.MUTED, width=8, align_right=True, from_width=112
            ),
            TableColumn(
                heading=("MEMORY",), text=_memory, role=TextRole.MUTED, width=9, align_right=True, from_width=112
            ),
            TableColumn(
                heading=("WAITING",),
                text=lambda node: str(node.waiting or ""),
                width=7,
                align_right=True,
                from_width=112,
            ),
            TableColumn(
                heading=("FAULTS",), text=lambda node: " ".join(node.faults), role=TextRole.BAD, width=12, grows=True
            ),
        )


def _verdict(world: LabState, width: int) -> list[Spans]:
    status = world.status
    if not status.running:
        return verdict_lines(Mark.UNPROVEN, "stopped", "The lab is not running", width)
    says = f"{sum(node.state == 'running' for node in status.nodes)} of {counted(len(status.nodes), 'HSM')} running"
    if world.faults:
        return verdict_lines(Mark.ATTENTION, "faults", f"{counted(len(world.faults), 'fault')} injected, {says}", width)
    mark = min(map(node_mark, status.nodes), key=rank, default=Mark.REPORTED)
    word = "failed" if mark is Mark.BAD else "running"
    return verdict_lines(mark, word, f"{says}, no fault is active", width)


def _process(node: LabNode) -> str:
    return str(node.pid or "–")


def _memory(node: LabNode) -> str:
    if node.pss_kib:
        return f"{node.pss_kib / 1024:.1f} MiB"
    return "–"

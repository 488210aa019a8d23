"""The screen that controls the lab.

It lists the lab's HSM processes (`LabNode`), draws its network, and lets the user inject faults and play scenarios.
Their effects show on the other screens. Unlike real changes, these need no `:arm` first, because the lab contains no
real cluster.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import ClassVar

from rich.cells import cell_len
from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, pluralize
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import LabFault, LabFaultKind, LabNode, LabStatus
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.frame.session_app import SessionApp
from hsmctl.screens.state.background.background_threads import call, stream
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand
from hsmctl.screens.state.commands.command_list import CLEAR, FILTER, INJECT, NEW, PLAY
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.short_names import zone_names
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import Detail, fact_lines, heading
from hsmctl.screens.widgets.facts import muted_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.table import Table

_STATE_MARKS = {"running": Mark.REPORTED, "building": Mark.PENDING, "stopped": Mark.UNPROVEN}
_NETWORK_FAULTS = ("net",)
_CLIENT_FAULTS = ("client", "certificate")
_AWS_FAULTS = ("cloud", "region", "kms", "metrics", "trail", "logs")
"""Name prefixes of the faults in the emulated AWS. The two lists above do the same for the network and the client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabState:
    """The state of the lab at one moment."""

    status: LabStatus
    faults: tuple[LabFault, ...]
    """The faults that are active now."""
    kinds: tuple[LabFaultKind, ...]
    """All kinds of fault that can be injected."""
    scenarios: tuple[str, ...]


def node_mark(node: LabNode) -> Mark:
    """Return the symbol of an HSM: its process state, or a fault."""
    if node.faults:
        return Mark.BAD
    return _STATE_MARKS.get(node.state, Mark.BAD)


def topology_lines(lab_state: LabState, width: int) -> Iterator[Spans]:
    """Draw the client hosts on the left, their network, and a line for each zone on the right.

    Several hosts are one part, and so are their links, because a fault does not say which of them it affects.
    """
    status = lab_state.status
    hosts = status.client_hosts or tuple(filter(None, (status.client_host,)))
    network = status.options.network if status.options else "network"
    if network == "all":
        network = pluralize(len({host.network for host in hosts}), "link")
    client = hosts[0].name if len(hosts) == 1 else pluralize(len(hosts), "client host")
    if not hosts:
        host_mark = Mark.UNPROVEN
    elif all(host.state == "running" for host in hosts):
        host_mark = Mark.REPORTED
    else:
        host_mark = Mark.BAD
    head: list[Span] = [
        (" ", TextRole.PLAIN),
        *_component_spans(lab_state, client, host_mark, _CLIENT_FAULTS),
        (" ── ", TextRole.MUTED),
        *_component_spans(lab_state, network, Mark.REPORTED, _NETWORK_FAULTS),
        (" ─", TextRole.MUTED),
    ]
    margin = sum(cell_len(text) for text, _ in head)
    rows = list(_zone_rows(lab_state.status.nodes, max(20, width - margin - 10)))
    for index, (zone, tiles) in enumerate(rows):
        if index == 0:
            lead = head
        else:
            lead = [(" " * margin, TextRole.PLAIN)]
        yield *lead, (_branch(zone, index, rows), TextRole.MUTED), *tiles
    if not rows:
        yield *head, (" no HSM yet", TextRole.MUTED)
    address = lab_state.status.endpoint_url or "not running"
    yield ()
    aws_mark = Mark.REPORTED if lab_state.status.running else Mark.BAD
    yield (
        (" AWS  ", TextRole.MUTED),
        *_component_spans(lab_state, address, aws_mark, _AWS_FAULTS),
    )


def active_fault_lines(lab_state: LabState, now: datetime) -> Iterator[Spans]:
    """Show the active faults, newest first, or how to inject one."""
    yield heading("Active faults")
    if not lab_state.faults:
        yield SPACE, *keycap("i", "None; inject one at the selected HSM")
        return
    descriptions = {kind.name: kind.says for kind in lab_state.kinds}
    for fault in reversed(lab_state.faults):
        since = ""
        if fault.since:
            since = age(now, datetime.fromtimestamp(fault.since, UTC))
        targets = " ".join(filter(None, (fault.hsm, fault.key, fault.user, fault.region)))
        description = f" {fault.name:<18} {since:>6}  {targets}"
        yield (
            (" ", TextRole.PLAIN),
            sign(Mark.BAD),
            (f" {fault.fault_id:<3}", TextRole.ACCENT),
            (description, TextRole.STRONG),
        )
        if fault.name in descriptions:
            yield ((f"       {descriptions[fault.name]}", TextRole.MUTED),)


def fault_kind_lines(lab_state: LabState, room: Size) -> Iterator[Spans]:
    """Show the scenarios, and the kinds of faults."""
    if lab_state.scenarios:
        yield heading("Scenarios", "P plays one")
        yield from muted_lines(", ".join(lab_state.scenarios), room.width)
        yield ()
    yield heading("Faults", "i injects one, d lists all")
    if room.width < _MIN_WIDTH_FOR_DESCRIPTIONS:
        yield from muted_lines(", ".join(kind.name for kind in lab_state.kinds), room.width)
        return
    for kind in lab_state.kinds:
        yield (f" {kind.name:<20}", TextRole.PLAIN), (kind.says, TextRole.MUTED)


def _component_spans(
    lab_state: LabState, name: str, mark_without_fault: Mark, families: Sequence[str]
) -> Iterator[Span]:
    """Yield the symbol and name of a part of the lab, followed by its active faults.

    Args:
        families: The name prefixes of the faults that belong to this part.
    """
    fault_names = [
        fault.name for fault in lab_state.faults if fault.name.startswith(tuple(f"{family}-" for family in families))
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


def _zone_rows(nodes: Sequence[LabNode], width: int) -> Iterator[tuple[str, list[Span]]]:
    """Yield the zones with their HSMs, wrapped to this width. Only the first line of a zone names it."""
    names = zone_names(node.zone for node in nodes)
    groups: dict[tuple[str, str], list[LabNode]] = {}
    for node in sorted(nodes, key=lambda node: (node.cluster_id, node.zone, node.hsm_id)):
        groups.setdefault((node.cluster_id, node.zone), []).append(node)
    for (_, zone), members in groups.items():
        line: list[Span] = []
        zone_label = names[zone]
        used_width = 0
        for node in members:
            tile = _tile(node)
            size = sum(cell_len(text) for text, _ in tile)
            if line and used_width + size > width:
                yield zone_label, line
                line = []
                zone_label = ""
                used_width = 0
            line += tile
            used_width += size
        yield zone_label, line


def _tile(node: LabNode) -> list[Span]:
    mark = node_mark(node)
    problem = " ".join(node.faults)
    if not problem and mark not in (Mark.REPORTED, Mark.PENDING):
        problem = node.state
    name = f" {node.hsm_id}"
    gap = "  ", TextRole.PLAIN
    if problem:
        return [sign(mark), (name, role(mark)), (f" {problem}", role(mark)), gap]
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


_MIN_WIDTH_FOR_DESCRIPTIONS = 60
"""Width from which each kind of fault is explained."""
_NO_LAB_LINES: tuple[Spans, ...] = (
    (("No lab is running.", TextRole.STRONG),),
    (("hsmctl lab up", TextRole.ACCENT), ("  starts one on this machine", TextRole.MUTED)),
)


_NO_HSM_LINES: tuple[Spans, ...] = (
    (("The lab has no HSM yet.", TextRole.STRONG),),
    keycap("+", "Create a cluster"),
)


class LabScreen(BaseScreen):
    """The lab's HSMs and faults."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, INJECT, CLEAR, PLAY, NEW)
    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (INJECT, CLEAR, PLAY, FILTER)
    own: OwnData[LabState]
    """Reads the lab's state in the background, and fills the table and the banner with it."""
    spans_clusters = True

    def __init__(self, session: ContextSession) -> None:
        self._scenario_messages: tuple[str, ...] = ()
        """Messages of the running scenario."""
        self._kinds = Detail()
        self.nodes: Table[LabNode] = Table(self._columns(), lambda node: node.hsm_id, id="nodes")
        self.own = OwnData(self, "the lab", self._read_lab, show=self._show_lab_state, judge=_verdict)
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
        """Lay out the banner, the HSMs, and below them the active faults beside the available ones."""
        self.list_panel.entitle("HSM processes")
        yield from (self.verdict, self.list_panel)
        yield Area(self.detail_panel, Panel("Try", self._kinds, id="kinds"), id="below")

    def arguments(self, takes: ArgumentKind) -> list[str]:
        """Offer faults, active faults and scenarios for completion."""
        lab_state = self.own.value
        if lab_state is not None and takes is ArgumentKind.FAULT:
            return [kind.name for kind in lab_state.kinds]
        if lab_state is not None and takes is ArgumentKind.ACTIVE_FAULT:
            return [*(fault.fault_id for fault in lab_state.faults), "all"]
        if lab_state is not None and takes is ArgumentKind.SCENARIO:
            return list(lab_state.scenarios)
        return list(super().arguments(takes))

    def cluster_values(self, form: Form) -> FieldValues:
        """Return a form's initial values. Lab forms get none, because not every fault concerns an HSM."""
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
        """Inject a fault at the selected HSM.

        Args:
            words: The fault's name, optionally followed by the key, user or region to affect. With options such as
                `--hsm`, it is passed to `hsmctl lab fault inject` instead.
        """
        if self.own.value is None:
            self.warn("the lab has not answered yet")
            return
        if any(word.startswith("-") for word in words.split()):
            await self.perform(INJECT._replace(form=("lab", "fault", "inject")), words)
            return
        name, *targets = words.split()[:2] or [""]
        kind = next((kind for kind in self.own.value.kinds if kind.name == name), None)
        if kind is None:
            await self.prompt.open("inject ")
        else:
            target = None
            if targets:
                target = targets[0]
            fault = self._build_fault(kind, target)
            self._run_in_lab(lambda: f"injected {self.session.connection.use(LabProgram).inject(fault, None).name}")

    async def action_clear(self, fault_id: str = "") -> None:
        """Clear one fault, or all."""
        if not fault_id:
            await self.prompt.open("clear ")
            return
        only_id = None if fault_id == "all" else fault_id
        self._run_in_lab(
            lambda: f"cleared {pluralize(len(self.session.connection.use(LabProgram).clear(only_id)), 'fault')}"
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

    async def _read_lab(self) -> LabState:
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

    def _build_fault(self, kind: LabFaultKind, target: str | None) -> LabFault:
        """Build a fault for the selected HSM. `target` is the key, user or region, if this kind takes one."""
        node = self.nodes.current
        hsm_id = node.hsm_id if node and "hsm" in kind.takes else None
        targets = {name: target for name in ("key", "user", "region") if name in kind.takes}
        return LabFault(
            name=kind.name,
            hsm=hsm_id,
            key=targets.get("key"),
            user=targets.get("user"),
            region=targets.get("region"),
        )

    def _show_lab_state(self, lab_state: LabState) -> None:
        empty_text = _NO_HSM_LINES if lab_state.status.running else _NO_LAB_LINES
        self.nodes.set_empty_text(empty_text)
        self.nodes.show(
            sorted(lab_state.status.nodes, key=lambda node: (rank(node_mark(node)), node.zone, node.hsm_id))
        )
        self._kinds.draw(partial(fault_kind_lines, lab_state))

    def _detail(self, room: Size) -> list[Spans]:
        """Describe the lab with its active faults, and the messages of the scenario."""
        lab_state = self.own.value
        if lab_state is None:
            return []
        lines = [*active_fault_lines(lab_state, self.session.connection.clock.now()), ()]
        if self._scenario_messages:
            lines += [heading("Scenario"), *(((f" {text}", TextRole.PLAIN),) for text in self._scenario_messages), ()]
        return [*lines, heading("Network"), *topology_lines(lab_state, room.width)]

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
                heading=("PID",), text=_pid_text, role=TextRole.MUTED, width=8, align_right=True, from_width=112
            ),
            TableColumn(
                heading=("MEMORY",), text=_memory_text, role=TextRole.MUTED, width=9, align_right=True, from_width=112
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


def _verdict(lab_state: LabState, width: int) -> list[Spans]:
    status = lab_state.status
    if not status.running:
        return verdict_lines(Mark.UNPROVEN, "stopped", "The lab is not running", width)
    says = f"{sum(node.state == 'running' for node in status.nodes)} of {pluralize(len(status.nodes), 'HSM')} running"
    if lab_state.faults:
        return verdict_lines(
            Mark.ATTENTION, "faults", f"{pluralize(len(lab_state.faults), 'fault')} injected, {says}", width
        )
    mark = min(map(node_mark, status.nodes), key=rank, default=Mark.REPORTED)
    word = "failed" if mark is Mark.BAD else "running"
    return verdict_lines(mark, word, f"{says}, no fault is active", width)


def _pid_text(node: LabNode) -> str:
    return str(node.pid or "–")


def _memory_text(node: LabNode) -> str:
    if node.pss_kib:
        return f"{node.pss_kib / 1024:.1f} MiB"
    return "–"

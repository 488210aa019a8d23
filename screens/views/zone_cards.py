"""A card for each Availability Zone with its HSMs: tiles, lines or signs, as the room allows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from hsmctl.screens.state.cluster_problems import hsm_marks, problems_of
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.widgets.column import apart, fit_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from textual.app import ComposeResult
from textual.geometry import Size
from textual.message import Message
from textual.widgets import Sparkline

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import counted
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.token.rules.hsm_limits import limits

_TILE = Size(34, 4)
"""Least size of a tile with the space below it."""
_LINE = 24
"""Least width of an HSM's line."""


class HsmFigures(NamedTuple):
    """What a tile shows; a count is None where CloudWatch has no value."""

    hsm_id: str
    mark: Mark
    state: str
    keys: int | None
    users: int | None
    sessions: Sequence[float]
    behind: bool


def figures_by_zone(cluster: Cluster, fleet: FleetState) -> dict[str, list[HsmFigures]]:
    """Return the HSMs of each zone, also of zones without one."""
    status, report = fleet.statuses.get(cluster.cluster_id), fleet.check(cluster).coverage
    facts = status.facts if status else None
    at = fleet.check(cluster).at
    if facts and isinstance(facts.coverage, Ok) and not (report and at and at > facts.at):
        report = facts.coverage.value
    counts = report.evidence.counts if report else {}
    keys, free = counts.get(KEY_METRIC, {}), counts.get(USER_METRIC, {})
    sessions = facts.sessions.value if facts and isinstance(facts.sessions, Ok) else {}
    marks, problems = hsm_marks(cluster, fleet), problems_of(cluster, fleet)

    def figures(hsm: Hsm) -> HsmFigures:
        name, found = hsm.hsm_id, [each for each in problems if hsm.hsm_id in each.hsms]
        behind = max(keys.values()) - keys[name] if name in keys and found else 0
        state = hsm.state.replace("_in_progress", "…").replace("_", " ")
        if hsm.state is HsmState.ACTIVE and found:
            state = f"{counted(behind, 'key')} behind" if behind else found[0].brief
        users = limits(cluster.hsm_type).users - free[name] if name in free else None
        series = [each.value for each in sessions.get(name, ())]
        return HsmFigures(name, marks[name], state, keys.get(name), users, series, behind > 0)

    zones = sorted({*cluster.subnets, *(hsm.zone for hsm in cluster.hsms)})
    hsms = sorted(map(figures, cluster.hsms), key=lambda each: (not _troubled(each), each.hsm_id))
    zone_of = {hsm.hsm_id: hsm.zone for hsm in cluster.hsms}
    return {zone: [each for each in hsms if zone_of[each.hsm_id] == zone] for zone in zones}


class HsmTile(Detail):
    """One HSM: its state, keys, users, and its sessions of the last minutes."""

    class Clicked(Message):
        """The tile was clicked."""

        def __init__(self, hsm_id: str) -> None:
            super().__init__()
            self.hsm_id = hsm_id

    def __init__(self) -> None:
        self._plot, self._hsm_id = Sparkline(summary_function=max), ""
        super().__init__(self._plot)

    def show_hsm(self, hsm: HsmFigures) -> None:
        """Show these figures."""
        self._hsm_id = hsm.hsm_id
        self.set_classes(("-bad" if hsm.mark.tone is Tone.BAD else "-warn") if _troubled(hsm) else "")
        show_series(self._plot, hsm.sessions)
        self.draw(lambda room: _tile_lines(hsm, room.width - 1))

    def on_click(self) -> None:
        """Open the HSM."""
        self.post_message(self.Clicked(self._hsm_id))


def show_series(plot: Sparkline, values: Sequence[float]) -> None:
    """Plot values from 0 upwards. Sparkline scales from its least value, so a 0 hides in the first column."""
    plot.visible = len(values) > 1 and any(values)
    plot.data = [0, *(value for value in values for _ in range(400 // len(values) + 1))]


class ZoneCards(Area):
    """The row of cards."""

    def __init__(self) -> None:
        super().__init__(id="zones", classes="row")
        self._zones: Mapping[str, Sequence[HsmFigures]] = {}
        self._shape: tuple[object, ...] = ()
        self._across = self._height = 0
        """The tiles in a row, 0 for lines; the lines inside a card."""

    def show(self, zones: Mapping[str, Sequence[HsmFigures]], room: Size) -> None:
        """Show the HSMs in at most this room."""
        width = room.width // max(1, len(zones)) - 4
        most = max((len(each) for each in zones.values()), default=0)
        fitting = (each for each in range(1, width // _TILE.width + 1) if -(-most // each) * _TILE.height < room.height)
        across = max(fitting, default=0) if most else 0
        across = min(across, most)
        lines = max((len(_lines(each, Size(width + 1, room.height - 2))) for each in zones.values()), default=0)
        height = -(-most // across) * _TILE.height - 1 if across else lines
        self._zones, self._across, self._height = zones, across, height
        self.styles.height = height + 2 if zones else 0
        if self._shape != (shape := (across, *((zone, across and len(each)) for zone, each in zones.items()))):
            self._shape = shape
            self.call_later(self._rebuild)
        else:
            self._fill()

    async def _rebuild(self) -> None:
        await self.recompose()
        self._fill()

    def compose(self) -> ComposeResult:
        """A panel for each zone."""
        for zone, hsms in self._zones.items():
            if self._across and hsms:
                tiles = Area(*(HsmTile() for _ in hsms), classes="tiles")
                tiles.styles.grid_size_columns = self._across
                yield Panel(zone, tiles)
            else:
                yield Panel(zone, Detail(classes="lines"))

    def _fill(self) -> None:
        for panel, hsms in zip(self.query_children(Panel), self._zones.values(), strict=False):
            for tile, hsm in zip(panel.query(HsmTile), hsms, strict=False):
                tile.show_hsm(hsm)
            for lines in panel.query_children(Detail):
                lines.draw(partial(_lines, hsms))
                panel.note("keys" if hsms and len(hsms) <= self._height else counted(len(hsms), "HSM") * bool(hsms))


def _troubled(hsm: HsmFigures) -> bool:
    return rank(hsm.mark) < rank(Mark.PENDING)


def _count(number: float | None, noun: str = "") -> str:
    return f"? {noun}s".removesuffix(" s") if number is None else counted(int(number), noun) if noun else f"{number:,}"


def _tile_lines(hsm: HsmFigures, width: int) -> list[Spans]:
    name = SPACE, sign(hsm.mark), (f" {hsm.hsm_id}", TextRole.STRONG)
    its = role(hsm.mark) if _troubled(hsm) else TextRole.GOOD if hsm.state == "active" else TextRole.ACCENT
    state = tuple(fit_spans(((hsm.state.capitalize(), its),), width - len(hsm.hsm_id) - 4, right=True))
    keys = (f"   {_count(hsm.keys, 'key')}", TextRole.BAD if hsm.behind else TextRole.PLAIN)
    sessions = _count(hsm.sessions[-1] if hsm.sessions else None, "session")
    return [
        apart(name, state, width),
        apart((keys,), ((_count(hsm.users, "user"), TextRole.MUTED),), width),
        apart((SPACE,), ((sessions, TextRole.MUTED),), width),
    ]


def _lines(hsms: Sequence[HsmFigures], room: Size) -> list[Spans]:
    """A line for each HSM, in several columns if they fit; else a sign for each, and the lines of the worst."""
    if not hsms:
        return [((" No HSM", TextRole.MUTED),)]
    across = min(max(1, room.width // _LINE), -(-len(hsms) // max(1, room.height)))
    rows = -(-len(hsms) // across)
    if rows <= room.height:
        width = room.width // across
        return [tuple(span for each in hsms[row::rows] for span in _line(each, width)) for row in range(rows)]
    each_line = max(1, room.width // 2)
    parts = (hsms[start : start + each_line] for start in range(0, len(hsms), each_line))
    signs = [tuple(span for each in part for span in (SPACE, sign(each.mark))) for part in parts]
    return [*signs, *(_line(each, room.width) for each in hsms if _troubled(each))][: max(1, room.height)]


def _line(hsm: HsmFigures, width: int) -> Spans:
    its = role(hsm.mark) if _troubled(hsm) else None
    name = SPACE, sign(hsm.mark), (f" {hsm.hsm_id}", its or TextRole.PLAIN)
    return apart(name, ((_count(hsm.keys), its or TextRole.MUTED),), width)

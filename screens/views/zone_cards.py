"""A card for each Availability Zone with its HSMs: tiles, lines or signs, as the room allows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from math import ceil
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
    status = fleet.statuses.get(cluster.cluster_id)
    report = fleet.check(cluster).coverage
    facts = status.facts if status else None
    at = fleet.check(cluster).at
    if facts and isinstance(facts.coverage, Ok) and not (report and at and at > facts.at):
        report = facts.coverage.value
    counts = report.evidence.counts if report else {}
    keys = counts.get(KEY_METRIC, {})
    free_user_slots = counts.get(USER_METRIC, {})
    sessions = facts.sessions.value if facts and isinstance(facts.sessions, Ok) else {}
    marks = hsm_marks(cluster, fleet)
    problems = problems_of(cluster, fleet)

    def figures(hsm: Hsm) -> HsmFigures:
        name = hsm.hsm_id
        own_problems = [problem for problem in problems if hsm.hsm_id in problem.hsms]
        if name in keys and own_problems:
            behind = max(keys.values()) - keys[name]
        else:
            behind = 0
        state = hsm.state.replace("_in_progress", "…").replace("_", " ")
        if hsm.state is HsmState.ACTIVE and own_problems:
            if behind:
                state = f"{counted(behind, 'key')} behind"
            else:
                state = own_problems[0].brief
        users = None
        if name in free_user_slots:
            users = limits(cluster.hsm_type).users - free_user_slots[name]
        series = [sample.value for sample in sessions.get(name, ())]
        return HsmFigures(name, marks[name], state, keys.get(name), users, series, behind > 0)

    zones = sorted({*cluster.subnets, *(hsm.zone for hsm in cluster.hsms)})
    hsms = sorted(map(figures, cluster.hsms), key=lambda hsm: (not _troubled(hsm), hsm.hsm_id))
    zone_of = {hsm.hsm_id: hsm.zone for hsm in cluster.hsms}
    return {zone: [hsm for hsm in hsms if zone_of[hsm.hsm_id] == zone] for zone in zones}


class HsmTile(Detail):
    """One HSM: its state, keys, users, and its sessions of the last minutes."""

    class Clicked(Message):
        """The tile was clicked."""

        def __init__(self, hsm_id: str) -> None:
            super().__init__()
            self.hsm_id = hsm_id

    def __init__(self) -> None:
        self._plot = Sparkline(summary_function=max)
        self._hsm_id = ""
        super().__init__(self._plot)

    def show_hsm(self, hsm: HsmFigures) -> None:
        """Show these figures."""
        self._hsm_id = hsm.hsm_id
        if not _troubled(hsm):
            self.set_classes("")
        elif hsm.mark.tone is Tone.BAD:
            self.set_classes("-bad")
        else:
            self.set_classes("-warn")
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
        most_hsms = max((len(hsms) for hsms in zones.values()), default=0)
        tile_counts = range(1, width // _TILE.width + 1)
        fitting = (count for count in tile_counts if ceil(most_hsms / count) * _TILE.height < room.height)
        across = min(max(fitting, default=0), most_hsms)
        lines = max((len(_lines(hsms, Size(width + 1, room.height - 2))) for hsms in zones.values()), default=0)
        height = lines
        if across:
            height = ceil(most_hsms / across) * _TILE.height - 1
        self._zones = zones
        self._across = across
        self._height = height
        if zones:
            self.styles.height = height + 2
        else:
            self.styles.height = 0
        # Tiles are widgets, so their number is part of the shape; lines are only drawn.
        shape: tuple[object, ...] = (across, *self._zones)
        if across:
            shape += tuple(map(len, zones.values()))
        if shape != self._shape:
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
                if not hsms:
                    panel.note("")
                elif len(hsms) <= self._height:
                    panel.note("keys")
                else:
                    panel.note(counted(len(hsms), "HSM"))


def _troubled(hsm: HsmFigures) -> bool:
    return rank(hsm.mark) < rank(Mark.PENDING)


def _count(number: float | None, noun: str = "") -> str:
    if number is None:
        return f"? {noun}s".removesuffix(" s")
    if noun:
        return counted(int(number), noun)
    return f"{number:,}"


def _tile_lines(hsm: HsmFigures, width: int) -> list[Spans]:
    name = SPACE, sign(hsm.mark), (f" {hsm.hsm_id}", TextRole.STRONG)
    if _troubled(hsm):
        state_role = role(hsm.mark)
    elif hsm.state == "active":
        state_role = TextRole.GOOD
    else:
        state_role = TextRole.ACCENT
    state = tuple(fit_spans(((hsm.state.capitalize(), state_role),), width - len(hsm.hsm_id) - 4, right=True))
    keys_role = TextRole.BAD if hsm.behind else TextRole.PLAIN
    keys = (f"   {_count(hsm.keys, 'key')}", keys_role)
    latest_sessions = None
    if hsm.sessions:
        latest_sessions = hsm.sessions[-1]
    sessions = _count(latest_sessions, "session")
    return [
        apart(name, state, width),
        apart((keys,), ((_count(hsm.users, "user"), TextRole.MUTED),), width),
        apart((SPACE,), ((sessions, TextRole.MUTED),), width),
    ]


def _lines(hsms: Sequence[HsmFigures], room: Size) -> list[Spans]:
    """A line for each HSM, in several columns if they fit; else a sign for each, and the lines of the worst."""
    if not hsms:
        return [((" No HSM", TextRole.MUTED),)]
    across = min(max(1, room.width // _LINE), ceil(len(hsms) / max(1, room.height)))
    rows = ceil(len(hsms) / across)
    if rows <= room.height:
        width = room.width // across
        return [tuple(span for hsm in hsms[row::rows] for span in _line(hsm, width)) for row in range(rows)]
    per_line = max(1, room.width // 2)
    parts = (hsms[start : start + per_line] for start in range(0, len(hsms), per_line))
    signs = [tuple(span for hsm in part for span in (SPACE, sign(hsm.mark))) for part in parts]
    return [*signs, *(_line(hsm, room.width) for hsm in hsms if _troubled(hsm))][: max(1, room.height)]


def _line(hsm: HsmFigures, width: int) -> Spans:
    trouble_role = None
    if _troubled(hsm):
        trouble_role = role(hsm.mark)
    name = SPACE, sign(hsm.mark), (f" {hsm.hsm_id}", trouble_role or TextRole.PLAIN)
    return apart(name, ((_count(hsm.keys), trouble_role or TextRole.MUTED),), width)

"""The overview of a cluster: whether all is well, its HSMs by zone, its problems, and summaries of the other tabs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from functools import cache, partial
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.cluster_problems import problems_of
from hsmctl.screens.state.cluster_verdict import area_marks, cluster_verdict
from hsmctl.screens.state.command import UiCommand, needs_initialization
from hsmctl.screens.state.command_list import (
    ADD,
    CHECK,
    EVIDENCE,
    FIX,
    FLEET,
    HOLD,
    INITIALIZATION,
    OPEN,
    RELEASE,
    REMOVE,
    REPLACE,
)
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.mark_rank import is_problem
from hsmctl.screens.views import recent_events
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.data_screen import Description
from hsmctl.screens.views.overview_panels import READING, CapacityPanel, backup_lines, client_lines
from hsmctl.screens.views.problem_panel import ProblemPanel
from hsmctl.screens.views.zone_cards import HsmTile, ZoneCards, figures_by_zone, show_series
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import apart
from hsmctl.screens.widgets.detail import Detail, fact_lines
from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, problem_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from textual import on, work
from textual.app import ComposeResult
from textual.geometry import Size
from textual.widgets import Sparkline

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import age
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.timeline import Timeline


class OverviewScreen(ClusterBaseScreen):
    """The first tab."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *ClusterBaseScreen.commands,
        CHECK,
        HOLD,
        RELEASE,
        ADD,
        REMOVE,
        REPLACE,
        EVIDENCE,
    )

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._problems_panel = ProblemPanel(session.connection.clock.now, of_several=False)
        self._zones = ZoneCards()
        self._capacity = CapacityPanel()
        self._clients = Detail()
        self._backups = Detail()
        self._events = Detail()
        self._sessions = Sparkline(summary_function=max)
        self._sessions_head = Detail()
        self._sessions_axis = Detail()
        self._timeline: Timeline | HsmctlError | None = None
        super().__init__(session, cluster, self._problems_panel.table)

    @property
    def problem(self) -> Problem | None:
        """The selected problem."""
        return self._problems_panel.table.current

    @property
    def selected_id(self) -> str:
        """The HSM of the selected problem, or the cluster."""
        if self.problem and self.problem.hsms:
            return self.problem.hsms[0]
        return self.cluster.cluster_id

    @property
    def data_time(self) -> datetime | None:
        """When the figures were read."""
        return self.fleet.status_read_at or self.fleet.read_at

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands in the key line."""
        if needs_initialization(self):
            return INITIALIZATION, FLEET
        if self.problem:
            return (OPEN, FIX, CHECK, FLEET)
        return (CHECK, ADD, FLEET)

    @property
    def _status(self) -> ClusterStatus | None:
        return self.fleet.statuses.get(self.cluster.cluster_id)

    def body(self) -> ComposeResult:
        """Verdict, zones, problems, summaries, events and sessions."""
        yield from (self.verdict, self._zones, self._problems_panel)
        with Area(id="summary", classes="row"):
            yield Panel("Clients", self._clients, note="HSMs")
            yield Panel("Backups", self._backups)
            yield self._capacity
        with Area(classes="row rest"):
            yield Panel("Recent events (UTC)", self._events, id="events")
            plot = self._sessions_head, self._sessions, self._sessions_axis
            yield Panel("Sessions, all HSMs", *plot, note="CloudWatch", id="sessions")

    def on_mount(self) -> None:
        """Read the events as well."""
        super().on_mount()
        self.reload()

    def on_resize(self) -> None:
        """Choose between tiles and lines."""
        self._show_zones()

    def show(self) -> None:
        """Show the current data."""
        cluster = self.cluster
        status = self._status
        now = self.session.connection.clock.now
        self.verdict.draw(cache(self._verdict))  # it shows no age, so the same lines serve until there is new data
        self._problems_panel.show(self.cluster_problems())
        if self.problem and self.focused is None:
            self.set_focus(self.table)
        self._show_zones()
        self._clients.draw(partial(client_lines, status))
        self._backups.draw(lambda room: backup_lines(status, now(), room))
        self._capacity.show(cluster, status)
        self._show_sessions()
        self._events.draw(self._event_lines)

    @work(group="events", exclusive=True)
    async def _read_events(self) -> None:
        read = partial(recent_events.read_recent_events, self.session.connection, self.cluster.cluster_id)
        try:
            self._timeline = await call(read, seconds=2 * recent_events.SECONDS)
        except HsmctlError as error:
            self._timeline = error
        self._events.update()

    def reload(self) -> None:
        """Read the events again."""
        self._read_events()

    def action_refresh(self) -> None:
        """Read everything again."""
        super().action_refresh()
        self.reload()

    def action_open(self) -> None:
        """Open the evidence of the selected problem, or the HSMs."""
        if self.problem:
            self.navigation.open_problem(self.problem)
        else:
            self.action_go("cluster")

    def action_evidence(self, name: str = "") -> None:
        """Save the evidence in the Sync tab, which shows what goes into the file."""
        self.runner.hand_over("sync", EVIDENCE, name)

    def describe(self, width: int) -> Description | None:
        """The selected problem in full, and the facts of the cluster."""
        problem_text = []
        if self.problem:
            problem_text = [*problem_lines((self.problem,), width), ()]
        return cluster_title(self.cluster), [*problem_text, *fact_lines(cluster_facts(self.cluster), width)]

    @on(HsmTile.Clicked)
    def _tile_clicked(self, event: HsmTile.Clicked) -> None:
        self.action_go("hsm", event.hsm_id)

    def _show_zones(self) -> None:
        size = self.app.size
        tall = size.height >= 36
        other_panels_height = 22 if tall else 14
        if problems := problems_of(self.cluster, self.fleet):
            most_problems = 6 if tall else 2
            other_panels_height += min(len(problems), most_problems) + 4
        room = Size(size.width, max(4, size.height - other_panels_height))
        self._zones.show(figures_by_zone(self.cluster, self.fleet), room)

    def _verdict(self, room: Size) -> list[Spans]:
        cluster = self.cluster
        note = " · ".join(filter(None, (cluster.cluster_id, cluster.hsm_type, cluster.mode.replace("_", "-"))))
        areas: list[Span] = [SPACE]
        gap = "  " if self.has_class("-narrow") else "    "
        for mark, name in area_marks(cluster, self.fleet):
            if mark and is_problem(mark):
                name_role = role(mark)
            elif mark:
                name_role = TextRole.PLAIN
            else:
                name_role = TextRole.MUTED
            if mark:
                bullet = sign(mark)
            else:
                bullet = ("–", TextRole.MUTED)
            areas += [bullet, (f" {name}{gap}", name_role)]
        areas[-1] = areas[-1][0].rstrip(), areas[-1][1]
        return [*verdict_lines(*cluster_verdict(cluster, self.fleet), room.width, note, most=2), tuple(areas)]

    def _event_lines(self, room: Size) -> Sequence[Spans]:
        if self._timeline:
            return list(recent_events.event_lines(self._timeline, self.cluster.cluster_id, room))
        return READING

    def _show_sessions(self) -> None:
        """Plot the sum of the minutes for which every HSM with values has one."""
        facts = self._status.facts if self._status else None
        series = []
        if facts and isinstance(facts.sessions, Ok):
            series = list(facts.sessions.value.values())
        sums = Counter[datetime]()
        hsm_counts = Counter[datetime]()
        for sample in (sample for of_hsm in series for sample in of_hsm):
            sums[sample.at] += int(sample.value)
            hsm_counts[sample.at] += 1
        minutes = sorted(at for at in sums if hsm_counts[at] == max(hsm_counts.values()))
        values = [sums[at] for at in minutes]
        show_series(self._sessions, values)
        if not (values and facts):
            self._sessions_head.show([((" ? No values yet", TextRole.MUTED),)])
            self._sessions_axis.show([])
            return
        latest = (f" {values[-1]:,}", TextRole.STRONG), (" now", TextRole.PLAIN)
        peak = ((f"peak {max(values):,}", TextRole.MUTED),)
        first = ((f" {age(facts.at, minutes[0])} ago", TextRole.MUTED),)
        self._sessions_head.draw(lambda room: [apart(latest, peak, room.width)])
        if len(values) > 1:
            self._sessions_axis.draw(lambda room: [apart(first, (("now", TextRole.MUTED),), room.width)])
        else:
            self._sessions_axis.show([((" The chart needs more values", TextRole.MUTED),)])

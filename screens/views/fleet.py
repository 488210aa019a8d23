"""The fleet screen: problems, all clusters with the worst first, and details of the selected one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

from hsmctl.screens.state.command import UiCommand, bindings, needs_initialization
from hsmctl.screens.state.command_list import (
    CEREMONY,
    CHECK,
    CREATE,
    DESCRIBE,
    FILTER,
    HELP,
    KEY,
    LINE,
    NET,
    OPEN,
    OVERVIEW,
    REFRESH,
    SYNC,
)
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.views import fleet_empty
from hsmctl.screens.views.base_screen import Area, BaseScreen, Description
from hsmctl.screens.views.overall_screen import OverallScreen
from hsmctl.screens.widgets.detail import Detail, fact_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.table import Table
from textual import on
from textual.app import ComposeResult
from textual.events import DescendantFocus, ScreenResume
from textual.geometry import Size

if TYPE_CHECKING:
    from hsmctl.screens.state.problem import Problem

    from hsmctl.aws.cluster import Cluster


class FleetScreen(OverallScreen):
    """The first screen."""

    CSS_PATH = None
    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, CHECK, CREATE)
    BINDINGS = bindings([CHECK])
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, SYNC, KEY, OVERVIEW)

    def __init__(self, sessions: SessionGroup) -> None:
        self.clusters: Table[Cluster] = Table(
            (), lambda cluster: cluster.cluster_id, id="clusters", empty=fleet_empty.ASKING
        )
        self.attention: Table[Problem] = Table((), lambda problem: problem.identity, id="attention")
        self._on_problems = False
        self.calm = Detail(id="calm")
        self.lanes = Detail(id="lanes")
        super().__init__(sessions, ("fleet",), self.clusters)

    @property
    def cluster(self) -> Cluster | None:
        """The selected cluster, or the cluster of the selected problem."""
        return self.problem.cluster if self.problem else self.clusters.current

    @property
    def problem(self) -> Problem | None:
        """The selected problem, if the list of problems had the focus last."""
        return self.attention.current if self._on_problems else None

    @property
    def selected_id(self) -> str | None:
        """The id of the selected cluster."""
        return self.cluster.cluster_id if self.cluster else None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands in the key line."""
        if self.cluster is None:
            return (*((DESCRIBE,) if self.fleet.error else ()), REFRESH, CREATE, LINE, HELP)
        return (OPEN, CEREMONY, NET, FILTER, LINE, HELP) if needs_initialization(self) else self.main_commands

    def body(self) -> ComposeResult:
        """The clusters, which is all that the first frame shows."""
        yield Area(self.clusters, id="main")

    async def add_panes(self) -> None:
        """Add the problems above the clusters, the overview if there is room, and the details beside or below."""
        if self.is_attached:  # not if a signal has ended the app meanwhile
            main = self.query_one("#main")
            main.mount(self.calm, self.attention, before=self.clusters)
            main.mount(self.lanes)
            await self.mount(self.detail, after=main)

    @on(ScreenResume)
    def _keep_first_styles(self, event: ScreenResume) -> None:
        if not self.stack_updates:
            event.refresh_styles = False  # they were applied a moment ago

    def move(self, sessions: SessionGroup) -> None:
        """Show other contexts or regions."""
        self._sessions = sessions
        self.clusters.set_empty_text(fleet_empty.ASKING)
        self.clusters.show((), ())
        self.attention.show((), ())
        self.update_data(sessions.fleet)

    def show(self) -> None:
        """Show the data once there is any, problems first."""
        if self.fleet.answered:
            self._show_answers(self.fleet)
        else:
            self.attention.display = self.calm.display = False
        self.lanes.draw(self._lanes)
        self.call_after_refresh(self._moved)

    def _show_answers(self, fleet: FleetState) -> None:
        from hsmctl.screens.views.fleet_table import cluster_columns, no_problem_line, problem_columns, worst_first

        found = self._sessions.problems
        self.attention.show(found, problem_columns(found))
        self.attention.display = bool(found)
        self.calm.display = not found and bool(fleet.clusters)
        self.calm.draw(lambda _: [((" ", TextRole.PLAIN), *no_problem_line(fleet))])
        if fleet.clusters is not None:
            self.clusters.set_empty_text(fleet_empty.no_cluster_lines(self.session))
            columns = self.clusters.rows.columns or cluster_columns(self._sessions)
            self.clusters.show(worst_first(fleet.clusters, fleet), columns)
        elif fleet.error:
            self.clusters.set_empty_text(fleet_empty.UNKNOWN)

    def update_header(self) -> None:
        """Update the ages, including those in the table."""
        super().update_header()
        self.clusters.redraw()

    def describe(self, width: int) -> Description | None:
        """The error of the selected problem, or the cluster."""
        from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, error_details, problem_lines

        error = self.problem.error if self.problem else None if self.cluster else self.fleet.error
        if error:
            return error_details(error)
        if self.problem and self.problem.about:
            return self.problem.brief, problem_lines((self.problem,), width)
        return (cluster_title(self.cluster), fact_lines(cluster_facts(self.cluster), width)) if self.cluster else None

    def action_open(self) -> None:
        """Open the screen about the selected problem, or the selected cluster."""
        if self.problem:
            self.open_problem(self.problem)
        elif self.cluster is None:
            self.action_describe()
        else:
            self.hsmctl_app.go("cluster", self.cluster)

    def on_descendant_focus(self, event: DescendantFocus) -> None:
        """Note which list is meant; a command line or a window does not change that."""
        if isinstance(event.widget, Table) and self._on_problems != (event.widget is self.attention):
            self._on_problems = event.widget is self.attention
            self.detail.update()

    def _detail(self, room: Size) -> Iterable[Spans]:
        """The selected cluster, or why there is none."""
        cluster, error = self.cluster, self.fleet.error
        if cluster is None and not error:
            from hsmctl.screens.widgets.facts import problem_lines

            return problem_lines((self.problem,) if self.problem else self.fleet.unfinished, room.width)
        if cluster is None:
            return fleet_empty.aws_error_lines(error, self.session, room.width) if error else ()
        from hsmctl.screens.views.fleet_details import selected_cluster_lines

        return selected_cluster_lines(cluster, self.fleet, room, self.problem)

    def _lanes(self, room: Size) -> list[Spans]:
        """The overview of all clusters, and the legend."""
        from hsmctl.screens.widgets.legend import with_legend

        lines = list[Spans]([()])
        if clusters := self.clusters.rows.items:
            from hsmctl.screens.views.overview_panels import Overview

            lines += Overview(clusters, self.fleet, self.session.connection.clock.now()).lines(room - (0, 4))
        return with_legend(lines, room.width, room.height)

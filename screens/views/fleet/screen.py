"""The fleet screen: all clusters and PKCS#11 tokens, their problems, and details of the selected row.

It draws the shared state of a `SessionGroup`, which has one session for each context and region. As the first screen of
the UI it must appear quickly: `body` lays out only the banner (the verdict) and the list, `add_panes` mounts the rest
later, and slow imports happen inside methods. Until AWS answers, it shows the state that the previous run saved.
"""

import asyncio
from collections.abc import Hashable, Iterable
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual import on
from textual.app import ComposeResult
from textual.events import DescendantFocus, ScreenResume
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings.tokens import is_cluster_token
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.overall_screen import OverallScreen
from hsmctl.screens.frame.problem_panel import ProblemPanel, problem_keys
from hsmctl.screens.state.commands.command import UiCommand, needs_initialization
from hsmctl.screens.state.commands.command_list import (
    CHECK,
    CREATE,
    DESCRIBE,
    FILTER,
    FIX,
    INITIALIZATION,
    KEY,
    MORE,
    NEW,
    OPEN,
    REFRESH,
)
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.last_known import read_last_known
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED
from hsmctl.screens.state.session.context_session import ShownToken
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.views.fleet import empty as fleet_empty
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.detail import Detail, fact_lines
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.panel import Panel, Split
from hsmctl.screens.widgets.table import Table

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.facts.last_known import LastKnown
    from hsmctl.screens.views.fleet.selected import SelectedCluster
    from hsmctl.status.rules.problem import Problem

_REST_SECONDS = 0.08
"""Longer than the pause between the repeats of a key that is held down."""


class FleetScreen(OverallScreen):
    """A table of clusters and tokens above a table of problems. Commands act on the table that has the focus.

    `_on_problems` is true while the table of problems has the focus. The selected problem then decides which cluster is
    selected. Otherwise the cursor in the table of problems follows the selected cluster.

    Below the tables are `_cluster_preview`, the panels of the selected cluster, and `_bottom_panes`, the figures of all
    clusters beside the facts of the selected row. `_cluster_in_panels` is the cluster for which the preview was last
    drawn.
    """

    CSS_PATH = None
    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, CHECK, CREATE, NEW)

    def __init__(self, sessions: SessionGroup) -> None:
        self.clusters: Table[Cluster | ShownToken] = Table((), _identity, id="clusters")
        connection = sessions.members[0].connection
        self._last_known = _last_known_state(sessions)
        self._problems_panel = ProblemPanel(connection.clock.now, of_several=True, keys=self._problem_keys)
        self._on_problems = False
        self._figures = Detail()
        self._cluster_preview: SelectedCluster | None = None
        """Made with the first cluster, because the first frame does not need it."""
        self._cluster_in_panels: Cluster | None = None
        super().__init__(sessions, self.clusters)
        self.list_panel.entitle("Clusters")
        self._bottom_panes = Split(Panel("All clusters", self._figures, id="figures"), self.detail_panel, id="facts")
        self._bottom_panes.display = False

    @property
    def cluster(self) -> Cluster | None:
        """Return the selected cluster, or the cluster of the selected problem."""
        if self._selected_problem:
            return self._selected_problem.cluster
        if isinstance(self.clusters.current, ShownToken):
            return None
        return self.clusters.current

    @property
    def token(self) -> ShownToken | None:
        """Return the selected token."""
        if isinstance(self.clusters.current, ShownToken) and not self._selected_problem:
            return self.clusters.current
        return None

    @property
    def problem(self) -> Problem | None:
        """Return the selected problem, or the worst of the selected cluster."""
        return self._selected_problem or next(iter(self.cluster_problems()), None)

    @property
    def _selected_problem(self) -> Problem | None:
        if self._on_problems:
            return self._problems_panel.table.current
        return None

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected cluster, or the name of the selected token."""
        if self.token:
            return self.token.name
        return self.cluster.cluster_id if self.cluster else None

    @property
    def is_reading_rows(self) -> bool:
        """Always False: the sessions read the clusters."""
        return False

    @property
    def awaits_status(self) -> bool:
        """Whether the problems that order the clusters are not known yet in some context."""
        fleets = [session.fleet for session in self._sessions.members]
        return any(fleet.clusters and fleet.status_read_at is None for fleet in fleets)

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer, which suggest the next step for the selected row."""
        if self.token:
            return OPEN._replace(label="keys"), NEW, FILTER, MORE
        if not self._sessions.uses_aws:
            return ()
        if self.cluster is None:
            if self.fleet.error is LAB_STOPPED:
                return FIX, MORE
            if self.fleet.error:
                return DESCRIBE, NEW, REFRESH, MORE
            return NEW, REFRESH, MORE
        if needs_initialization(self):
            first = INITIALIZATION
        elif self.problem:
            first = FIX
        else:
            first = CHECK
        return OPEN, first, NEW, FILTER, MORE

    def body(self) -> ComposeResult:
        """Lay out the verdict and the clusters, which is all that the first frame shows."""
        yield self.verdict
        yield self.list_panel

    async def add_panes(self) -> None:
        """Add the problems, the figures of all clusters, and the details."""
        if self.is_attached:  # not if a signal has ended the app meanwhile
            await self.query_one("#body").mount(self._problems_panel, self._bottom_panes)

    @on(ScreenResume)
    def _keep_first_styles(self, event: ScreenResume) -> None:
        """Spare Textual a second styling pass when the screen is first shown."""
        if not self.stack_updates:
            event.refresh_styles = False  # they were applied a moment ago

    def move(self, sessions: SessionGroup) -> None:
        """Switch to another group of sessions, after the user has changed the context or region."""
        self._sessions = sessions
        self._last_known = _last_known_state(sessions)
        self.clusters.show((), ())
        self.clusters.begin_first_reading()
        self.update_data(sessions.fleet)

    def show(self) -> None:
        """Show the current data, or the state saved by the previous run until AWS has answered."""
        fleet = self.fleet
        now = self.session.connection.clock.now
        if fleet.answered:
            self._show_answers(fleet)
        elif not self._sessions.uses_aws:
            self.verdict.draw(lambda room: fleet_empty.opening_tokens_lines(room.width))
            self.list_panel.entitle("Tokens")
        else:
            self.verdict.draw(lambda room: fleet_empty.waiting_lines(self._last_known, now(), room.width))
            self.clusters.set_empty_text(fleet_empty.last_known_lines(self._last_known))
            self._problems_panel.show(())
        self._bottom_panes.display = bool(fleet.clusters)
        # The CSS class "fitted" makes the panel only as high as its rows need.
        self.list_panel.set_class(bool(fleet.clusters), "fitted")
        self._explain_problem()
        self.call_after_refresh(self._show_selected_detail)
        self.call_after_refresh(self._show_selected_cluster)

    def on_resize(self) -> None:
        """Redraw the selected cluster, whose HSMs appear as tiles or lines depending on the size."""
        self._show_selected_cluster()

    @on(Table.Moved, "#clusters, #attention")
    def _show_cluster_when_cursor_rests(self) -> None:
        """Leave the panels of a cluster alone while the cursor passes: they cost as much as the rest of a move."""
        if self.cluster is not self._cluster_in_panels:
            self.run_worker(self._show_cluster_after_rest, group="selected cluster", exclusive=True)  # type: ignore[arg-type]

    async def _show_cluster_after_rest(self) -> None:
        await asyncio.sleep(_REST_SECONDS)
        self._show_selected_cluster()

    def _show_selected_cluster(self) -> None:
        """Draw the panels of the selected cluster, creating them on first use.

        They are hidden if no cluster is selected, and left out until `add_panes` has mounted the panes below them.
        """
        cluster = self.cluster
        self._cluster_in_panels = cluster
        self.set_class(cluster is not None, "-of-cluster")
        if cluster is None or not self._bottom_panes.is_attached:
            if self._cluster_preview:
                self._cluster_preview.hide()
            return
        if self._cluster_preview is None:
            from hsmctl.screens.views.fleet.selected import SelectedCluster

            self._cluster_preview = SelectedCluster()
            self.query_one("#body").mount(*self._cluster_preview.rows, before=self._bottom_panes)
        size = self.app.size
        room = Size(size.width, max(4, size.height // 6))
        self._cluster_preview.show(cluster, self.fleet, self.session.connection.clock.now(), room)

    def _show_answers(self, fleet: FleetState) -> None:
        """Fill the banner, both tables and the figures once AWS has answered or failed."""
        from hsmctl.screens.state.verdicts.cluster_verdict import STOPPED
        from hsmctl.screens.views.fleet.panels import FleetPanels
        from hsmctl.screens.views.fleet.table import fleet_columns, fleet_verdict, worst_first

        problems = self._sessions.problems
        now = self.session.connection.clock.now()
        tokens = [token for token in self._sessions.tokens if not is_cluster_token(token.entry)]
        is_stopped = fleet.error is LAB_STOPPED
        error_fills_list = fleet.clusters is None and not tokens and not is_stopped
        self._problems_panel.show(
            [problem for problem in problems if not (error_fills_list and problem.error is fleet.error)]
        )
        if is_stopped:
            self.verdict.draw(lambda room: verdict_lines(*STOPPED, room.width))
        else:
            self.verdict.draw(lambda room: fleet_verdict(fleet, problems, room.width))
        self.list_panel.entitle("Clusters and tokens" if tokens else "Clusters")
        if is_stopped and fleet.clusters is None:
            self.clusters.set_empty_text(fleet_empty.last_known_lines(self._last_known))
        elif not error_fills_list:
            clusters = worst_first(fleet.clusters or (), fleet)
            self.clusters.set_empty_text(fleet_empty.no_cluster_lines(self.session))
            columns = self.clusters.rows.columns or fleet_columns(self._sessions)
            self.clusters.show([*clusters, *tokens], columns)
            self._figures.draw(FleetPanels(clusters, fleet, now).lines)
        elif fleet.error:
            self.clusters.set_empty_text(list(fleet_empty.aws_error_lines(fleet.error, self.session)))

    def update_header(self) -> None:
        """Update the ages, including those in the table."""
        super().update_header()
        self.clusters.redraw()

    def _add_context_to_advice(self, error: HsmctlError, advice: str) -> str:
        """Add the options of the context in which `error` occurred to the commands in `advice`."""
        if self.cluster or not self._sessions.many:
            return self.runnable(advice)
        for session in self._sessions.members:
            if session.fleet.unread_because is error:
                return for_shell(advice, session.connection.context)
        return advice

    def describe(self, width: int) -> Description | None:
        """Return the title and lines of the details window; None if there is nothing to describe."""
        from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, error_details, problem_lines

        problem = self._selected_problem
        if problem is None and self.clusters.current is None and not self.fleet.error:
            problem = self.problem
        if problem:
            error = problem.error
        elif self.cluster:
            error = None
        else:
            error = self.fleet.error
        if error:
            return error_details(error, partial(self._add_context_to_advice, error))
        if problem and problem.about:
            return problem.brief, problem_lines((problem,), width)
        if self.cluster:
            return (cluster_title(self.cluster), fact_lines(cluster_facts(self.cluster), width))
        return None

    def action_open(self) -> None:
        """Open the screen about the selected problem, or the selected cluster or token."""
        if self._selected_problem:
            self.navigation.open_problem(self._selected_problem)
        elif self.token:
            self.hsmctl_app.go_to_token(KEY.name, self.token)
            self.hsmctl_app.let_screen_ask()
        elif self.cluster is None:
            self.action_describe()
        else:
            self.hsmctl_app.go("overview", self.cluster)

    async def action_fix(self) -> None:
        """Open the fix for the problem that the panel explains, after selecting its cluster."""
        explained = self._problems_panel.table.current
        if explained and explained.cluster and not self._on_problems:
            self.clusters.select(explained.cluster.cluster_id)
        await super().action_fix()

    def _problem_keys(self, problem: Problem, width: int) -> Spans:
        """Return the keyboard hints for a problem. Enter is offered only if it leads to the problem's cluster."""
        return problem_keys(problem, width, opens=self.problem is not None)

    @on(Table.Moved)
    def _explain_problem(self) -> None:
        """Make the problem panel explain the problem that the `f` key would fix."""
        problems = self._problems_panel.table
        if not self._on_problems and problems.rows.items:
            problems.select((self.problem or problems.rows.items[0]).identity)
        problems.explain_again()

    def on_descendant_focus(self, event: DescendantFocus) -> None:
        """Remember which of the two tables has the focus. Focusing the command line or a window changes nothing."""
        if isinstance(event.widget, Table) and self._on_problems != (event.widget is self._problems_panel.table):
            self._on_problems = not self._on_problems
            self._explain_problem()
            self._show_selected_detail()
            self._show_selected_cluster()

    def _detail(self, room: Size) -> Iterable[Spans]:
        """List the facts of the selected cluster, or where the selected token is."""
        if self.token:
            entry = self.token.entry
            return fact_lines((("Module", entry.module), ("Label", entry.label), ("Host", entry.host)), room.width)
        if self.cluster is None:
            return ()
        from hsmctl.screens.widgets.facts import cluster_facts

        return fact_lines(cluster_facts(self.cluster), room.width)


def _identity(row: Cluster | ShownToken) -> Hashable:
    if isinstance(row, ShownToken):
        return row.identity
    return row.cluster_id


def _last_known_state(sessions: SessionGroup) -> LastKnown | None:
    """Return the state saved by the previous run; None with several sessions or without AWS."""
    if sessions.many or not sessions.uses_aws:
        return None
    return read_last_known(sessions.members[0].connection)

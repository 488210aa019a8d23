"""The Overview tab of a cluster: its health, HSMs by zone, problems, and summaries of the other tabs.

Most data comes from `self.fleet`, the state that all screens share; only the recent events are read here. The selection
is in one of three widgets: the zone cards, the problem table (`self.table`) or the client table. Commands act on that
selection, and the problem panel explains its problem.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import cache, partial
from typing import ClassVar

from textual import on, work
from textual.app import ComposeResult
from textual.events import DescendantFocus, Key, ScreenResume
from textual.geometry import Size
from textual.widget import Widget

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.cluster.rules.count_gaps import select_recent
from hsmctl.screens.frame.ageing import HISTORY
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.problem_panel import ProblemPanel, problem_keys
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand, needs_initialization
from hsmctl.screens.state.commands.command_list import (
    ADD,
    CHECK,
    EVIDENCE,
    FIX,
    FLEET,
    INITIALIZATION,
    OPEN,
    REMOVE,
    REPAIRS,
    REPLACE,
)
from hsmctl.screens.state.content.hsm_figures import figures_by_zone, last_hour
from hsmctl.screens.state.facts.mark_rank import is_problem
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import area_marks, cluster_verdict
from hsmctl.screens.views.hsm.details import hsm_description
from hsmctl.screens.views.overview.panels import (
    NOT_READ,
    READING,
    ClientSummary,
    backup_lines,
    capacity_lines,
    client_columns,
    client_rows,
    key_count_note,
    no_client_lines,
)
from hsmctl.screens.views.overview.zone_cards import HsmClicked, ZoneCards
from hsmctl.screens.views.timeline import recent_events
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.detail import Detail, fact_lines
from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, problem_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.measure_panel import MeasurePanel
from hsmctl.screens.widgets.panel import Area, LastRow, Panel
from hsmctl.screens.widgets.repair_text import finished_repair_lines
from hsmctl.screens.widgets.table import Table
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.status import ClusterStatus

_USUAL_DELAY = timedelta(minutes=3)
"""How late CloudWatch's newest value may be before the plot shows that as a gap."""
_MIN_WIDTH_FOR_COUNTS = 100
"""Width from which the capacity is shown in counts."""


class OverviewScreen(ClusterBaseScreen):
    """The first tab. Keyboard commands act on what was selected last: an HSM, a problem or a client."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *REPAIRS, EVIDENCE)
    shows_repairs = True

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._problems_panel = ProblemPanel(session.connection.clock.now, of_several=False, keys=self._problem_keys)
        self._repair = Detail()
        self._repair_panel = Panel("", self._repair, classes="fitted")
        self._repair_panel.display = False
        self._zones = ZoneCards()
        self._capacity = Detail(id="capacity")
        self._capacity_panel = Panel("Capacity", self._capacity)
        self._clients: Table[ClientSummary] = Table((), lambda client: client.name, id="clients", empty=READING)
        self._backups = Detail()
        self._events = Detail(classes=HISTORY)
        self._sessions = MeasurePanel("Sessions, all HSMs", id="sessions")
        self._recent_events: recent_events.RecentEvents | HsmctlError | None = None
        self._selection_widget: Widget | None = None
        """Where the selection is. A window or a command line takes the focus, but does not change that."""
        self._explained_client = ""
        super().__init__(session, cluster, self._problems_panel.table)

    @property
    def problem(self) -> Problem | None:
        """Return the problem whose explanation is shown: that of the selected HSM or client, or else the worst."""
        return self._problems_panel.table.current

    @property
    def selected_id(self) -> str:
        """Return the selected HSM or client, the HSM of the selected problem, or the cluster."""
        if name := self._selected_hsm or self._selected_client:
            return name
        if self.problem and self.problem.hsms and self._concerns_selection(self.problem):
            return self.problem.hsms[0]
        return self.cluster.cluster_id

    @property
    def data_time(self) -> datetime | None:
        """Return when the figures were read."""
        return self.fleet.status_read_at or self.fleet.read_at

    @property
    def is_reading_rows(self) -> bool:
        """Always False: the screen itself reads only the events, which cannot be selected."""
        return False

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        fix = (FIX,) if self.problem else ()
        if needs_initialization(self):
            return *fix, INITIALIZATION, FLEET
        if self._selected_hsm:
            return (OPEN, *fix, REPLACE, REMOVE)
        if self._selected_client or self.problem:
            return (OPEN, *fix, CHECK, FLEET)
        return (CHECK, ADD, FLEET)

    @property
    def _selected_hsm(self) -> str:
        return self._zones.selected if self._selection_widget is self._zones else ""

    @property
    def _selected_client(self) -> str:
        if self._selection_widget is self._clients and self._clients.current:
            return self._clients.current.name
        return ""

    def _concerns_selection(self, problem: Problem) -> bool:
        """Return whether a problem, or one of the problems that follow from it, concerns the selected HSM or client.

        A problem concerns an HSM if it names the HSM, or if it is a blocked network path that cuts a client off from
        it. If the selection is in neither the zone cards nor the client table, every problem counts.
        """
        related_problems = (problem, *problem.consequences)
        if self._selection_widget is self._zones:
            return any(self._selected_hsm in (*part.hsms, *part.path.cut_off_hsms) for part in related_problems)
        if self._selection_widget is self._clients:
            return any(part.client and part.client == self._selected_client for part in related_problems)
        return True

    @property
    def _status(self) -> ClusterStatus | None:
        return self.fleet.statuses.get(self.cluster.cluster_id)

    @property
    def _has_room_for_counts(self) -> bool:
        return self.app.size.width >= _MIN_WIDTH_FOR_COUNTS

    def body(self) -> ComposeResult:
        """Lay out the verdict, zones, problems, summaries, events and sessions."""
        yield from (self.verdict, self._zones, self._problems_panel, self._repair_panel)
        with Area(id="summary", classes="row"):
            yield Panel("Clients", self._clients)
            yield Panel("Backups", self._backups)
            yield self._capacity_panel
        with LastRow(classes="rest"):
            yield Panel("Recent events (UTC)", self._events, id="events")
            yield self._sessions

    def on_mount(self) -> None:
        """Also start reading the recent events."""
        super().on_mount()
        self.reload()

    def on_resize(self) -> None:
        """Choose between tiles and lines, and how much of a finished repair is shown."""
        self._show_finished_repair()
        self._show_zones()
        self._explain_key_count()

    def show(self) -> None:
        """Show the current data."""
        cluster = self.cluster
        status = self._status
        now = self.session.connection.clock.now
        self.verdict.draw(cache(self._verdict))  # it shows no age, so the same lines serve until there is new data
        self._problems_panel.show(self.cluster_problems())
        self._show_finished_repair()
        if self.table.current and self.focused is None:
            self.set_focus(self._selection_widget or self.table)
        self._show_zones()
        clients = client_rows(status, self.known_problems)
        is_unread = status is None and self.fleet.status_error
        self._clients.can_focus = bool(clients)
        if clients != list(self._clients.rows.items):
            self._clients.show(clients, client_columns(clients))
            self._clients.reveal_new_first_row()
        if not clients:
            self._clients.set_empty_text(NOT_READ if is_unread else no_client_lines(status))
        if is_unread:
            self._backups.show(NOT_READ)
        else:
            self._backups.draw(lambda room: backup_lines(status, self.known_problems, now(), room))
        self._capacity.draw(lambda room: capacity_lines(cluster, status, room.width, roomy=self._has_room_for_counts))
        self._explain_key_count()
        self._events.draw(self._event_lines)

    @work(group="events", exclusive=True)
    async def _read_events(self) -> None:
        read = partial(recent_events.read_recent_actions, self.session.connection, self.cluster)
        try:
            self._recent_events = await call(read)
        except HsmctlError as error:
            self._recent_events = error
        self._events.update()

    def reload(self) -> None:
        """Read the events again."""
        if self.fleet.error is not LAB_STOPPED:
            self._read_events()

    def action_refresh(self) -> None:
        """Read everything again."""
        super().action_refresh()
        self.reload()

    def action_open(self) -> None:
        """Open the selected HSM, the paths of the selected client, the evidence of the problem, or the HSMs.

        If there is no problem and a repair has just ended, open the Sync tab instead of the HSMs, because it lists the
        repair's steps.
        """
        if self._selected_hsm:
            self.action_go("hsm", self._selected_hsm)
        elif self._selected_client:
            self.hsmctl_app.go("net", self.cluster, self._selected_client)
        elif self.problem:
            self.navigation.open_problem(self.problem)
        elif self.finished_repair:
            self.action_go("sync")
        else:
            self.action_go("cluster")

    async def action_shell(self, name: str = "") -> None:
        """Open a shell on the named or the selected client host."""
        await super().action_shell(name or self._selected_client)

    def action_evidence(self, name: str = "") -> None:
        """Save the evidence in the Sync tab, which shows what goes into the file."""
        self.runner.hand_over("sync", EVIDENCE, name)

    def describe(self, width: int) -> Description | None:
        """Describe the selected HSM, or the selected problem in full and the facts of the cluster."""
        for hsm in self.cluster.hsms:
            if hsm.hsm_id == self._selected_hsm:
                return hsm.hsm_id, hsm_description(self.cluster, hsm, self.fleet, width, self.runnable)
        problem_text = []
        if self.problem:
            problem_text = [*problem_lines((self.problem,), width), ()]
        return cluster_title(self.cluster), [*problem_text, *fact_lines(cluster_facts(self.cluster), width)]

    def on_key(self, event: Key) -> None:
        """Let any arrow key make a first selection, and ← and → lead from a list to the HSMs."""
        if self.focused is None and event.key in ("up", "down", "left", "right"):
            self._select_first_available((self._zones, self.table, self._clients))
            event.stop()
        elif isinstance(self.focused, Table) and event.key in ("left", "right"):
            self._select_first_available((self._zones,))
            event.stop()

    @on(Table.Left)
    def _focus_adjacent_widget(self, event: Table.Left) -> None:
        """Move the selection on when the cursor leaves a table past its first or last row.

        From top to bottom, the widgets are the zone cards, the problem table and the client table.
        """
        if event.upwards:
            self._select_first_available((self.table, self._zones))
        else:
            self._select_first_available((self._clients,))

    @on(ZoneCards.Left)
    def _focus_below_zones(self) -> None:
        """Move the selection to the next table when the cursor leaves the zone cards downwards."""
        self._select_first_available((self.table, self._clients))

    def _select_first_available(self, widgets: Sequence[Widget]) -> None:
        """Move the selection to the first of these widgets that has something to select and is not focused."""
        for widget in widgets:
            # `counts[0]` is the number of rows that the table shows.
            is_empty = isinstance(widget, Table) and not widget.counts[0]
            if widget.focusable and not is_empty and widget is not self.focused:
                self.set_focus(widget)
                self._move_selection_to(widget)
                return

    @on(DescendantFocus)
    def _focus_moved(self) -> None:
        if self.focused in (self._zones, self.table, self._clients):
            self._move_selection_to(self.focused)

    def _move_selection_to(self, widget: Widget | None) -> None:
        if widget is not self._selection_widget:
            self._selection_widget = widget
            self._zones.show_selection(shown=widget is self._zones)
            self._selection_moved()

    @on(HsmClicked)
    def _hsm_clicked(self, event: HsmClicked) -> None:
        """Select the HSM; open it if it is selected already."""
        was_selected = event.hsm_id == self._selected_hsm
        self._zones.select(event.hsm_id)
        self.set_focus(self._zones)
        self._move_selection_to(self._zones)
        if event.wants_menu:
            self.action_actions()
        elif was_selected:
            self.action_open()

    @on(Table.Moved, "#clients")
    def _client_shown(self) -> None:
        """React if another client was selected.

        The table also posts `Moved` after a refresh, which must not move the cursor.
        """
        if self._selected_client != self._explained_client:
            self._selection_moved()

    @on(ZoneCards.Moved)
    def _selection_moved(self) -> None:
        """Explain the problem of the HSM or client that the user has selected, or else the worst."""
        self._explained_client = self._selected_client
        if self.problem and not self._concerns_selection(self.problem):
            problems = self.table.rows.shown
            self.table.select(next(filter(self._concerns_selection, problems), problems[0]).identity)
        self._problems_panel.table.explain_again()
        self.update_header()

    def _problem_keys(self, problem: Problem, width: int) -> Spans:
        """Return the keyboard hints for a problem. Enter is left out while it would open an HSM or a client."""
        return problem_keys(problem, width, opens=not (self._selected_hsm or self._selected_client))

    @on(ScreenResume)
    def _explain_key_count(self) -> None:
        cli = self.fleet.key_listings.get(self.cluster.cluster_id)
        note = key_count_note(self._status, cli.listing.scope.listed_keys if cli else None)
        self._capacity_panel.note(note if self._has_room_for_counts else "")  # a narrow panel shows no count

    def _show_finished_repair(self) -> None:
        """Show the result of a finished repair. Its steps are listed only on a tall screen without problems."""
        repair = self.finished_repair
        self._repair_panel.display = repair is not None
        if repair is None:
            return
        has_room = self.has_class("-tall") and not self._problems_panel.display
        self._repair_panel.entitle(repair.title)
        self._repair_panel.note("" if has_room or not repair.rows else "Sync lists all steps")
        if not has_room:
            repair = repair._replace(rows=())
        self._repair.draw(partial(finished_repair_lines, repair))

    def _show_zones(self) -> None:
        """Draw the zone cards, and all sessions if the cards plot none.

        The room of the cards depends on the terminal alone: a problem takes its lines from the recent events.
        """
        size = self.app.size
        tall = size.height >= 36
        other_panels_height = 27 if tall else 19
        room = Size(size.width, max(4, size.height - other_panels_height))
        self._zones.show(figures_by_zone(self.cluster, self.fleet), last_hour(self.cluster, self.fleet), room)
        shows_total = tall and not (self._zones.has_plots or self._problems_panel.display or self._repair_panel.display)
        self._sessions.set_class(shows_total, "-calm")
        if shows_total:
            self._show_sessions()

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the banner, followed by a line with a symbol for each area of the cluster's health.

        An area whose mark is None has nothing to report, and gets a muted dash.
        """
        cluster = self.cluster
        note = " · ".join(filter(None, (cluster.cluster_id, cluster.hsm_type, cluster.mode.replace("_", "-"))))
        if self.has_class("-narrow") and self.table.rows.items:  # it would read as a part of the problem's name
            note = ""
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
        # The last area is that of the certificates; its title is shortened if the line does not fit.
        if sum(len(text) for text, _ in areas) > room.width:
            areas[-1] = areas[-1][0].replace("ertificate", "ert"), areas[-1][1]
        most_lines = 2 if self.has_class("-tall") or not self.table.rows.items else 1
        return [*verdict_lines(*cluster_verdict(cluster, self.fleet), room.width, note, most_lines), tuple(areas)]

    def _event_lines(self, room: Size) -> Sequence[Spans]:
        if self.fleet.error is LAB_STOPPED:
            return NOT_READ
        if self._recent_events:
            seen_events = self.session.seen_events(self.cluster)
            return list(recent_events.event_lines(self._recent_events, seen_events, room))
        return READING

    def _show_sessions(self) -> None:
        """Plot the total of sessions. Minutes in which some HSM has no value are left out, to avoid false dips."""
        facts = self._status.facts if self._status else None
        series = []
        if facts and isinstance(facts.sessions, Ok):
            series = list(select_recent(facts.sessions.value, facts.at).values())
        sums = Counter[datetime]()
        hsm_counts = Counter[datetime]()
        for sample in (sample for hsm_samples in series for sample in hsm_samples):
            sums[sample.at] += int(sample.value)
            hsm_counts[sample.at] += 1
        most_hsms = max(hsm_counts.values(), default=0)
        samples = [Sample(minute, sums[minute]) for minute in sorted(sums) if hsm_counts[minute] == most_hsms]
        until = facts.at if facts else self.session.connection.clock.now()
        since = until
        if samples:
            since = samples[0].at
            if until - samples[-1].at < _USUAL_DELAY:
                until = samples[-1].at + timedelta(minutes=1)
        self._sessions.show(samples, since, until)

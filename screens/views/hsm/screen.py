"""The screen of one HSM: its problems, metric plots, live audit log, network and clients.

Problems come from `self.fleet`, the state that all screens share. The screen itself reads three things in separate
background workers: CloudWatch metrics, the network paths from clients, and the audit log in CloudWatch Logs. It polls
the log every few seconds and accumulates the entries in an `AuditTail`.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import ClassVar, NamedTuple

from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark, Tone
from hsmctl.cluster.audit_logs import SMALL_LOG, AuditLogs, LogRequest
from hsmctl.cluster.rules.audit_log import ROUTINE, SUCCESS, AuditEntry
from hsmctl.cluster.rules.log_search import FAILURES
from hsmctl.connection import Connection
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.data_screen import Description, ScreenLocation
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import CHECK, FIX, HSM, REMOVE, REPLACE, SESSIONS, SINCE
from hsmctl.screens.state.content.hsm_figures import HsmFigures, figures_by_zone
from hsmctl.screens.state.content.hsm_series import USUAL_SPAN, HsmHistory, read_history
from hsmctl.screens.state.content.reachability import Reachability
from hsmctl.screens.state.content.read_network import read_paths
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import hsm_marks, problems_of, problems_of_hsm
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict, problem_word
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.problem_count import problem_count
from hsmctl.screens.state.words.short_names import state_word
from hsmctl.screens.views.hsm.details import client_lines, health_lines, hsm_description, hsm_findings, peer_lines
from hsmctl.screens.views.timeline.screen import EVENT_COLUMNS, TimelineRow, event_details, parse_time
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.detail import Detail, note_lines
from hsmctl.screens.widgets.facts import hsm_facts, problem_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.measure_panel import MeasurePanel
from hsmctl.screens.widgets.panel import Area, Panel, Split
from hsmctl.screens.widgets.repair_text import finished_repair_lines
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import TextWindow
from hsmctl.status.rules.event_groups import EventGroup
from hsmctl.status.rules.event_labels import with_labels
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.timeline import Importance, TimelineEvent, audit_log_events
from hsmctl.sync.listing.key_labels import KeyLabelCache

_DELIVERY_DELAY = timedelta(minutes=15)
"""How far each further reading of the audit log goes back, because entries can be delivered late."""
_MOST_ENTRIES = 5_000
"""Largest number of entries shown."""


class AuditTail(NamedTuple):
    """The part of an HSM's audit log that has been read so far."""

    entries: Sequence[AuditEntry] = ()
    events: Sequence[TimelineEvent] = ()
    """The entries as timeline events, with further events where entries are missing; newest first."""
    until: datetime | None = None
    """The time of the last read; None before the first."""
    gap: str = ""
    """A warning for the banner that says why entries may be missing; empty if the log is complete."""

    def with_new_entries(self, connection: Connection, cluster: Cluster, hsm_id: str, since: datetime) -> AuditTail:
        """Read the log from shortly before the last read ended, and return a tail with the new entries added.

        This blocks, so it is called on a thread. `since` is the start of the period that the screen shows. The reads
        overlap because entries can be delivered late, so duplicates are removed.

        A period with at most `whole_up_to` entries is read completely: 5,000 for the first read, and 1,000 for later
        ones. Of a larger one, only the newest entries are. Before the time `log.filtered_before`, the opcodes that an
        application may log with every request (`ROUTINE`) are then left out, unless they failed.

        After such a filtered read, the entries of earlier reads are filtered in the same way. Those that remain are
        flagged `follows_unread`, which means that entries before them were skipped on purpose and must not be reported
        as lost.

        Raises HsmctlError if CloudWatch Logs cannot be read.
        """
        now = connection.clock.now()
        request = LogRequest(
            cluster_id=cluster.cluster_id,
            since=max(since, (self.until or since) - _DELIVERY_DELAY),
            until=now,
            whole_up_to=SMALL_LOG if self.until else _MOST_ENTRIES,
            searches=(FAILURES,),
            names_actors=True,
        )
        log = connection.use(AuditLogs).read(request, [hsm_id])[hsm_id]
        if log.error:
            raise log.error
        earlier_entries = self.entries
        if log.filtered_before:  # otherwise an application's entries would soon push out all others
            notable_entries = (
                entry for entry in earlier_entries if entry.opcode not in ROUTINE or entry.code != SUCCESS
            )
            earlier_entries = [replace(entry, follows_unread=True) for entry in notable_entries]
        distinct_entries = sorted(dict.fromkeys((*earlier_entries, *log.entries)), key=lambda entry: entry.at)
        entries = distinct_entries[-_MOST_ENTRIES:]
        unlabelled = list(audit_log_events(hsm_id, entries, now, has_other_hsms=len(cluster.active_hsms) > 1))
        events = with_labels(unlabelled, connection.use(KeyLabelCache).recall(cluster.cluster_id))
        # Empty unless some entries could not be parsed.
        gap = log.format_doubt
        if len(distinct_entries) >= _MOST_ENTRIES:
            gap = f"only the newest {_MOST_ENTRIES:,} entries are shown"
        elif any(entry.follows_unread for entry in entries):
            gap = "the audit log is large, so older routine events are left out"
        return AuditTail(entries, sorted(events, key=lambda event: event.at)[::-1], now, gap)


LONGEST = timedelta(days=15)
"""The longest period that can be shown: CloudWatch keeps one-minute values for this time."""
TAIL_SECONDS = 5.0
"""The interval at which the audit log is polled."""
_HSM_COMMANDS = (CHECK, SINCE, SESSIONS, REMOVE, REPLACE)
_LOADING_LINES: tuple[Spans, ...] = ((sign(Mark.PENDING), (" Reading the audit log", TextRole.MUTED)),)
_NO_ENTRY_LINES: tuple[Spans, ...] = (
    (("No audit log entry in this period. e shows logins, :since 24h goes further back.", TextRole.MUTED),),
)
_COLUMNS = tuple(column for column in EVENT_COLUMNS if column.name in ("TIME", "WHAT", "WHO"))


class HsmScreen(ClusterBaseScreen):
    """The screen of one HSM."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_HSM_COMMANDS)
    reload_seconds = 120.0

    def __init__(self, session: ContextSession, cluster: Cluster, hsm_id: str) -> None:
        self._hsm_id = hsm_id
        self._span = USUAL_SPAN
        self._shows_logins = False
        self._history: HsmHistory | HsmctlError | None = None
        self._paths: Reachability | HsmctlError | None = None
        self._tail = AuditTail()
        self._plots = {name: MeasurePanel(name.capitalize(), id=name) for name in ("keys", "sessions")}
        self._peers = Detail()
        self._figures: Sequence[HsmFigures] = ()
        self.entries: Table[TimelineRow] = Table(_COLUMNS, lambda row: row.identity, id="audit", empty=_LOADING_LINES)
        self.entries.shows_newest = True
        super().__init__(session, cluster, self.entries)

    @property
    def hsm(self) -> Hsm | None:
        """Return the HSM as last seen; None if it is gone."""
        return next((hsm for hsm in self.cluster.hsms if hsm.hsm_id == self._hsm_id), None)

    @property
    def selected_id(self) -> str:
        """Return the id of the HSM."""
        return self._hsm_id

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """Return the header's breadcrumbs: the cluster and the HSM."""
        return (super().crumbs[0], (self._hsm_id, HSM))

    @property
    def location(self) -> ScreenLocation:
        """Return the location with which the navigation history can reopen this HSM."""
        return ScreenLocation(self.noun, self.cluster, self._hsm_id)

    @property
    def data_time(self) -> datetime | None:
        """Return when the metrics were read."""
        return self._history.until if isinstance(self._history, HsmHistory) else None

    @property
    def problem(self) -> Problem | None:
        """Return the HSM's worst problem."""
        return next((problem for problem in self.cluster_problems() if self._hsm_id in problem.hsms), None)

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        commands = (CHECK, REPLACE, REMOVE, SESSIONS, SINCE)
        if self.problem:
            return FIX, *commands
        return commands

    def body(self) -> ComposeResult:
        """Lay out the verdict, keys and sessions beside those of the peers, and the audit log beside the details."""
        yield self.verdict
        peers = Panel("Peers", self._peers, id="peers")
        yield Area(*self._plots.values(), peers, id="measures", classes="row")
        self.list_panel.entitle("Audit log (UTC)")
        yield Split(self.list_panel, self.detail_panel, classes="-beside")

    def on_mount(self) -> None:
        """Read everything, and follow the audit log."""
        super().on_mount()
        self.reload()
        self.set_interval(TAIL_SECONDS, self.follow)

    def show(self) -> None:
        """Show the current data."""
        self.verdict.draw(self._verdict)
        self._figures = [figures for zone in figures_by_zone(self.cluster, self.fleet).values() for figures in zone]
        self._peers.draw(partial(peer_lines, self._figures, self._hsm_id))
        self._show_plots()
        self.detail.draw(self._detail)

    def reload(self) -> None:
        """Read the metrics, the network paths and the audit log, each in its own worker."""
        self._read_history()
        self._read_paths()
        self._read_log()

    def follow(self) -> None:
        """Read new entries of the audit log, unless the screen is covered or is reading already.

        Nothing is read if automatic refreshing is paused, which sets its interval `every` to 0.
        """
        if self.on_top and self.hsmctl_app.every and not self.busy:
            self._read_log()

    def describe(self, width: int) -> Description | None:
        """Describe what is wrong with the HSM, and its facts."""
        if self.hsm:
            return (self._hsm_id, hsm_description(self.cluster, self.hsm, self.fleet, width, self.runnable))
        return None

    def action_open(self) -> None:
        """Show the selected entry of the audit log."""
        if row := self.entries.current:
            self.app.push_screen(TextWindow(row.what, event_details(row, 0)))

    def action_refresh(self) -> None:
        """Read everything again."""
        super().action_refresh()
        self.reload()

    def action_sessions(self) -> None:
        """Show or hide logins and logouts."""
        self._shows_logins = not self._shows_logins
        self.entries.expect_other_items()
        self._show_log_entries()

    def action_since(self, wanted: str = "") -> None:
        """Set the period of the plots and the audit log. `wanted` is a time such as `24h`; empty means one hour."""
        now = self.session.connection.clock.now()
        try:
            span = now - parse_time(wanted or "1h", now)
        except UsageError as error:
            self.warn(error_text(error))
            return
        if timedelta(minutes=1) <= span <= LONGEST:
            self._span = span
            self._tail = AuditTail()
            self.entries.expect_other_items()
            self.reload()
        else:
            self.warn(f"choose a period from 1m to {LONGEST.days}d")

    @property
    def _period_start(self) -> datetime:
        return self.session.connection.clock.now() - self._span

    @work(group="history", exclusive=True)
    async def _read_history(self) -> None:
        try:
            self._history = await call(
                partial(read_history, self.session.connection, self.cluster, [self._hsm_id], self._period_start)
            )
        except HsmctlError as error:
            self._history = error
        self.update_data(self.fleet)

    @work(group="paths", exclusive=True)
    async def _read_paths(self) -> None:
        try:
            self._paths = await read_paths(self.session, self.cluster)
        except HsmctlError as error:
            self._paths = error
        self.detail.update()

    @work(group="audit", exclusive=True)
    async def _read_log(self) -> None:
        read = partial(
            self._tail.with_new_entries, self.session.connection, self.cluster, self._hsm_id, self._period_start
        )
        try:
            self._tail = await call(read)
        except HsmctlError as error:
            self._tail = self._tail._replace(gap=f"could not read the audit log: {error}")
        self._show_log_entries()

    def _show_log_entries(self) -> None:
        events = (event for event in self._tail.events if self._shows_logins or event.weight is not Importance.SESSION)
        if self._tail.gap:  # entries may be missing, so do not say that there is none
            self.entries.set_empty_text(((),))
        else:
            self.entries.set_empty_text(_NO_ENTRY_LINES)
        self.entries.show([TimelineRow(fold=EventGroup((event,))) for event in events])
        self.verdict.update()

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the banner: the HSM's own problems, else the clients that cannot reach it, else its health.

        If AWS could not be read (`unread_because`), the verdict on the whole cluster replaces the health. A note
        follows if the audit log is incomplete.
        """
        hsm = self.hsm
        cluster = self.cluster
        if hsm is None:
            says = f"{self._hsm_id} is no longer in the cluster. Press 8 to see why."
            return verdict_lines(Mark.ATTENTION, "deleted", says, room.width)
        mark = hsm_marks(cluster, self.fleet)[hsm.hsm_id]
        problems = problems_of_hsm(cluster, hsm.hsm_id, self.fleet)
        blocked_paths = [path for path in problems_of(cluster, self.fleet) if hsm.hsm_id in path.path.cut_off_hsms]
        if problems:
            verdict = problems[0].mark, problem_word(problems[0]), f"{capital(problem_count(problems))} on this HSM"
        elif blocked_paths:
            clients = ", ".join(path.client for path in blocked_paths)
            verdict = Mark.ATTENTION, "blocked", f"{clients} cannot reach this HSM. Press 5 to see why."
        elif self.fleet.unread_because:
            verdict = cluster_verdict(cluster, self.fleet)
        elif mark.tone is Tone.GOOD:
            verdict = mark, "active", "No problems found on this HSM"
        else:
            verdict = mark, state_word(hsm.state), "Its health is not known yet"
        lines = verdict_lines(*verdict, room.width, f"{hsm.zone} · {hsm.hsm_type or cluster.hsm_type}")
        if self._tail.gap:
            lines += note_lines(sign(Mark.UNREADABLE), capital(self._tail.gap), room.width)
        return lines

    def _show_plots(self) -> None:
        """Plot this HSM's keys and sessions, or show why a metric could not be read."""
        history = self._history
        most_keys = max((peer.keys for peer in self._figures if peer.keys and peer.hsm_id != self._hsm_id), default=0)
        for name, plot in self._plots.items():
            if isinstance(history, HsmctlError):
                plot.show_error(Mark.UNREADABLE, str(history))
            elif history:
                series = next(series for series in history.series if series.name == name)
                behind = name == "keys" and series.samples and series.samples[-1].value < most_keys
                if series.error:
                    plot.show_error(Mark.UNREADABLE, str(series.error))
                else:
                    peers_note = ""
                    if behind:
                        peers_note = f", peers {most_keys:,}"
                    plot.show(series.samples, history.since, history.until, peers_note)
        shown_plots = [plot for plot in self._plots.values() if not plot.is_silent]
        self.set_class(not shown_plots, "-no-plot")
        self.set_class(len(shown_plots) > 1, "-two-plots")

    def _detail(self, room: Size) -> list[Spans]:
        """Return the details panel: the HSM's problems, health, clients and network.

        A repair can remove the HSM. The panel then shows how the repair ended, or until then the cluster's first
        problem.
        """
        if self.hsm is None and (repair := self.finished_repair):
            return finished_repair_lines(repair, room)
        if self.hsm is None:  # its repair may go on
            return problem_lines(self.cluster_problems()[:1], room.width)
        facts = [fact for fact in hsm_facts(self.hsm) if fact[0] != "ID"]
        facts += [("VPC", self.cluster.vpc_id), ("security group", self.cluster.security_group)]
        lines = list(hsm_findings(self.cluster, self._hsm_id, self.fleet, room.width, self.runnable))
        if isinstance(self._history, HsmHistory):
            lines += health_lines(self._history, room.width)
        lines += client_lines(self._paths, self._hsm_id, room.width)
        return [*lines, (), *section("Network", facts, room.width)]

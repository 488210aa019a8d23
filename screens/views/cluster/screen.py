"""The HSMs tab: a table of one cluster's HSMs, with details of the selected HSM and of the cluster.

The screen reads nothing itself. It draws `self.fleet`, the shared state that background reads keep current, and the
base class calls `show` when that changes.
"""

from collections.abc import Callable
from typing import ClassVar

from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.count_gaps import select_recent
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.state.commands.command import UiCommand, form_command, needs_initialization, report_command
from hsmctl.screens.state.commands.command_list import (
    ADD,
    DESCRIBE,
    FILTER,
    FIX,
    INITIALIZATION,
    OPEN,
    REMOVE,
    REPAIRS,
    REPLACE,
)
from hsmctl.screens.state.commands.shared_forms import RESET_LOGIN
from hsmctl.screens.state.content.hsm_figures import HsmFigures, figures_by_zone
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import hsm_problem, problems_of, worst_hsms_first
from hsmctl.screens.state.verdicts.cluster_verdict import area_marks, cluster_verdict, problem_verdict, problem_word
from hsmctl.screens.state.verdicts.problem_screens import screen_of
from hsmctl.screens.state.words.short_names import state_word, zone_names
from hsmctl.screens.views.cluster.details import certificate_lines
from hsmctl.screens.views.hsm.details import count_text, hsm_description
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import Detail, heading
from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, problem_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.measure_panel import MeasurePanel
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.repair_text import finished_repair_lines
from hsmctl.screens.widgets.table import Table
from hsmctl.status.rules.problem import Problem
from hsmctl.token.rules.hsm_limits import SESSIONS

_NO_HSM = (
    (("This cluster has no HSM.", TextRole.STRONG),),
    (("Its keys cannot be used until you add one with +. Without HSMs it costs nothing.", TextRole.MUTED),),
)


def _total_if_number(word: str) -> str:
    """Return the form field that a bare argument fills: `:scale 3` sets `total`."""
    return "total" if word.isdecimal() else ""


FORMS = (
    form_command("scale", "set the number of HSMs", "cluster", "scale")._replace(shorthand=_total_if_number),
    RESET_LOGIN,
    form_command("modify", "change backup retention or HSM type", "cluster", "modify"),
    form_command("tag", "set tags of the cluster", "cluster", "tag", label="set tags"),
    form_command("untag", "remove tags from the cluster", "cluster", "untag", label="remove tags"),
    form_command("delete_cluster", "delete the cluster; it must have no HSM", "cluster", "delete"),
)
"""Forms of `hsmctl cluster` and `hsmctl login`."""
CAPACITY = report_command("capacity", "show how much of each limit is used", "cluster", "capacity")


class ClusterScreen(ClusterBaseScreen):
    """The screen of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *REPAIRS, *FORMS, CAPACITY)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, ADD, REPLACE, REMOVE, FILTER)
    shows_repairs = True

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._figures: dict[str, HsmFigures] = {}
        self._facts = Detail()
        self._busiest = MeasurePanel(f"Sessions on the busiest HSM (limit {SESSIONS:,})", id="busiest")
        self.hsms: Table[Hsm] = Table(self._columns(), lambda hsm: hsm.hsm_id, id="hsms", empty=_NO_HSM)
        super().__init__(session, cluster, self.hsms)

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected HSM, or of the cluster if no HSM is selected."""
        if self.hsms.current:
            return self.hsms.current.hsm_id
        return self._cluster.cluster_id

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        if needs_initialization(self):
            return (INITIALIZATION, ADD, DESCRIBE)
        if self.problem:
            return FIX, *self.main_commands
        return self.main_commands

    @property
    def problem(self) -> Problem | None:
        """Return the worst problem of the selected HSM, or else of the cluster."""
        return next(
            (problem for problem in self.cluster_problems() if self.selected_id in problem.hsms), super().problem
        )

    def body(self) -> ComposeResult:
        """Lay out the verdict, the HSMs, the selected one beside the cluster, and the load."""
        self.list_panel.entitle("HSMs")
        yield from (self.verdict, self.list_panel)
        yield Area(self.detail_panel, Panel("Cluster", self._facts, id="cluster"), id="below")
        yield self._busiest

    def show(self) -> None:
        """Redraw the table, the panes and the session plot from the shared state.

        The plot gets the samples of all HSMs and keeps the highest in each column. They are sorted by time and then
        value, because the last one is printed as the current figure of the busiest HSM.
        """
        cluster = self.cluster
        status = self.fleet.statuses.get(self.cluster.cluster_id)
        self._figures = {
            figures.hsm_id: figures for zone in figures_by_zone(cluster, self.fleet).values() for figures in zone
        }
        facts = status.facts if status else None
        if facts and isinstance(facts.sessions, Failed):
            self._busiest.show_error(Mark.UNREADABLE, str(facts.sessions.error))
        elif facts:
            sessions = select_recent(facts.sessions.value, facts.at) if isinstance(facts.sessions, Ok) else {}
            samples = sorted(
                (sample for hsm_samples in sessions.values() for sample in hsm_samples),
                key=lambda sample: (sample.at, sample.value),
            )
            self._busiest.show(samples, samples[0].at if samples else facts.at, facts.at)
        self.hsms.show(worst_hsms_first(cluster, self.fleet))
        self.hsms.point_out_new_rows()
        self.verdict.draw(self._verdict)
        self._facts.draw(self._cluster_lines)
        self.detail.update()

    def describe(self, width: int) -> Description | None:
        """Describe what is wrong with the selected HSM, its facts, and those of the cluster."""
        if self.hsms.current:
            title = self.hsms.current.hsm_id
        else:
            title = cluster_title(self.cluster)
        return title, [*self._detail(Size(width, 0)), heading("Cluster"), *self._cluster_lines(Size(width, 0))]

    def action_open(self) -> None:
        """Open the selected HSM."""
        if self.hsms.current:
            self.action_go("hsm")
        else:
            self.action_describe()

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the banner: the worst problem of an HSM or the cluster, or else how many HSMs are active."""
        cluster = self.cluster
        # The first area of a cluster's health is its HSMs; its title is their count in words.
        mark, hsm_count_text = next(area_marks(cluster, self.fleet))
        problems = problems_of(cluster, self.fleet)
        worst = next((problem for problem in problems if screen_of(problem) in ("hsm", "cluster")), None)
        # Marks are ranked worst first, and all before PENDING mean that something is or may be wrong.
        problem_marks = [figures.mark for figures in self._figures.values() if rank(figures.mark) < rank(Mark.PENDING)]
        if worst:
            return verdict_lines(*problem_verdict(worst), room.width)
        if problem_marks:
            says = f"Problems on {len(problem_marks)} of {pluralize(len(cluster.hsms), 'HSM')}"
            word = problem_word(problems[0]) if problems else "unknown"
            return verdict_lines(min(problem_marks, key=rank), word, says, room.width)
        if mark is None or not cluster.hsms or self.fleet.unread_because:
            return verdict_lines(*cluster_verdict(cluster, self.fleet), room.width)
        zones = pluralize(len({hsm.zone for hsm in cluster.hsms}), "AZ")
        word = "checking" if mark is Mark.PENDING else "active"
        return verdict_lines(*self.banner_verdict((mark, word, f"{hsm_count_text} in {zones}")), room.width)

    def _detail(self, room: Size) -> list[Spans]:
        """Describe a repair that has just ended, and the selected HSM."""
        cluster = self.cluster
        hsm = self.hsms.current
        lines: list[Spans] = []
        if repair := self.finished_repair:
            lines += [*finished_repair_lines(repair, room), ()]
        if hsm:
            lines += hsm_description(cluster, hsm, self.fleet, room.width, self.runnable)
        elif cluster.hsms:  # the selected one was removed, and its repair may go on
            lines += problem_lines(self.cluster_problems()[:1], room.width)
        return lines

    def _cluster_lines(self, room: Size) -> list[Spans]:
        facts = list(cluster_facts(self.cluster, is_complete=False))
        return [*section("", facts, room.width), *certificate_lines(self.cluster)]

    def _columns(self) -> tuple[TableColumn[Hsm], ...]:
        """Return the columns. They read the current data each time they are drawn."""

        def draw_id(hsm: Hsm) -> Spans:
            return sign(self._figures[hsm.hsm_id].mark), (f" {hsm.hsm_id}", TextRole.PLAIN)

        def zone_text(hsm: Hsm) -> str:
            return zone_names(self.cluster.subnets or (hsm.zone,)).get(hsm.zone, hsm.zone)

        def count_column(
            title: str, number_of: Callable[[HsmFigures], float | None], from_width: int = 0
        ) -> TableColumn[Hsm]:
            def text(hsm: Hsm) -> str:
                return count_text(number_of(self._figures[hsm.hsm_id]))

            width = max(6, len(title))
            return TableColumn(heading=(title,), text=text, width=width, align_right=True, from_width=from_width)

        def key_count(figures: HsmFigures) -> int | None:
            """Return an HSM's key count from the last sync check, or else from CloudWatch.

            The check's count is newer, but a check through a client host may miss the keys of some users. CloudWatch is
            preferred then.
            """
            check = self.fleet.check(self.cluster)
            if check.through_host and figures.keys is not None:
                return figures.keys
            reading = check.reading(figures.hsm_id)
            if reading and isinstance(reading.outcome, Ok) and reading.outcome.value:
                listing = reading.outcome.value
                return listing.total or len(listing.keys)
            return figures.keys

        def problem_text(hsm: Hsm) -> str:
            """Return an HSM's problem for the table; empty if it has none."""
            figures = self._figures[hsm.hsm_id]
            if figures.behind:  # the sentence about its key fits only into the details
                return figures.state
            if own_problem := hsm_problem(self.cluster, hsm.hsm_id, self.fleet):
                return own_problem
            return figures.state if figures.is_troubled else ""

        def draw_problem(hsm: Hsm) -> Spans:
            return ((problem_text(hsm), role(self._figures[hsm.hsm_id].mark)),)

        return (
            TableColumn(heading=("HSM",), text=lambda hsm: hsm.hsm_id, draw=draw_id, width=17, grows=True),
            TableColumn(heading=("ZONE",), text=zone_text, width=4, grows=True),
            TableColumn(heading=("STATE",), text=lambda hsm: state_word(hsm.state), width=6, grows=True),
            TableColumn(heading=("ADDRESS",), text=lambda hsm: hsm.address or "–", width=11, grows=True, from_width=90),
            TableColumn(
                heading=("INTERFACE",), text=lambda hsm: hsm.eni_id, role=TextRole.MUTED, width=21, from_width=150
            ),
            count_column("KEYS", key_count),
            count_column("USERS", lambda figures: figures.users, 100),
            count_column("SESSIONS", lambda figures: figures.sessions),
            TableColumn(heading=("PROBLEM",), text=problem_text, draw=draw_problem, width=8, fills=True),
        )

"""`DataScreen`, which declares what a screen shows: a context, a cluster, a table and the selected row's details.

Most members are defaults that the screens in `views/` override. The helpers that carry out commands depend only on this
class; its subclass `BaseScreen` creates them and binds the keys.

The app can show several sessions at once, and `hsmctl_app.sessions` merges their clusters and problems.

The *verdict* is the banner above the table, and the *key line* is the footer that lists commands with their keys.
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, cast

from textual import on
from textual.app import ComposeResult
from textual.geometry import Size
from textual.screen import Screen

from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.text_format import pluralize
from hsmctl.screens.frame.session_app import SessionApp
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand
from hsmctl.screens.state.commands.command_list import COMMON, FILTER, HELP, LINE, NOUNS, OPEN
from hsmctl.screens.state.facts.fleet_state import FleetState, KnownProblems
from hsmctl.screens.state.session.context_session import TICK_LIFETIME, ContextSession, ShownToken
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.widgets.banner import Banner
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import ROLES, Spans, without_ticks
from hsmctl.screens.widgets.panel import Panel, Split
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.theme import SCREEN_CSS
from hsmctl.screens.widgets.tinted import TintedDetail

if TYPE_CHECKING:
    from textual.types import CSSPathType

    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.errors import HsmctlError
    from hsmctl.base.marks import Mark
    from hsmctl.status.rules.problem import Problem

type Description = tuple[str, Sequence[Spans]]
"""A title and lines with all details of something."""

_WINDOW_WIDTH = 104
"""Longest line in a window with details."""
_WIDTHS = [(0, "-narrow"), (100, "-medium"), (160, "-wide")]
_HEIGHTS = [(0, "-short"), (36, "-tall")]
"""Like `_WIDTHS`: pairs of a minimum size and the CSS class that a screen gets from that size on."""


def _size_classes(size: Size) -> Iterator[str]:
    """Yield the CSS classes for this size. Textual sets them too, but only after the first drawing."""
    for length, breakpoints in ((size.width, _WIDTHS), (size.height, _HEIGHTS)):
        yield max((minimum, name) for minimum, name in breakpoints if length >= minimum)[1]


def screen_of_problem(problem: Problem) -> str:
    """Return the name of the screen that shows a problem best."""
    from hsmctl.screens.state.verdicts.problem_screens import screen_of  # the first frame imports no rules

    return screen_of(problem)


class ScreenLocation(NamedTuple):
    """What is needed to open a screen again: its name, its cluster or token, and its selected row."""

    noun: str
    cluster: Cluster | None
    item: Hashable
    token: ShownToken | None = None


class DataScreen(Screen[None]):
    """A screen with one table. Most of its methods are defaults that a screen may replace."""

    AUTO_FOCUS = ""  # the table gets the focus
    CSS_PATH: ClassVar[CSSPathType | None] = SCREEN_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BLANK = True  # its widgets cover it, so Textual need not draw it at every key
    HORIZONTAL_BREAKPOINTS = _WIDTHS
    VERTICAL_BREAKPOINTS = _HEIGHTS
    commands: ClassVar[tuple[UiCommand, ...]] = COMMON
    """All commands of this screen."""
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FILTER, LINE, HELP)
    """The commands in the key line; the menu of actions is added."""
    reload_seconds: ClassVar[float] = 300.0
    """Time between two calls of `reload`, unless the refresh interval is longer."""
    reload_logs_in: ClassVar[bool] = False
    """Whether `reload` logs in to an HSM or token."""
    audits_keys: ClassVar[bool] = False
    """Whether its results are outdated once a check has listed or counted other keys."""
    shows_history: ClassVar[bool] = False
    """Whether its ticks say what has happened, so that they never age."""
    has_verdict: ClassVar[bool] = False
    """Whether the screen draws a verdict in its banner."""
    split: ClassVar[str] = "-fitted"
    """How table and details share the room: a class of `Split`."""
    spans_clusters: ClassVar[bool] = False
    """Whether the rows belong to several clusters, and selecting one does not choose its cluster for the tabs."""
    shows_repairs: ClassVar[bool] = False
    """Whether it shows how a repair has ended, until the operator leaves it."""
    noun = "fleet"
    """The name by which the screen was opened; the app sets it."""

    def __init__(self, session: ContextSession, table: Table[Any]) -> None:
        """Prepare the screen; `table` is the one that has the cursor and is filtered."""
        super().__init__(classes=" ".join(_size_classes(self.app.size)))
        self._session = session
        self.table = table
        table.begin_first_reading()
        self._detailed_row: Hashable = None
        self.verdict = Banner(id="verdict")
        self.detail = TintedDetail(id="detail")
        self.detail_panel = Panel("Details", self.detail, id="details")

    @property
    def hsmctl_app(self) -> SessionApp:
        """Return the app, with its own type."""
        return cast(SessionApp, self.app)

    @property
    def session(self) -> ContextSession:
        """Return the screen's context and region, with their data."""
        return self._session

    @property
    def fleet(self) -> FleetState:
        """Return what is known about the clusters."""
        return self.session.fleet

    @property
    def data_time(self) -> datetime | None:
        """Return when the data was read."""
        return self.session.fleet.read_at

    @property
    def is_outdated(self) -> bool:
        """Whether the reading of `data_time` is too old for a tick."""
        read_at = self.data_time
        if read_at is None or self.shows_history:
            return False
        lifetime = max(TICK_LIFETIME, timedelta(seconds=2 * self.reload_seconds))
        return self.session.connection.clock.now() - read_at > lifetime

    @property
    def cluster(self) -> Cluster | None:
        """Return the screen's cluster, the selected one, or the only one."""
        clusters = self.hsmctl_app.sessions.fleet.clusters or ()
        if len(clusters) == 1:
            return clusters[0]
        return None

    @property
    def chosen_cluster(self) -> Cluster | None:
        """The cluster that the operator works on, to which the tabs lead.

        It is this screen's `cluster`, or else the one that the app remembers (`last_cluster`). On a screen that spans
        clusters the remembered one comes first, because moving the cursor there must not change the choice.
        """
        if self.spans_clusters:
            return self.hsmctl_app.last_cluster or self.cluster
        return self.cluster or self.hsmctl_app.last_cluster

    @property
    def target_name(self) -> str | None:
        """The name of the selection that an action would act on; None if there is none."""
        return self.selected_id

    @property
    def row_name(self) -> str | None:
        """What the menu of actions calls the selection; None if it has no name."""
        return self.target_name

    @property
    def token(self) -> ShownToken | None:
        """Return the screen's token, or the selected one."""
        return None

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected item."""
        return None

    @property
    def hsm_id(self) -> str:
        """Return the id of the selected HSM; empty if the selection is no HSM."""
        if self.cluster is None:
            return ""
        return next((hsm.hsm_id for hsm in self.cluster.hsms if hsm.hsm_id == self.selected_id), "")

    @property
    def location(self) -> ScreenLocation:
        """The location with which the app can return to this screen and row."""
        return ScreenLocation(self.noun, self.chosen_cluster, self.table.current_identity, self.token)

    @property
    def opened_by(self) -> UiCommand:
        """Return the command that opens this screen."""
        return next(command for command in NOUNS if command.name == self.noun)

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """The last breadcrumbs of the header, each with the command that a click on it runs."""
        return ((self.opened_by.title, self.opened_by),)

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the key line. Those that cannot be used now are left out later."""
        return self.main_commands

    @property
    def problem(self) -> Problem | None:
        """Return the problem that `f` fixes: the selected one, or the worst that this screen is about."""
        return next((problem for problem in self.cluster_problems() if screen_of_problem(problem) == self.noun), None)

    @property
    def selected_fix(self) -> Fix:
        """The next step that the key `f` opens; `NO_FIX` if there is none."""
        if self.problem:
            return self.problem.next_step
        return NO_FIX

    @property
    def fix_label(self) -> str:
        """What the key `f` will do for the selection; empty if there is nothing to name."""
        return ""

    def cluster_problems(self) -> Sequence[Problem]:
        """Return the problems of the screen's cluster, and those that belong to none; worst first."""
        cluster = self.chosen_cluster
        problems = self.hsmctl_app.sessions.problems
        if cluster is None:
            return list(problems)
        return [
            problem
            for problem in problems
            if problem.cluster is None or problem.cluster.cluster_id == cluster.cluster_id
        ]

    @property
    def known_problems(self) -> KnownProblems:
        """The problems from which this screen's status symbols are derived, and whether they are outdated."""
        if not self.spans_clusters:
            return self.fleet.known_problems(self.cluster)
        problems = self.hsmctl_app.sessions.problems
        own_problems = [problem for problem in problems if problem.identity.cluster in self.fleet.problems]
        return KnownProblems(own_problems, bool(self.fleet.old_statuses))

    def subject_problems(self) -> Sequence[Problem]:
        """Return the problems with the topics that this screen covers, worst first."""
        if not self.fleet.problems:  # the first frame imports no rules
            return ()
        from hsmctl.screens.state.verdicts.signs import tab_subject

        return list(filter(tab_subject(self.noun), self.known_problems.problems))

    def banner_verdict(self, seen: tuple[Mark, str, str]) -> tuple[Mark, str, str]:
        """Return the banner's mark, word and sentence: the screen's own result `seen`, unless a problem is worse."""
        from hsmctl.screens.state.verdicts.cluster_verdict import verdict_of
        from hsmctl.screens.state.verdicts.signs import tab_subject

        known = self.known_problems
        return verdict_of(tab_subject(self.noun), known._replace(is_old=known.is_old or self.is_outdated), seen)

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why the screen's own data could not be read the last time."""
        return ()

    @property
    def on_top(self) -> bool:
        """Whether only modal windows lie above this screen.

        A covered screen should not redraw, because Textual then repaints everything.
        """
        return next((screen for screen in reversed(self.app.screen_stack) if not screen.is_modal), None) is self

    @property
    def is_current(self) -> bool:
        """Whether the screen is visible. Textual's own answer includes covered screens, which causes repaints."""
        return self.on_top and super().is_current

    @property
    def busy(self) -> bool:
        """Return whether the screen is waiting for data of its own, or for a window of a change."""
        return any(worker.node is self and not worker.is_finished for worker in self.workers)

    @property
    def awaits_rows(self) -> bool:
        """Whether rows are still to come, or the problems that decide their order."""
        fleet = self.fleet
        if fleet.awaited or (fleet.clusters is None and fleet.error is None):
            return True
        return self.is_reading_rows or self.awaits_status

    @property
    def is_reading_rows(self) -> bool:
        """Whether the screen is reading its list."""
        return self.busy

    @property
    def awaits_status(self) -> bool:
        """Whether the problems of a cluster on the screen are not known yet."""
        return bool(self.fleet.clusters) and self.fleet.status_read_at is None

    @property
    def reload_may_ask(self) -> bool:
        """Return whether `reload` reads a password whose source may open a dialog, so that no timer may call it."""
        return self.reload_logs_in and bool(self.session.connection.logins.asking_clusters)

    @property
    def reloads_by_itself(self) -> bool:
        """Return whether `reload` is called at the interval, and not only after a change."""
        return True

    def show(self) -> None:
        """Redraw the screen's widgets from the current data; each screen overrides this."""

    def update_data(self, _: FleetState) -> None:
        """React to new data."""
        self.show()
        self.update_header()

    def update_header(self) -> None:
        """Update the header and the key line."""

    def fitting_command(self, command: UiCommand) -> UiCommand | None:
        """Return the command to run for the selected item, which a screen may swap for a more suitable one.

        None means that no command applies, and that the user was told why.
        """
        return command

    def why_unfit(self, command: UiCommand) -> str:  # noqa: ARG002 - for the screens that know
        """Return why a command does not apply to the selected item, or an empty string if it does.

        The command can still be typed with another item as its argument.
        """
        return ""

    def reload(self) -> None:
        """Read the screen's own data again, because it is old or something has changed."""

    def forget(self) -> None:
        """Drop the screen's own data, because it is known to be outdated; `reload` follows."""

    def select_client(self, name: str) -> None:
        """Select a client as soon as it is listed, if the screen lists clients."""

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:  # noqa: ARG002 - for the screens that have some
        """Return the values that completion offers for an argument."""
        return ()

    def warn(self, why: str) -> None:
        """Show why something cannot be done."""
        why = for_shell(why, self.session.connection.context)  # it can be about another cluster than the screen's
        self.notify(why, severity="warning", markup=False, timeout=max(5, len(why) / 10))

    def body(self) -> ComposeResult:
        """Lay out the widgets between the tabs and the key line: by default the verdict, the table and its details."""
        self.list_panel.entitle(self.opened_by.title)
        if self.has_verdict:
            yield self.verdict
        yield Split(self.list_panel, self.detail_panel, classes=self.split)

    @cached_property
    def list_panel(self) -> Panel:
        """Return the panel around the table."""
        return Panel("", self.table, id="list")

    def list_note(self, shown: int, total: int) -> str:
        """Return the note below the table."""
        if shown < total:
            return f"{shown:,} of {total:,}"
        return pluralize(total, "row")

    def filter_rows(self, query: str) -> None:
        """Show only the items that match the query."""
        self.table.filter_rows(query)

    @property
    def detail_title(self) -> str:
        """Return the title of the details."""
        return self.selected_id or "Details"

    def describe(self, width: int) -> Description | None:
        """Return all details of the selected item, wrapped to this width."""
        if self.table.current is None:
            return None
        if lines := list(self._detail(Size(width, 0))):
            return self.detail_title, lines
        return None

    def hide_empty_details(self) -> None:
        """Give the table all the room while there are neither rows nor details."""
        split = self.detail_panel.parent
        if isinstance(split, Split):
            has_details = self.table.rows.items or list(self._detail(self.size))
            split.set_class(not has_details, "-alone")

    def action_describe(self) -> None:
        """Open a window with all details of the selected item."""
        from hsmctl.screens.widgets.result_window import ResultWindow

        if description := self.describe(min(_WINDOW_WIDTH, self.size.width - 8)):
            title, lines = description
            if self.is_outdated:
                lines = [without_ticks(line) for line in lines]
            self.app.push_screen(ResultWindow(title, lines, subject=self.selected_id))
        else:
            self.warn("nothing with details is selected")

    def action_open(self) -> None:
        """Open the selected item; by default show its details."""
        self.action_describe()

    def action_copy(self) -> None:
        """Copy the id of the selected item."""
        if self.selected_id:
            copy_text(self.app, self.runnable(self.selected_id))
        else:
            self.warn("nothing with an id is selected")

    def action_copy_fix(self) -> None:
        """Copy the shell command of what `f` opens."""
        if command := self.selected_fix.shell_line:
            copy_text(self.app, self.runnable(command))
        else:
            self.warn("there is no command to copy here")

    def action_detail_down(self) -> None:
        """Scroll the details down."""
        self.detail.scroll_lines(max(1, self.detail.size.height - 2))

    def action_detail_up(self) -> None:
        """Scroll the details up."""
        self.detail.scroll_lines(-max(1, self.detail.size.height - 2))

    def _detail(self, room: Size) -> Iterable[Spans]:  # noqa: ARG002 - for screens with details
        """Return the lines of the detail pane for the selected row, laid out for the size `room`."""
        return ()

    @on(Table.Moved)
    def _show_selected_detail(self) -> None:
        if self._detailed_row != self.table.current_identity:
            self._detailed_row = self.table.current_identity
            self.detail.top = 0
        self.detail_panel.entitle(self.detail_title)
        self.detail.draw(self._detail)
        self.hide_empty_details()

    @on(Table.Opened)
    def _double_clicked(self) -> None:
        self.action_open()

    def runnable(self, text: str) -> str:
        """Return the text with commands that reach this context and cluster from a shell."""
        cluster_id = self.cluster.cluster_id if self.cluster else None
        return for_shell(text, self.session.connection.context, cluster_id)

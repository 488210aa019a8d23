"""The base of all screens that can be opened with `:NAME`, as opposed to the windows that cover them.

It provides the header, the commands by key and after `:`, the filter, the details of the selected item, and navigation.
The app manages the stack of screens.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, cast

from hsmctl.screens.state.command import (
    ArgumentKind,
    Offer,
    UiCommand,
    bindings,
    completions,
    keycaps,
)
from hsmctl.screens.state.command_list import (
    ABANDON,
    ACTIONS,
    BACKUPS,
    CLUSTER,
    COMMON,
    FILTER,
    FLEET,
    HELP,
    HSM,
    LINE,
    NOUNS,
    OPEN,
    OPERATION,
    OTHER_SCREENS,
    OVERVIEW,
    SYNC,
    TABS,
    TIMELINE,
)
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.session_group import context_name
from hsmctl.screens.views import table_commands
from hsmctl.screens.views.unavailable_command import (
    find_command,
    reachable_commands,
    read_line,
    screen_of,
    why_refused,
    why_unavailable,
)
from hsmctl.screens.widgets.banner import Banner
from hsmctl.screens.widgets.glyph import ROLES, Spans
from hsmctl.screens.widgets.header import Header, KeyLine
from hsmctl.screens.widgets.panel import Area, Panel, Split
from hsmctl.screens.widgets.prompt import CommandLine, FilterLine
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.theme import SCREEN_CSS
from hsmctl.screens.widgets.tinted import TintedDetail
from textual import on
from textual.app import ComposeResult
from textual.geometry import Size
from textual.message import Message
from textual.screen import Screen

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.fix import NO_FIX, Fix

if TYPE_CHECKING:
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.views.own_data import OwnData
    from hsmctl.screens.widgets.tabs import ViewTabs
    from hsmctl.screens.widgets.wait_window import WaitWindow
    from textual.types import CSSPathType

    from hsmctl.app.form_fields import FieldValues, Form
    from hsmctl.aws.cluster import Cluster
    from hsmctl.status.rules.problem import Problem


Description = tuple[str, Sequence[Spans]]
"""A title and lines with all details of something."""

_WINDOW = 104
"""Longest line in a window with details."""
_WIDTHS = [(0, "-narrow"), (100, "-medium"), (160, "-wide")]
_HEIGHTS = [(0, "-short"), (36, "-tall")]
"""The CSS classes that a screen gets from a width or height on."""


def _fitting(size: Size) -> Iterator[str]:
    """Yield the CSS classes for this size. Textual sets them too, but only after the first drawing."""
    for length, steps in ((size.width, _WIDTHS), (size.height, _HEIGHTS)):
        yield max((least, name) for least, name in steps if length >= least)[1]


def _screen_of(problem: Problem) -> str:
    from hsmctl.screens.state.problem_screens import screen_of  # the first frame imports no rules

    return screen_of(problem)


def _tab_of(noun: str) -> str:
    """One HSM belongs to the tab of all HSMs."""
    return CLUSTER.name if noun == HSM.name else noun


class Location(NamedTuple):
    """A screen by name, with its cluster and its selected row."""

    noun: str
    cluster: Cluster | None
    item: Hashable


class BaseScreen(Screen[None]):
    """A screen with commands and one table, which refreshes itself while it is visible."""

    AUTO_FOCUS = ""  # the table gets the focus
    BINDINGS = bindings(COMMON)
    commands: ClassVar[tuple[UiCommand, ...]] = COMMON
    """All commands of this screen."""
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FILTER, LINE, HELP)
    """The commands in the key line; the menu of actions is added."""
    reload_seconds: ClassVar[float] = 300.0
    """Time between two calls of `reload`, unless the refresh interval is longer."""
    CSS_PATH: ClassVar[CSSPathType | None] = SCREEN_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BLANK = True  # its widgets cover it, so Textual need not draw it at every key
    HORIZONTAL_BREAKPOINTS = _WIDTHS
    VERTICAL_BREAKPOINTS = _HEIGHTS
    noun = "fleet"
    """The name it was opened by."""
    has_verdict: ClassVar[bool] = False
    """Whether the screen draws a verdict in its banner."""
    split: ClassVar[str] = "-fitted"
    """How table and details share the room: a class of `Split`."""
    own: OwnData[Any] | None = None
    """What the screen reads for itself, if that is one thing."""

    class FormOpened(Message):
        """The form of a shell command is wanted. `window` covers the screen, so that the next keys reach the form."""

        def __init__(self, screen: BaseScreen, command: UiCommand, arguments: str, window: WaitWindow) -> None:
            super().__init__()
            self.screen, self.command, self.arguments, self.window = screen, command, arguments, window

    def __init_subclass__(cls, **options: Any) -> None:  # noqa: ANN401 - Textual's
        """Bind the keys of the screen's own commands; they hide those of all screens."""
        cls.BINDINGS = bindings(cls.commands[len(COMMON) :])
        super().__init_subclass__(**options)

    def __init__(self, session: ContextSession, table: Table[Any]) -> None:
        """`table` has the cursor and is filtered."""
        super().__init__(classes=" ".join(_fitting(self.app.size)))
        self._session = session
        self.table = table
        self._key_line = KeyLine()
        self._header = Header()
        self._tabs: ViewTabs | None = None
        self._epoch, self._loaded_at = session.epoch, session.connection.clock.now()
        self._fleet_shown: FleetState | None = None
        self._set_up = False
        self._detail_of: Hashable = None
        self._handed_over: tuple[str, str] | None = None
        """A command that was typed on another screen, with its arguments. It runs when the data is there."""
        self._later: tuple[str, str] | None = None
        """Screen and cluster to open once the clusters are known."""
        self.verdict = Banner(id="verdict")
        self.detail = TintedDetail(id="detail")
        self.detail_panel = Panel("Details", self.detail, id="details")

    @property
    def hsmctl_app(self) -> HsmctlApp:
        """The app, with its own type."""
        return cast("HsmctlApp", self.app)

    @property
    def cluster(self) -> Cluster | None:
        """The screen's cluster, the selected one, or the only one."""
        clusters = self.hsmctl_app.sessions.fleet.clusters or ()
        return clusters[0] if len(clusters) == 1 else None

    @cached_property
    def list_panel(self) -> Panel:
        """The panel around the table."""
        return Panel("", self.table, id="list")

    @property
    def opened_by(self) -> UiCommand:
        """The command that opens this screen."""
        return next(each for each in NOUNS if each.name == self.noun)

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """The end of the path in the header, with the command that leads to each name."""
        return ((self.opened_by.title, self.opened_by),)

    @property
    def problem(self) -> Problem | None:
        """The problem that `f` fixes: the selected one, or the worst that this screen is about."""
        return next((problem for problem in self._problems() if _screen_of(problem) == self.noun), None)

    @property
    def selected_fix(self) -> Fix:
        """What `f` opens."""
        return self.problem.next_step if self.problem else NO_FIX

    @property
    def selected_id(self) -> str | None:
        """The id of the selected item."""
        return None

    @property
    def detail_title(self) -> str:
        """The title of the details."""
        return self.selected_id or "Details"

    @property
    def session(self) -> ContextSession:
        """The screen's context and region, with their data."""
        return self._session

    @property
    def data_time(self) -> datetime | None:
        """When the data was read."""
        return self.own.at if self.own else self.session.fleet.read_at

    @property
    def fleet(self) -> FleetState:
        """What is known."""
        return self.session.fleet

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands for the key line. Those that cannot be used now are left out later."""
        return self.main_commands

    @property
    def on_top(self) -> bool:
        """Whether only windows are above it. A covered screen must not redraw: Textual would repaint everything."""
        return next((each for each in reversed(self.app.screen_stack) if not each.is_modal), None) is self

    @property
    def busy(self) -> bool:
        """Whether the screen is waiting for data of its own, or for a window of a change."""
        return any(worker.node is self and not worker.is_finished for worker in self.workers)

    @property
    def leaves_later(self) -> bool:
        """Whether another screen was asked for, which opens once the clusters are known."""
        return self._later is not None

    @property
    def reloads_by_itself(self) -> bool:
        """Whether `reload` is called at the interval, and not only after a change."""
        return True

    @property
    def location(self) -> Location:
        """What leads back here."""
        return Location(self.noun, self.cluster, self.table.current_identity)

    @property
    def hsm_id(self) -> str:
        """The id of the selected HSM; empty if the selection is no HSM."""
        hsms = self.cluster.hsms if self.cluster else ()
        return next((hsm.hsm_id for hsm in hsms if hsm.hsm_id == self.selected_id), "")

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Tell Textual whether the command of a key can be used now."""
        return action != "run" or not self.is_mounted or self._command(str(parameters[0])).runs(self)

    async def action_run(self, name: str) -> None:
        """Run the command of a key."""
        await self.perform(self._command(name))

    async def perform(self, command: UiCommand, argument: str = "") -> None:
        """Run a command; a change asks to allow changes first. One of another screen opens it, unless it is a form."""
        if command.changes and not self.session.arming.armed:
            self.when_allowed(partial(self.perform, command, argument))
        elif command.form:
            self._open_form(command, argument)
        elif any(each.name == command.name for each in self.commands):
            await self.app.run_action(command.action(argument), self)
        else:
            self.hand_over(screen_of(command.name), command, argument)

    def hand_over(self, noun: str, command: UiCommand, argument: str) -> None:
        """Open another screen, and run a command there."""
        self.hsmctl_app.go(noun, self.cluster or self.hsmctl_app.last_cluster, self.hsm_id)
        if isinstance(there := self.app.screen, BaseScreen) and there is not self:
            there.call_later(there.take_over, command.name, argument)

    def open_problem(self, problem: Problem) -> None:
        """Open the screen that shows a problem best, at its row."""
        screen = _screen_of(problem)
        if problem.cluster is None and screen == OPERATION.name:
            self.hsmctl_app.go(screen, None, problem.about)
        elif problem.cluster is None or screen == self.noun:
            self.action_describe()
        else:
            self.hsmctl_app.go(screen, problem.cluster, problem.hsms[0] if screen == HSM.name else "")

    def when_allowed(self, change: Callable[[], Awaitable[object]]) -> None:
        """Ask whether changes are allowed from now on; if so, go on."""
        from hsmctl.screens.widgets.allow_window import AllowWindow

        async def answered(allowed: bool | None) -> None:  # noqa: FBT001 - Textual's
            if allowed:
                await change()

        self.app.push_screen(AllowWindow(self.session.arming, context_name(self.session)), answered)

    def keys_of(self, command: UiCommand) -> tuple[str, ...]:
        """Return the keys of a command as shown to users, without those that this screen uses otherwise."""
        key_of = self.hsmctl_app.key_of
        own = self.commands[len(COMMON) :]
        taken = {key for each in own if each.name != command.name for key in keycaps(key_of(each.name, each.key))}
        return tuple(key for key in keycaps(key_of(command.name, command.key)) if key not in taken)

    def offers(self) -> list[Offer]:
        """Return all commands of this screen with their keys, and why some cannot be used now."""
        return [Offer(command, self.keys_of(command), why_unavailable(command, self)) for command in self.commands]

    def available_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands that can be used now."""
        return tuple(command for command in self.commands if command.runs(self))

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Return the values that completion offers for an argument."""
        from hsmctl.screens.views.argument_values import argument_values

        return argument_values(self, takes)

    async def ask_line(self, beginning: str = "") -> None:
        """Open the command line with this text. It has the focus when this returns."""
        if not self.query(CommandLine):
            self.table.keep_selection()
            line = CommandLine(self._completions, self.hsmctl_app.preferences.lines, beginning, self._meaning)
            await self.mount(line, before=self._key_line)
            line.take_keyboard()

    def warn(self, why: str) -> None:
        """Show why something cannot be done."""
        self.notify(why, severity="warning", markup=False, timeout=max(5, len(why) / 10))

    def filter_rows(self, query: str) -> None:
        """Show only the items that match the query."""
        self.table.filter_rows(query)

    def show(self) -> None:
        """Show new data."""

    def reload(self) -> None:
        """Read the screen's own data again, because it is old or something has changed."""
        if self.own:
            self.own.read()

    def update_data(self, _: FleetState) -> None:
        """Show new data, and open the screen that was waiting for it unless another one was opened meanwhile."""
        self.show()
        self.update_header()
        if self._later and not self._unknown:
            later, self._later = self._later, None
            if self.on_top:
                self.action_go(*later)

    def update_header(self) -> None:
        """Update the header and the key line."""
        if self.on_top:
            self._header.show(self)
            if self._tabs:
                self._tabs.mark({_tab_of(_screen_of(problem)): problem.mark for problem in reversed(self._problems())})
            last = (ACTIONS, LINE, HELP)
            first = [command for command in self.current_commands if command.runs(self) and command not in last]
            self._key_line.show([(self._way(command), command) for command in (*first, *last)])
            self._count_rows()

    def catch_up(self, _: object = None) -> None:
        """Show the newest data once, however many results have arrived, and reload what is outdated."""
        if not (self.on_top and self.is_attached):
            return
        if self._fleet_shown is not self.fleet:
            self._fleet_shown = self.fleet
            self.update_data(self.fleet)
        now, every = self.session.connection.clock.now(), timedelta(seconds=self.hsmctl_app.every)
        old = every and now - self._loaded_at >= max(every, self.session.interval(self.reload_seconds))
        if (self._epoch != self.session.epoch or (old and self.reloads_by_itself)) and not self.busy:
            self._epoch, self._loaded_at = self.session.epoch, now
            self.reload()

    def tick(self) -> None:
        """Update the ages; called every second."""
        if self.on_top:
            self.catch_up()
            self.update_header()
            self.verdict.update()

    def on_screen_resume(self) -> None:
        """Catch up on what happened while another screen was shown."""
        self.query("ToastRack").set(visible=True)
        self.tick()

    def on_screen_suspend(self) -> None:
        """Leave notifications to the window above, so that they are not shown twice."""
        self.query("ToastRack").set(visible=False)

    def list_note(self, shown: int, total: int) -> str:
        """Return the note below the table."""
        return f"{shown:,} of {total:,}" if shown < total else f"{total:,}"

    def describe(self, width: int) -> Description | None:
        """Return all details of the selected item, wrapped to this width; without one, why nothing was read."""
        if self.table.current is not None:
            lines = list(self._detail(Size(width, 0)))
            return (self.detail_title, lines) if lines else None
        from hsmctl.screens.widgets.facts import error_details

        return error_details(self.own.error) if self.own and self.own.error else None

    def form_values(self, form: Form) -> FieldValues | None:
        """Return values that fill in a form. None means that the form cannot be opened, and the reason was shown."""
        return self.cluster_values(form)

    def cluster_values(self, form: Form) -> FieldValues:
        """Return the cluster and the selected HSM, as far as the form takes them."""
        known = {"cluster": self.cluster.cluster_id if self.cluster else "", "hsm": self.hsm_id, "hsms": self.hsm_id}
        return {name: (value,) for name, value in known.items() if value and form.field(name)}

    def form_subject(self, form: Form) -> Sequence[Spans]:  # noqa: ARG002 - for the screens that have something to tell
        """Return text that names what the form will change."""
        return ()

    def body(self) -> ComposeResult:
        """The widgets between the tabs and the key line: by default the verdict, the table and its details."""
        self.list_panel.entitle(self.opened_by.title)
        if self.has_verdict:
            yield self.verdict
        yield Split(self.list_panel, self.detail_panel, classes=self.split)

    def compose(self) -> ComposeResult:
        """Header, tabs, body, and key line. The list of all clusters has no tabs: they belong to one cluster."""
        yield self._header
        if self.noun != FLEET.name:
            from hsmctl.screens.widgets.tabs import ViewTabs

            self._tabs = ViewTabs(_tab_of(self.noun), {each: self._way(each) for each in TABS})
            yield self._tabs
        with Area(id="body"):
            yield from self.body()
        yield self._key_line

    def on_mount(self) -> None:
        """Set the focus, restore the table's saved settings, and subscribe to new data."""
        if self._set_up:  # Textual calls this method again after that of a subclass
            return
        self._set_up = True
        self._take_keyboard()
        for table in self.query(Table):
            table_commands.restore(table, self.hsmctl_app)
        self.hsmctl_app.changed.subscribe(self, self.catch_up)
        self.set_interval(1.0, self.tick)
        if self.own:
            self.reload()
        self.catch_up()

    async def take_over(self, name: str, argument: str) -> None:
        """Run a command that was typed on another screen, as soon as this one has its data."""
        self._handed_over = name, argument
        await self.on_worker_state_changed()

    async def on_worker_state_changed(self) -> None:
        """Do what has waited for the screen's data."""
        if self._handed_over and not self.busy:
            (name, argument), self._handed_over = self._handed_over, None
            command = find_command(name, self.available_commands())
            if command is None or not self.is_active:
                self.warn(f"{name} was not run: it is not possible on this screen")
            elif command is ABANDON:  # it has no plan that would show which row it takes
                await self.ask_line(f"{name} {argument}")
            else:
                await self.perform(command, argument)
        self.catch_up()

    def action_back(self) -> None:
        """Remove the filter, or go up: from an HSM to all, from a tab to the overview, from there to all clusters."""
        if self.query(FilterLine):
            self._leave_filter(drop=True)
        elif self.noun == HSM.name:
            self.hsmctl_app.go(CLUSTER.name, self.cluster, self.hsm_id)
        elif self.noun != OVERVIEW.name and self.hsmctl_app.last_cluster:
            self.hsmctl_app.go(OVERVIEW.name, self.hsmctl_app.last_cluster)
        else:
            self.hsmctl_app.go(FLEET.name, None)

    async def action_filter(self) -> None:
        """Open the filter line."""
        if not self.query(FilterLine):
            await self.mount(FilterLine(), before=self._key_line)
            self.run_worker(self.table.prepare(), group="prepare", exclusive=True)
        for line in self.query(FilterLine):
            line.begin()

    async def action_line(self) -> None:
        """Open the command line."""
        await self.ask_line()

    def action_help(self) -> None:
        """Open the help."""
        from hsmctl.screens.widgets.help_window import HelpWindow

        self.app.push_screen(HelpWindow(self.opened_by.title, self.offers()))

    @on(Table.MenuWanted)
    def action_actions(self) -> None:
        """Open the menu of everything that can be done here."""
        from hsmctl.screens.widgets.actions_window import ActionsWindow, menu_of

        self.table.keep_selection()
        title = f"Actions · {self.selected_id or self.opened_by.title}"
        self.app.push_screen(ActionsWindow(title, menu_of(self.offers()), self._chosen))

    def action_more(self) -> None:
        """Open the menu of the screens that have no tab."""
        from hsmctl.screens.widgets.actions_window import ActionsWindow

        listed = (BACKUPS, TIMELINE, *OTHER_SCREENS) if self.has_class("-narrow") else OTHER_SCREENS
        offers = [offer for offer in self.offers() if offer.command in listed]
        self.app.push_screen(ActionsWindow("More", offers, self._chosen))

    async def action_fix(self) -> None:
        """Open the fix of the selected problem."""
        from hsmctl.screens.views.fix import fix_action, open_fix

        if action := fix_action(self.selected_fix):
            await open_fix(self, action)
        elif self.problem:
            self.open_problem(self.problem)
        elif self.selected_fix:
            self.action_describe()
        else:
            self.notify("Nothing to fix here; ! lists all problems")

    async def action_shell(self, name: str = "") -> None:
        """Open a shell on a client host; if there are several, ask which."""
        from hsmctl.screens.client_shell import open_shell

        context = self.session.connection.context
        hosts = [entry for entry in context.clients if entry.host and name in ("", entry.name)]
        if len(hosts) == 1:
            open_shell(self.app, hosts[0], context.ssh_config)
        elif hosts:
            await self.ask_line("shell ")
        else:
            self.warn(f"there is no client host {name}")

    async def action_sort(self, name: str = "") -> None:
        """Sort by this column, or by the next one; after the last one, restore the original order."""
        try:
            await table_commands.sort(self.table, name)
        except UsageError as error:
            self.warn(str(error))

    async def action_turn(self) -> None:
        """Reverse the sort order."""
        await table_commands.reverse(self.table)

    def action_hide(self, name: str = "") -> None:
        """Hide a column, or show it again."""
        try:
            table_commands.hide(self.table, name)
        except UsageError as error:
            self.warn(str(error))

    async def action_save(self, name: str = "") -> None:
        """Save what is shown; without a file name, ask for one and suggest some."""
        if not name:
            await self.ask_line(f"save {self.arguments(ArgumentKind.FILE)[0]}")
            return
        from hsmctl.screens.views.export import save_view

        try:
            where = await save_view(self.app, self.table, name)
        except HsmctlError as error:
            self.warn(f"{error}: {error.hint}")
        else:
            self.notify(f"saved {where}", markup=False)

    def action_copy(self) -> None:
        """Copy the id of the selected item."""
        if self.selected_id:
            self.app.copy_to_clipboard(self.selected_id)
            self.notify(f"copied {self.selected_id}", markup=False)

    def action_go(self, noun: str, name: str = "") -> None:
        """Open a screen, for the named or the current cluster. If the clusters are not known yet, open it later."""
        known = self.session.fleet, self.hsmctl_app.sessions.fleet
        named = (found for fleet in known if (found := fleet.cluster(name)))
        cluster = next(named, None) if name else self.cluster or self.hsmctl_app.last_cluster
        if cluster is None and self._unknown and (name or self._about_cluster(noun)):
            self._later = (noun, name)
            self.notify(f"{noun} opens when AWS has listed the clusters", markup=False)
        elif noun == "hsm":
            self._go_to_hsm(name or self.hsm_id)
        elif name and cluster is None:
            same = ", ".join(each.cluster_id for each in known[-1].called(name))
            self.warn(f"several clusters are called {name}: {same}" if same else f"there is no cluster {name}")
        else:
            self.hsmctl_app.go(noun, cluster)

    def action_form(self, name: str, arguments: str = "") -> None:
        """Open the form of a shell command."""
        self._open_form(next(command for command in self.commands if command.name == name), arguments)

    def action_detail_down(self) -> None:
        """Scroll the details down."""
        self.detail.scroll_lines(max(1, self.detail.size.height - 2))

    def action_detail_up(self) -> None:
        """Scroll the details up."""
        self.detail.scroll_lines(-max(1, self.detail.size.height - 2))

    def action_open(self) -> None:
        """Open the selected item; by default show its details."""
        self.action_describe()

    def action_refresh(self) -> None:
        """Read the screen's own data again, or ask AWS."""
        if self.own:
            self.reload()
        else:
            self.hsmctl_app.look(afresh=True)

    def action_describe(self) -> None:
        """Open a window with all details of the selected item."""
        from hsmctl.screens.widgets.window import TextWindow

        if description := self.describe(min(_WINDOW, self.size.width - 8)):
            self.app.push_screen(TextWindow(*description, subject=self.selected_id))

    def action_check(self, arguments: str = "") -> None:
        """Check the cluster now. With arguments, which are those of `sync check`, the Sync tab shows the result."""
        if not arguments:
            if self.cluster:
                self.hsmctl_app.check(self.cluster)
            return
        from hsmctl.screens.state.check_arguments import check_options

        try:
            name, options = check_options(arguments, self.session.connection)
        except HsmctlError as error:
            self.warn(f"{error}; {error.hint.replace('hsmctl sync check --deep', ':check --deep')}")
            return
        if cluster := self.session.fleet.cluster(name) if name else self.cluster:
            self.hsmctl_app.check(cluster, options)
        self.action_go(SYNC.name, name)

    @on(KeyLine.Chosen)
    async def _clicked(self, event: KeyLine.Chosen) -> None:
        await self.perform(event.command)

    @on(FilterLine.Changed)
    def _filter_changed(self, event: FilterLine.Changed) -> None:
        self.filter_rows(event.query)
        self._count_rows()

    @on(FilterLine.Left)
    def _filter_left(self, event: FilterLine.Left) -> None:
        self._leave_filter(drop=not event.query)

    @on(CommandLine.Entered)
    async def _entered(self, event: CommandLine.Entered) -> None:
        command, arguments = read_line(event.line, self.commands, self)
        unknown = event.line and f"unknown command {event.line.split()[0]}; esc, then ? lists all commands"
        if why := why_refused(command, self) if command else unknown:
            event.asked.refuse(why)
        elif command and arguments and not (command.takes or command.form or command.noun):
            event.asked.refuse(f"{command.name} takes no argument")
        else:
            self.set_focus(event.asked.origin or self.table)
            await event.asked.remove()
            if command:
                preferences = self.hsmctl_app.preferences
                self.hsmctl_app.save_preferences(replace(preferences, lines=preferences.with_line(event.line)))
                await self.perform(command, arguments)

    def _completions(self, line: str) -> Sequence[str]:
        commands = reachable_commands(self.commands, self) if line else self.commands
        return completions(line, [command for command in commands if command.runs(self)], self.arguments)

    def _meaning(self, line: str) -> str:
        """Return what a line would do, or why it cannot be run."""
        command = read_line(line, self.commands, self)[0] if line else None
        return why_refused(command, self) or command.help if command else ""

    def _way(self, command: UiCommand) -> str:
        """Return the first key of a command, or what to type if it has none."""
        return next(iter(self.keys_of(command)), f":{command.name}")

    @property
    def _typing(self) -> bool:
        """Whether the command line or the filter has the focus."""
        return any(line.has_focus_within for line in self.query("FilterLine, CommandLine"))

    def _leave_filter(self, *, drop: bool) -> None:
        self.set_focus(self.table)
        if drop:
            self.query(FilterLine).remove()
            self.filter_rows("")

    def _take_keyboard(self) -> None:
        """Focus the table, unless a line was opened meanwhile: keys can arrive faster than screens are drawn."""
        if not self._typing and all(each.display for each in self.table.ancestors):
            self.set_focus(self.table)

    def _count_rows(self) -> None:
        shown, total = self.table.counts
        if self.table.parent is self.list_panel:
            self.list_panel.note(self.list_note(shown, total) if total else "")
        self._hide_empty_details()
        for line in self.query_children(FilterLine):  # every second, so it does not search all widgets
            line.say(shown, total)

    def _hide_empty_details(self) -> None:
        if isinstance(split := self.detail_panel.parent, Split):
            split.set_class(not (self.table.rows.items or list(self._detail(self.size))), "-alone")

    def _command(self, name: str) -> UiCommand:
        return next(command for command in reversed(self.commands) if command.name == name)

    def _chosen(self, command: UiCommand) -> None:
        self.post_message(KeyLine.Chosen(command))

    def _problems(self) -> Sequence[Problem]:
        """The problems of the screen's cluster, and those that belong to none; worst first."""
        cluster = self.cluster or self.hsmctl_app.last_cluster
        found = self.hsmctl_app.sessions.problems
        return [
            each for each in found if not (cluster and each.cluster) or each.cluster.cluster_id == cluster.cluster_id
        ]

    def _go_to_hsm(self, name: str) -> None:
        """Open the HSM whose id ends like this; without a name, the cluster's worst."""
        from hsmctl.screens.state.cluster_problems import worst_hsms_first

        fleet = self.hsmctl_app.sessions.fleet
        clusters = fleet.clusters or () if name else filter(None, (self.cluster,))
        found = [(each, hsm) for each in clusters for hsm in worst_hsms_first(each, fleet) if hsm.hsm_id.endswith(name)]
        if len(found) == 1 or (found and not name):
            self.hsmctl_app.go("hsm", found[0][0], found[0][1].hsm_id)
        else:
            self.warn(f"there is no HSM {name}" if name and not found else "which HSM? :hsm ID")

    def _open_form(self, command: UiCommand, arguments: str) -> None:
        from hsmctl.screens.widgets.wait_window import WaitWindow

        window = WaitWindow()
        self.app.push_screen(window)
        self.post_message(self.FormOpened(self, command, arguments, window))

    @on(Table.Moved)
    def _moved(self) -> None:
        if self._detail_of != self.table.current_identity:
            self._detail_of, self.detail.top = self.table.current_identity, 0
        self.detail_panel.entitle(self.detail_title)
        self.detail.draw(self._detail)
        self._hide_empty_details()

    def _detail(self, room: Size) -> Iterable[Spans]:  # noqa: ARG002 - for screens with details
        """Return the lines of the detail pane."""
        return ()

    @on(Table.Opened)
    def _double_clicked(self) -> None:
        self.action_open()

    @property
    def _unknown(self) -> bool:
        """Whether the clusters are not known yet."""
        return self.fleet.clusters is None and self.fleet.error is None

    def _about_cluster(self, noun: str) -> bool:
        return any(command.name == noun and command.takes for command in self.commands)

"""`BaseScreen`, the base of all screens that open with `:NAME`, as opposed to the modal windows above them.

It lays out the header, tabs, body and line of keys, and has the Textual actions for the commands that every screen
shares. Most actions only delegate to a helper object, such as `Navigation`, `CommandRunner` or `RowFilter`.

A screen draws from the session's shared snapshot, a `FleetState`, and may read data of its own in addition (`own`). Its
base class `DataScreen` declares what it shows.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

from textual import on
from textual.app import ComposeResult
from textual.events import Key
from textual.widgets import Input

from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.screens.frame import table_commands
from hsmctl.screens.frame.ageing import TickAgeing
from hsmctl.screens.frame.command_menu import CommandMenu
from hsmctl.screens.frame.command_prompt import CommandPrompt
from hsmctl.screens.frame.command_runner import CommandRunner, HandedOver
from hsmctl.screens.frame.data_screen import DataScreen, Description, screen_of_problem
from hsmctl.screens.frame.early_keys import row_use
from hsmctl.screens.frame.handover import Handover
from hsmctl.screens.frame.navigation import Navigation
from hsmctl.screens.frame.reloader import Reloader
from hsmctl.screens.frame.row_filter import RowFilter
from hsmctl.screens.frame.screen_bars import ScreenBars
from hsmctl.screens.frame.unavailable_command import why_refused
from hsmctl.screens.frame.zoom import Zoom
from hsmctl.screens.state.background.asking import allow_asking, allow_sign_in
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand, bindings
from hsmctl.screens.state.commands.command_list import ATTENTION, COMMON, FIX, REFRESH, SYNC
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.words.hints import error_hint, error_text
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.header import KeyLine
from hsmctl.screens.widgets.key_queue import RowUse
from hsmctl.screens.widgets.panel import Area
from hsmctl.screens.widgets.prompt import CommandLine, FilterLine
from hsmctl.screens.widgets.table import Table

if TYPE_CHECKING:
    from hsmctl.app.form_fields import FieldValues, Form
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.frame.fix import FixAction
    from hsmctl.screens.frame.own_data import OwnData
    from hsmctl.screens.state.facts.sync_check import CheckOptions
    from hsmctl.status.rules.problem import Problem


def token_values(form: Form, name: str) -> dict[str, Sequence[str]]:
    """Return the form values that make a `key` or `token` command act on the token `name`.

    Depending on the command, the field for the token is called `on`, `replica` or `source`.
    """
    if form.path[0] not in ("key", "token"):
        return {}
    return {field: (name,) for field in ("on", "replica", "source") if form.field(field)}


def _is_waiting(problem: Problem) -> bool:
    """Return whether a problem's next step is only to wait."""
    return bool(problem.mark is Mark.PENDING or problem.remedy.steps) and not problem.next_step.command


class BaseScreen(DataScreen):
    """A screen with the commands that all screens have, which refreshes itself while it is visible."""

    BINDINGS = bindings(COMMON)
    ALLOW_IN_MAXIMIZED_VIEW = "Header, KeyLine, FilterLine, CommandLine, OperationStrip"
    ESCAPE_TO_MINIMIZE = False  # escape first closes a line that is typed in
    own: OwnData[Any] | None = None
    """The data that the screen reads for itself, if it does so in a single read."""

    def __init_subclass__(cls, **options: Any) -> None:  # noqa: ANN401 - Textual's
        """Bind the keys of the subclass's own commands; they override the keys that all screens share."""
        cls.BINDINGS = bindings(cls.commands[len(COMMON) :])
        super().__init_subclass__(**options)

    def __init__(self, session: ContextSession, table: Table[Any]) -> None:
        super().__init__(session, table)
        self.menu = CommandMenu(self)
        self.runner = CommandRunner(self)
        self.prompt = CommandPrompt(self, self.runner)
        self.navigation = Navigation(self)
        self._handover = Handover(self, self.menu, self.runner, self.prompt)
        self._bars = ScreenBars(self, self.menu)
        self._row_filter = RowFilter(self)
        self._reloader = Reloader(self, session)
        self._ageing = TickAgeing(self)
        self._zoom = Zoom(self)
        self._set_up = False
        self._may_ask_when_mounted = False

    def compose(self) -> ComposeResult:
        """Lay out the header, the tabs, the body and the key line."""
        yield from self._bars.compose_top()
        with Area(id="body"):
            yield from self.body()
        yield self._bars.key_line

    def on_mount(self) -> None:
        """Set the focus, restore the table's saved settings, and subscribe to new data."""
        if self._set_up:  # Textual calls this method again after that of a subclass
            return
        self._set_up = True
        # Keys can arrive faster than screens are drawn, so a line may be open already.
        is_typing = any(line.has_focus_within for line in self.query("FilterLine, CommandLine"))
        if not is_typing and all(ancestor.display for ancestor in self.table.ancestors):
            self.set_focus(self.table)
        for table in self.query(Table):
            table_commands.restore(table, self.hsmctl_app)
        self.hsmctl_app.changed.subscribe(self, self._reloader.catch_up)
        self.set_interval(1.0, self.tick)
        if self.own:
            self.reload()
        if self._may_ask_when_mounted:
            self.let_reading_ask()
        self._reloader.begin()

    def come_back(self) -> None:
        """Prepare a cached screen for being shown again: end the zoom, and reload outdated or failed data."""
        self._zoom.end()
        self._reloader.come_back()

    def let_reading_ask(self) -> None:
        """Let the read that a key press has just started ask for a password."""
        if not self._set_up:
            self._may_ask_when_mounted = True
        elif self.own:
            self.own.allow_asking()

    def row_use(self, key: Key) -> RowUse | None:
        """Return what a key does with the list; None if it needs no row."""
        return row_use(self, key)

    def on_screen_resume(self) -> None:
        """Catch up on what happened while another screen was shown."""
        self.tick()

    async def on_worker_state_changed(self) -> None:
        """Run a command that was waiting for the screen's data, and show any new data."""
        await self._handover.run_when_ready()
        self._reloader.catch_up()

    def tick(self) -> None:
        """Update the displayed ages and reload what is due; called every second."""
        if self.on_top:
            for session in self.hsmctl_app.sessions.members:
                session.notice_age()
            self._reloader.catch_up()
            self._zoom.end_if_gone()
            self.hsmctl_app.report_skipped_hosts()
            self.update_header()
            self.verdict.update()

    def update_data(self, fleet: FleetState) -> None:
        """Show new data, and open the screen that was waiting for it."""
        super().update_data(fleet)
        self.navigation.go_if_postponed()

    def update_header(self) -> None:
        """Update the header, the key line, the count of rows, and the ticks that have aged."""
        if self.on_top:
            self._bars.update()
            self._ageing.update()
            self._row_filter.count_rows()

    @property
    def data_time(self) -> datetime | None:
        """Return when the data was read."""
        if self.own:
            return self.own.at
        return super().data_time

    @property
    def is_outdated(self) -> bool:
        """Whether the reading gives no tick: it is too old, or the attempt to renew it has failed."""
        has_failed = bool(self.own and self.own.error and self.own.at)
        return (has_failed and not self.shows_history) or super().is_outdated

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why the screen's own data could not be read the last time."""
        if self.own and self.own.error:
            return (self.own.error,)
        return ()

    def reload(self) -> None:
        """Read the screen's own data again, because it is old or something has changed."""
        if self.own:
            self.own.read()

    def forget(self) -> None:
        """Drop the screen's own data, because it is known to be outdated; `reload` follows."""
        if self.own:
            self.own.forget()

    def describe(self, width: int) -> Description | None:
        """Return all details of the selected item, wrapped to this width; without one, why nothing was read."""
        if self.table.current is None and self.own and self.own.error:
            from hsmctl.screens.widgets.facts import error_details

            return error_details(self.own.error, self.runnable)
        return super().describe(width)

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Return the values that completion offers for an argument."""
        from hsmctl.screens.frame.argument_values import argument_values

        return argument_values(self, takes)

    def form_values(self, form: Form) -> FieldValues | None:
        """Return the values with which the screen fills in a form, such as the selected row.

        None means that the form cannot be opened, and that the user was told why.
        """
        return self.cluster_values(form)

    def cluster_values(self, form: Form) -> FieldValues:
        """Return the cluster, the selected HSM and the token, by field name, as far as the form has fields for them.

        The field `hsms` gets the HSM's id only in `hsm` commands. For a token without a cluster, the field `cluster` of
        a `key` or `token` command is set to no value, so that the form does not ask for it.
        """
        values: dict[str, Sequence[str]] = {}
        if self.cluster:
            ids = {"cluster": self.cluster.cluster_id, "hsm": self.hsm_id}
            if form.path[0] == "hsm":  # elsewhere it is a number
                ids["hsms"] = self.hsm_id
            values |= {name: (value,) for name, value in ids.items() if value and form.field(name)}
        if self.token:
            values |= token_values(form, self.token.name)
        if self.token and not self.cluster and form.path[0] in ("key", "token") and form.field("cluster"):
            values["cluster"] = ()  # so that it is not asked for
        return values

    def form_subject(self, form: Form) -> Sequence[Spans]:  # noqa: ARG002 - for the screens that have something to tell
        """Return text that names what the form will change."""
        return ()

    async def perform(self, command: UiCommand, argument: str = "") -> None:
        """Run a command, as if it had been typed."""
        await self.runner.perform(command, argument)

    async def action_run(self, name: str) -> None:
        """Run the command of a key, or say why it cannot run here."""
        await self._perform_or_refuse(self.menu.named(name))

    async def open_screen(self, noun: str, name: str) -> None:
        """Open a screen for the named cluster or token, or say why there is none."""
        await self._perform_or_refuse(self.menu.named(noun), name)

    async def _perform_or_refuse(self, command: UiCommand, argument: str = "") -> None:
        if refusal := why_refused(command, self):
            self.warn(refusal)
        else:
            await self.perform(command, argument)

    def action_form(self, name: str, arguments: str = "") -> None:
        """Open the form of a shell command."""
        self.runner.open_form(self.menu.named(name), arguments)

    def action_go(self, noun: str, name: str = "") -> None:
        """Open a screen, for the named or the current cluster."""
        self.navigation.go(noun, name)

    def action_back(self) -> None:
        """Dismiss the result of a change, remove the filter, show all panels again, or go up."""
        if self.hsmctl_app.results and not isinstance(self.focused, Input):
            self.hsmctl_app.dismiss_results()
        elif self._row_filter.is_open:
            self._row_filter.leave(drop=True)
        elif self._zoom.is_on:
            self._zoom.end()
        else:
            self.navigation.go_up()

    def action_zoom(self) -> None:
        """Show the panel with the cursor at full size, or the next one."""
        self._zoom.show_next()

    def action_open(self) -> None:
        """Open the selected item. If the list lacks a password, ask for that."""
        if self.own and self.own.awaits_password:
            self.call_next(self.perform, REFRESH)
        else:
            super().action_open()

    async def action_filter(self) -> None:
        """Open the filter line."""
        await self._row_filter.open()

    async def action_line(self) -> None:
        """Open the command line."""
        await self.prompt.open()

    def action_help(self) -> None:
        """Open the help."""
        self.menu.open_help()

    @on(Table.MenuWanted)
    def action_actions(self) -> None:
        """Open the menu of everything that can be done here."""
        self.menu.open_actions()

    def action_more(self) -> None:
        """Open the menu of the screens that have no tab."""
        self.menu.open_other_screens()

    @property
    def _selected_action(self) -> FixAction | None:
        """What `f` does for the selection, if its next step has a command."""
        from hsmctl.screens.frame.fix import fix_action, problem_action

        problem = self.problem
        fix = self.selected_fix
        action = None
        if problem and fix == problem.next_step:  # the problem's line labels the key by this
            action = problem_action(problem)
        return action or fix_action(fix)

    @property
    def fix_label(self) -> str:
        """What the key `f` will do for the selection, in the order in which `action_fix` decides."""
        if action := self._selected_action:
            return action.title
        problem = self.problem
        if problem and screen_of_problem(problem) != self.noun and not _is_waiting(problem):
            return "Show the problem"
        return "Show the step" if problem or self.selected_fix else ""

    @on(Table.Moved)
    def _name_keys_of_selection(self) -> None:
        if self.on_top:
            self._bars.update_key_line()

    async def action_fix(self) -> None:
        """Handle the key `f`: open the next step for the selected problem, or else for the worst one."""
        from hsmctl.screens.frame.fix import open_fix, step_action

        problem = self.problem
        if action := self._selected_action:
            await open_fix(self, self.runner, action)
        elif problem and _is_waiting(problem):
            self.notify(problem.next_step.says or "There is nothing to do but wait", markup=False)
        elif problem and screen_of_problem(problem) != self.noun:
            self.navigation.open_problem(problem)
        elif self.selected_fix:
            await open_fix(self, self.runner, step_action(self.selected_fix))
        elif problems := self.cluster_problems() or self.hsmctl_app.sessions.problems:
            await self._fix_unselected(problem or problems[0])
        elif hints := [error_hint(error) for error in self.read_errors if error.hint]:
            await open_fix(self, self.runner, step_action(Fix.from_hint(hints[0])))
        else:
            self.notify("Nothing to fix")

    async def _fix_unselected(self, problem: Problem) -> None:
        """Open the next step of a problem that is not selected on this screen.

        A problem of another cluster or context is first selected on the Problems screen, to show which cluster is
        meant.
        """
        from hsmctl.screens.frame.fix import open_fix, problem_action

        app = self.hsmctl_app
        action = problem_action(problem)
        cluster = problem.cluster
        if action and cluster and cluster == self.cluster and app.sessions.of(cluster) is self.session:
            await open_fix(self, self.runner, action)
            return
        app.go(ATTENTION.name, self.chosen_cluster, problem.identity)
        if action:
            app.screen.post_message(HandedOver(FIX.name, ""))

    async def action_shell(self, name: str = "") -> None:
        """Open a shell on a client host; if there are several, ask which."""
        from hsmctl.screens.client_shell import open_shell

        context = self.session.connection.context
        hosts = [entry for entry in context.clients if entry.host and name in ("", entry.name)]
        if len(hosts) == 1:
            open_shell(self.app, hosts[0], context.ssh_config)
        elif hosts:
            await self.prompt.open("shell ")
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
            await self.prompt.open(f"save {self.arguments(ArgumentKind.FILE)[0]}")
            return
        from hsmctl.screens.frame.export import save_view

        try:
            path = await save_view(self.app, self.table, name)
        except HsmctlError as error:
            self.warn(error_text(error))
        else:
            self.notify(f"saved {path}", markup=False)

    def action_refresh(self) -> None:
        """Read the screen's own data again, or ask AWS."""
        if self.own:
            self.reload()
            self.let_reading_ask()
        else:
            allow_sign_in(self.hsmctl_app.look(afresh=True))

    def action_check(self, arguments: str = "") -> None:
        """Handle `:check`, which compares keys now.

        Args:
            arguments: The text after `:check`, written as for the shell command `sync check`.
        """
        if self.token and not self.cluster:
            self.check_tokens(self.token, arguments)
            return
        if not arguments:
            if self.cluster:
                self.check_everything(self.cluster)
            return
        from hsmctl.screens.state.commands.check_arguments import check_options

        try:
            name, options = check_options(arguments, self.session.connection)
        except HsmctlError as error:
            self._refuse_check(error)
            return
        cluster = self.chosen_cluster
        if name:
            cluster = self.session.fleet.cluster(name)
        if cluster:
            self.hsmctl_app.check(cluster, options, may_prompt=True)
        self.navigation.go(SYNC.name, name)

    def check_everything(self, cluster: Cluster, options: CheckOptions | None = None) -> None:
        """Check a cluster as `status --all` does, and read the screen's own data again."""
        self.hsmctl_app.check_everything(cluster, options, may_prompt=True)
        if self.reloads_by_itself:
            self.reload()
            self.let_reading_ask()

    def check_tokens(self, token: ShownToken, arguments: str) -> None:
        """Compare a token with the others of its context. The arguments are those of `sync check`."""
        from hsmctl.screens.state.commands.check_arguments import token_check_options

        try:
            options = token_check_options(arguments, token.session.connection)
        except HsmctlError as error:
            self._refuse_check(error)
        else:
            allow_asking("compare the tokens", self.hsmctl_app.check_tokens(token.session, options, is_requested=True))

    def _refuse_check(self, error: HsmctlError) -> None:
        """Show why `:check` was refused, with a suggested `sync check` rewritten as a `:check` line."""
        hint = error.hint
        if isinstance(hint, Command) and hint.verb == "sync check":
            hint = " ".join((":check", *hint.known_words))
        self.warn(str(error) + "; " + hint)

    @on(HandedOver)
    async def _handed_over(self, event: HandedOver) -> None:
        """Run a command that was asked for on another screen, as soon as this screen's data is ready."""
        self._handover.waiting = event
        await self.on_worker_state_changed()

    @on(KeyLine.Chosen)
    async def _run_clicked_command(self, event: KeyLine.Chosen) -> None:
        await self._perform_or_refuse(event.command)

    @on(CommandLine.Entered)
    async def _submit_command_line(self, event: CommandLine.Entered) -> None:
        await self.prompt.submit(event)

    @on(FilterLine.Changed)
    def _filter_changed(self, event: FilterLine.Changed) -> None:
        self._row_filter.apply(event.query)

    @on(FilterLine.Left)
    def _filter_left(self, event: FilterLine.Left) -> None:
        self._row_filter.leave(drop=not event.query)

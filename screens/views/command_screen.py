"""The commands of a screen: by key, after `:`, and on its table; and the filter line."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, cast

from hsmctl.screens.state.command import (
    ArgumentKind,
    Offer,
    UiCommand,
    bindings,
    command_of_action,
    completions,
    keycaps,
)
from hsmctl.screens.state.command_list import COMMON
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views import table_commands
from hsmctl.screens.views.unavailable_command import (
    reachable_commands,
    read_line,
    why_refused,
    why_unavailable,
)
from hsmctl.screens.widgets.header import KeyLine
from hsmctl.screens.widgets.prompt import CommandLine, FilterLine
from hsmctl.screens.widgets.table import Table
from textual import on
from textual.screen import Screen

from hsmctl.base.errors import HsmctlError, UsageError

if TYPE_CHECKING:
    from hsmctl.screens.session_app import SessionApp

    from hsmctl.aws.cluster import Cluster


class CommandScreen(Screen[None]):
    """A screen with commands and one table that can be filtered, sorted and saved."""

    AUTO_FOCUS = ""  # the table gets the focus
    BINDINGS = bindings(COMMON)
    commands: ClassVar[tuple[UiCommand, ...]] = COMMON
    """All commands of this screen."""

    def __init__(self, session: ContextSession, path: Sequence[str], table: Table[Any], classes: str) -> None:
        super().__init__(classes=classes)
        self._session = session
        self.path = tuple(path)
        self.table = table
        self._key_line = KeyLine()

    @property
    def hsmctl_app(self) -> SessionApp:
        """The app, with its own type."""
        return cast("SessionApp", self.app)

    @property
    def cluster(self) -> Cluster | None:
        """The screen's cluster, the selected one, or the only one."""
        clusters = self.hsmctl_app.sessions.fleet.clusters or ()
        return clusters[0] if len(clusters) == 1 else None

    @property
    def selected_id(self) -> str | None:
        """The id of the selected item."""
        return None

    @property
    def session(self) -> ContextSession:
        """The screen's context and region, with their data."""
        return self._session

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Tell Textual whether a command can be used now."""
        name = command_of_action(action, parameters)
        command = next((command for command in self.commands if command.name == name), None)
        if command is None or not self.is_mounted:
            return True
        return command.runs(self)

    async def perform(self, command: UiCommand, argument: str = "") -> None:
        """Run a command as if its key had been pressed."""
        await self.app.run_action(command.action(argument), self)

    def keys_of(self, command: UiCommand) -> tuple[str, ...]:
        """Return the keys of a command as shown to users, without those that this screen uses otherwise."""
        key_of = self.hsmctl_app.key_of
        own = self.commands[len(COMMON) :]
        taken = {key for each in own if each is not command for key in keycaps(key_of(each.name, each.key))}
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

    def action_back(self) -> None:
        """Remove the filter, or go up the path."""
        if self.query(FilterLine):
            self._leave_filter(drop=True)
        else:
            self.hsmctl_app.go_up(len(self.path) - 1)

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

    async def ask_line(self, beginning: str = "") -> None:
        """Open the command line with this text. It has the focus when this returns."""
        if not self.query(CommandLine):
            self.table.keep_selection()
            line = CommandLine(self._completions, self.hsmctl_app.remembered.lines, beginning, self._meaning)
            await self.mount(line, before=self._key_line)
            line.take_keyboard()

    def action_help(self) -> None:
        """Open the help."""
        from hsmctl.screens.widgets.help_window import HelpWindow

        self.app.push_screen(HelpWindow(self.path, self.offers()))

    @on(Table.MenuWanted)
    def action_actions(self) -> None:
        """Open the menu of everything that can be done here."""
        from hsmctl.screens.widgets.actions_window import ActionsWindow

        self.table.keep_selection()
        title = self.selected_id or self.path[-1]
        self.app.push_screen(ActionsWindow(title, self.offers(), lambda it: self.post_message(KeyLine.Chosen(it))))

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

    def warn(self, why: str) -> None:
        """Show why something cannot be done."""
        self.notify(why, severity="warning", markup=False, timeout=max(5, len(why) / 10))

    def filter_rows(self, query: str) -> None:
        """Show only the items that match the query."""
        self.table.filter_rows(query)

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
                remembered = self.hsmctl_app.remembered
                self.hsmctl_app.remember(replace(remembered, lines=remembered.with_line(event.line)))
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
        if not self._typing:
            self.set_focus(self.table)

    def _count_rows(self) -> None:
        for line in self.query(FilterLine):
            line.say(*self.table.counts)

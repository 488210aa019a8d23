"""Looks up a screen's commands and their keys, and opens the menus and the help that list them.

Each `BaseScreen` has one `CommandMenu`. A screen's `commands` are those that all screens share (`COMMON`), followed by
its own, whose names and keys take precedence.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.frame.unavailable_command import reachable_commands, why_unavailable
from hsmctl.screens.state.commands.command import Offer, UiCommand, keycaps, uses_aws
from hsmctl.screens.state.commands.command_list import BACKUPS, COMMON, FLEET, LAB, OTHER_SCREENS, TIMELINE
from hsmctl.screens.widgets.header import KeyLine


class CommandMenu:
    """The commands of one screen, with the keys that really trigger them there."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self._keys: dict[tuple[str, str], tuple[str, ...]] = {}
        """By the name and the default keys of a command; the key line asks for them every second."""

    def named(self, name: str) -> UiCommand:
        """Return a command by its name; the screen's own hides that of all screens."""
        return next(command for command in reversed(self._screen.commands) if command.name == name)

    def available_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands that can be used now."""
        return tuple(command for command in self._screen.commands if command.can_run_on(self._screen))

    def keys_of(self, command: UiCommand) -> tuple[str, ...]:
        """Return the keys of a command as shown to users, without those that this screen uses otherwise."""
        cache_key = command.name, command.key
        if cache_key not in self._keys:
            self._keys[cache_key] = self._free_keys(command)
        return self._keys[cache_key]

    def _free_keys(self, command: UiCommand) -> tuple[str, ...]:
        """Return the command's keys, except those that the screen's own other commands have taken."""
        own_commands = self._screen.commands[len(COMMON) :]
        taken_keys = {key for other in own_commands if other.name != command.name for key in self._all_keys(other)}
        return tuple(key for key in self._all_keys(command) if key not in taken_keys)

    def shortcut(self, command: UiCommand) -> str:
        """Return the first key of a command, or what to type if it has none."""
        return next(iter(self.keys_of(command)), f":{command.offered_name}")

    def offers(self) -> list[Offer]:
        """Return the commands with their keys, and why some cannot be used now."""
        screen = self._screen
        commands = screen.commands
        if not screen.hsmctl_app.sessions.uses_aws:
            commands = tuple(command for command in commands if not _needs_aws(command))
        return [
            Offer(command, self.keys_of(command), why_unavailable(command, screen) or screen.why_unfit(command))
            for command in commands
        ]

    def open_help(self) -> None:
        """Open the help."""
        from hsmctl.screens.widgets.help_window import HelpWindow

        self._screen.app.push_screen(HelpWindow(self._screen.opened_by.title, self.offers()))

    def open_actions(self) -> None:
        """Open the menu of everything that can be done here; what does not fit the selected item comes last."""
        from hsmctl.screens.state.commands.action_groups import grouped_actions

        screen = self._screen
        groups = grouped_actions(self.offers(), screen.opened_by, screen.row_name, screen.why_unfit)
        self._open_groups(f"Actions · {self._subject}", groups, self._forms_elsewhere)

    @property
    def _subject(self) -> str:
        """The name of the selected row, or else of the screen."""
        return self._screen.row_name or self._screen.opened_by.title

    def _forms_elsewhere(self) -> list[Offer]:
        """Return the forms of other screens that `:` opens here too. This imports all screens."""
        screen = self._screen
        if screen.cluster is None:
            return []
        others = (command for command in reachable_commands(screen.commands, screen) if command not in screen.commands)
        return [Offer(command, (), why_unavailable(command, screen)) for command in others if command.form]

    def open_other_screens(self) -> None:
        """Open the menu of the screens that have no tab."""
        without_tab = list(OTHER_SCREENS)
        if self._screen.has_class("-narrow"):
            without_tab += [BACKUPS, TIMELINE]
        self.open("More", [offer for offer in self.offers() if offer.command in without_tab])

    def open(self, title: str, offers: Sequence[Offer]) -> None:
        """Open a menu of these commands."""
        self._open_groups(title, {"": offers})

    def _open_groups(
        self, title: str, groups: Mapping[str, Sequence[Offer]], elsewhere: Callable[[], list[Offer]] = list
    ) -> None:
        from hsmctl.screens.widgets.actions_window import ActionsWindow

        self._screen.table.keep_selection()
        run = partial(self._run_chosen, self._screen.target_name, self._subject)
        self._screen.app.push_screen(ActionsWindow(title, groups, run, elsewhere))

    def _run_chosen(self, target_name: str | None, subject: str, command: UiCommand) -> None:
        """Run the command chosen in a menu, unless it is a form or change and the selected row has changed."""
        if (command.form or command.changes) and target_name not in (None, self._screen.target_name):
            self._screen.warn(f"the list has changed since the menu opened for {subject}; select again")
        else:
            self._screen.post_message(KeyLine.Chosen(command))

    def _all_keys(self, command: UiCommand) -> tuple[str, ...]:
        """Return the configured or else the default keys of a command, as shown to users."""
        return keycaps(self._screen.hsmctl_app.key_of(command.name, command.key))


def _needs_aws(command: UiCommand) -> bool:
    """Return whether it opens a screen that a context with only tokens never has."""
    return command.available is uses_aws or command in (FLEET, LAB)

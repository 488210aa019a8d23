"""Controls the `:` line of a screen, in which the user types a command or the name of a screen.

`CommandPrompt` mounts the `CommandLine` widget, gives it completions and a preview of what the line would do, and
passes an entered command to the `CommandRunner`. Accepted lines are saved in the history.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.settings.values import did_you_mean
from hsmctl.screens.frame.command_runner import CommandRunner
from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.frame.unavailable_command import reachable_commands, read_line, why_refused
from hsmctl.screens.state.commands.command import UiCommand, completions
from hsmctl.screens.state.commands.command_list import ADD
from hsmctl.screens.widgets.prompt import CommandLine


class CommandPrompt:
    """The command line of one screen."""

    def __init__(self, screen: DataScreen, runner: CommandRunner) -> None:
        self._screen = screen
        self._runner = runner

    async def open(self, beginning: str = "") -> None:
        """Open the command line with the text `beginning`. It has the focus when this returns.

        The table stops waiting for a row to select, so that the selection does not move while the user types.
        """
        screen = self._screen
        if screen.query(CommandLine):
            return
        screen.table.keep_selection()
        line = CommandLine(self._completions, screen.hsmctl_app.preferences.lines, beginning, self._preview)
        await screen.mount(line, before="KeyLine")
        line.take_keyboard()

    async def submit(self, event: CommandLine.Entered) -> None:
        """Close the line and run its command; if that cannot be run, keep the line open and say why.

        `event.asked` is the `CommandLine` widget, and `event.line` its text, which is empty after Escape. A command
        that is `at_once` skips its form if no required value is missing.
        """
        screen = self._screen
        command, arguments = read_line(event.line, screen.commands, screen)
        if refusal := self._refusal(event.line, command, arguments):
            event.asked.refuse(refusal)
            return
        screen.set_focus(event.asked.origin or screen.table)
        await event.asked.remove()
        if command:
            preferences = screen.hsmctl_app.preferences
            screen.hsmctl_app.save_preferences(replace(preferences, lines=preferences.with_line(event.line)))
            if (
                command.name == ADD.name
            ):  # the + key opens a form; a typed :add is complete, and adds one HSM by default
                command = command._replace(at_once=True)
            await self._runner.perform(command, arguments, typed=True)

    def _refusal(self, line: str, command: UiCommand | None, arguments: str) -> str:
        """Return why a line cannot be run; empty if it can, or if nothing was typed.

        A command accepts arguments if it declares what it `takes`, opens the `form` of a shell command, or opens a
        screen (`noun`).
        """
        if command is None:
            if line:
                word = line.split()[0]
                names = (known.offered_name for known in reachable_commands(self._screen.commands, self._screen))
                return f"unknown command {word}; {did_you_mean(word, names) or 'esc, then ? lists all commands'}"
            return ""
        if refusal := why_refused(command, self._screen):
            return refusal
        takes_arguments = command.takes or command.form or command.noun
        if arguments and not takes_arguments:
            return f"{command.name} takes no argument"
        return ""

    def _completions(self, line: str) -> Sequence[str]:
        screen = self._screen
        commands = screen.commands
        if line:  # the commands of other screens need all screens imported, so not for the empty line
            commands = reachable_commands(commands, screen)
        return completions(line, [command for command in commands if command.can_run_on(screen)], screen.arguments)

    def _preview(self, line: str) -> str:
        """Return what a line would do, or why it cannot be run."""
        if not line:
            return ""
        command, _ = read_line(line, self._screen.commands, self._screen)
        if command is None:
            return ""
        return why_refused(command, self._screen) or command.help

"""Delays a command that was typed on another screen until its own screen has loaded its data.

If the user types a command that only another screen has, `CommandRunner` opens that screen and posts it a `HandedOver`
message. The command may need a selected row, so `BaseScreen` parks the message here and calls `run_when_ready` whenever
a worker changes state.
"""

from hsmctl.screens.frame.command_menu import CommandMenu
from hsmctl.screens.frame.command_prompt import CommandPrompt
from hsmctl.screens.frame.command_runner import CommandRunner, HandedOver
from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.frame.unavailable_command import find_command
from hsmctl.screens.state.commands.command_list import ABANDON


class Handover:
    """Holds the one command that is waiting for a screen's data."""

    def __init__(self, screen: DataScreen, menu: CommandMenu, runner: CommandRunner, prompt: CommandPrompt) -> None:
        self._screen = screen
        self._menu = menu
        self._runner = runner
        self._prompt = prompt
        self.waiting: HandedOver | None = None

    async def run_when_ready(self) -> None:
        """Run the waiting command, unless the screen is still reading.

        The user is warned instead if the command is not available, or if the screen is no longer on top. `abandon`,
        which gives up the selected unfinished operation, is only entered in the `:` line, so that the user sees the row
        before pressing Enter.
        """
        request = self.waiting
        if request is None or self._screen.busy:
            return
        self.waiting = None
        command = find_command(request.name, self._menu.available_commands())
        if command is None or not self._screen.is_active:
            self._screen.warn(f"{request.name} was not run: it is not possible on this screen")
        elif command is ABANDON:  # it has no plan that would show which row it takes
            await self._prompt.open(f"{request.name} {request.argument}")
        else:
            await self._runner.perform(command, request.argument)

"""Runs a UI command that was chosen by key, menu or `:` line.

A `UiCommand` declares what it is. With `form` set, it opens the form of that shell command. With the flag `noun`, it
opens the screen of its name. Any other is a Textual action of the screens that list it in their `commands`; if the
current screen does not, it is *handed over* to the screen that does. Before a command that `changes` anything, the user
is asked to allow changes, unless they are already allowed (the session is *armed*).
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from textual.message import Message

from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.frame.unavailable_command import screen_of
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import FIX, FLEET, REFRESH, TABS, TOKEN_TABS
from hsmctl.screens.state.session.session_group import context_name

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.widgets.wait_window import WaitWindow

_POLL_SECONDS = 0.1
_TAB_NAMES = frozenset(tab.name for tab in (FLEET, *TABS, *TOKEN_TABS) if tab.noun)


class FormOpened(Message):
    """Asks the app to open the form of a shell command.

    `window` already covers the screen, so that the next keys reach the form.
    """

    def __init__(
        self, screen: DataScreen, command: UiCommand, arguments: str, window: WaitWindow, *, suggested: bool
    ) -> None:
        super().__init__()
        self.screen = screen
        self.command = command
        self.arguments = arguments
        self.window = window
        self.suggested = suggested


class HandedOver(Message, bubble=False):
    """Tells a screen to run one of its commands, which the user asked for on another screen."""

    def __init__(self, name: str, argument: str) -> None:
        super().__init__()
        self.name = name
        self.argument = argument


class CommandRunner:
    """Runs the commands that are asked for on one screen."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self.form_target: str | None = None
        """What was selected when the last form was asked for."""

    async def perform(
        self, command: UiCommand, argument: str = "", *, suggested: bool = False, typed: bool = False
    ) -> None:
        """Run a command, after asking to allow changes if it makes any.

        Without an argument, the screen may first swap the command for one that fits the selected row, or refuse it.

        Typed passwords that could not be used are forgotten, so that a command which needs one asks again.
        After a failed MFA code, Refresh asks for a new one and reads everything again. Otherwise, if a cluster's status
        is too old (`old_statuses`), Refresh reads that too.

        Then the first case that applies decides. Fix waits for the first readings after a start. A change that is not
        allowed yet asks for permission, and is run again once it has it. A form is opened. A suggested command that
        opens a screen, from a list of several clusters, opens it for the selected row's cluster. A command of this
        screen runs here. Any other is handed over.

        Args:
            argument: The text that was typed after the command's name.
            suggested: Whether hsmctl chose the command as a fix. Its form or plan is then shown even if its arguments
                are complete.
            typed: Whether it came from the command line. Escape then returns from a screen that it opens.
        """
        screen = self._screen
        fitting = command if argument else screen.fitting_command(command)
        if fitting is None:
            return
        command = fitting
        if command.name == REFRESH.name and (MFA_CODES.ask_again() or screen.hsmctl_app.awaits_sign_in):
            screen.hsmctl_app.sign_in_again()
        elif (
            command.name == REFRESH.name and screen.fleet.old_statuses
        ):  # reloading the tab alone would leave the status outdated
            screen.hsmctl_app.look(afresh=True)
        screen.session.connection.logins.forget_refused()
        if command.changes or command.form:
            # Cancel any pending move of the cursor, so that the command acts on the row that the user saw.
            screen.table.hold_selection()
        if command.name == FIX.name and screen.cluster and screen.session.fleet.awaits_first_readings(screen.cluster):
            self._fix_after_first_readings(screen.cluster)
        elif command.changes and not screen.session.arming.armed:
            self.when_allowed(partial(self.perform, command, argument, suggested=suggested))
        elif command.form:
            self.open_form(command, argument, suggested=suggested)
        elif suggested and command.noun and not argument and screen.spans_clusters and screen.cluster:
            screen.hsmctl_app.go(command.name, screen.cluster)
        elif any(own_command.name == command.name for own_command in screen.commands):
            app = screen.hsmctl_app
            await app.run_action(command.action(argument), screen)
            if command.name in _TAB_NAMES and not (suggested or typed):
                app.forget_jumps()
            elif command.noun:  # a tab is often only passed on the way to another
                app.let_screen_ask()
        else:
            self.hand_over(screen_of(command.name), command, argument, suggested=suggested)

    def _fix_after_first_readings(self, cluster: Cluster) -> None:
        """Cover the screen until the cluster's problems are known, and open the fix then. Escape cancels."""
        from hsmctl.screens.widgets.wait_window import WaitWindow

        screen = self._screen
        session = screen.session
        window = WaitWindow("Reading the cluster, to find the next step")

        async def first_readings() -> bool:
            while session.fleet.awaits_first_readings(cluster):  # noqa: ASYNC110 - several workers read them
                await asyncio.sleep(_POLL_SECONDS)
            return True

        async def fix_when_read() -> None:
            try:
                is_read = await window.wait(first_readings())
            finally:
                window.leave()
            if is_read:
                screen.call_after_refresh(self.perform, FIX)

        screen.app.push_screen(window)
        screen.hsmctl_app.look()  # `:stop` may have cancelled them
        screen.run_worker(fix_when_read(), group="plan", description="")

    def hand_over(self, noun: str, command: UiCommand, argument: str, *, suggested: bool = False) -> None:
        """Open the screen named `noun`, and have it run the command.

        The screen opens for the chosen cluster. The selected row's cluster takes precedence if the command is about
        that row: if it was `suggested` as a fix, or the row is an HSM, which then stays selected. If no other screen
        has come to the top, the command is not run.
        """
        screen = self._screen
        app = screen.hsmctl_app
        cluster = screen.chosen_cluster
        if suggested or screen.hsm_id:
            cluster = screen.cluster or cluster
        app.go(noun, cluster, screen.hsm_id)
        if isinstance(app.screen, DataScreen) and app.screen is not screen:
            app.let_screen_ask()
            app.screen.post_message(HandedOver(command.name, argument))

    def when_allowed(self, change: Callable[[], Awaitable[object]]) -> None:
        """Ask the user to allow changes, and call `change` if they do."""
        from hsmctl.screens.widgets.allow_window import AllowWindow

        async def continue_if_allowed(allowed: bool | None) -> None:  # noqa: FBT001 - Textual's
            if allowed:
                await change()

        session = self._screen.session
        self._screen.app.push_screen(AllowWindow(session.arming, context_name(session)), continue_if_allowed)

    def open_form(self, command: UiCommand, arguments: str, *, suggested: bool = False) -> WaitWindow:
        """Cover the screen, ask the app for the form of a shell command, and return the cover.

        The selected row is noted in `form_target`, so that the form can tell if a refresh moves the selection before it
        opens.
        """
        from hsmctl.screens.widgets.wait_window import WaitWindow

        self.form_target = self._screen.target_name
        window = WaitWindow()
        self._screen.app.push_screen(window)
        self._screen.app.post_message(FormOpened(self._screen, command, arguments, window, suggested=suggested))
        return window

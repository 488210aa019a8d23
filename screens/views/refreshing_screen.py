"""Keep a screen current: its data at its own interval and after changes, its header and ages every second."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, ClassVar

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ACTIONS, FILTER, HELP, LINE, OPEN
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.views.command_screen import CommandScreen
from hsmctl.screens.widgets.header import Header
from hsmctl.screens.widgets.table import Table

from hsmctl.base.text_format import age


class RefreshingScreen(CommandScreen):
    """A screen that refreshes itself while it is visible."""

    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FILTER, LINE, HELP)
    """The commands in the key line; the menu of actions is added."""
    reload_seconds: ClassVar[float] = 300.0
    """Time between two calls of `reload`, unless the refresh interval is longer."""

    def __init__(self, session: ContextSession, path: Sequence[str], table: Table[Any], classes: str) -> None:
        super().__init__(session, path, table, classes)
        self._header = Header(session.connection.context)
        self._epoch, self._loaded_at = session.epoch, session.connection.clock.now()
        self._fleet_shown: FleetState | None = None

    @property
    def data_time(self) -> datetime | None:
        """When the data was read."""
        return self.session.fleet.read_at

    @property
    def fleet(self) -> FleetState:
        """What is known."""
        return self.session.fleet

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands for the key line. Those that cannot be used now are left out later."""
        return self.main_commands

    def show(self) -> None:
        """Show new data."""

    @property
    def on_top(self) -> bool:
        """Whether only windows are above it. A covered screen must not redraw: Textual would repaint everything."""
        return next((each for each in reversed(self.app.screen_stack) if not each.is_modal), None) is self

    @property
    def busy(self) -> bool:
        """Whether the screen is waiting for data of its own, or for a window of a change."""
        return any(worker.node is self and not worker.is_finished for worker in self.workers)

    @property
    def reloads_by_itself(self) -> bool:
        """Whether `reload` is called at the interval, and not only after a change."""
        return True

    def reload(self) -> None:
        """Read the screen's own data again, because it is old or something has changed."""

    def update_data(self, _: FleetState) -> None:
        """Show new data."""
        self.show()
        self.update_header()

    def update_header(self) -> None:
        """Update the header and the key line."""
        if self.on_top:
            app, old = self.hsmctl_app, age(self.session.connection.clock.now(), self.data_time)
            self._header.show(
                self.path,
                self.session,
                old,
                app.sessions,
                paused=not app.every,
                late=len(app.background_commands.titles),
            )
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

    def on_screen_resume(self) -> None:
        """Catch up on what happened while another screen was shown."""
        self.query("ToastRack").set(visible=True)
        self.tick()

    def on_screen_suspend(self) -> None:
        """Leave notifications to the window above, so that they are not shown twice."""
        self.query("ToastRack").set(visible=False)

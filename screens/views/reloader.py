"""Decide when a screen shows new data, and when it reads its own data again."""

from __future__ import annotations

from datetime import datetime, timedelta

from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.views.data_screen import DataScreen


class Reloader:
    """Keeps one screen up to date while it is visible."""

    def __init__(self, screen: DataScreen, session: ContextSession) -> None:
        """`session` is the one that the screen begins with."""
        self._screen = screen
        self._epoch = session.epoch
        self._loaded_at = session.connection.clock.now()
        self._fleet_shown: FleetState | None = None

    def catch_up(self, _: object = None) -> None:
        """Show the newest data once, however many results have arrived, and reload what is outdated."""
        screen = self._screen
        if not (screen.on_top and screen.is_attached):
            return
        if self._fleet_shown is not screen.fleet:
            self._fleet_shown = screen.fleet
            screen.update_data(screen.fleet)
        now = screen.session.connection.clock.now()
        something_changed = self._epoch != screen.session.epoch
        if (something_changed or self._is_due(now)) and not screen.busy:
            self._epoch = screen.session.epoch
            self._loaded_at = now
            screen.reload()

    def _is_due(self, now: datetime) -> bool:
        screen = self._screen
        refresh_interval = timedelta(seconds=screen.hsmctl_app.every)
        if not refresh_interval:  # paused
            return False
        interval = max(refresh_interval, screen.session.interval(screen.reload_seconds))
        return now - self._loaded_at >= interval and screen.reloads_by_itself

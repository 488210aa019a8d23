"""Decides when a screen redraws from the shared data, and when it reads its own data again.

A screen reads again after a change that was made here, at its interval, and when a new *alarm* concerns it: a failure
or a finding of a sync check. It also follows *news*: an operation has finished elsewhere, or its problems are others.
News causes no login until the operator opens the screen.
"""

from collections.abc import Hashable, Sequence
from datetime import datetime, timedelta

from hsmctl.base.errors import Denied, LoginBlocked, PinRefused
from hsmctl.base.marks import Mark
from hsmctl.screens.frame.data_screen import DataScreen, screen_of_problem
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.session.context_session import ContextSession

_NEWS_SECONDS = 60.0
"""The interval of a screen that has news, which keeps a busy team from causing a read at every refresh."""


class Reloader:
    """Keeps one screen up to date while it is visible."""

    def __init__(self, screen: DataScreen, session: ContextSession) -> None:
        """Prepare the reloading of a screen; `session` is the one that it begins with."""
        self._screen = screen
        self._epoch = session.epoch
        self._loaded_at = session.connection.clock.now()
        self._fleet_shown: FleetState | None = None
        self._problems_at_load: dict[Hashable, str] = {}
        self._alarms_at_load: set[Hashable] = set()
        self._operations_at_load: frozenset[str] | None = None
        self._keys_at_load: Sequence[object] | None = None
        self._has_new_alarm = False
        self._has_news = False
        self._was_denied = False
        self._is_mounted = False

    def begin(self) -> None:
        """Record that the screen has started its first read, and show the data that is already there."""
        self._note_load()
        self.catch_up()
        self._screen.call_later(self._note_mounted)

    def _note_mounted(self) -> None:
        """A screen may start its reading after `begin`, so only now can its list be known to be complete."""
        self._is_mounted = True
        self.catch_up()

    def come_back(self) -> None:
        """Reload a screen that is shown again, if something has changed or its last read failed.

        Changed problems mean that the rows are outdated, so they are dropped (`forget`) before the read. A read that
        failed on a refused PIN or a blocked login is not repeated, because wrong logins lock the user.
        """
        screen = self._screen
        if screen.reloads_by_itself and self._problems() != self._problems_at_load:
            self._note_load()
            screen.forget()
            screen.reload()
        elif self._needs_read_on_return():
            self._note_load()
            screen.reload()

    def _needs_read_on_return(self) -> bool:
        screen = self._screen
        if screen.read_errors:
            return not any(isinstance(error, PinRefused | LoginBlocked) for error in screen.read_errors)
        if screen.reload_may_ask or not screen.reloads_by_itself:
            return False
        return self._has_new_operation() or self._keys_at_load not in (None, self._audited_keys())

    def catch_up(self, _: object = None) -> None:
        """Show the newest snapshot if it is not shown yet, and reload the screen's own data if it is outdated.

        A covered screen does nothing. While the screen is `busy` with a worker, the reload waits for a later call.
        """
        screen = self._screen
        if not (screen.on_top and screen.is_attached):
            return
        if self._fleet_shown is not screen.fleet:
            self._fleet_shown = screen.fleet
            screen.update_data(screen.fleet)
            self._has_new_alarm = screen.reloads_by_itself and not self._serious_problem_ids() <= self._alarms_at_load
            if self._operations_at_load is None:
                self._operations_at_load = screen.fleet.finished_elsewhere
            if self._keys_at_load is None:
                self._keys_at_load = self._audited_keys()
            self._has_news = self._has_new_operation() or self._has_other_problems()
        if self._is_mounted and screen.table.is_first_reading and not screen.awaits_rows:
            screen.table.end_first_reading()
            screen.hsmctl_app.call_later(screen.hsmctl_app.key_queue.flush)
        self._notice_denial()
        now = screen.session.connection.clock.now()
        something_changed = self._epoch != screen.session.epoch
        if screen.reload_may_ask:  # somebody must be there to answer
            should_reload = something_changed and screen.session.has_focus
        else:
            should_reload = something_changed or self._has_new_alarm or self._is_due(now)
        if should_reload and not screen.busy:
            self._note_load()
            screen.reload()

    def _note_load(self) -> None:
        """Remember the epoch, time and problems at the start of a read, to compare with later."""
        session = self._screen.session
        self._epoch = session.epoch
        self._loaded_at = session.connection.clock.now()
        self._problems_at_load = self._problems()
        self._alarms_at_load = self._serious_problem_ids()
        self._operations_at_load = self._screen.fleet.finished_elsewhere
        self._keys_at_load = self._audited_keys()
        self._has_new_alarm = False
        self._has_news = False

    def _has_new_operation(self) -> bool:
        finished_ids = self._screen.fleet.finished_elsewhere or frozenset()
        return self._operations_at_load is not None and not finished_ids <= self._operations_at_load

    def _audited_keys(self) -> Sequence[object] | None:
        screen = self._screen
        if screen.audits_keys and screen.cluster and (cli := screen.fleet.key_listings.get(screen.cluster.cluster_id)):
            return cli.listing.count.keys, cli.listing.keys
        return None

    def _has_other_problems(self) -> bool:
        return self._problems().keys() != self._problems_at_load.keys()

    def _notice_denial(self) -> None:
        """Refresh the shared data when this screen's access is denied or restored.

        All screens use the same credentials, so the change concerns them too.
        """
        is_denied = any(isinstance(error, Denied) for error in self._screen.read_errors)
        if is_denied != self._was_denied:
            self._was_denied = is_denied
            self._screen.hsmctl_app.look()

    def _serious_problem_ids(self) -> set[Hashable]:
        """Return the identities of the failures and sync findings that concern the screen.

        Rows that were read before such a problem appeared may wrongly look healthy.
        """
        problems = self._screen.subject_problems()
        return {problem.identity for problem in problems if problem.sync_finding or problem.mark is Mark.BAD}

    def _problems(self) -> dict[Hashable, str]:
        """Return the message of each problem whose details are on this screen."""
        screen = self._screen
        return {
            problem.identity: problem.says
            for problem in screen.cluster_problems()
            if screen_of_problem(problem) == screen.noun
        }

    def _is_due(self, now: datetime) -> bool:
        """Return whether the screen's interval has passed since its last read."""
        screen = self._screen
        refresh_interval = timedelta(seconds=screen.hsmctl_app.every)
        if not refresh_interval:  # paused
            return False
        interval = max(refresh_interval, screen.session.interval(screen.reload_seconds))
        if self._has_news and not screen.reload_logs_in:
            interval = min(interval, screen.session.interval(_NEWS_SECONDS))
        return now - self._loaded_at >= interval and screen.reloads_by_itself

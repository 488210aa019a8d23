"""The dated reading behind a screen's list, such as the users, and the banner that judges it.

The screen reads it in the background, or takes it from a check or the status. The newest reading replaces the last.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from textual.geometry import Size
from textual.worker import Worker

from hsmctl.aws.mfa_codes import SignInNotAsked
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, NothingTyped, TimedOut
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.progress import Activity, record_activity
from hsmctl.base.settings.clients import has_client_host
from hsmctl.screens.forms.access import takes_new_hosts
from hsmctl.screens.state.background.asking import NotAsked, allow_asking
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import error_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, sign

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen

_WIDTH_BEFORE_LAYOUT = 64
"""The width of an error that arrives before its table has a size."""
_PROGRESS_INTERVAL = 0.5
"""Seconds between two updates of the progress that the banner shows."""


def missing_host_fix(screen: DataScreen) -> Fix:
    """Return the step that adds a client host, if the screen could not read its data and its cluster has no host."""
    cluster = screen.cluster
    if cluster is None or screen.token or not screen.read_errors:
        return NO_FIX
    context = screen.session.connection.context_of(cluster)
    can_be_added = takes_new_hosts(context) and not context.read_only
    if has_client_host(context) or not can_be_added:
        return NO_FIX
    return Fix(command=Command("client add", cluster=cluster.cluster_id), title="Add a client host")


class OwnData[Data]:
    """The last result of a screen's read, with its time and error."""

    def __init__(
        self,
        screen: DataScreen,
        what: str,
        ask: Callable[[], Awaitable[Data]],
        *,
        show: Callable[[Data], object],
        judge: Callable[[Data, int], Iterable[Spans]],
        empty: Sequence[Spans] = (),
        show_part: Callable[[Activity], object] = lambda _: None,
    ) -> None:
        """Prepare the read without starting it.

        Args:
            what: What is read, to follow "Reading" and "Could not read".
            ask: Reads the data.
            show: Fills the table from a result.
            judge: Returns the banner's lines for a result and a width.
            empty: The text of a table without rows.
            show_part: Called during the first read whenever it has made progress, to show partial results.
        """
        self._show_part = show_part
        self._progress = ""
        self._screen = screen
        self._what = what
        self._ask = ask
        self._show = show
        self._judge = judge
        self._empty = empty
        self._answered_at: datetime | None = None
        self._reading: Worker[None] | None = None
        self.value: Data | None = None
        self.at: datetime | None = None
        self.error: HsmctlError | None = None
        """Why the last reading failed."""

    def read(self) -> None:
        """Begin to read; a reading that is still running is dropped."""
        self._screen.verdict.draw(self._banner_lines)
        if self.value is None:
            self._screen.table.begin_first_reading()
        self._reading = self._screen.run_worker(self._read, group="own data", exclusive=True)

    def allow_asking(self) -> None:
        """Let the reading that is running ask for a password."""
        if self._reading and not self._reading.is_finished:
            allow_asking(f"read {self._what}", self._reading)

    @property
    def awaits_password(self) -> bool:
        """Whether nothing was read, because a password or a sign-in must be typed."""
        return self.value is None and isinstance(self.error, NotAsked | SignInNotAsked | NothingTyped)

    def forget(self) -> None:
        """Drop the last result."""
        self.value = None
        self.at = None
        self.error = None
        self._screen.table.set_empty_text(())
        self._screen.table.clear()

    def take(self, data: Data, at: datetime) -> None:
        """Show what a check or the status has read at that time, if the screen's last attempt was earlier."""
        if self._answered_at and at > self._answered_at:
            self._keep(data, at)
            self._redraw()

    async def _read(self) -> None:
        clock = self._screen.session.connection.clock
        try:
            data = await self._ask_with_progress()
        except HsmctlError as error:
            self.error = error
            self._answered_at = clock.now()
            self._screen.table.set_empty_text(self._error_lines(error))
        else:
            self._keep(data, clock.now())
        self._redraw()

    def _keep(self, data: Data, at: datetime) -> None:
        self.value = data
        self.at = at
        self.error = None
        self._answered_at = at
        self._screen.table.set_empty_text(self._empty)
        self._show(data)

    def _redraw(self) -> None:
        screen = self._screen
        screen.verdict.update()
        screen.detail.update()
        screen.update_header()

    def _error_lines(self, error: HsmctlError) -> list[Spans]:
        """Return the text that an empty table shows for an error."""
        screen = self._screen
        width = screen.table.size.width or _WIDTH_BEFORE_LAYOUT
        if (fix := missing_host_fix(screen)) and fix == screen.selected_fix:
            return [*note_lines(sign(Mark.UNREADABLE), str(error), width - 1), (), (SPACE, *keycap("f", fix.title))]
        if self.awaits_password:
            return [
                *note_lines(sign(Mark.UNPROVEN), capital(str(error)), width - 1),
                (),
                (SPACE, *keycap("enter", "Type it")),
            ]
        return error_lines(error, width, screen.runnable)

    async def _ask_with_progress(self) -> Data:
        """Read the data, while a timer shows how far the read has come.

        Listings count their items in the `Activity`. After a timeout the progress is shown once more, so that the table
        gets what had arrived by then.
        """
        activity = Activity()
        self._progress = ""
        timer = self._screen.set_interval(_PROGRESS_INTERVAL, partial(self._show_progress, activity))
        try:
            with record_activity(activity):
                return await self._ask()
        except TimedOut:
            self._show_progress(activity)
            raise
        finally:
            timer.stop()

    def _show_progress(self, activity: Activity) -> None:
        """Update the banner and the partial results, if there is no result yet and the progress has changed.

        The error of an earlier attempt is cleared, because the banner would show it instead of the progress.
        """
        tally = activity.slowest
        if self.value is None and tally and tally.with_estimate != self._progress:
            self._progress = tally.with_estimate
            self.error = None
            self._show_part(activity)
            self._screen.verdict.update()

    def _banner_lines(self, room: Size) -> Iterator[Spans]:
        """Yield the banner's lines: the error, the progress of the first read, or the verdict on the data."""
        if self.awaits_password:
            yield from verdict_lines(
                Mark.UNPROVEN, "not read", f"Press enter to log in and read {self._what}", room.width
            )
        elif self.error:
            yield from verdict_lines(Mark.UNREADABLE, "unknown", f"Could not read {self._what}", room.width)
            if self._screen.table.rows.items:
                state = "is incomplete" if self.value is None else "may be outdated"
                yield from note_lines(sign(Mark.UNREADABLE), f"The list {state}: {self.error}", room.width)
        elif self.value is None:
            yield from verdict_lines(Mark.PENDING, "reading", f"Reading {self._what}", room.width)
            if self._progress:
                yield (SPACE, (capital(self._progress), TextRole.MUTED))
        else:
            yield from self._judge(self.value, room.width)

"""Reads data separately for each row of a screen's table, so that a slow answer delays only its own row.

This suits rows such as hosts or tokens, each of which must be asked by itself. The screen is redrawn after every
answer. `own_data.py` is the counterpart for a screen that makes a single read.
"""

from collections.abc import Awaitable, Callable, Hashable
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen


class RowData[Data]:
    """The last result or error for each row, by the row's identity; it stays until the next one arrives.

    `outcomes` has an `Ok` with the data or a `Failed` with the error. `awaited` has the rows that are being read.
    """

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self.outcomes: dict[Hashable, Outcome[Data]] = {}
        self.awaited: set[Hashable] = set()
        self.at: datetime | None = None
        """When the last answer arrived."""
        self._queued_reads: dict[Hashable, Callable[[], Awaitable[Data]]] = {}

    @property
    def errors(self) -> list[HsmctlError]:
        """Return why rows could not be read."""
        return [outcome.error for outcome in self.outcomes.values() if isinstance(outcome, Failed)]

    def read(self, row: Hashable, ask: Callable[[], Awaitable[Data]]) -> None:
        """Start `ask` for a row. If a read of that row is running, `ask` follows it, as that one may be outdated."""
        if row in self.awaited:
            self._queued_reads[row] = ask
            return
        self.awaited.add(row)
        # The worker is the app's, so that the screen is not busy: its commands need not wait for a slow row.
        self._screen.app.run_worker(partial(self._read, row, ask), group="row data")  # type: ignore[arg-type]

    def forget(self) -> None:
        """Drop all answers."""
        self.outcomes.clear()
        self.at = None

    async def _read(self, row: Hashable, ask: Callable[[], Awaitable[Data]]) -> None:
        screen = self._screen
        try:
            self.outcomes[row] = Ok(await ask())
        except HsmctlError as error:
            self.outcomes[row] = Failed(error)
        finally:
            self.awaited.discard(row)
            ask_again = self._queued_reads.pop(row, None)
        self.at = screen.session.connection.clock.now()
        if not screen.is_attached:  # the context was switched
            return
        if ask_again:
            self.read(row, ask_again)
        screen.update_data(screen.fleet)

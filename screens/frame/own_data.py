"""What a screen reads for itself, in the background: the last result stays until the next one arrives."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Generic, TypeVar

from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import error_lines
from hsmctl.screens.widgets.glyph import Spans, sign
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen

Data = TypeVar("Data")


class OwnData(Generic[Data]):
    """The data with its age, and the screen's banner about it."""

    def __init__(
        self,
        screen: DataScreen,
        what: str,
        ask: Callable[[], Awaitable[Data]],
        *,
        show: Callable[[Data], object],
        judge: Callable[[Data, int], Iterable[Spans]],
        empty: Sequence[Spans] = (),
    ) -> None:
        """Set up the data; `show` fills the table, else `empty` shows, `judge` gives the verdict, `what` is read."""
        self._screen = screen
        self._what = what
        self._ask = ask
        self._show = show
        self._judge = judge
        self._empty = empty
        self.value: Data | None = None
        self.at: datetime | None = None
        self.error: HsmctlError | None = None
        """Why the last reading failed."""

    def read(self) -> None:
        """Begin to read; a reading that is still running is dropped."""
        self._screen.verdict.draw(self._verdict)
        self._screen.run_worker(self._read, group="own data", exclusive=True)  # type: ignore[arg-type]

    def forget(self) -> None:
        """Drop the last result."""
        self.value = None
        self.at = None
        self.error = None
        self._screen.table.set_empty_text(())
        self._screen.table.clear()

    async def _read(self) -> None:
        screen = self._screen
        try:
            data = await self._ask()
        except HsmctlError as error:
            self.error = error
            screen.table.set_empty_text(error_lines(error, screen.table.size.width, screen.runnable))
        else:
            self.value = data
            self.at = screen.session.connection.clock.now()
            self.error = None
            screen.table.set_empty_text(self._empty)
            self._show(data)
        screen.verdict.update()
        screen.detail.update()
        screen.update_header()

    def _verdict(self, room: Size) -> Iterator[Spans]:
        if self.error:
            yield from verdict_lines(Mark.UNREADABLE, "unknown", f"Could not read {self._what}", room.width)
            if self._screen.table.rows.items:
                yield from note_lines(sign(Mark.UNREADABLE), f"The list may be outdated: {self.error}", room.width)
        elif self.value is None:
            yield from verdict_lines(Mark.PENDING, "reading", f"Reading {self._what}", room.width)
        else:
            yield from self._judge(self.value, room.width)

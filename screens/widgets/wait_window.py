"""The modal window that covers a screen while a change is prepared, from its first key to its start.

It says what is being read, and opens the change's other windows, such as the form and the plan, on top of itself. Keys
pressed while none of those is open are held for the next one, so that they never reach the screen below. The CSS class
`COVER` tells the key queue to do so.
"""

import asyncio
from asyncio import Future
from collections.abc import Awaitable
from typing import TYPE_CHECKING, ClassVar, cast

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical
from textual.screen import ModalScreen
from textual.widgets import Static

from hsmctl.base.marks import Mark
from hsmctl.screens.widgets.glyph import ROLES, TextRole, content, sign
from hsmctl.screens.widgets.theme import COVER, WINDOW_CSS

if TYPE_CHECKING:
    from hsmctl.screens.widgets.base_app import BaseApp

_APPEAR_DELAY = 0.2
"""Seconds after which the window becomes visible, so that it does not flash."""


class WaitWindow(ModalScreen[None]):
    """The cover, which stays invisible unless a wait takes long. Whoever opens it must call `leave` at the end."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "cancel", "cancel", show=False)]

    def __init__(self, what: str = "Checking what the change needs") -> None:
        super().__init__(classes=f"{COVER} -unseen")
        self._line = Static(markup=False)
        self._frame = Vertical(self._line)
        self._what = what
        self._escaped: Future[None] | None = None
        self.left = asyncio.Event()
        """Set when the change has ended, or has started its operation."""

    def leave(self) -> None:
        """Uncover the screen below, as soon as no other window is above this one."""
        self.left.set()
        self.on_screen_resume()

    def on_screen_resume(self) -> None:
        """Leave now if that was not possible earlier."""
        if self.left.is_set() and self.is_active:
            cast("BaseApp[None]", self.app).key_queue.drop()
            self.dismiss(None)

    def compose(self) -> ComposeResult:
        """Lay out the one line that says what is awaited."""
        self.say(self._what, "esc cancel")
        yield self._frame

    def say(self, what: str, keys: str) -> None:
        """Say what is awaited, and what escape does."""
        self._line.update(content([(sign(Mark.PENDING), (f" {what}", TextRole.PLAIN))]))
        self._frame.border_subtitle = keys

    def action_cancel(self) -> None:
        """Cancel what is awaited."""
        if self._escaped and not self._escaped.done():
            self._escaped.set_result(None)

    async def wait[Result](self, answer: Awaitable[Result]) -> Result | None:
        """Return the answer, or None if escape was pressed first."""
        timer = self.set_timer(_APPEAR_DELAY, lambda: self.remove_class("-unseen"))
        working = asyncio.ensure_future(answer)
        escaped = asyncio.get_running_loop().create_future()
        self._escaped = escaped
        try:
            await asyncio.wait({working, escaped}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            timer.stop()
            self._escaped = None
            if not working.done():
                working.cancel()
        if working.done():
            return working.result()
        return None

    async def ask[Result](self, window: ModalScreen[Result]) -> Result | None:
        """Open a window on top, which gets the keys pressed so far, and return its result; None if it is cancelled."""
        if self not in self.app.screen_stack:  # another screen or context was opened meanwhile
            return None
        self.add_class("-unseen")
        closed: Future[Result | None] = asyncio.get_running_loop().create_future()

        def on_closed(answer: Result | None) -> None:
            if not closed.done():
                closed.set_result(answer)

        await self.app.push_screen(window, on_closed)
        return await closed

"""Delivers keyboard keys and clicks one by one, each after the previous one has had its effect.

Textual sends all keys of a burst to the widget that has the focus when they arrive, and looks up their bindings later.
Over a slow link, text meant for a window would then reach the screen below it, and a double click would close two
windows. So `BaseApp` passes all input through a `KeyQueue`.

While the top screen has the CSS class `COVER`, it is waiting for another window to open, and keys are held back for
that window.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.theme import COVER
from textual.app import App
from textual.dom import DOMNode
from textual.errors import NoWidget
from textual.events import Callback, Key, MouseEvent, MouseUp, Paste

BURST = 0.05
"""Keys that follow each other within this many seconds are one burst."""
LONGEST_WAIT = 10.0
"""Seconds after which the next key is delivered although a widget is still busy."""


class KeyQueue:
    """The keys and pasted texts that were not delivered yet.

    Its public attributes serve other code. The confirmation window refuses a key whose `pressed_at` is less than
    `reaction_seconds` after the plan appeared, because that key was typed ahead. `skipped_form` lets a script of keys
    leave out the Enter that was meant for a form which never opened.
    """

    def __init__(self, app: App[Any], deliver: Callable[[Key | Paste | MouseEvent], Awaitable[None]]) -> None:
        self._app = app
        self._deliver = deliver
        self._waiting: deque[Key | Paste] = deque()
        self.pressed_at = 0.0
        """When the key or click that is being handled was made."""
        self.reaction_seconds = 0.4
        """A key that comes sooner after something has appeared is no answer to it."""
        self.skipped_form = False
        """Whether the open plan came without its form, which had no field."""
        self._drop_until = 0.0
        self._focused_screen: DOMNode | None = None
        """The screen that is known to have set its focus."""

    async def put(self, event: Key | Paste) -> None:
        """Deliver a key in its turn. Escape cancels a wait, and with it the keys typed ahead.

        After `drop`, a key is discarded if it belongs to the dropped burst. Each such key extends the burst, so that
        the rest of a typed text is discarded too.
        """
        if isinstance(event, Key) and event.key in ("escape", "ctrl+q") and self._is_holding_keys:
            self._waiting.clear()
            await self._deliver(event)
        elif event.time < self._drop_until:
            self._drop_until = event.time + BURST
        else:
            self._waiting.append(event)
            await self.flush()

    async def point(self, event: MouseEvent) -> None:
        """Deliver a mouse event at once, and wait for the effect of a click. It is never held for a later window."""
        if not self._app.screen_stack:  # the app is closing
            return
        try:
            target, _ = self._app.get_widget_at(event.x, event.y)
        except NoWidget:
            await self._deliver(event)
            return
        if not target.is_attached:  # removed, and still drawn; Textual would fail to select its text
            return
        involved = _widget_and_ancestors(target)
        self.pressed_at = event.time
        await self._deliver(event)
        if isinstance(event, MouseUp):
            for node in involved:
                await _wait_until_handled(node)

    async def flush(self) -> None:
        """Deliver the waiting keys, unless the window they are meant for is still to come.

        The app also calls this whenever the top screen changes. A new screen first gets time to handle its messages and
        so set its focus; otherwise the key would reach the wrong widget. The loop then starts over, because the top
        screen may have changed again meanwhile.
        """
        while self._waiting and self._app.screen_stack and not self._is_holding_keys:
            screen = self._app.screen
            if screen is not self._focused_screen:
                await _wait_until_handled(screen)
                self._focused_screen = screen
                continue
            event = self._waiting.popleft()
            self.pressed_at = event.time
            involved = self._widgets_to_wait_for(event)
            await self._deliver(event)
            for node in involved:
                await _wait_until_handled(node)

    def _widgets_to_wait_for(self, event: Key | Paste) -> Sequence[DOMNode]:
        """Return the widgets that must have handled a key before the next is delivered, in order.

        These are the focused widget, or else the screen, and its ancestors, to which the key may bubble. A widget that
        consumes the key, as an input does with a letter, is awaited alone. Nothing is awaited for a table outside a
        window.
        """
        focused = self._app.focused
        if focused is None:
            return _widget_and_ancestors(self._app.screen)
        if isinstance(focused, Table) and not self._app.screen.is_modal:
            return ()
        if isinstance(event, Key) and focused.check_consume_key(event.key, event.character):
            return (focused,)
        return _widget_and_ancestors(focused)

    def drop(self) -> None:
        """Forget the waiting keys and the rest of their burst, because the window they were meant for will not open."""
        if self._waiting:
            self._drop_until = self._waiting[-1].time + BURST
        self._waiting.clear()

    @property
    def _is_holding_keys(self) -> bool:
        """Whether the top screen is waiting for another window, which is to get the keys."""
        return bool(self._app.screen_stack) and self._app.screen.has_class(COVER)


def _widget_and_ancestors(widget: DOMNode) -> Sequence[DOMNode]:
    """Return a widget and its ancestors below the app, each twice, because a handler may post to its own widget."""
    return [node for node in widget.ancestors_with_self[:-1] for _ in range(2)]


async def _wait_until_handled(node: DOMNode) -> None:
    """Wait until a widget has handled the messages it has now, or is gone."""
    done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    task = node._task  # `node.task` fails for a widget that has been removed
    if task and node.post_message(Callback(partial(done.set_result, None))):
        await asyncio.wait((done, task), timeout=LONGEST_WAIT, return_when=asyncio.FIRST_COMPLETED)

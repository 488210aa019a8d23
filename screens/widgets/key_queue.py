"""Delivers keyboard keys and clicks one by one, each after the previous one has had its effect.

Textual sends all keys of a burst to the widget that has the focus when they arrive, and looks up their bindings later.
Over a slow link, text meant for a window would then reach the screen below it, and a double click would close two
windows. So `BaseApp` passes all input through a `KeyQueue`.

While the top screen has the CSS class `COVER`, it is waiting for another window to open, and keys are held back for
that window. A key that needs a row of a list is held back in the same way until the list has been read. Whenever keys
are discarded, a message says so.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from enum import Enum, auto
from functools import partial
from time import monotonic
from typing import Any, Protocol, cast, runtime_checkable

from textual.app import App
from textual.dom import DOMNode
from textual.errors import NoWidget
from textual.events import Callback, Key, MouseEvent, MouseUp, Paste
from textual.timer import Timer

from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.theme import COVER

BURST = 0.05
"""Keys that follow each other within this many seconds are one burst."""
REPEAT = 0.12
"""A key that is held down repeats within this many seconds, which is faster than a finger."""
FIRST_REPEAT = 1.0
"""The longest time until a key that is held down begins to repeat."""
_ENTER = ("enter", "ctrl+j")
LONGEST_WAIT = 10.0
"""Seconds after which the next key is delivered although a widget is still busy."""
_NOTICE_DELAY = 0.4
"""Seconds after which a wait for a list is announced."""
_LEAVING = ("escape", "ctrl+q")


class RowUse(Enum):
    """What a key does with a list."""

    MOVES = auto()
    ACTS = auto()
    """It runs a command for the selected row."""


@runtime_checkable
class ListScreen(Protocol):
    """A screen whose list can arrive later than the keys that are meant for it."""

    table: Table[Any]

    def row_use(self, key: Key) -> RowUse | None:
        """Return what a key does with the list; None if it needs no row."""


class KeyQueue:
    """The keys and pasted texts that were not delivered yet.

    A window asks `is_answer` before it changes anything. `skipped_form` lets a script of keys leave out the Enter that
    was meant for a form which never opened.
    """

    def __init__(self, app: App[Any], deliver: Callable[[Key | Paste | MouseEvent], Awaitable[None]]) -> None:
        self._app = app
        self._deliver = deliver
        self._waiting: deque[Key | Paste] = deque()
        self._pressed_at = 0.0
        """When the key or click that is being handled was made."""
        self._entered_at = -FIRST_REPEAT
        """When the previous key was pressed, if that was Enter."""
        self._shown_at = 0.0
        self.is_enter_held = False
        """Whether the key that is being handled is a repetition of an Enter that is held down."""
        self.reaction_seconds = 0.4
        """A key that comes sooner after something has appeared is no answer to it. With 0, no key counts as held."""
        self.skipped_form = False
        """Whether a form was sent without its button: it had no field, or Enter was pressed in the last one."""
        self.list_seconds = 3.0
        """The longest time for which a key waits for a list. All later keys wait with it."""
        self._list_deadline: float | None = None
        """When the wait for a list ends; None if no key is waiting for one."""
        self._list_timers: Sequence[Timer] = ()
        self._password_from = 0.0
        """From when a password field takes keys again, after it has refused one."""
        self._drop_until = 0.0
        self._focused_screen: DOMNode | None = None
        """The screen that is known to have set its focus."""

    def note_shown(self) -> None:
        """Note that a window has appeared, or shows something new to decide."""
        self._shown_at = monotonic()

    def is_answer(self) -> bool:
        """Return whether the key or click that is being handled was neither held down nor typed ahead."""
        if self.is_enter_held or self._pressed_at < self._shown_at + self.reaction_seconds:
            self._shown_at = max(self._shown_at, self._pressed_at)  # so that a slow repetition stays too early
            return False
        return True

    async def put(self, event: Key | Paste) -> None:
        """Deliver a key in its turn. Escape cancels a wait, and with it the keys typed ahead.

        After `drop`, a key is discarded if it belongs to the dropped burst. Each such key extends the burst, so that
        the rest of a typed text is discarded too.
        """
        is_leaving = isinstance(event, Key) and event.key in _LEAVING
        if is_leaving and self._is_holding_keys:
            self._waiting.clear()
            await self._deliver(event)
        elif is_leaving and self._is_wait_announced(event):
            self._waiting.clear()
            self._end_list_wait()
            self._app.notify("Stopped waiting for the list; the keys were ignored")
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
        if isinstance(event, MouseUp) and self.waits_for_list:  # the click may open another screen
            self.drop()
        involved = _widget_and_ancestors(target)
        self._pressed_at = event.time
        self.is_enter_held = False
        await self._deliver(event)
        if isinstance(event, MouseUp):
            for node in involved:
                await _wait_until_handled(node)

    async def flush(self) -> None:
        """Deliver the waiting keys, unless the window or list they are meant for is still to come.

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
            if (seconds := self._seconds_to_wait_for_repeat()) > 0:
                self._app.set_timer(seconds, partial(self._app.call_later, self.flush))
                return
            if not self._is_list_ready():
                return
            event = self._waiting.popleft()
            self._note_key(event)
            if self._refuses_password_key(event):
                continue
            involved = self._widgets_to_wait_for(event)
            await self._deliver(event)
            for node in involved:
                await _wait_until_handled(node)
        self._end_list_wait()

    @property
    def has_keys(self) -> bool:
        """Whether keys have not been delivered yet."""
        return bool(self._waiting)

    @property
    def waits_for_list(self) -> bool:
        """Whether keys are held back until the screen's list has been read."""
        return self._list_deadline is not None

    def _is_list_ready(self) -> bool:
        """Return whether the next key may be delivered now, as far as the screen's list is concerned.

        If the list takes too long, a command is delivered, and says itself if it lacks a row. A movement is discarded
        with all keys after it, which would act on another row than was meant.
        """
        row_use = self._early_row_use(self._waiting[0])
        if row_use is None:
            self._end_list_wait()
            return True
        if self._list_deadline is None:
            self._list_deadline = monotonic() + self.list_seconds
            self._list_timers = (
                self._app.set_timer(_NOTICE_DELAY, self._announce_list_wait),
                self._app.set_interval(_NOTICE_DELAY, partial(self._app.call_later, self.flush)),
            )
        if monotonic() < self._list_deadline:
            return False
        if row_use is RowUse.MOVES:
            self.drop("The list is still being read, so the keys were ignored")
        return row_use is RowUse.ACTS

    def _early_row_use(self, event: Key | Paste) -> RowUse | None:
        """Return what a key does with the list, if that is incomplete and no row could be seen yet."""
        screen = self._app.screen
        if not (isinstance(event, Key) and isinstance(screen, ListScreen) and screen.table.is_first_reading):
            return None
        filled_at = screen.table.filled_at
        if filled_at is not None and event.time >= filled_at + self.reaction_seconds:
            return None
        return screen.row_use(event)

    def _announce_list_wait(self) -> None:
        self._app.notify("Waiting for the list; esc cancels", timeout=1.5)

    def _is_wait_announced(self, event: Key | Paste) -> bool:
        """Return whether a key was pressed after the notice of a wait. An earlier Escape takes its turn."""
        if self._list_deadline is None:
            return False
        return event.time >= self._list_deadline - self.list_seconds + _NOTICE_DELAY

    def _end_list_wait(self) -> None:
        for timer in self._list_timers:
            timer.stop()
        self._list_timers = ()
        self._list_deadline = None

    def _refuses_password_key(self, event: Key | Paste) -> bool:
        """Return whether a key must not reach a password field, because it was typed before that could be seen.

        The keys that follow without a pause are refused too: the rest of a password would count as a wrong one.
        """
        is_leaving = isinstance(event, Key) and event.key in _LEAVING
        if is_leaving or not getattr(self._app.focused, "password", False):
            return False
        if event.time >= max(self._shown_at + self.reaction_seconds, self._password_from):
            return False
        if self._password_from < self._shown_at or event.time > self._password_from:
            self._app.notify("Keys typed ahead were ignored. Type the whole password now", severity="warning")
        self._password_from = max(event.time, self._shown_at) + 2 * self.reaction_seconds
        return True

    def _seconds_to_wait_for_repeat(self) -> float:
        """Return how long the next key must wait: only a third Enter shows that a second one was held down."""
        event = self._waiting[0]
        may_be_first_repeat = self._is_enter(event) and REPEAT <= event.time - self._entered_at < FIRST_REPEAT
        if may_be_first_repeat and len(self._waiting) == 1 and self._widgets_to_wait_for(event):
            return event.time + REPEAT - monotonic()
        return 0.0

    def _note_key(self, event: Key | Paste) -> None:
        """Note when the key that is delivered next was pressed, and whether it is a repeated Enter."""
        pause = event.time - self._entered_at
        self._pressed_at = event.time
        self._entered_at = -FIRST_REPEAT
        self.is_enter_held = False
        if self._is_enter(event):
            if pause < FIRST_REPEAT and self._waiting and self._is_enter(self._waiting[0]):
                pause = min(pause, self._waiting[0].time - event.time)
            self._entered_at = event.time
            self.is_enter_held = pause < REPEAT

    def _is_enter(self, event: Key | Paste) -> bool:
        return self.reaction_seconds > 0 and isinstance(event, Key) and event.key in _ENTER

    def _widgets_to_wait_for(self, event: Key | Paste) -> Sequence[DOMNode]:
        """Return the widgets that must have handled a key before the next is delivered, in order."""
        focused = self._app.focused
        if focused is None:
            return _widget_and_ancestors(self._app.screen)
        if isinstance(focused, Table) and not self._app.screen.is_modal:
            return ()
        if isinstance(event, Key) and focused.check_consume_key(event.key, event.character):
            return (focused,)
        return _widget_and_ancestors(focused)

    def drop(self, notice: str = "The keys that were typed during the wait were ignored") -> None:
        """Forget the waiting keys and the rest of their burst, because what they were meant for has not come."""
        if self._waiting:
            self._drop_until = self._waiting[-1].time + BURST
            self._app.notify(notice, severity="warning")
        self._waiting.clear()
        self._end_list_wait()

    @property
    def _is_holding_keys(self) -> bool:
        """Whether the top screen is waiting for another window, which is to get the keys."""
        return bool(self._app.screen_stack) and self._app.screen.has_class(COVER)


def key_queue_of(node: DOMNode) -> KeyQueue:
    """Return the queue of a widget's app."""
    return cast(KeyQueue, cast(Any, node.app).key_queue)


def _widget_and_ancestors(widget: DOMNode) -> Sequence[DOMNode]:
    """Return a widget and its ancestors below the app, each twice, because a handler may post to its own widget."""
    return [node for node in widget.ancestors_with_self[:-1] for _ in range(2)]


async def _wait_until_handled(node: DOMNode) -> None:
    """Wait until a widget has handled the messages it has now, or is gone."""
    done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    task = node._task  # `node.task` fails for a widget that has been removed
    if task and node.post_message(Callback(partial(done.set_result, None))):
        await asyncio.wait((done, task), timeout=LONGEST_WAIT, return_when=asyncio.FIRST_COMPLETED)

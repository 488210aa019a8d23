"""Somebody who types, clicks, pastes and resizes at random, and does not wait for the screen."""

import asyncio
import random
import string
from collections import Counter, deque
from collections.abc import Iterator

from textual import events
from textual.geometry import Size
from textual.keys import _character_to_key, key_to_character
from textual.message import Message
from textual.widgets import Input

from hsmctl.screens.app import HsmctlApp

HANG = 30.0
"""Seconds in which the app must have taken the events so far; enough for a busy machine."""

_MOVING = ("up", "down", "down", "left", "right", "tab", "shift+tab", "pageup", "pagedown", "home", "end")
_ANSWERING = ("enter", "enter", "ctrl+j", "ctrl+j", "ctrl+j", "escape", "escape", "escape", "space", "f", "y")
_CONTROL = ("backspace", "delete", "ctrl+d", "ctrl+s", "ctrl+p", "ctrl+u", "ctrl+w", "ctrl+a", "ctrl+c", "f1")
_CHARACTERS = string.ascii_letters + string.digits + string.punctuation + "é鍵"
ODD_TEXTS = (
    "db-kek",
    "app1",
    "us-east-1a",
    "2",
    "0",
    "-1",
    "1e999",
    "nan",
    "99999999999999999999",
    "²",
    "24h",
    "9999-12-31",
    "out.csv",
    "out.json",
    "out.svg",
    "correct horse",
    "--help",
    "'",
    "[bold]x[",
    "(",
    "state:",
    "鍵🔑",
    "\x1b[2J",
    "\x00",
    "two\nlines",
    "x" * 300,
    "",
)
_SIZES = (*[(80, 24)] * 6, (99, 35), (100, 36), (120, 40), (200, 60), (60, 20), (40, 12), (20, 5), (1, 1))
_PAUSES = (0.0, 0.0, 0.005, 0.02, 0.06)


class RandomUser:
    """The seed decides the choices. They depend on the screen too, which depends on when answers arrive."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self.sent = 0
        self.last_events: deque[str] = deque(maxlen=40)
        self.seen: Counter[str] = Counter()
        """How often each screen and window was on top."""

    async def act(self, app: HsmctlApp) -> None:
        """Send a burst of events as a terminal does, and wait until the app has taken them."""
        screen_name = type(app.screen).__name__
        self.seen[screen_name] += 1
        for _ in range(self._random.choice((1, 1, 2, 4, 12))):
            for event in self._gesture(app):
                self.sent += 1
                self.last_events.append(f"{screen_name}: {event!r}")
                app.post_message(event)
        taken = asyncio.Event()
        if app.post_message(events.Callback(taken.set)):
            waiting = asyncio.ensure_future(taken.wait())
            done, _ = await asyncio.wait((waiting, app._task), timeout=HANG, return_when=asyncio.FIRST_COMPLETED)
            waiting.cancel()
            assert done, "the app takes no more events"
        await asyncio.sleep(self._random.choice(_PAUSES))

    def _gesture(self, app: HsmctlApp) -> Iterator[Message]:
        if app.screen.is_modal or isinstance(app.focused, Input):
            weights = {self._answer: 10, self._move: 6, self._paste: 3, self._confirm: 3, self._leave: 6}
        else:
            weights = {
                self._command_key: 10,
                self._command_line: 4,
                self._move: 5,
                self._answer: 2,
                self._act_on_row: 8,
            }
        weights |= {self._any_key: 3, self._click: 3, self._scroll: 1, self._resize: 1}
        (gesture,) = self._random.choices(list(weights), list(weights.values()))
        return gesture(app)

    def _answer(self, _: HsmctlApp) -> Iterator[Message]:
        yield _key(self._random.choice(_ANSWERING))

    def _leave(self, _: HsmctlApp) -> Iterator[Message]:
        """A form with typed text closes at the second escape."""
        yield _key("escape")
        yield _key("escape")

    def _move(self, _: HsmctlApp) -> Iterator[Message]:
        yield _key(self._random.choice(_MOVING))

    def _any_key(self, _: HsmctlApp) -> Iterator[Message]:
        if self._random.random() < 0.2:
            yield _key(self._random.choice(_CONTROL))
        else:
            character = self._random.choice(_CHARACTERS)
            yield events.Key(_character_to_key(character), character)

    def _command_key(self, app: HsmctlApp) -> Iterator[Message]:
        """Press a key of the screen; those in its key line more often than those that lead away."""
        screen = app.current_screen
        commands = self._random.choice((screen.commands, screen.current_commands))
        keys = [key for command in commands for key in command.key.split(",") if key]
        yield _key(self._random.choice(keys or ["a"]))

    def _command_line(self, app: HsmctlApp) -> Iterator[Message]:
        commands = app.current_screen.commands
        forms = [command for command in commands if command.form]
        command = self._random.choice(self._random.choice((commands, forms or commands)))
        line = command.name
        if self._random.random() < 0.4:
            line += f" {self._random.choice(ODD_TEXTS)}"
        yield _key("colon")
        yield events.Paste(line)
        yield _key("enter")

    def _act_on_row(self, app: HsmctlApp) -> Iterator[Message]:
        """Go to the keys or the HSMs; there, mark a row or begin to change it."""
        if app.current_screen.noun in ("key", "cluster"):
            yield _key(self._random.choice(("D", "D", "T", "U", "ctrl+d", "space")))
        else:
            yield _key(self._random.choice("KK2"))

    def _paste(self, _: HsmctlApp) -> Iterator[Message]:
        yield events.Paste(self._random.choice(ODD_TEXTS))

    def _confirm(self, app: HsmctlApp) -> Iterator[Message]:
        """Type what a plan asks for, so that changes which cannot be undone are run too."""
        plan = getattr(app.screen, "plan", None)
        if plan:
            yield _key("ctrl+u")
            yield events.Paste(plan.confirmation)
        yield _key("ctrl+j")

    def _click(self, app: HsmctlApp) -> Iterator[Message]:
        x, y = self._place(app)
        button = self._random.choice((1, 1, 1, 3))
        for _ in range(self._random.choice((1, 1, 2))):
            yield _mouse(events.MouseDown, x, y, button)
            if self._random.random() < 0.1:
                x, y = self._place(app)
                yield _mouse(events.MouseMove, x, y, button)
            yield _mouse(events.MouseUp, x, y, button)

    def _scroll(self, app: HsmctlApp) -> Iterator[Message]:
        x, y = self._place(app)
        yield _mouse(self._random.choice((events.MouseScrollUp, events.MouseScrollDown)), x, y, 0)

    def _resize(self, app: HsmctlApp) -> Iterator[Message]:
        size = Size(*self._random.choice(_SIZES))
        app._driver._size = size
        yield events.Resize(size, size)

    def _place(self, app: HsmctlApp) -> tuple[int, int]:
        """Return a cell of the terminal; often one of the header, the tabs or the key line."""
        width, height = app.size
        anywhere = self._random.randrange(height)
        y = self._random.choice((anywhere, anywhere, anywhere, 0, min(1, height - 1), height - 1))
        return self._random.randrange(width), y


def _key(name: str) -> events.Key:
    return events.Key(name, key_to_character(name))


def _mouse(kind: type[events.MouseEvent], x: int, y: int, button: int) -> events.MouseEvent:
    return kind(None, x, y, 0, 0, button, shift=False, meta=False, ctrl=False, screen_x=x, screen_y=y)

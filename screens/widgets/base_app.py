"""The Textual base class of both apps: the main terminal UI and the first-start app.

It registers the themes and the ASCII filter, and passes all input through a `KeyQueue`, so that keys typed ahead reach
the right screen. It also decides how the app ends after a bug or a lost terminal. Several methods override private
parts of Textual's `App`.
"""

import os
from annotationlib import Format
from functools import partial
from inspect import signature
from signal import SIGHUP
from typing import TYPE_CHECKING

from textual import _callback
from textual._context import active_message_pump
from textual.app import App, ScreenStackError
from textual.css.query import NoMatches
from textual.dom import DOMNode, NoScreen
from textual.events import Event, Key, MouseEvent, Paste
from textual.filter import LineFilter, Monochrome, NoColor
from textual.notifications import Notify
from textual.screen import Screen
from textual.worker import WorkerFailed, active_worker

from hsmctl.screens.signals import terminal_is_gone
from hsmctl.screens.widgets.glyph import AsciiFilter
from hsmctl.screens.widgets.key_queue import KeyQueue
from hsmctl.screens.widgets.notification import TimelyNotification
from hsmctl.screens.widgets.palette import Palette
from hsmctl.screens.widgets.theme import DARK, TERMINAL_COLOURS, THEMES, mixed_colours

if TYPE_CHECKING:
    from rich.console import RenderableType

# Textual counts the parameters of each handler and callback. That would evaluate their annotations, and crash on a name
# that only the type checker imports.
vars(_callback)["signature"] = partial(signature, annotation_format=Format.FORWARDREF)
_NO_COLOUR = NoColor()


class BaseApp[Result](App[Result]):
    """A Textual app with hsmctl's themes, input ordering and error handling."""

    TITLE = "hsmctl"
    shows_form_commands = False
    """Whether forms show their shell command. What the operator chooses in one form holds for the next."""
    _first_theme: str | None = None
    """The theme that the app starts with, kept so that its styles are parsed only once. It is None during `__init__`,
    until the themes are registered. It then holds the theme's name, until the first call of `refresh_css` empties
    it."""

    def __init__(self, theme: str, *, ascii_only: bool) -> None:
        """Set up the app. An unknown theme is replaced by the default; `ascii_only` replaces non-ASCII symbols.

        With NO_COLOR, the theme is the one that leaves the terminal its own background.
        """
        super().__init__()
        self.no_color = bool(os.environ.get("NO_COLOR"))
        if self.no_color:
            theme = TERMINAL_COLOURS
        self.key_queue = KeyQueue(self, self._deliver)
        self._ascii_filter = AsciiFilter(enabled=ascii_only)
        for own_theme in THEMES:
            self.register_theme(own_theme)
        if theme not in self.available_themes:
            theme = DARK.name
        self.theme = theme
        self._first_theme = theme
        self.stylesheet.set_variables(self.get_css_variables())

    @property
    def bug(self) -> BaseException | None:
        """The exception that ended the app, if any."""
        if isinstance(self._exception, WorkerFailed):
            return self._exception.error
        return self._exception

    @property
    def _background_screens(self) -> list[Screen[object]]:
        """Leave out an invisible cover, which would keep showing its old picture of the screen below it."""
        return [screen for screen in super()._background_screens if not screen.has_class("-unseen")]

    def on_mount(self) -> None:
        """Show each notification once, however many windows are open."""
        self.screen_change_signal.subscribe(self, self._hide_covered_toasts)

    def on_notify(self, event: Notify) -> None:
        """Replace the notification with a `TimelyNotification`, before Textual's own handler stores it.

        That subclass never reports a remaining time of zero or less to the timer of its toast.
        """
        event.notification = TimelyNotification(**vars(event.notification))

    def _hide_covered_toasts(self, _: Screen[object]) -> None:
        """Hide the notifications of covered screens. Textual shows them again when their screen is uncovered."""
        for screen in self.screen_stack[:-1]:
            screen.query_children("ToastRack").set(display=False)

    def action_command_palette(self) -> None:
        """Open the command palette, unless it is open."""
        if self.use_command_palette and not isinstance(self.screen, Palette):
            self.push_screen(Palette(id="--command-palette"))

    async def on_event(self, event: Event) -> None:
        """Pass keys, pasted text and mouse events to the queue, which hands them to `_deliver`.

        `put` holds a key back until the window that it is meant for is open. `point` delivers a mouse event at once.

        A key that no widget handled bubbles back here with `is_forwarded` set. It is dropped, because another screen
        may be open by then.
        """
        if isinstance(event, Key | Paste):
            if not event.is_forwarded:
                await self.key_queue.put(event)
        elif isinstance(event, MouseEvent) and not event.is_forwarded:
            await self.key_queue.point(event)
        else:
            await super().on_event(event)

    def panic(self, *renderables: RenderableType) -> None:
        """Exit when Textual cannot read keys: quietly if the terminal is gone, else with Textual's message."""
        if terminal_is_gone():
            self.exit(return_code=128 + SIGHUP)
        else:
            super().panic(*renderables)

    def get_css_variables(self) -> dict[str, str]:
        """Return the theme's colours and those derived from them; none before Textual knows the theme."""
        if self._first_theme is None:
            return {}
        variables = super().get_css_variables()
        return {**variables, **mixed_colours(self.current_theme, variables)}

    def refresh_css(self, animate: bool = True) -> None:  # noqa: FBT001, FBT002 - Textual's signature
        """Apply the styles again, except in the first call if the theme is still the first one.

        `__init__` has already set that theme's variables, so that call would parse all styles twice.
        """
        first_theme = self._first_theme
        self._first_theme = ""
        if first_theme != self.theme:
            super().refresh_css(animate)

    def get_line_filters(self) -> list[LineFilter]:
        """Return the filters for all lines on their way to the terminal.

        For NO_COLOR, Textual would turn colours into greys, which still paints a background.
        """
        filters = [each for each in super().get_line_filters() if not isinstance(each, Monochrome | NoColor)]
        if self.no_color:
            filters.append(_NO_COLOUR)
        if self._ascii_filter.enabled:
            filters.append(self._ascii_filter)
        return filters

    async def _deliver(self, event: Key | Paste | MouseEvent) -> None:
        """Run the binding of a key at once; send all other input to its widget."""
        if self._exit:  # the screens are being removed
            return
        if isinstance(event, Key):
            self.app_focus = True
            if self._pages_a_hidden_list(event) or await self._run_binding(event):
                return
        elif isinstance(event, Paste):
            event.text = event.text.replace("\0", "")  # no file name or argument of a command can hold it
        await super().on_event(event)

    def _pages_a_hidden_list(self, key: Key) -> bool:
        """Whether the key would turn a page of a list that has no room yet, which fails in Textual's palette."""
        if key.key not in ("pageup", "pagedown"):
            return False
        return any(not choices.scrollable_content_region for choices in self.screen.query("CommandList"))

    async def _run_binding(self, key: Key) -> bool:
        """Run the action that is bound to a key, priority bindings first; return whether one ran.

        A key that the focused widget takes itself, such as a letter in a text field, runs no binding.
        """
        if self.focused and self.focused.check_consume_key(key.key, key.character):
            return False
        return await self._check_bindings(key.key, priority=True) or await self._check_bindings(key.key)

    def _handle_exception(self, error: Exception) -> None:
        """End the app because of an exception. A missing widget or screen is ignored while it is closing.

        That holds for a widget's workers too, which Textual cancels only after it has removed the widget's children.
        """
        widget = active_message_pump.get(self)
        cause: BaseException = error
        if isinstance(error, WorkerFailed) and (worker := active_worker.get(None)):
            widget = worker.node
            cause = error.error
        is_closing = self._exit or not self.is_running or (isinstance(widget, DOMNode) and widget._pruning)
        if not (is_closing and isinstance(cause, NoMatches | NoScreen | ScreenStackError)):
            super()._handle_exception(error)

    def _fatal_error(self) -> None:
        """Exit without Textual's traceback: it prints local variables, which may hold passwords."""
        self._close_messages_no_wait()

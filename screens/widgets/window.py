"""The base classes and shared parts of the UI's windows, which are modal screens.

`Window` closes safely when other windows are above it, `Frame` is the scrolling border with keyboard hints, and
`ReadingWindow` is the base of windows that a click outside closes. `TextWindow` shows a fixed text.
"""

from collections.abc import Callable, Sequence
from typing import Any, ClassVar

from rich.cells import cell_len
from textual.app import App, ComposeResult
from textual.await_complete import AwaitComplete
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalScroll
from textual.content import Content
from textual.events import Click
from textual.screen import ModalScreen
from textual.widgets import Button, Static
from textual.worker import Worker

from hsmctl.base.text_format import printable
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import ROLES, Spans, content
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.theme import COVER, WINDOW_CSS

TOO_EARLY = "That key came too early. Read this, then press it again"
SHORT = [(0, "-short"), (36, "-tall")]
"""Textual's vertical breakpoints: a window has the class `-short` below 36 lines, and `-tall` from there on."""
_USUAL_WIDTH = 96
_TITLE_MARGIN = 6
"""The cells of a border that its title cannot use."""


class Frame(VerticalScroll, can_focus=False, inherit_bindings=False):
    """A window's frame, with its keys in the lower edge. Its content scrolls, except a child of the class `foot`."""

    def __init__(self, title: str, keys: Sequence[str], classes: str = "", *, where: str = "") -> None:
        """Create the frame. Its title begins with `where`, and moves inside the window if the border would cut it."""
        self._where = printable(where)
        self._title = printable(title)
        self._title_inside = Static(Content.styled(self._title, "bold"))
        super().__init__(self._title_inside, classes=classes)
        self.name_keys(keys)

    def on_resize(self) -> None:
        """Fit the title and the keys to the new width."""
        self._place_title(self.outer_size.width)
        self._draw_edge()

    def _place_title(self, width: int) -> None:
        whole_title = " · ".join(filter(None, (self._where, self._title)))
        fits = cell_len(whole_title) <= width - _TITLE_MARGIN
        self._title_inside.display = not fits
        self.border_title = Content(whole_title if fits else self._where)

    def name_keys(self, keys: Sequence[str]) -> None:
        """Show these keyboard hints, such as "esc cancel", in the lower border."""
        self._keys = keys
        self._draw_edge()

    def on_mount(self) -> None:
        """Show the title, and say in the lower edge when there is more to see."""
        self._place_title(min(self.app.size.width, _USUAL_WIDTH))
        for name in ("show_vertical_scrollbar", "scroll_y"):
            self.watch(self, name, self._draw_edge, init=False)

    def _draw_edge(self) -> None:
        keys = list(self._keys)
        scrolls = self.is_mounted and self.show_vertical_scrollbar
        if scrolls and self.scroll_y < max(1, self.max_scroll_y):
            keys.insert(0, "▼ more")
        width = self.outer_size.width or _USUAL_WIDTH
        self.border_subtitle = _fit_keys(keys, width - _TITLE_MARGIN)


def _fit_keys(keys: Sequence[str], width: int) -> str:
    """Join keyboard hints without cutting one: move them closer, then leave out those before the last, which closes."""
    shown = list(keys)
    if cell_len(roomy := " · ".join(shown)) <= width:
        return roomy
    while cell_len("  ".join(shown)) > width and len(shown) > 1:
        del shown[-2]
    return "  ".join(shown)


def busy_workers(app: App[Any]) -> list[Worker[Any]]:
    """Return the workers that are running, and do not only wait for the operator.

    The workers of the group `plan` run for as long as a form or plan is open, and so does that of a window which has
    opened another. They do not count while the top window waits for the user. They do count while it has the class
    `COVER`, which only blocks the screen until the next window is ready.
    """
    running = [worker for worker in app.workers if not worker.is_finished]
    if not app.screen.is_modal or app.screen.has_class(COVER):
        return running
    lower_windows = [screen for screen in app.screen_stack[:-1] if screen.is_modal]
    return [worker for worker in running if worker.group != "plan" and worker.node not in lower_windows]


def button_row(*buttons: Button, keys: Static | None = None) -> HorizontalGroup:
    """Return the row of a window's buttons; `keys` stands at its left."""
    return HorizontalGroup(*filter(None, (keys,)), *buttons, id="answers")


class Window[Result](ModalScreen[Result]):
    """A window that closes only itself, and once. Textual's `dismiss` closes whichever screen is on top."""

    _postponed: tuple[Result | None] | None = None
    """The result to close with, as soon as no other window is above this one."""

    def dismiss(self, result: Result | None = None) -> AwaitComplete:
        """Close with this result: now, or when the windows above have closed."""
        if self.is_active:
            return super().dismiss(result)
        self._postponed = (result,)
        return AwaitComplete()

    def is_answered(self) -> bool:
        """Return whether the key that is being handled may change something; if not, say why."""
        if key_queue_of(self).is_answer():
            return True
        self.show_too_early()
        return False

    def show_too_early(self) -> None:
        """Say that a key was ignored, because it was held down or typed ahead."""
        if not key_queue_of(self).is_enter_held:
            self.notify(TOO_EARLY, severity="warning", timeout=2)

    def on_screen_resume(self) -> None:
        """Note that the window can be read from now on; close it, if that had to wait."""
        key_queue_of(self).note_shown()
        if self._postponed:
            self.dismiss(*self._postponed)


class ReadingWindow(Window[None]):
    """A window that a click on its frame or beside it closes."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)

    def on_click(self, event: Click) -> None:
        """Close the window, unless its content was clicked."""
        if not self.is_active:
            return
        inside = self.query_one("Vertical, VerticalScroll").content_region
        if not inside.contains_point(event.screen_offset):
            self.dismiss(None)


class TextWindow(ReadingWindow):
    """A scrolling window with a title and a fixed text."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,d,enter", "dismiss(None)", "close", show=False),
        Binding("y", "copy", "copy the id", show=False),
    ]

    def __init__(self, title: str, lines: Sequence[Spans], subject: str | None = None) -> None:
        """Create the window. `subject` is the id that `y` copies, if there is one."""
        super().__init__()
        self._heading = title
        self._text = content(lines)
        self._subject = subject

    def compose(self) -> ComposeResult:
        """Lay out the title and the text."""
        with VerticalScroll() as window:
            window.border_title = Content(self._heading)
            window.border_subtitle = "y copies · esc closes" if self._subject else "esc closes"
            yield Static(self._text, markup=False)

    def action_copy(self) -> None:
        """Copy the id."""
        if self._subject:
            copy_text(self.app, self._subject)


class StepWindow(TextWindow):
    """Advice that must be read before its command is opened."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("ctrl+j", "proceed", "open the command", show=False)]

    def __init__(self, title: str, lines: Sequence[Spans], command: str, proceed: Callable[[], object]) -> None:
        super().__init__(title, lines, command)
        self._proceed = proceed

    def on_mount(self) -> None:
        """Name the keys."""
        self.query_one(VerticalScroll).border_subtitle = "^j opens the command · y copies · esc closes"

    def action_proceed(self) -> None:
        """Close the window and open the command."""
        self.dismiss(None)
        self._proceed()

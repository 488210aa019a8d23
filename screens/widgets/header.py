"""The first and the last line of every screen: the `Header` and the footer, which is called `KeyLine`.

The header shows where the user is and the state of the session; the footer lists the most important keyboard commands.
The screen supplies the content of both. A click on either posts `KeyLine.Chosen` with a `UiCommand`, which the screen
runs.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from rich.cells import cell_len
from textual import events
from textual.content import Content
from textual.message import Message
from textual.widget import Widget

from hsmctl.base.text_format import shorten
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, content

_MIN_NAME_WIDTH = 7
"""The width below which a name in the header is not shortened."""


class Part(NamedTuple):
    """A part of the header, and the command that a click on it runs.

    On the left side, a part with a command is a name, such as that of the region or cluster. Its first span (a text
    with its style) is the name itself, and any further span is a separator.
    """

    spans: Spans
    command: UiCommand | None = None
    is_optional: bool = False
    """Whether it is left out before a name is shortened."""


class Header(Widget):
    """Context, region and cluster on the left; problems, mode and the age of the data on the right."""

    def __init__(self, resized: Callable[[], None]) -> None:
        """Create the header. `resized` is called when its width changes, to supply texts that fit."""
        super().__init__()
        self._resized = resized
        self._left: Sequence[Part] = ()
        self._right: Sequence[Part] = ()
        self._drawn: Sequence[Part] = ()

    def show(self, left: Sequence[Part], right: Sequence[Part]) -> None:
        """Show these parts; redraw only if something has changed."""
        if left != self._left or right != self._right:
            self._left = left
            self._right = right
            self.refresh()

    def on_resize(self) -> None:
        """Ask the screen for texts that fit the new width."""
        self._resized()

    def render(self) -> Content:
        """Draw the line. Optional parts go before names are shortened, and the last cell stays free."""
        left = list(self._left)
        right: list[Part] = []
        for part in self._right:
            right += [_gap(3)._replace(is_optional=part.is_optional), part]
        for side in (left, right):
            if _width((*left, *right)) >= self.size.width:
                side[:] = [part for part in side if not part.is_optional]
        for index, part in enumerate(left):
            name, name_role = part.spans[0]
            excess = _width((*left, *right)) + 1 - self.size.width
            if excess > 0 and part.command:
                short_name = shorten(name, max(_MIN_NAME_WIDTH, len(name) - excess))
                left[index] = part._replace(spans=((short_name, name_role), *part.spans[1:]))
        if _width((*left, *right)) >= self.size.width:
            right[::2] = [_gap(1)] * len(right[::2])
        self._drawn = [*left, _gap(self.size.width - _width((*left, *right)) - 1), *right]
        return content([[span for part in self._drawn for span in part.spans]])

    def on_click(self, event: events.Click) -> None:
        """Run the command of the clicked part."""
        ends = accumulate(_width((part,)) for part in self._drawn)
        clicked = next((part for part, end in zip(self._drawn, ends, strict=True) if event.x < end), None)
        if clicked and clicked.command:
            self.post_message(KeyLine.Chosen(clicked.command))


def _gap(width: int) -> Part:
    return Part(((" " * max(0, width), TextRole.PLAIN),))


def _width(parts: Iterable[Part]) -> int:
    return sum(cell_len(text) for part in parts for text, _ in part.spans)


_ALWAYS_SHOWN = 3
"""The number of commands at the end of the footer that are never dropped: the menu, `:` and the help."""


class KeyLine(Widget):
    """The most important keys of a screen; a click runs the command."""

    class Chosen(Message):
        """A command was clicked."""

        def __init__(self, command: UiCommand) -> None:
            super().__init__()
            self.command = command

    def __init__(self) -> None:
        super().__init__()
        self._commands: tuple[tuple[str, UiCommand], ...] = ()

    def show(self, commands: Sequence[tuple[str, UiCommand]]) -> None:
        """Show these commands with their keys."""
        if tuple(commands) != self._commands:
            self._commands = tuple(commands)
            self.refresh()

    def render(self) -> Content:
        """Draw the line."""
        spans: list[Span] = []
        for key, command in self._visible_commands():
            spans += [(f" {key} ", TextRole.KEY), (_label(key, command), TextRole.PLAIN)]
        return content([spans])

    def on_click(self, event: events.Click) -> None:
        """Run the clicked command."""
        end = 0
        for key, command in self._visible_commands():
            end += _command_width(key, command)
            if event.x < end:
                self.post_message(self.Chosen(command))
                return

    def _visible_commands(self) -> Sequence[tuple[str, UiCommand]]:
        """Return the commands that fit, dropping them from the right. The last three always stay."""
        commands = list(self._commands)
        while (
            len(commands) > _ALWAYS_SHOWN
            and sum(_command_width(key, command) for key, command in commands) > self.size.width
        ):
            del commands[-_ALWAYS_SHOWN - 1]
        return commands


def _command_width(key: str, command: UiCommand) -> int:
    """Return the width of a command in the key line."""
    return len(f" {key} {_label(key, command)}")


def _label(key: str, command: UiCommand) -> str:
    """Return the text after the key; nothing if the key is the command's name."""
    if key == f":{command.name}":
        return ""
    return f"{command.title} "

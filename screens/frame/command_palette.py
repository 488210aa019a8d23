"""Supplies the current screen's commands to Textual's command palette.

The palette searches their names and help texts. Each hit is one line with the keys, the name and the help.
"""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from textual.command import DiscoveryHit, Hit, Hits, Provider
from textual.content import Content

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import BASIC, COMMON

_KEYS_WIDTH = 8
_NAMES_WIDTH = 14
"""The width of the column with the commands' names."""
_MAX_WINDOW_WIDTH = 110
_FRAME_WIDTH = 6
"""The width that the window's frame and scrollbar take."""


class CommandProvider(Provider):
    """The commands of the current screen."""

    async def discover(self) -> Hits:
        """Yield all commands."""
        for keys, command, run in self._entries():
            yield DiscoveryHit(
                _entry_line(keys, command, Content(command.offered_name), self._line_width),
                run,
                text=command.offered_name,
            )

    async def search(self, query: str) -> Hits:
        """Yield the commands whose name or description matches."""
        matcher = self.matcher(query)
        for keys, command, run in self._entries():
            score = max(
                matcher.match(command.offered_name), matcher.match(command.name), matcher.match(command.help) / 2
            )
            if score > 0:
                line = _entry_line(keys, command, matcher.highlight(command.offered_name), self._line_width)
                yield Hit(score, line, run, text=command.offered_name)

    @property
    def _line_width(self) -> int:
        """Return the width of a line."""
        return min(_MAX_WINDOW_WIDTH, self.screen.size.width) - _FRAME_WIDTH

    def _entries(self) -> Iterator[tuple[str, UiCommand, Callable[[], Awaitable[None]]]]:
        """Yield the keys, command and callback of each entry, the screen's own commands first.

        Nothing is yielded while a window is on top, because it has its own keys.
        """
        screen = self.screen
        if isinstance(screen, BaseScreen):
            commands = screen.menu.available_commands()
            for command in sorted(commands, key=_palette_order):
                yield " ".join(screen.menu.keys_of(command)), command, partial(screen.perform, command)


def _palette_order(command: UiCommand) -> tuple[bool, bool, bool]:
    """Return a sort key: the screen's own commands, then those that all screens have (`COMMON`).

    The everyday ones among those (`BASIC`), such as open and back, come last. Within each group, a command that opens a
    screen (`noun`) comes first.
    """
    return command in BASIC, command in COMMON, not command.noun


def _entry_line(keys: str, command: UiCommand, name: Content, width: int) -> Content:
    """Show keys, name and description in one line."""
    leading_columns = (
        (f"{keys:<{_KEYS_WIDTH}}", "$text-accent"),
        name.stylize("bold"),
        " " * (_NAMES_WIDTH - name.cell_length),
    )
    line = Content.assemble(*leading_columns, (command.help, "$text-muted"))
    return line.truncate(width, ellipsis=True)

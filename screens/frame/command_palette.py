"""The commands for Textual's command palette, found by name or description."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import BASIC, COMMON
from textual.command import DiscoveryHit, Hit, Hits, Provider
from textual.content import Content

_KEYS = 8
_NAMES = 14
"""Widths of the columns for keys and names."""
_WINDOW = 110
_FRAME = 6
"""Largest width of the window, and the width of its frame and scrollbar."""


class CommandProvider(Provider):
    """The commands of the current screen."""

    async def discover(self) -> Hits:
        """Yield all commands."""
        for keys, command, run in self._runs():
            yield DiscoveryHit(_line(keys, command, Content(command.name), self._room), run, text=command.name)

    async def search(self, query: str) -> Hits:
        """Yield the commands whose name or description matches."""
        matcher = self.matcher(query)
        for keys, command, run in self._runs():
            score = max(matcher.match(command.name), matcher.match(command.help) / 2)
            if score > 0:
                line = _line(keys, command, matcher.highlight(command.name), self._room)
                yield Hit(score, line, run, text=command.name)

    @property
    def _room(self) -> int:
        """Return the width of a line."""
        return min(_WINDOW, self.screen.size.width) - _FRAME

    def _runs(self) -> Iterator[tuple[str, UiCommand, Callable[[], Awaitable[None]]]]:
        """Yield commands and how to run them, the screen's own first; none in a window, which has its own keys."""
        screen = self.screen
        if isinstance(screen, BaseScreen):
            commands = screen.menu.available_commands()
            for command in sorted(commands, key=_palette_order):
                yield " ".join(screen.menu.keys_of(command)), command, partial(screen.perform, command)


def _palette_order(command: UiCommand) -> tuple[bool, bool, bool]:
    return command in BASIC, command in COMMON, not command.noun


def _line(keys: str, command: UiCommand, name: Content, room: int) -> Content:
    """Show keys, name and description in one line."""
    lead = (f"{keys:<{_KEYS}}", "$text-accent"), name.stylize("bold"), " " * (_NAMES - name.cell_length)
    line = Content.assemble(*lead, (command.help, "$text-muted"))
    return line.truncate(room, ellipsis=True)

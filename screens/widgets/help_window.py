"""The help window of a screen, made from its commands."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from textwrap import wrap
from typing import ClassVar

from hsmctl.screens.state.command import Offer, UiCommand
from hsmctl.screens.state.command_list import COMMON, SECTIONS
from hsmctl.screens.widgets.detail import Detail, side_by_side
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import ReadingWindow
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content

from hsmctl.base.marks import SIGNS
from hsmctl.base.row_filter import GRAMMAR

_TWO = 130
"""Width from which sections are shown in two columns."""
_KEYS = 8
_NAMES = 22
"""Widths of the columns for keys, and for a command with its argument."""


class HelpWindow(ReadingWindow):
    """The window; it closes without a result."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q,question_mark", "dismiss(None)", "close", show=False)]

    def __init__(self, title: str, offers: Sequence[Offer]) -> None:
        """Show the help of the screen with this title, with its commands and their keys."""
        super().__init__()
        self._heading, self._offers = title, {offer.command: offer for offer in offers}

    def compose(self) -> ComposeResult:
        """The text."""
        text = Detail(id="told")
        text.draw(lambda room: list(self._lines(room.width)))
        with VerticalScroll() as window:
            window.border_title = Content(f"Help · {self._heading}")
            window.border_subtitle = "↑↓ scroll · esc closes"
            yield text

    def _lines(self, width: int) -> Iterable[Spans]:
        """Return all sections, in two columns if there is room."""
        sections = list(self._sections(width // 2 - 1 if width >= _TWO else width))
        if width < _TWO:
            yield from (line for section in sections for line in (*section, ()))
            return
        half = sum(map(len, sections)) / 2
        left: list[Spans] = []
        right: list[Spans] = []
        for section in sections:
            side = left if len(left) < half else right
            side += [*section, ()]
        yield from side_by_side(left, right, width // 2 + 1)

    def _sections(self, width: int) -> Iterable[Sequence[Spans]]:
        commands = list(self._offers)
        own = [command for command in commands if command not in COMMON]
        groups = [("This screen", own), ("Screens", [command for command in commands if command.noun])]
        groups += [(title, [each for each in commands if each in members]) for title, members in SECTIONS]
        rows = [(title, [self._row(command) for command in members]) for title, members in groups if members]
        keys = [binding for binding in Table.BINDINGS if isinstance(binding, Binding)]
        rows += [("Moving", [(_keys(binding.key), "", binding.description) for binding in keys])]
        rows += [("Filter", [(form, "", keeps) for form, keeps in GRAMMAR])]
        for title, members in rows:
            yield [((title, TextRole.HEADING),), *(line for member in members for line in _line(*member, width))]
        yield [(("Signs", TextRole.HEADING),), *((sign(mark), (f"  {mark.word}", TextRole.PLAIN)) for mark in SIGNS)]

    def _row(self, command: UiCommand) -> tuple[str, str, str]:
        takes = f" {command.takes.upper()}" if command.takes else ""
        _, keys, why_not = self._offers[command]
        return "  ".join(keys), f":{command.name}{takes} ", f"{command.help} ({why_not})" if why_not else command.help


def _keys(keys: str) -> str:
    return keys.replace(",", "  ").replace("pageup", "pgup").replace("pagedown", "pgdn")


def _line(keys: str, name: str, says: str, width: int) -> Iterable[Spans]:
    """Show a command or a key with its description, wrapped to this width."""
    lead = f"{keys:<{_KEYS}}" if name else f"{keys:<{_KEYS + _NAMES}}"
    margin = max(len(lead), _KEYS) + (_NAMES if name else 0)
    first, *more = wrap(says, max(20, width - margin)) or [""]
    yield (lead, TextRole.ACCENT), (f"{name:<{_NAMES}}" if name else "", TextRole.MUTED), (first, TextRole.PLAIN)
    yield from (((" " * margin, TextRole.PLAIN), (line, TextRole.PLAIN)) for line in more)

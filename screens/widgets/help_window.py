"""The help window that `?` opens: the screen's commands, the table keys, the filter syntax and the symbols."""

from collections.abc import Iterable, Sequence
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content

from hsmctl.base.marks import SIGNS
from hsmctl.base.row_filter import GRAMMAR
from hsmctl.screens.state.commands.command import Offer, UiCommand
from hsmctl.screens.state.commands.command_list import COMMON, SECTIONS
from hsmctl.screens.widgets.column import wrap_text
from hsmctl.screens.widgets.detail import Detail, side_by_side
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import ReadingWindow

_MIN_WIDTH_FOR_TWO_COLUMNS = 130
"""Width from which sections are shown in two columns."""
_KEYS_WIDTH = 8
_USAGE_WIDTH = 22
"""The width of the column for a command with its argument."""


class HelpWindow(ReadingWindow):
    """A scrolling window with the help of one screen."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q,question_mark", "dismiss(None)", "close", show=False)]

    def __init__(self, title: str, offers: Sequence[Offer]) -> None:
        """Show the help of the screen with this title, with its commands and their keys."""
        super().__init__()
        self._heading = title
        self._offers = {offer.command: offer for offer in offers}

    def compose(self) -> ComposeResult:
        """Lay out the text in a scrolling frame."""
        text = Detail(id="told")
        text.draw(lambda room: list(self._lines(room.width)))
        with VerticalScroll() as window:
            window.border_title = Content(f"Help · {self._heading}")
            window.border_subtitle = "↑↓ scroll · esc closes"
            yield text

    def _lines(self, width: int) -> Iterable[Spans]:
        """Return all sections, in two columns if there is room."""
        if width < _MIN_WIDTH_FOR_TWO_COLUMNS:
            yield from (line for section in self._sections(width) for line in (*section, ()))
            return
        sections = list(self._sections(width // 2 - 1))
        half = sum(map(len, sections)) / 2
        left: list[Spans] = []
        right: list[Spans] = []
        for section in sections:
            side = left if len(left) < half else right
            side += [*section, ()]
        yield from side_by_side(left, right, width // 2 + 1)

    def _sections(self, width: int) -> Iterable[Sequence[Spans]]:
        commands = list(self._offers)
        screen_commands = [command for command in commands if command not in COMMON]
        groups = [("This screen", screen_commands), ("Screens", [command for command in commands if command.noun])]
        groups += [(title, [command for command in commands if command in members]) for title, members in SECTIONS]
        rows = [(title, [self._row(command) for command in members]) for title, members in groups if members]
        keys = [binding for binding in Table.BINDINGS if isinstance(binding, Binding)]
        rows += [("Moving", [(_key_names(binding.key), "", binding.description) for binding in keys])]
        rows += [("Filter", [(form, "", keeps) for form, keeps in GRAMMAR])]
        for title, members in rows:
            yield [((title, TextRole.HEADING),), *(line for member in members for line in _entry_lines(*member, width))]
        yield [(("Signs", TextRole.HEADING),), *((sign(mark), (f"  {mark.word}", TextRole.PLAIN)) for mark in SIGNS)]

    def _row(self, command: UiCommand) -> tuple[str, str, str]:
        """Return a command's keys, its `:name ARGUMENT` form, and its description."""
        usage = f":{command.offered_name}"
        if command.takes:
            usage += f" {command.takes.upper()}"
        offer = self._offers[command]
        description = command.help
        if offer.why_not:
            description += f" ({offer.why_not})"
        return "  ".join(offer.keys), f"{usage} ", description


def _key_names(keys: str) -> str:
    return keys.replace(",", "  ").replace("pageup", "pgup").replace("pagedown", "pgdn")


def _entry_lines(keys: str, name: str, description: str, width: int) -> Iterable[Spans]:
    """Show a command or a key with its description, wrapped to this width."""
    if name:
        keys = keys.ljust(_KEYS_WIDTH)
        name = name.ljust(_USAGE_WIDTH)
        margin = len(keys) + _USAGE_WIDTH
    else:
        keys = keys.ljust(_KEYS_WIDTH + _USAGE_WIDTH)
        margin = len(keys)
    first, *more = wrap_text(description, max(20, width - margin)) or [""]
    yield (keys, TextRole.ACCENT), (name, TextRole.MUTED), (first, TextRole.PLAIN)
    yield from (((" " * margin, TextRole.PLAIN), (line, TextRole.PLAIN)) for line in more)

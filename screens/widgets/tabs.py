"""The tab bar of a cluster's screens. A tab shows a status symbol if its screen has a problem.

Each tab is a `UiCommand` that opens a screen, and a screen is named by its *noun*, such as "sync". The tabs are drawn
as text, because Textual's `Tabs` has a widget for each and fails if its screen is closed while it opens.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from rich.cells import cell_len
from textual.content import Content
from textual.events import Click
from textual.geometry import clamp
from textual.widget import Widget

from hsmctl.base.marks import Mark
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import BACKUPS, MORE, TIMELINE
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, content, sign
from hsmctl.screens.widgets.header import KeyLine

_MIN_WIDTH_FOR_ALL_TABS = 100
_OVERFLOW_TABS = (BACKUPS.name, TIMELINE.name)
"""The tabs that move to More on a narrower screen."""
_MARGIN = 2
"""Cells before the first tab, and after the last that still take a click."""


class _PlacedTab(NamedTuple):
    command: UiCommand
    label: Spans
    start: int
    end: int


class ViewTabs(Widget):
    """The tab bar of one screen. The active tab never changes; a click on another tab opens that tab's screen."""

    DEFAULT_CSS = "ViewTabs { height: 2; text-wrap: nowrap; text-overflow: clip; }"
    ALLOW_SELECT = False

    def __init__(self, noun: str, keys: Mapping[UiCommand, str]) -> None:
        """Create the bar.

        Args:
            noun: The name of this screen. If it has no tab, the More tab is active.
            keys: The tabs, each with its keyboard key.
        """
        super().__init__()
        self._keys = keys
        self._noun = noun
        self._marks: Mapping[str, Mark] = {}

    def mark(self, marks: Mapping[str, Mark]) -> None:
        """Show the status symbols of the screens that have a problem.

        Args:
            marks: The symbols by the screen's name, worst first. The More tab stands for several screens, and shows the
                first of their symbols.
        """
        if marks != self._marks:
            self._marks = marks
            self.refresh()

    def render(self) -> Content:
        """Draw the names, and below them a line that is bright under the active one."""
        names: list[Span] = []
        drawn = 0
        bright = range(0)
        for tab in self._position_tabs():
            names += [(" " * (tab.start - drawn), TextRole.PLAIN), *tab.label]
            drawn = tab.end
            if tab.command.name == self._tab_of(self._noun):
                bright = range(tab.start, tab.end)
        before = "━" * (bright.start - 1) + "╸"
        after = "╺" + "━" * (self.size.width - bright.stop - 1)
        line = ((before, TextRole.LINE), ("━" * len(bright), TextRole.HEADING), (after, TextRole.LINE))
        return content([names, line])

    def on_click(self, event: Click) -> None:
        """Open the screen of the tab that is nearest to the click."""
        # The sort key is the distance from the click to the tab: positive outside the tab, else zero or less.
        clicked = min(
            self._position_tabs(), key=lambda tab: max(tab.start - event.x, event.x - tab.end + 1), default=None
        )
        if clicked and event.x < clicked.end + _MARGIN:
            self.post_message(KeyLine.Chosen(clicked.command))

    @property
    def _narrow(self) -> bool:
        return self.size.width < _MIN_WIDTH_FOR_ALL_TABS

    @property
    def _shown(self) -> list[UiCommand]:
        return [tab for tab in self._keys if not (self._narrow and tab.name in _OVERFLOW_TABS)]

    def _position_tabs(self) -> Iterator[_PlacedTab]:
        """Yield the visible tabs from left to right, each with its first column and the column after its last.

        The gap between two tabs is 4 cells, or 3 on a narrow screen. It shrinks down to 1 if the tabs do not fit
        otherwise.
        """
        labels = {tab: self._label(tab) for tab in self._shown}
        widths = {tab: sum(cell_len(text) for text, _ in label) for tab, label in labels.items()}
        spare_cells = self.size.width - _MARGIN - sum(widths.values())
        usual_gap = 3 if self._narrow else 4
        gap = clamp(spare_cells // max(1, len(labels) - 1), 1, usual_gap)
        start = _MARGIN
        for tab, label in labels.items():
            end = start + widths[tab]
            yield _PlacedTab(tab, label, start, end)
            start = end + gap

    def _tab_of(self, noun: str) -> str:
        """Return the name of the tab that a screen belongs to: its own if that is shown, else More."""
        if any(tab.name == noun for tab in self._shown):
            return noun
        return MORE.name

    def _label(self, tab: UiCommand) -> Spans:
        mark = next((mark for noun, mark in self._marks.items() if self._tab_of(noun) == tab.name), None)
        is_active = self._tab_of(self._noun) == tab.name
        title_role = TextRole.STRONG if is_active else TextRole.MUTED
        name = (self._keys[tab], TextRole.KEY), (f" {tab.title}", title_role)
        if mark:
            return (*name, (" ", TextRole.PLAIN), sign(mark))
        return name

"""The tabs that lead to a cluster's screens, marked where there is a problem."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import BACKUPS, MORE, TABS, TIMELINE
from hsmctl.screens.widgets.glyph import Spans, TextRole, content, sign
from hsmctl.screens.widgets.header import KeyLine
from textual import on
from textual.events import Resize
from textual.widgets import Tab, Tabs

from hsmctl.base.marks import Mark

_ALL_FIT = 100
_FOLDED = (BACKUPS.name, TIMELINE.name)
"""The tabs that move to More on a narrower screen."""


class ViewTabs(Tabs, can_focus=False):
    """The tabs of one screen. Its own stays the active one; a click on another opens that one's screen."""

    def __init__(self, noun: str, keys: Mapping[UiCommand, str]) -> None:
        """`noun` names the active tab, More if it has none; `keys` has the key of each tab."""
        self._keys = keys
        self._noun = noun
        self._marks: Mapping[str, Mark] = {}
        self._narrow = False
        self._by_name = {tab.name: Tab(content([self._label(tab)]), id=tab.name) for tab in TABS}
        super().__init__(*self._by_name.values(), active=self._tab_of(noun))

    def mark(self, marks: Mapping[str, Mark]) -> None:
        """Show the worst problem of each screen, by its name."""
        if marks != self._marks:
            self._marks = marks
            self._relabel()

    def on_resize(self, event: Resize) -> None:
        """Move the tabs that do not fit to More."""
        narrow = event.size.width < _ALL_FIT
        if narrow != self._narrow:
            self._narrow = narrow
            for name in _FOLDED:
                self._by_name[name].display = not narrow
            self.active = self._tab_of(self._noun)
            self._relabel()

    def _relabel(self) -> None:
        for tab in TABS:
            self._by_name[tab.name].label = content([self._label(tab)])

    def _tab_of(self, noun: str) -> str:
        """Return the name of the tab that a screen belongs to: its own if that is shown, else More."""
        has_tab = any(tab.name == noun for tab in TABS)
        is_folded = self._narrow and noun in _FOLDED
        if has_tab and not is_folded:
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

    @on(Tab.Clicked)
    def _clicked(self, event: Tab.Clicked) -> None:
        event.prevent_default()
        event.stop()
        self.post_message(KeyLine.Chosen(next(tab for tab in TABS if tab.name == event.tab.id)))

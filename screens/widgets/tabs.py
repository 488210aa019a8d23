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
        self._keys, self._noun = keys, noun
        self._marks: Mapping[str, Mark] = {}
        self._narrow = False
        self._by_name = {each.name: Tab(content([self._label(each)]), id=each.name) for each in TABS}
        super().__init__(*self._by_name.values(), active=self._tab_of(noun))

    def mark(self, marks: Mapping[str, Mark]) -> None:
        """Show the worst problem of each screen, by its name."""
        if marks != self._marks:
            self._marks = marks
            self._relabel()

    def on_resize(self, event: Resize) -> None:
        """Move the tabs that do not fit to More."""
        if self._narrow != (narrow := event.size.width < _ALL_FIT):
            self._narrow = narrow
            for name in _FOLDED:
                self._by_name[name].display = not narrow
            self.active = self._tab_of(self._noun)
            self._relabel()

    def _relabel(self) -> None:
        for each in TABS:
            self._by_name[each.name].label = content([self._label(each)])

    def _tab_of(self, noun: str) -> str:
        return noun if noun in self._by_name and not (self._narrow and noun in _FOLDED) else MORE.name

    def _label(self, tab: UiCommand) -> Spans:
        mark = next((mark for noun, mark in self._marks.items() if self._holds(tab, noun)), None)
        its = TextRole.STRONG if self._holds(tab, self._noun) else TextRole.MUTED
        name = (self._keys[tab], TextRole.KEY), (f" {tab.title}", its)
        return (*name, (" ", TextRole.PLAIN), sign(mark)) if mark else name

    def _holds(self, tab: UiCommand, noun: str) -> bool:
        shown = any(each.name == noun for each in TABS) and not (self._narrow and noun in _FOLDED)
        return tab.name == (noun if shown else MORE.name)

    @on(Tab.Clicked)
    def _clicked(self, event: Tab.Clicked) -> None:
        event.prevent_default()
        event.stop()
        self.post_message(KeyLine.Chosen(next(each for each in TABS if each.name == event.tab.id)))

"""The menu of everything that can be done with the selected row, also of what is not possible now."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import ClassVar

from hsmctl.screens.state.command import Offer, UiCommand, keycaps
from hsmctl.screens.state.command_list import COMMON
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import ReadingWindow
from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical
from textual.content import Content
from textual.events import Key
from textual.widgets import Input

from hsmctl.base.text_format import printable

_LEFT_OUT = ("actions", "line", "detail_down", "detail_up", "filter", "more")
_OF_THE_ROW = ("open", "fix", "describe", "copy", "shell")


def menu_of(offers: Sequence[Offer]) -> list[Offer]:
    """Order the actions: the screen's own, those on the row, the screens, then the rest."""
    listed = [offer for offer in offers if offer.command.name not in _LEFT_OUT]
    return sorted(listed, key=_menu_order)


def _menu_order(offer: Offer) -> tuple[bool, bool, bool]:
    command = offer.command
    return command in COMMON, command.name not in _OF_THE_ROW, not command.noun


def _name(offer: Offer) -> Spans:
    role = TextRole.MUTED if offer.why_not else TextRole.STRONG
    return ((offer.command.title, role),)


def _effect(offer: Offer) -> Spans:
    if offer.why_not:
        return (offer.why_not, TextRole.WARN), (f" · {offer.command.help}", TextRole.MUTED)
    return ((offer.command.help, TextRole.PLAIN),)


_COLUMNS: tuple[TableColumn[Offer], ...] = (
    TableColumn(heading=(), text=lambda offer: " ".join(offer.keys), role=TextRole.KEY, width=5),
    TableColumn(heading=(), text=lambda offer: offer.command.title, draw=_name, width=10, grows=True),
    TableColumn(heading=(), text=lambda offer: offer.command.help, draw=_effect, width=20, fills=True),
    TableColumn(
        heading=(), text=lambda offer: f":{offer.command.name}", role=TextRole.MUTED, width=8, grows=True, from_width=90
    ),
)


class ActionsWindow(ReadingWindow):
    """The menu. Enter, a click or a command's own key runs it; `/` filters."""

    AUTO_FOCUS = "Table"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q", "dismiss(None)", "close", show=False),
        Binding("enter", "choose", "run the command", show=False),
        Binding("slash", "filter", "filter the commands", show=False),
        Binding("up", "move(-1)", "one row up", show=False),
        Binding("down", "move(1)", "one row down", show=False),
    ]

    def __init__(self, title: str, offers: Sequence[Offer], run: Callable[[UiCommand], object]) -> None:
        """`run` is called with the chosen command when the menu is closed."""
        super().__init__()
        self._heading = title
        self._offers = offers
        self._run = run
        self._menu: Table[Offer] = Table(_COLUMNS, lambda offer: offer.command.name, id="actions")
        self._filter = Input(placeholder="filter", compact=True)
        self._filter.display = False

    def compose(self) -> ComposeResult:
        """The filter and the list."""
        with Vertical() as window:
            window.border_title = Content(printable(self._heading))
            window.border_subtitle = "enter runs · / filters · esc closes"
            yield self._filter
            yield self._menu

    def on_mount(self) -> None:
        """List the commands."""
        self._menu.show(self._offers)

    @on(Input.Submitted)
    @on(Table.Clicked)
    def action_choose(self) -> None:
        """Run the selected command."""
        self._choose(self._menu.current)

    def action_filter(self) -> None:
        """Show the filter, and type into it."""
        self._filter.display = True
        self.set_focus(self._filter)

    def action_move(self, by: int) -> None:
        """Move the cursor while the filter has the focus."""
        self._menu.action_move(by)

    @on(Input.Changed)
    def _filtered(self, event: Input.Changed) -> None:
        self._menu.filter_rows(event.value)

    def on_key(self, event: Key) -> None:
        """Run the command that has this key."""
        if not self._filter.display:
            self._choose(next((offer for offer in self._offers if keycaps(event.key)[0] in offer.keys), None))

    def _choose(self, offer: Offer | None) -> None:
        if offer and offer.why_not:
            self.notify(f"{offer.command.title}: {offer.why_not}", severity="warning", markup=False)
        elif offer and self.is_active:
            self.dismiss(None)
            self._run(offer.command)

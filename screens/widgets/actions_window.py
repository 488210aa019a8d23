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

from hsmctl.base.text_format import printable

_LEFT_OUT = ("actions", "line", "detail_down", "detail_up")
_OF_THE_ROW = ("open", "describe", "copy", "shell")


def _name(offer: Offer) -> Spans:
    return ((f":{offer.command.name}", TextRole.MUTED if offer.why_not else TextRole.STRONG),)


def _effect(offer: Offer) -> Spans:
    if offer.why_not:
        return (offer.why_not, TextRole.WARN), (f" · {offer.command.help}", TextRole.MUTED)
    return ((offer.command.help, TextRole.PLAIN),)


_COLUMNS: tuple[TableColumn[Offer], ...] = (
    TableColumn(heading=(), text=lambda offer: " ".join(offer.keys), role=TextRole.ACCENT, width=5),
    TableColumn(heading=(), text=lambda offer: offer.command.name, draw=_name, width=10, grows=True),
    TableColumn(heading=(), text=lambda offer: offer.command.help, draw=_effect, width=20, grows=True),
)


class ActionsWindow(ReadingWindow):
    """The menu. Enter, a click or a command's own key runs it."""

    AUTO_FOCUS = "Table"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q", "dismiss(None)", "close", show=False),
        Binding("enter", "choose", "run the command", show=False),
    ]

    def __init__(self, subject: str, offers: Sequence[Offer], run: Callable[[UiCommand], object]) -> None:
        """`run` is called with the chosen command when the menu is closed."""
        super().__init__()
        self._subject, self._offers, self._run = subject, offers, run
        self._menu: Table[Offer] = Table(_COLUMNS, lambda offer: offer.command.name, id="actions")

    def compose(self) -> ComposeResult:
        """The list."""
        with Vertical() as window:
            window.border_title = Content(f"actions · {printable(self._subject)}")
            window.border_subtitle = "enter runs · esc closes"
            yield self._menu

    def on_mount(self) -> None:
        """List the actions on the row first, with `:arm` if some need it, then the screens, then the rest."""
        locked = any(offer.command.changes and offer.why_not for offer in self._offers)
        first = (*_OF_THE_ROW, *(("arm",) if locked else ()))
        listed = [offer for offer in self._offers if offer.command.name not in _LEFT_OUT]
        listed.sort(key=lambda it: (it.command.name not in first, it.command in COMMON, not it.command.noun))
        self._menu.show(listed)

    @on(Table.Clicked)
    def action_choose(self) -> None:
        """Run the selected command."""
        self._choose(self._menu.current)

    def on_key(self, event: Key) -> None:
        """Run the command that has this key."""
        self._choose(next((offer for offer in self._offers if keycaps(event.key)[0] in offer.keys), None))

    def _choose(self, offer: Offer | None) -> None:
        if offer and offer.why_not:
            self.notify(f"{offer.command.name}: {offer.why_not}", severity="warning", markup=False)
        elif offer and self.is_active:
            self.dismiss(None)
            self._run(offer.command)

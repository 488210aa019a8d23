"""The menu of all commands for the selected row, including those that are not possible now.

A screen passes in `Offer`s: each is a UI command with its keyboard keys and, in `why_not`, the reason why it cannot
run. Unavailable entries are dimmed and show that reason. The window closes before it runs the chosen command.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical
from textual.content import Content
from textual.events import Key, Paste
from textual.widgets import Static

from hsmctl.base.text_format import printable
from hsmctl.screens.state.commands.command import Offer, UiCommand, keycaps
from hsmctl.screens.state.commands.menu_search import begins_an_entry, matching_offers
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans, TextRole, content
from hsmctl.screens.widgets.grouped_table import GroupedTable
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import ReadingWindow

_ROWS_BY_KEY = {"j": 1, "k": -1, "g": -1_000, "G": 1_000}
_NO_MATCH = ((("Nothing matches; backspace shortens the filter.", TextRole.MUTED),),)


def _title_cell(offer: Offer) -> Spans:
    role = TextRole.MUTED if offer.why_not else TextRole.STRONG
    return ((offer.command.title, role),)


def _description_cell(offer: Offer) -> Spans:
    if offer.why_not:
        return (offer.why_not, TextRole.WARN), (f" · {offer.command.help}", TextRole.MUTED)
    return ((offer.command.help, TextRole.PLAIN),)


_COLUMNS: tuple[TableColumn[Offer], ...] = (
    TableColumn(heading=(), text=lambda offer: " ".join(offer.keys), role=TextRole.KEY, width=1, grows=True),
    TableColumn(heading=(), text=lambda offer: offer.command.title, draw=_title_cell, width=10, grows=True),
    TableColumn(heading=(), text=lambda offer: offer.command.help, draw=_description_cell, width=20, fills=True),
    TableColumn(
        heading=(),
        text=lambda offer: f":{offer.command.offered_name}",
        role=TextRole.MUTED,
        width=8,
        grows=True,
        from_width=90,
    ),
)


class ActionsWindow(ReadingWindow):
    """The menu. Typing filters it; enter or a click runs the selected entry.

    While there is no filter, a command's own keyboard key runs it at once. The exception is a small letter with which a
    word of some entry's title begins (`begins_an_entry`), because the operator may be typing that word. Such a letter
    begins the filter, and the command that has it as its key is listed first.
    """

    AUTO_FOCUS = ""  # this window takes all keys
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "close", show=False),
        Binding("enter,ctrl+j", "choose", "run the command", show=False),
        Binding("backspace", "erase(1)", "delete the last letter", show=False),
        Binding("ctrl+u,ctrl+w", "erase(1_000)", "remove the filter", show=False),
        Binding("up", "move(-1)", "one row up", show=False),
        Binding("down", "move(1)", "one row down", show=False),
        Binding("pageup,ctrl+b", "page(-1)", "one page up", show=False),
        Binding("pagedown,ctrl+f", "page(1)", "one page down", show=False),
        Binding("home", "move(-1_000)", "first row", show=False),
        Binding("end", "move(1_000)", "last row", show=False),
    ]

    def __init__(
        self,
        title: str,
        groups: Mapping[str, Sequence[Offer]],
        run: Callable[[UiCommand], object],
        elsewhere: Callable[[], list[Offer]] = list,
    ) -> None:
        """Create the menu.

        Args:
            groups: The entries under each heading.
            run: Called with the chosen command after the menu has closed.
            elsewhere: Returns the entries of other screens, which only a filter shows.
        """
        super().__init__()
        self._heading = title
        self._groups = groups
        self._offers = [offer for offers in groups.values() for offer in offers]
        self._run = run
        self._elsewhere = elsewhere
        self._menu: GroupedTable[Offer] = GroupedTable(
            _COLUMNS, lambda offer: offer.command.name, id="actions", empty=_NO_MATCH
        )
        self._menu.can_focus = False
        self._filter_line = Static()
        self._typed: str | None = None
        """The filter; None until typing begins."""

    def compose(self) -> ComposeResult:
        """Lay out the filter line and the list."""
        with Vertical() as window:
            window.border_title = Content(printable(self._heading))
            window.border_subtitle = "↑↓ move · enter runs · esc closes"
            yield self._filter_line
            yield self._menu

    def on_mount(self) -> None:
        """List the commands."""
        self._filter(None)

    @on(Table.Clicked)
    def action_choose(self) -> None:
        """Run the selected command."""
        self._choose(self._menu.current)

    def action_erase(self, letters: int) -> None:
        """Shorten the filter."""
        typed = self._typed or ""
        self._filter(typed[:-letters] or None)

    def action_move(self, by: int) -> None:
        """Move the cursor by rows."""
        self._menu.action_move(by)

    def action_page(self, by: int) -> None:
        """Move the cursor by pages."""
        self._menu.action_page(by)

    def on_key(self, event: Key) -> None:
        """Add a letter to the filter. Before a filter is begun, a key can instead be a shortcut."""
        character = event.character if event.is_printable else None
        if self._typed is None and not begins_an_entry(self._offers, character or ""):
            self._handle_shortcut(event.key, character)
        elif character:
            self._filter((self._typed or "") + character)

    def on_paste(self, event: Paste) -> None:
        """Add the text to the filter."""
        self._filter((self._typed or "") + " ".join(event.text.split()))

    def _handle_shortcut(self, key: str, character: str | None) -> None:
        """Handle a key while there is no filter: move, close, run the command with that key, or begin the filter."""
        # `offer.keys` are written as they are displayed; `keycaps` converts Textual's name of a key to that form.
        offer = next((offer for offer in self._offers if keycaps(key)[0] in offer.keys), None)
        if character == "/":
            self._filter("")
        elif character == "q":
            self.dismiss(None)
        elif key in _ROWS_BY_KEY:
            self.action_move(_ROWS_BY_KEY[key])
        elif offer:
            self._choose(offer)
        elif character:
            self._filter(character)

    def _filter(self, typed: str | None) -> None:
        """Show the entries that match `typed`, and select the best match. None means no filter."""
        self._typed = typed
        line: Spans = ((" Type to filter", TextRole.MUTED),)
        if typed is not None:
            line = (" / ", TextRole.KEY), (typed, TextRole.STRONG), ("_", TextRole.ACCENT)
        self._filter_line.update(content([line]))
        offers = matching_offers(self._offers, typed or "")
        groups = {"": offers} if typed else self._groups
        if typed and (other_offers := matching_offers(self._elsewhere(), typed)):
            groups = {**groups, "From other screens": other_offers}
            offers = offers + other_offers
        self._menu.show_groups(groups)
        if offers:
            self._menu.select(offers[0].command.name)

    def _choose(self, offer: Offer | None) -> None:
        if offer and offer.why_not:
            self.notify(f"{offer.command.title}: {offer.why_not}", severity="warning", markup=False)
        elif offer and self.is_active:
            self.dismiss(None)
            self._run(offer.command)

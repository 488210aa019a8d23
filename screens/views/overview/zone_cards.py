"""The Overview tab's row of cards, one for each Availability Zone, in which an HSM can be selected.

Depending on the room, a card shows each HSM as a *tile* (a widget of three lines), as one line, or only as a status
symbol, called a *sign*. `ZoneCards.show` takes the `HsmFigures` (state and counts) of each zone and chooses the form.
Selections and clicks reach the screen as messages.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil
from typing import ClassVar, NamedTuple

from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message

from hsmctl.base.marks import Tone
from hsmctl.base.text_format import pluralize
from hsmctl.screens.state.content.hsm_figures import HsmFigures
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import align_left_and_right, fit_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel

_MIN_TILE_SIZE = Size(34, 4)
"""The minimum size of a tile, including the blank line below it."""
_MIN_LINE_WIDTH = 24
"""Least width of an HSM's line."""
_SIGN_WIDTH = 2


class HsmClicked(Message):
    """An HSM was clicked."""

    def __init__(self, hsm_id: str, click: events.Click) -> None:
        super().__init__()
        self.hsm_id = hsm_id
        self.wants_menu = click.button == 3


class HsmTile(Detail):
    """One HSM: its state, keys, users and sessions."""

    ALLOW_SELECT = False

    def __init__(self) -> None:
        self._shown_hsm: tuple[HsmFigures, bool] | None = None
        super().__init__()

    def show_hsm(self, hsm: HsmFigures, *, selected: bool) -> None:
        """Draw an HSM, with a tinted background if it has a problem."""
        if self._shown_hsm == (hsm, selected):
            return
        self._shown_hsm = hsm, selected
        if not hsm.is_troubled:
            tint = ""
        elif hsm.mark.tone is Tone.BAD:
            tint = "-bad"
        else:
            tint = "-warn"
        if " ".join(self.classes) != tint:
            self.set_classes(tint)
        self.draw(lambda room: _tile_lines(hsm, room.width - 1, selected=selected))

    def on_click(self, event: events.Click) -> None:
        """Post `HsmClicked` for this HSM."""
        if self._shown_hsm:
            self.post_message(HsmClicked(self._shown_hsm[0].hsm_id, event))


class _Cell(NamedTuple):
    """A piece of a line that belongs to one HSM."""

    hsm_id: str
    spans: Spans


class HsmLines(Detail):
    """The HSMs of one zone as lines or signs."""

    ALLOW_SELECT = False

    def __init__(self) -> None:
        super().__init__(classes="lines")
        self._hsms: Sequence[HsmFigures] = ()
        self._selected = ""

    def show_hsms(self, hsms: Sequence[HsmFigures], selected: str) -> None:
        """Draw the HSMs. `selected` is the id of the one to highlight, or empty."""
        self._hsms = hsms
        self._selected = selected
        self.draw(self._hsm_lines)

    @property
    def columns(self) -> list[list[str]]:
        """The HSM ids in each column of the current layout, for moving with the arrow keys."""
        column_by_hsm: dict[str, int] = {}
        for row in _lay_out_cells(self._hsms, self.size, ""):
            for column, cell in enumerate(row):
                column_by_hsm.setdefault(cell.hsm_id, column)
        return [
            [name for name in column_by_hsm if column_by_hsm[name] == column]
            for column in sorted(set(column_by_hsm.values()))
        ]

    def on_click(self, event: events.Click) -> None:
        """Post `HsmClicked` for the HSM under the pointer."""
        end = 0
        for row in _lay_out_cells(self._hsms, self.size, self._selected)[event.y : event.y + 1]:
            for cell in row:
                end += sum(len(text) for text, _ in cell.spans)
                if event.x < end:
                    self.post_message(HsmClicked(cell.hsm_id, event))
                    return

    def _hsm_lines(self, room: Size) -> list[Spans]:
        if not self._hsms:
            return [((" No HSM", TextRole.MUTED),)]
        return [
            tuple(span for cell in row for span in cell.spans)
            for row in _lay_out_cells(self._hsms, room, self._selected)
        ]


class ZoneCards(Area, can_focus=True):
    """The row of cards. While it has the focus, one HSM is selected."""

    FOCUS_ON_CLICK = False  # a click beside the HSMs must not select one
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("left", "move(-1, 0)", "one HSM to the left", show=False),
        Binding("right", "move(1, 0)", "one HSM to the right", show=False),
        Binding("up,k", "move(0, -1)", "one HSM up", show=False),
        Binding("down,j", "move(0, 1)", "one HSM down", show=False),
    ]

    class Moved(Message):
        """The user has selected another HSM."""

    class Left(Message):
        """The user has moved down from the last row."""

    def __init__(self) -> None:
        super().__init__(id="zones", classes="row")
        self._zones: Mapping[str, Sequence[HsmFigures]] = {}
        self._room: Size | None = None
        self._shape: tuple[object, ...] = ()
        self._tiles_per_row = self._card_height = 0
        """The tiles in a row, 0 for lines; the lines inside a card."""
        self._selected = ""
        self._shows_selection = False

    @property
    def hsms(self) -> list[HsmFigures]:
        """The HSMs of all zones."""
        return [hsm for hsms in self._zones.values() for hsm in hsms]

    @property
    def selected(self) -> str:
        """The id of the selected HSM; empty if it is gone. No other one takes its place."""
        return next((hsm.hsm_id for hsm in self.hsms if hsm.hsm_id == self._selected), "")

    def allow_focus(self) -> bool:
        """Allow the focus only if there is an HSM to select."""
        return any(self._zones.values())

    def select(self, hsm_id: str) -> None:
        """Select an HSM."""
        self._selected = hsm_id
        self._update_cards()
        self.post_message(self.Moved())

    def show_selection(self, *, shown: bool) -> None:
        """Turn the highlight of the selected HSM on or off. At first, an HSM with a problem is preferred."""
        self._shows_selection = shown
        if shown and self.hsms:
            self.select(self.selected or min(self.hsms, key=lambda hsm: not hsm.is_troubled).hsm_id)
        else:
            self._update_cards()

    def show(self, zones: Mapping[str, Sequence[HsmFigures]], room: Size) -> None:
        """Show the HSMs of each zone within `room`: as tiles if they fit, else as lines or signs.

        All cards have the same width and height, and the zone with the most HSMs decides the form. As many tiles stand
        in a row as the width allows; if their rows are still too high, no card has tiles. The widgets are rebuilt only
        if the zones, the form or the number of tiles have changed.
        """
        if (zones, room) == (self._zones, self._room):
            return
        self._room = room
        # The width for tiles: a card's share of the row, less 4 columns for its border and margins.
        width = room.width // max(1, len(zones)) - 4
        most_hsms = max((len(hsms) for hsms in zones.values()), default=0)
        tile_counts = range(1, width // _MIN_TILE_SIZE.width + 1)
        fitting_counts = (
            count for count in tile_counts if ceil(most_hsms / count) * _MIN_TILE_SIZE.height < room.height
        )
        tiles_per_row = min(max(fitting_counts, default=0), most_hsms)
        # Lines get one column more than tiles, and the height inside the card's border.
        card_size = Size(width + 1, room.height - 2)
        # Selecting an HSM that is only a sign adds its line, and must not change the height.
        height = max(
            (len(_lay_out_cells(hsms, card_size, hsms[-1].hsm_id)) for hsms in zones.values() if hsms), default=1
        )
        if tiles_per_row:
            height = ceil(most_hsms / tiles_per_row) * _MIN_TILE_SIZE.height - 1
        self._zones = zones
        self._tiles_per_row = tiles_per_row
        self._card_height = height
        if zones:
            self.styles.height = height + 2
        else:
            self.styles.height = 0
        # Tiles are widgets, so their number is part of the shape; lines are only drawn.
        shape: tuple[object, ...] = (tiles_per_row, *self._zones)
        if tiles_per_row:
            shape += tuple(map(len, zones.values()))
        if shape != self._shape:
            self._shape = shape
            self.call_later(self._rebuild)
        else:
            self._update_cards()

    def action_move(self, right: int, down: int) -> None:
        """Select the HSM beside, above or below the selected one."""
        columns = self._columns()
        column = next((index for index, names in enumerate(columns) if self._selected in names), None)
        if column is None:
            self.show_selection(shown=True)
            return
        row = columns[column].index(self._selected) + down
        if down > 0 and row == len(columns[column]):
            self.post_message(self.Left())
            return
        names = columns[max(0, min(len(columns) - 1, column + right))]
        self.select(names[max(0, min(len(names) - 1, row))])

    def compose(self) -> ComposeResult:
        """Yield a panel for each zone."""
        for zone, hsms in self._zones.items():
            if self._tiles_per_row and hsms:
                tiles = Area(*(HsmTile() for _ in hsms), classes="tiles")
                tiles.styles.grid_size_columns = self._tiles_per_row
                yield Panel(zone, tiles)
            else:
                yield Panel(zone, HsmLines())

    def _columns(self) -> list[list[str]]:
        if not self._tiles_per_row:
            return [column for lines in self.query(HsmLines) for column in lines.columns]
        zones = [[hsm.hsm_id for hsm in hsms] for hsms in self._zones.values()]
        return [
            names[column :: self._tiles_per_row]
            for names in zones
            for column in range(min(self._tiles_per_row, len(names)))
        ]

    async def _rebuild(self) -> None:
        await self.recompose()
        self._update_cards()

    def _update_cards(self) -> None:
        """Redraw the HSMs in the existing cards, and highlight the card of the selected one.

        A card of lines also gets a note. If it has room for a line per HSM, the note "keys" labels the bare numbers at
        the right. Otherwise the note is the number of HSMs.
        """
        selected = self._selected if self._shows_selection else ""
        for panel, hsms in zip(self.query_children(Panel), self._zones.values(), strict=False):
            panel.set_class(any(hsm.hsm_id == selected for hsm in hsms), "-focused")
            for tile, hsm in zip(panel.query(HsmTile), hsms, strict=False):
                tile.show_hsm(hsm, selected=hsm.hsm_id == selected)
            for lines in panel.query_children(HsmLines):
                lines.show_hsms(hsms, selected)
                if not hsms:
                    panel.note("")
                elif len(hsms) <= self._card_height:
                    panel.note("keys")
                else:
                    panel.note(pluralize(len(hsms), "HSM"))


def _count_text(number: float | None, noun: str = "") -> str:
    """Return a count such as "3 keys", or "3" without a noun; "? keys" or "?" if it is unknown."""
    if number is None:
        return f"? {noun}s".removesuffix(" s")
    if noun:
        return pluralize(int(number), noun)
    return f"{number:,}"


def _name_spans(hsm: HsmFigures, name_role: TextRole, *, selected: bool) -> Spans:
    if selected:
        name_role = TextRole.PRIMARY_CHIP
    return SPACE, sign(hsm.mark), SPACE, (hsm.hsm_id, name_role)


def _state_span(hsm: HsmFigures) -> Span:
    """Return an HSM's state, which is its problem in a few words if it has one, in a fitting colour.

    An HSM `is_troubled` if something is or may be wrong with it, and then gets the colour of its status symbol, `mark`.
    Otherwise only "active" is shown as good. Any other state is a warning if the symbol is a good one, dimmed if the
    symbol says "not checked", and accented while a change is in progress.
    """
    if hsm.is_troubled:
        state_role = role(hsm.mark)
    elif hsm.state == "active":
        state_role = TextRole.GOOD
    elif hsm.mark.tone is Tone.GOOD:
        state_role = TextRole.WARN
    elif hsm.mark.tone is Tone.MUTED:
        state_role = TextRole.MUTED
    else:
        state_role = TextRole.ACCENT
    return capital(hsm.state), state_role


def _tile_lines(hsm: HsmFigures, width: int, *, selected: bool) -> list[Spans]:
    """Return a tile's three lines: the HSM's id, its state and sessions, and its keys and users.

    The key count is shown as bad if the HSM is `behind`: it has a problem, and fewer keys than another HSM.
    """
    keys = (f"   {_count_text(hsm.keys, 'key')}", TextRole.BAD if hsm.behind else TextRole.PLAIN)
    sessions = ((_count_text(hsm.sessions, "session"), TextRole.MUTED),)
    users = ((_count_text(hsm.users, "user"), TextRole.MUTED),)
    state = ("   ", TextRole.PLAIN), _state_span(hsm)
    return [
        _name_spans(hsm, TextRole.STRONG, selected=selected),
        align_left_and_right(state, sessions, width),
        align_left_and_right((keys,), users, width),
    ]


def _lay_out_cells(hsms: Sequence[HsmFigures], room: Size, selected: str) -> list[list[_Cell]]:
    """Arrange a zone's HSMs in rows of cells: a line for each HSM, in several columns if necessary.

    If that does not fit, each HSM is only a sign, followed by lines for the selected HSM and those with problems.
    """
    height = max(1, room.height)
    for column_count in range(1, max(1, room.width // _MIN_LINE_WIDTH) + 1):
        cells = [cell for hsm in hsms for cell in _line_cells(hsm, room.width // column_count, selected)]
        rows = ceil(len(cells) / column_count)
        if rows <= height:
            return [cells[row::rows] for row in range(rows)]
    per_line = max(1, room.width // _SIGN_WIDTH)
    signs = [_sign_cell(hsm, selected) for hsm in hsms]
    sign_rows = [signs[start : start + per_line] for start in range(0, len(signs), per_line)]
    hsms_with_lines = [hsm for hsm in hsms if hsm.hsm_id == selected]
    hsms_with_lines += [hsm for hsm in hsms if hsm.is_troubled and hsm.hsm_id != selected]
    return [*sign_rows, *([cell] for hsm in hsms_with_lines for cell in _line_cells(hsm, room.width, selected))][
        :height
    ]


def _sign_cell(hsm: HsmFigures, selected: str) -> _Cell:
    if hsm.hsm_id == selected:
        return _Cell(hsm.hsm_id, (SPACE, (hsm.mark.glyph, TextRole.PRIMARY_CHIP)))
    return _Cell(hsm.hsm_id, (SPACE, sign(hsm.mark)))


def _line_cells(hsm: HsmFigures, width: int, selected: str) -> list[_Cell]:
    """Return an HSM's line, with its symbol, id and key count, as one cell; a second line is a second cell.

    A state other than "active" goes beside the id if there is room. If there is none, a problem goes on a second line,
    and any other state is left out.
    """
    problem_role = role(hsm.mark) if hsm.is_troubled else None
    name = _name_spans(hsm, problem_role or TextRole.PLAIN, selected=hsm.hsm_id == selected)
    keys = ((_count_text(hsm.keys), problem_role or TextRole.MUTED),)
    with_state = (*name, SPACE, SPACE, _state_span(hsm))
    if hsm.state != "active" and sum(len(text) for text, _ in (*with_state, SPACE, *keys)) <= width:
        return [_Cell(hsm.hsm_id, align_left_and_right(with_state, keys, width))]
    cells = [_Cell(hsm.hsm_id, align_left_and_right(name, keys, width))]
    if hsm.is_troubled:
        cells.append(_Cell(hsm.hsm_id, tuple(fit_spans((("   ", TextRole.PLAIN), _state_span(hsm)), width))))
    return cells

"""The Overview tab's row of cards, one for each Availability Zone, in which an HSM can be selected.

A card shows each HSM as a *tile* (a widget of three lines or more), as one or two lines, or only as a status symbol,
called a *sign*. High tiles and wide lines also plot the sessions of the last hour. The room and the number of
HSMs alone decide which, so that nothing moves when a reading or a problem arrives.
"""

from collections.abc import Mapping, Sequence
from itertools import batched
from math import ceil
from typing import ClassVar, NamedTuple

from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message

from hsmctl.base.marks import Tone
from hsmctl.base.text_format import pluralize
from hsmctl.screens.state.content.hsm_figures import HsmFigures, LastHour
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.views.overview.count_plots import CountPlots
from hsmctl.screens.widgets.column import align_left_and_right, fit_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel

_MIN_TILE_SIZE = Size(34, 4)
"""The minimum size of a tile, including the blank line below it."""
_MIN_LINE_WIDTH = 24
"""Least width of an HSM's line."""
_SIGN_WIDTH = 2
_PLOT_TILE_HEIGHT = 4
"""The lines of text in a tile with plots. Without further lines, the plot stands beside the count."""
_PLOT_ASPECT = 14
"""The columns that a tile needs for each line of a plot. Tiles above one another share these lines."""
_MIN_PLOT_LINE_WIDTH = 52
_MIN_STATE_LINE_WIDTH = 36
"""Width from which a line has room for the HSM's state."""
_NAME_WIDTH = len(" ? hsm-abcdefghijk ")
_INDENT = ("   ", TextRole.PLAIN)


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
        self._shown_hsm: tuple[HsmFigures, CountPlots | None, bool] | None = None
        super().__init__()

    def show_hsm(self, hsm: HsmFigures, plots: CountPlots | None, *, selected: bool) -> None:
        """Draw an HSM, with a tinted background if it has a problem."""
        if self._shown_hsm == (hsm, plots, selected):
            return
        self._shown_hsm = hsm, plots, selected
        if not hsm.is_troubled:
            tint = ""
        elif hsm.mark.tone is Tone.BAD:
            tint = "-bad"
        else:
            tint = "-warn"
        if " ".join(self.classes) != tint:
            self.set_classes(tint)
        self.draw(lambda room: _tile_lines(hsm, plots, room - (1, 0), selected=selected))

    def on_click(self, event: events.Click) -> None:
        """Post `HsmClicked` for this HSM."""
        if self._shown_hsm:
            self.post_message(HsmClicked(self._shown_hsm[0].hsm_id, event))


class _Cell(NamedTuple):
    """A piece of a line that belongs to one HSM."""

    hsm_id: str
    spans: Spans


class _LineLayout(NamedTuple):
    """How every card arranges its HSMs if they are no tiles."""

    height: int = 1
    columns: int = 1
    """0 if the HSMs are signs."""
    has_state_line: bool = False
    """Whether each HSM has a second line."""


class HsmLines(Detail):
    """The HSMs of one zone as lines or signs."""

    ALLOW_SELECT = False

    def __init__(self) -> None:
        super().__init__(classes="lines")
        self._hsms: Sequence[HsmFigures] = ()
        self._plots: CountPlots | None = None
        self._selected = ""
        self._line_layout = _LineLayout()
        self._cells: tuple[Size, list[list[_Cell]]] | None = None
        self._lines = self._hsm_lines

    def show_hsms(
        self, hsms: Sequence[HsmFigures], layout: _LineLayout, plots: CountPlots | None, selected: str
    ) -> None:
        """Draw the HSMs. `selected` is the id of the one to highlight, or empty."""
        if (hsms, layout, plots, selected) == (self._hsms, self._line_layout, self._plots, self._selected):
            return
        self._line_layout = layout
        self._hsms = hsms
        self._plots = plots
        self._selected = selected
        self._cells = None
        self.update()

    @property
    def columns(self) -> list[list[str]]:
        """The HSM ids in each column of the current layout, for moving with the arrow keys."""
        column_by_hsm: dict[str, int] = {}
        for row in self._rows(self.size):
            for column, cell in enumerate(row):
                column_by_hsm.setdefault(cell.hsm_id, column)
        return [
            [name for name in column_by_hsm if column_by_hsm[name] == column]
            for column in sorted(set(column_by_hsm.values()))
        ]

    def on_click(self, event: events.Click) -> None:
        """Post `HsmClicked` for the HSM under the pointer."""
        end = 0
        for row in self._rows(self.size)[event.y : event.y + 1]:
            for cell in row:
                end += sum(len(text) for text, _ in cell.spans)
                if event.x < end:
                    self.post_message(HsmClicked(cell.hsm_id, event))
                    return

    def _hsm_lines(self, room: Size) -> list[Spans]:
        if not self._hsms:
            return [((" No HSM", TextRole.MUTED),)]
        return [tuple(span for cell in row for span in cell.spans) for row in self._rows(room)]

    def _rows(self, room: Size) -> list[list[_Cell]]:
        if self._cells is None or self._cells[0] != room:
            self._cells = room, _lay_out_cells(self._hsms, self._line_layout, self._plots, room.width, self._selected)
        return self._cells[1]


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
        self._hour: LastHour | None = None
        self._plots: CountPlots | None = None
        """None unless there is room for plots, and the counts were read."""
        self.has_plots = False
        """Whether the cards have room for the last hour."""
        self._tiles_per_row = 0
        """0 if the HSMs are lines."""
        self._tile_height = 0
        self._line_layout = _LineLayout()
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

    def show(self, zones: Mapping[str, Sequence[HsmFigures]], hour: LastHour | None, room: Size) -> None:
        """Show the HSMs within `room`. All cards have one size, so the zone with the most HSMs decides the form."""
        if (zones, hour, room) == (self._zones, self._hour, self._room):
            return
        if hour != self._hour:
            self._plots = None
        self._hour = hour
        self._room = room
        # The width for tiles: a card's share of the row, less 4 columns for its border and margins.
        width = room.width // max(1, len(zones)) - 4
        most_hsms = max((len(hsms) for hsms in zones.values()), default=0)
        tile_counts = range(1, width // _MIN_TILE_SIZE.width + 1)
        fitting_counts = (
            count for count in tile_counts if ceil(most_hsms / count) * _MIN_TILE_SIZE.height < room.height
        )
        tiles_per_row = min(max(fitting_counts, default=0), most_hsms)
        if tiles_per_row:
            height = self._fit_tiles(ceil(most_hsms / tiles_per_row), Size(width // tiles_per_row, room.height - 2))
        else:
            self._line_layout = _fit_lines(most_hsms, Size(width + 1, room.height - 2))
            self._prepare_plots(has_room=self._line_layout.columns == 1 and width + 1 >= _MIN_PLOT_LINE_WIDTH)
            height = self._line_layout.height
        self._zones = zones
        self._tiles_per_row = tiles_per_row
        if zones:
            self.styles.height = height + 2
        else:
            self.styles.height = 0
        # Tiles are widgets, so their height and number are part of the shape; lines are only drawn.
        shape: tuple[object, ...] = (tiles_per_row, *self._zones)
        if tiles_per_row:
            shape += (self._tile_height, *map(len, zones.values()))
        if shape != self._shape:
            self._shape = shape
            self.call_later(self._rebuild)
        else:
            self._update_cards()

    def _fit_tiles(self, rows: int, room: Size) -> int:
        """Choose the height of the tiles in a column of this size, and return the height of them all."""
        spare_lines = (room.height + 1) // rows - 1 - _PLOT_TILE_HEIGHT
        self._prepare_plots(has_room=spare_lines >= 0)
        self._tile_height = _MIN_TILE_SIZE.height - 1
        if self.has_plots:
            self._tile_height = _PLOT_TILE_HEIGHT + min(spare_lines, room.width // _PLOT_ASPECT // rows)
        return rows * (self._tile_height + 1) - 1

    def _prepare_plots(self, *, has_room: bool) -> None:
        self.has_plots = has_room
        if not has_room:
            self._plots = None
        elif self._hour and self._plots is None:
            self._plots = CountPlots(self._hour.sessions, self._hour.read_at)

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
                tiles.styles.grid_rows = str(self._tile_height)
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
        """Redraw the HSMs in the existing cards. A card's note says what its plots or bare numbers are."""
        selected = self._selected if self._shows_selection else ""
        for panel, hsms in zip(self.query_children(Panel), self._zones.values(), strict=False):
            has_selection = any(hsm.hsm_id == selected for hsm in hsms)
            panel.set_class(has_selection, "-focused")
            for tile, hsm in zip(panel.query(HsmTile), hsms, strict=False):
                tile.show_hsm(hsm, self._plots, selected=hsm.hsm_id == selected)
            for lines in panel.query_children(HsmLines):
                lines.show_hsms(hsms, self._line_layout, self._plots, selected if has_selection else "")
            panel.note(self._note(len(hsms)))

    def _note(self, hsm_count: int) -> str:
        if hsm_count and self._plots:
            return self._plots.legend
        if not hsm_count or self._tiles_per_row or self._line_layout.has_state_line:
            return ""
        return "keys" if self._line_layout.columns else pluralize(hsm_count, "HSM")


def _fit_lines(hsm_count: int, room: Size) -> _LineLayout:
    """Give each HSM two lines in a narrow card, else one, in several columns if necessary, or else a sign."""
    if not hsm_count:
        return _LineLayout()
    if room.width < _MIN_STATE_LINE_WIDTH and 2 * hsm_count <= room.height:
        return _LineLayout(2 * hsm_count, has_state_line=True)
    columns = ceil(hsm_count / room.height)
    if columns <= max(1, room.width // _MIN_LINE_WIDTH):
        return _LineLayout(ceil(hsm_count / columns), columns)
    sign_rows = ceil(hsm_count / max(1, room.width // _SIGN_WIDTH))
    return _LineLayout(min(room.height, sign_rows + 2), columns=0)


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
    """Return an HSM's state or problem. Only "active" is shown as good."""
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


def _tile_lines(hsm: HsmFigures, plots: CountPlots | None, room: Size, *, selected: bool) -> list[Spans]:
    name = _name_spans(hsm, TextRole.STRONG, selected=selected)
    state = _INDENT, _state_span(hsm)
    keys = _INDENT, (_count_text(hsm.keys, "key"), TextRole.BAD if hsm.behind else TextRole.PLAIN)
    session_count = _count_text(hsm.sessions, "session")
    users = _count_text(hsm.users, "user")

    def with_note(left: Spans, note: str) -> Spans:
        return align_left_and_right(left, ((note, TextRole.MUTED),), room.width)

    if plots is None:
        return [name, with_note(state, session_count), with_note(keys, users)]
    sessions = _INDENT, (session_count, TextRole.PLAIN)
    plot_height = room.height - _PLOT_TILE_HEIGHT
    if plot_height < 1:
        (plot,) = plots.lines(hsm.hsm_id, Size(room.width - len("   2,048 sessions "), 1))
        return [name, with_note(state, users), keys, align_left_and_right(sessions, plot, room.width)]
    plot_lines = plots.lines(hsm.hsm_id, Size(room.width - len(_INDENT[0]), plot_height))
    return [name, with_note(state, users), keys, sessions, *((_INDENT, *line) for line in plot_lines)]


def _lay_out_cells(
    hsms: Sequence[HsmFigures], layout: _LineLayout, plots: CountPlots | None, width: int, selected: str
) -> list[list[_Cell]]:
    """Arrange a zone's HSMs in rows of cells. Signs are followed by the selected HSM and those with problems."""
    if layout.has_state_line:
        return [[cell] for hsm in hsms for cell in _two_line_cells(hsm, width, selected)]
    if layout.columns:
        cells = [_line_cell(hsm, plots, width // layout.columns, selected) for hsm in hsms]
        return [cells[row :: layout.height] for row in range(min(layout.height, len(cells)))]
    per_line = max(1, width // _SIGN_WIDTH)
    signs = [_sign_cell(hsm, selected) for hsm in hsms]
    sign_rows = map(list, batched(signs, per_line))
    hsms_with_lines = [hsm for hsm in hsms if hsm.hsm_id == selected]
    hsms_with_lines += [hsm for hsm in hsms if hsm.is_troubled and hsm.hsm_id != selected]
    line_rows = [[cell] for hsm in hsms_with_lines for cell in _two_line_cells(hsm, width, selected)]
    return [*sign_rows, *line_rows][: layout.height]


def _sign_cell(hsm: HsmFigures, selected: str) -> _Cell:
    if hsm.hsm_id == selected:
        return _Cell(hsm.hsm_id, (SPACE, (hsm.mark.glyph, TextRole.PRIMARY_CHIP)))
    return _Cell(hsm.hsm_id, (SPACE, sign(hsm.mark)))


def _two_line_cells(hsm: HsmFigures, width: int, selected: str) -> list[_Cell]:
    """Return an HSM's name, and below it its state with the number of keys if that fits."""
    name = _name_spans(hsm, role(hsm.mark) if hsm.is_troubled else TextRole.PLAIN, selected=hsm.hsm_id == selected)
    state: Spans = _INDENT, _state_span(hsm)
    keys = _count_text(hsm.keys, "key"), TextRole.MUTED
    if sum(len(text) for text, _ in (*state, SPACE, keys)) <= width:
        state = align_left_and_right(state, (keys,), width)
    return [_Cell(hsm.hsm_id, tuple(fit_spans(line, width))) for line in (name, state)]


def _line_cell(hsm: HsmFigures, plots: CountPlots | None, width: int, selected: str) -> _Cell:
    """Return an HSM's line. It names a state other than active, if there is room."""
    problem_role = role(hsm.mark) if hsm.is_troubled else None
    name = _name_spans(hsm, problem_role or TextRole.PLAIN, selected=hsm.hsm_id == selected)
    counts: Spans = ((_count_text(hsm.keys), problem_role or TextRole.MUTED),)
    if hsm.state != "active" and width >= _MIN_STATE_LINE_WIDTH:
        name = *name, SPACE, _state_span(hsm)
    if plots:
        counts = _plotted_counts(hsm, plots, width - _NAME_WIDTH, problem_role or TextRole.MUTED)
    return _Cell(hsm.hsm_id, align_left_and_right(name, counts, width))


def _plotted_counts(hsm: HsmFigures, plots: CountPlots, width: int, key_role: TextRole) -> Spans:
    """Return the count of keys, and in the right half the plot and the count of sessions."""
    sessions = f" {_count_text(hsm.sessions).rjust(len(_count_text(plots.high)))}"
    (plot,) = plots.lines(hsm.hsm_id, Size(width // 2 - len(sessions), 1))
    return (f" {_count_text(hsm.keys, 'key')}  ", key_role), *plot, (sessions, TextRole.MUTED)

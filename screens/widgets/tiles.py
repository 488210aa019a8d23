"""Lays out HSMs or tokens by zone as text tiles, in as much detail as the room allows.

A tile is a status symbol, a name and a short note. The Sync tab and the list of problems show them in a detail pane.
"""

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import shorten
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.words.short_names import zone_names
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, role, sign

_MIN_WIDTH_FOR_LINES = 76
"""Width from which a tile can have a line of its own."""


class Tile(NamedTuple):
    """One HSM or token."""

    mark: Mark
    name: str
    group: str
    """Its zone or site."""
    note: str = ""
    """Something short worth showing, such as the number of keys."""
    why: str = ""
    """What is wrong with it; empty if nothing is."""


def tile_lines(tiles: Sequence[Tile], room: Size) -> list[Spans]:
    """Lay out tiles in the most detailed form that fits.

    First a line each with its problem, then whole ids by zone, then shorter ids, and at last only the worst ones.
    """
    longest = max((len(tile.name) for tile in tiles), default=0)
    if any(tile.why for tile in tiles) and len(tiles) <= room.height and room.width >= _MIN_WIDTH_FOR_LINES:
        return _one_per_line(tiles, longest)
    for width, with_notes in ((longest, True), (9, True), (9, False), (4, False)):
        lines = _grid_lines(tiles, room.width, width, with_notes=with_notes)
        if len(lines) <= room.height:
            return lines
    worst_first = [tile._replace(group="") for tile in sorted(tiles, key=lambda tile: rank(tile.mark))]
    return _grid_lines(worst_first, room.width, 4, with_notes=False)[: max(1, room.height)]


def _grid_lines(tiles: Sequence[Tile], line_width: int, name_width: int, *, with_notes: bool) -> list[Spans]:
    """Lay out the tiles by zone in lines of `line_width`, with names of at most `name_width` characters."""
    names = zone_names(tile.group for tile in tiles)
    margin = max((len(name) for name in names.values()), default=0) + 2
    note_width = 0
    if with_notes:
        note_width = max((len(tile.note) for tile in tiles), default=0) + 1
    tile_width = name_width + note_width + 4
    tiles_per_line = max(1, (line_width - margin) // tile_width)
    lines: list[Spans] = []
    for group, name in names.items():
        members = [tile for tile in tiles if tile.group == group]
        for start in range(0, len(members), tiles_per_line):
            head = name if start == 0 else ""
            spans: list[Span] = [(f" {head.ljust(margin - 1)}", TextRole.MUTED)]
            for tile in members[start : start + tiles_per_line]:
                spans += _tile_spans(tile, name_width, note_width)
            lines.append(tuple(spans))
    return lines


def _one_per_line(tiles: Sequence[Tile], width: int) -> list[Spans]:
    """Show a line for each tile: its zone if that changes, its note, what is wrong."""
    names = zone_names(tile.group for tile in tiles)
    margin = max(map(len, names.values())) + 2
    note_width = max(len(tile.note) for tile in tiles) + 1
    lines: list[Spans] = []
    for above, tile in zip(chain((None,), tiles), tiles, strict=False):
        head = names[tile.group]
        if above and above.group == tile.group:
            head = ""
        spans = (
            (f" {head.ljust(margin - 1)}", TextRole.MUTED),
            *_tile_spans(tile, width, note_width),
            (tile.why, TextRole.PLAIN),
        )
        lines.append(spans)
    return lines


def _tile_spans(tile: Tile, width: int, note_width: int) -> Iterable[Span]:
    if width > 4:
        name = shorten(tile.name, width)
    else:
        name = tile.name[-width:]
    name_role = TextRole.PLAIN
    # Marks are ranked worst first, so the name is coloured for a problem or for work in progress.
    if rank(tile.mark) <= rank(Mark.PENDING):
        name_role = role(tile.mark)
    yield sign(tile.mark)
    yield f" {name.ljust(width)}", name_role
    if note_width:
        yield tile.note.rjust(note_width), TextRole.MUTED
    yield "  ", TextRole.PLAIN

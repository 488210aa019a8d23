"""Lays out the lines of many HSMs in columns, each with the HSMs of one zone."""

from collections.abc import Callable, Mapping, Sequence

from textual.geometry import Size

from hsmctl.screens.widgets.detail import in_columns
from hsmctl.screens.widgets.glyph import Spans


def column_count(zone_sizes: Sequence[int], least_width: int, room: Size) -> int:
    """Return how many columns the HSMs need, with a heading above each; 0 if they do not fit.

    A zone with more HSMs than there are lines goes on in the next column.
    """
    rows = room.height - 1
    if rows < 1:
        return 0
    count = sum(-(-size // rows) for size in zone_sizes)
    return count if count * least_width <= room.width else 0


def grid_lines(
    lines_by_zone: Mapping[str, Sequence[Spans]], heading_of: Callable[[str], Spans], width: int, height: int
) -> list[Spans]:
    """Put the zones side by side in columns of `width`. A zone that needs several columns fills them evenly."""
    columns = []
    for zone, lines in lines_by_zone.items():
        count = -(-len(lines) // (height - 1))
        rows = -(-len(lines) // count)
        columns += [[heading_of(zone), *lines[start : start + rows]] for start in range(0, len(lines), rows)]
    return in_columns(columns, width)

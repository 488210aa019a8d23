"""Rows, columns and cells of the sync matrix: a row for each key, a column for each replica.

Replicas are numbered in the order of the check and grouped by zone. Keys that agree are combined into one row, which
still shows unreadable replicas.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from functools import lru_cache
from itertools import groupby

from hsmctl.screens.state.check_summary import AgreeingKeys
from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans, TextRole, is_problem, role, sign

from hsmctl.base.marks import CELLS, Mark
from hsmctl.base.text_format import counted, shortened
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.compared_key import ComparedKey
from hsmctl.token.rules.replica import Replica

_FIXED = 20 + 12 + 6 + 4
"""Least width of the columns before the replicas."""
_PITCHES = (13, 9, 3)
"""Widths of a replica's column, from wide to narrow; else 1."""
_NAMED = 9
"""From this width on, the heading shows the replica's name."""


Line = ComparedKey | AgreeingKeys
"""One key, or a group of keys that agree."""

_AGREE = {
    Cell.UNPROVEN: "present, unproven",
    Cell.REPORTED: "agree, unproven",
    Cell.PROVED: "agree, proved",
    Cell.UNREADABLE: "not readable",
}
"""Text for keys that agree, by how well they are known."""
_ABSENT = (Cell.MISSING, Cell.UNREADABLE, None)
"""Results that do not count as a copy; None means no answer yet."""


def matrix_rows(check: SyncCheck, *, unfolded: bool) -> Sequence[Line]:
    """Return the rows, worst first. Keys that agree are combined unless `unfolded`."""
    judgement = check.judgement
    if judgement is None:
        return ()
    return judgement.report.rows if unfolded else (*judgement.different, *judgement.agreements)


def row_identity(line: Line) -> Hashable:
    """Identify a row in the next check."""
    return line.identity if isinstance(line, ComparedKey) else line.worst


def matrix_columns(check: SyncCheck, width: int) -> tuple[TableColumn[Line], ...]:
    """Return the columns for this width."""
    groups = _groups(check.replicas)
    pitch = _pitch(len(check.replicas), len(groups), width)
    names = zone_names(replica.group for replica in check.replicas)
    indexes = _indexes(check)
    return (
        TableColumn(heading=("KEY",), text=_name, draw=_key, width=20, grows=True),
        TableColumn(heading=("TYPE",), text=_type, role=TextRole.MUTED, width=12),
        TableColumn(heading=("STATE",), text=_state, role=TextRole.MUTED, width=11, from_width=110),
        TableColumn(heading=("COPIES",), text=lambda line: _copies(line, indexes), width=6, align_right=True),
        *(_replica_column(members, indexes, names[members[0][1].group], pitch) for members in groups),
    )


def _groups(replicas: Sequence[Replica]) -> list[list[tuple[int, Replica]]]:
    """Return the numbered replicas of each zone."""
    numbered = enumerate(replicas)
    return [list(members) for _, members in groupby(numbered, key=lambda numbered: numbered[1].group)]


def _indexes(check: SyncCheck) -> tuple[int | None, ...]:
    """Return each replica's position in the report, or None if it has not answered."""
    names = [reading.replica.name for reading in check.report.readings] if check.report else []
    return tuple(names.index(replica.name) if replica.name in names else None for replica in check.replicas)


def _pitch(replicas: int, groups: int, width: int) -> int:
    room = (width - _FIXED - groups - 12 * (width >= 110)) // max(1, replicas)
    return next((pitch for pitch in _PITCHES if pitch <= room), 1)


def _replica_column(
    members: Sequence[tuple[int, Replica]], indexes: Sequence[int | None], zone: str, pitch: int
) -> TableColumn[Line]:
    """Return the column for the replicas of one zone."""
    mine = tuple(indexes[number] for number, _ in members)
    numbers = [f"{number + 1:02}" for number, _ in members]
    if pitch >= _NAMED:
        below = tuple(
            "".join(text.ljust(pitch) for text in texts)
            for texts in (numbers, [shortened(replica.name, pitch - 1) for _, replica in members])
        )
    elif pitch > 1:
        below = ("".join(number.ljust(pitch) for number in numbers),)
    else:
        below = ("".join(number[0] for number in numbers), "".join(number[1] for number in numbers))
    width = pitch * len(members)
    title = f"az {zone}" if len(zone) + 3 <= width and len(zone) <= 2 else zone
    return TableColumn(
        heading=(title, *below),
        text=lambda _: "",
        draw=lambda line: _drawn(_cells(line, mine), pitch),
        width=width,
        sortable=False,
        saved=lambda line: {
            replica.name: str(cell or "asked") for (_, replica), cell in zip(members, _cells(line, mine), strict=True)
        },
    )


def _cells(line: Line, indexes: tuple[int | None, ...]) -> tuple[Cell | None, ...]:
    cells = line.cells
    return tuple(None if index is None else cells[index] for index in indexes)


@lru_cache(maxsize=4096)
def _drawn(cells: tuple[Cell | None, ...], pitch: int) -> Spans:
    """Draw the symbols; without space between them, equal neighbours are drawn together."""
    marks = [Mark.PENDING if cell is None else CELLS[cell] for cell in cells]
    if pitch == 1:
        return tuple((mark.glyph * len(list(run)), role(mark)) for mark, run in groupby(marks))
    return tuple(span for mark in marks for span in (sign(mark), (" " * (pitch - 1), TextRole.PLAIN)))


def _name(line: Line) -> str:
    return str(line.identity) if isinstance(line, ComparedKey) else f"{counted(line.count, 'key')} {_AGREE[line.worst]}"


def _key(line: Line) -> Spans:
    mark = CELLS[line.worst]
    return sign(mark), (f" {_name(line)}", TextRole.STRONG if is_problem(mark) else TextRole.PLAIN)


def _type(line: Line) -> str:
    return line.algorithm if isinstance(line, ComparedKey) else ""


def _state(line: Line) -> str:
    return str(line.worst)


def _copies(line: Line, indexes: tuple[int | None, ...]) -> str:
    """Return the number of copies and of replicas."""
    return f"{_held(_cells(line, indexes))}/{len(indexes)}"


@lru_cache(maxsize=4096)
def _held(cells: tuple[Cell | None, ...]) -> int:
    """Count the copies; unreadable replicas do not count."""
    return sum(cell not in _ABSENT for cell in cells)

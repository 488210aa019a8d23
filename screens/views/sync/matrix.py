"""The Sync tab's key matrix, with a row for each key and a cell for each replica, and its detail panes.

Replicas are numbered in the order of the check and grouped by zone (`group`); a table column is one zone, and the
*pitch* is the width of one replica in it. Keys that agree are combined into one row, which still shows the replicas
that could not be read.

A row's `cells` follow the order of `report.readings`, which has only the replicas that have answered; `_report_indexes`
maps the check's order to that one.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from functools import lru_cache
from itertools import groupby
from textwrap import wrap

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, shorten
from hsmctl.screens.state.facts.check_summary import AgreeingKeys, CheckSummary
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import is_problem, rank
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.verdicts.cluster_problems import replica_mark
from hsmctl.screens.state.verdicts.signs import (
    hsm_subject,
    sign_of,
)
from hsmctl.screens.state.words.short_names import zone_names
from hsmctl.screens.views.sync.per_hsm import MOST_IN_ONE_LIST
from hsmctl.screens.views.sync.zone_grid import column_count, grid_lines
from hsmctl.screens.widgets.check_verdict import key_count, replica_tiles
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.tiles import tile_lines
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.checking.history import sparks
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Replica

_MARKS = {cell: cell.mark for cell in Cell}
"""The symbol of each cell state."""
_CELL_LABELS = {Cell.UNPROVEN: "present", Cell.REPORTED: "same", Cell.PROVED: "verified", Cell.HEALING: "copying"}
_OTHER_COLUMNS_WIDTH = 28
"""Width of the columns beside a replica's name and its chart."""
_MIN_CHECKS_SHOWN = 8
"""Smallest number of checks shown for each replica."""
_CHECKS = "Checks"


def replica_lines(check: SyncCheck, known_problems: KnownProblems, room: Size) -> Sequence[Spans]:
    """Return a line for each replica with its key count, a chart of earlier checks, and its problem.

    The chart has one character for each check: `▁` for no wrong key, a higher bar for more, and a blank if the replica
    was not checked.
    """
    chart_by_replica = {}
    if len(check.past) > 1:
        chart_by_replica = {spark.replica: spark.marks for spark in sparks(check.past)}
    if not chart_by_replica or len(check.replicas) + 1 > room.height:
        return tile_lines(replica_tiles(check, known_problems), room)
    names = zone_names(replica.group for replica in check.replicas)
    width = max(len(replica.name) for replica in check.replicas)
    reasons = check.judgement.reasons if check.judgement else {}
    chart_room = room.width - _OTHER_COLUMNS_WIDTH - width
    if reasons:
        chart_room -= max(map(len, reasons.values())) + 2
    max_checks = max(_MIN_CHECKS_SHOWN, chart_room)
    chart_width = min(max_checks, max(len(_CHECKS), *map(len, chart_by_replica.values())))
    lines: list[Spans] = [((f"      {_title(check.noun):<{width}}  AZ          Keys  {_CHECKS}", TextRole.MUTED),)]
    for number, replica in enumerate(check.replicas, 1):
        mark = sign_of(hsm_subject(replica.name), known_problems, replica_mark(replica.name, check))
        chart = chart_by_replica.get(replica.name, "")[-max_checks:]
        always_passed = chart.strip("▁ ") == ""
        if rank(mark) <= rank(Mark.PENDING):
            name_role = role(mark)
        else:
            name_role = TextRole.PLAIN
        chart_role = TextRole.MUTED if always_passed else TextRole.WARN
        lines.append(
            (
                (f" {number:02} ", TextRole.MUTED),
                sign(mark),
                (f" {replica.name:<{width}}", name_role),
                (f"  {names[replica.group]:<4}", TextRole.MUTED),
                (f"  {key_count(check, replica.name):>10}  ", TextRole.PLAIN),
                (f"{chart:<{chart_width}}", chart_role),
                (f"  {reasons.get(replica.name, '')}", TextRole.PLAIN),
            )
        )
    return lines


def replica_grid(check: SyncCheck, known_problems: KnownProblems, room: Size) -> list[Spans]:
    """Return many replicas by zone with their numbers in the matrix, and then their problems as far as they fit.

    The result is empty for few replicas, or if they do not fit.
    """
    if len(check.replicas) <= MOST_IN_ONE_LIST:
        return []
    tiles = replica_tiles(check, known_problems)
    name_width = max(len(tile.name) for tile in tiles)
    note_width = max(len(tile.note) for tile in tiles) + 2
    least_width = len(" 01 x ") + name_width + 1
    count = column_count(list(Counter(tile.group for tile in tiles).values()), least_width, room)
    if not count:
        return []
    width = min(room.width // count, least_width + note_width + 4)
    lines_by_zone: dict[str, list[Spans]] = {}
    problems: list[Spans] = []
    for number, tile in enumerate(tiles, 1):
        name_role = role(tile.mark) if is_problem(tile.mark) else TextRole.PLAIN
        name = (f" {number:02} ", TextRole.MUTED), sign(tile.mark), (f" {tile.name:<{name_width}}", name_role)
        note = tile.note.rjust(note_width) if least_width + note_width <= width else ""
        lines_by_zone.setdefault(tile.group, []).append((*name, (note, TextRole.MUTED)))
        if tile.why:
            problems.append((*name, (f"  {tile.why}", TextRole.PLAIN)))
    zones = zone_names(lines_by_zone)
    lines = grid_lines(lines_by_zone, lambda zone: heading(f"AZ {zones[zone]}"), width, room.height)
    if problems and len(lines) + len(problems) < room.height:
        lines += [(), *problems]
    return lines


_MAX_NAMED_REPLICAS = 4
"""Largest number of replicas shown by name; of more, only the numbers are shown."""
_STATE_WIDTH = 11
_NO_BREAK_SPACE = "\N{NO-BREAK SPACE}"
"""Stands between a replica's number and name, so that a line break does not separate them."""

type Held = tuple[Key, ...]
"""The objects that one replica has under a key's identity: none, one, or several duplicates."""


def _title(noun: str) -> str:
    return noun[:1].upper() + noun[1:]


def key_title(row: ComparedKey) -> str:
    """Return name, class, type and id of a key in one line."""
    identity = row.identity
    return f"{identity}  {identity.object_class} {row.algorithm}  id {identity.key_id.hex() or 'none'}"


def key_holding_lines(row: ComparedKey, check: SyncCheck, width: int, *, whole: bool = False) -> list[Spans]:
    """Return a line for each group of replicas that hold the same version of a key, worst first.

    Args:
        whole: Whether to name every replica of a large group, instead of giving ranges of numbers.
    """
    judgement = check.judgement
    if judgement is None:
        return []
    keys_by_replica = _holdings(row, judgement)
    common_attributes = frozenset.intersection(*(key.attributes for keys in keys_by_replica for key in keys))
    numbers = {replica.name: number for number, replica in enumerate(check.replicas, 1)}
    # For each replica that has answered: its cell, its objects, and its number on the screen.
    holdings = [
        (cell, keys_by_replica[index], numbers[reading.replica.name])
        for index, (cell, reading) in enumerate(zip(row.cells, judgement.report.readings, strict=True))
    ]
    # Replicas with the same cell and the same objects share a line.
    groups = [
        (cell, _fingerprint_text(keys, common_attributes), [number for *_, number in members])
        for (cell, keys), members in groupby(sorted(holdings, key=_holding_sort_key), key=lambda holding: holding[:2])
    ]
    margin = max(len(fingerprint) for _, fingerprint, _ in groups) + 2
    return [
        line
        for cell, fingerprint, group in groups
        for line in _group_lines(cell, fingerprint.ljust(margin), _replica_list_text(group, check, whole=whole), width)
    ]


def _replica_list_text(group: Sequence[int], check: SyncCheck, *, whole: bool) -> str:
    if whole or len(group) <= _MAX_NAMED_REPLICAS:
        return _replica_names(group, check)
    return _replica_ranges(group, check.noun)


def _replica_names(group: Sequence[int], check: SyncCheck) -> str:
    """Return the numbers and names of the replicas."""
    return ", ".join(f"{number:02}{_NO_BREAK_SPACE}{check.replicas[number - 1].name}" for number in group)


def _replica_ranges(group: Sequence[int], noun: str) -> str:
    """Return the count of the replicas, and their numbers as ranges."""
    runs: list[list[int]] = []
    for number in group:
        if runs and number == runs[-1][-1] + 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    ranges = (_range_text(run) for run in runs)
    return f"{len(group)} {noun}s: {', '.join(ranges)}"


def _holdings(row: ComparedKey, judgement: CheckSummary) -> Sequence[Held]:
    """Return what each replica holds. If all agree, the report keeps nothing, so the first listing is used for all."""
    if row.holdings:
        return row.holdings
    keys = judgement.listed.get(row.identity, ())
    return [() if cell is Cell.UNREADABLE else keys for cell in row.cells]


def _holding_sort_key(holding: tuple[Cell, Held, int]) -> tuple[int, str, int]:
    cell, held, number = holding
    return rank(_MARKS[cell]), repr(held), number


def _group_lines(cell: Cell, fingerprint: str, replicas: str, width: int) -> Iterable[Spans]:
    """Yield the lines of one group of replicas: symbol, state, fingerprint and the replicas' names."""
    mark = _MARKS[cell]
    word = f" {_CELL_LABELS.get(cell, cell):<{_STATE_WIDTH}}"
    room = max(20, width - 3 - len(word) - len(fingerprint))
    first, *more = (line.replace(_NO_BREAK_SPACE, " ") for line in wrap(replicas, room, break_on_hyphens=False) or [""])
    yield (" ", TextRole.PLAIN), sign(mark), (word, role(mark)), (fingerprint, TextRole.MUTED), (first, TextRole.PLAIN)
    margin = " " * (2 + len(word) + len(fingerprint))
    yield from (((margin + line, TextRole.PLAIN),) for line in more)


def _fingerprint_text(held: Held, common_attributes: frozenset[str]) -> str:
    """Return a key's fingerprint, what that was computed from, and attributes that not every replica has.

    An example is `1a2b3c check-value +wrap`. The fingerprints of duplicates are joined by `+`.
    """
    if not held:
        return ""
    digests = "+".join(map(_short_digest, held))
    origins = "+".join(dict.fromkeys(map(_digest_origin, held)))
    unusual = sorted({name for key in held for name in key.attributes} - common_attributes)
    return " ".join((digests, origins, *(f"+{name}" for name in unusual)))


def _short_digest(key: Key) -> str:
    if key.material:
        return key.material.digest[:8].hex()
    return "–"


def _digest_origin(key: Key) -> str:
    return key.material.kind if key.material else "no fingerprint"


_LEADING_COLUMNS_WIDTH = 20 + 12 + 6 + 4
"""Least width of the columns before the replicas."""
_PITCHES = (17, 13, 9, 3)
"""The possible widths of a replica's cell, widest first. If none fits, the width is 1."""
_NAME_FROM_WIDTH = 9
"""From this width on, the heading shows the replica's name."""


type Line = ComparedKey | AgreeingKeys
"""One key, or a group of keys that agree."""

_ABSENT = (Cell.MISSING, Cell.HEALING, Cell.UNREADABLE, None)
"""Results that do not count as a copy; None means no answer yet."""


def matrix_rows(check: SyncCheck, *, unfolded: bool) -> Sequence[Line]:
    """Return the rows, worst first. Keys that agree are combined unless `unfolded`."""
    judgement = check.judgement
    if judgement is None:
        return ()
    if unfolded:
        return judgement.report.rows
    return (*judgement.different, *judgement.agreements)


def row_identity(line: Line) -> Hashable:
    """Return the value by which the cursor finds a row again after the next check."""
    return line.identity if isinstance(line, ComparedKey) else AgreeingKeys


def matrix_columns(check: SyncCheck, width: int) -> tuple[TableColumn[Line], ...]:
    """Return the columns for this width."""
    groups = _replicas_by_zone(check.replicas)
    pitch = _pitch(len(check.replicas), len(groups), width)
    names = zone_names(replica.group for replica in check.replicas)
    indexes = _report_indexes(check)
    return (
        TableColumn(heading=("KEY",), text=_row_name, draw=_key_cell, width=20, grows=True),
        TableColumn(heading=("TYPE",), text=_type_text, role=TextRole.MUTED, width=12),
        TableColumn(heading=("STATE",), text=_state_text, role=TextRole.MUTED, width=11, from_width=110),
        TableColumn(heading=("COPIES",), text=lambda line: _copies_text(line, indexes), width=6, align_right=True),
        *(_replica_column(members, indexes, names[members[0][1].group], pitch) for members in groups),
    )


def _replicas_by_zone(replicas: Sequence[Replica]) -> list[list[tuple[int, Replica]]]:
    """Return the numbered replicas of each zone."""
    numbered = enumerate(replicas)
    return [list(members) for _, members in groupby(numbered, key=lambda numbered: numbered[1].group)]


def _report_indexes(check: SyncCheck) -> tuple[int | None, ...]:
    """Return each replica's position in the report, or None if it has not answered."""
    positions = {}
    if check.report:
        positions = {reading.replica.name: index for index, reading in enumerate(check.report.readings)}
    return tuple(positions.get(replica.name) for replica in check.replicas)


def _pitch(replicas: int, groups: int, width: int) -> int:
    """Return the widest cell width at which this many replicas, in this many zones, fit into `width`."""
    state_width = 12 if width >= 110 else 0
    room = (width - _LEADING_COLUMNS_WIDTH - groups - state_width) // max(1, replicas)
    return next((pitch for pitch in _PITCHES if pitch <= room), 1)


def _replica_column(
    members: Sequence[tuple[int, Replica]], indexes: Sequence[int | None], zone: str, pitch: int
) -> TableColumn[Line]:
    """Return the column for the replicas of one zone.

    Args:
        members: The zone's replicas, each with its position in the check, from 0.
        indexes: For every position in the check, the position in the report; None without an answer.
    """
    zone_indexes = tuple(indexes[number] for number, _ in members)
    numbers = [f"{number + 1:02}" for number, _ in members]
    if pitch >= _NAME_FROM_WIDTH:
        subheadings = tuple(
            "".join(text.ljust(pitch) for text in texts)
            for texts in (numbers, [shorten(replica.name, pitch - 1) for _, replica in members])
        )
    elif pitch > 1:
        subheadings = ("".join(number.ljust(pitch) for number in numbers),)
    else:
        # With one character for each replica, the two digits of its number stand above each other.
        subheadings = ("".join(number[0] for number in numbers), "".join(number[1] for number in numbers))
    width = pitch * len(members)
    if not members[0][1].group:  # tokens without a site
        title = ""
    elif len(zone) + 3 <= width and len(zone) <= 2:
        title = f"AZ {zone}"
    else:
        title = zone

    def values_to_save(line: Line) -> dict[str, str]:
        cells = _cells(line, zone_indexes)
        return {replica.name: str(cell or "asked") for (_, replica), cell in zip(members, cells, strict=True)}

    return TableColumn(
        heading=(title, *subheadings),
        text=lambda _: "",
        draw=lambda line: _cell_spans(_cells(line, zone_indexes), pitch),
        width=width,
        sortable=False,
        saved=values_to_save,
    )


def _cells(line: Line, indexes: tuple[int | None, ...]) -> tuple[Cell | None, ...]:
    cells = line.cells
    return tuple(None if index is None else cells[index] for index in indexes)


@lru_cache(maxsize=4096)
def _cell_spans(cells: tuple[Cell | None, ...], pitch: int) -> Spans:
    """Draw the symbols; without space between them, equal neighbours are drawn together."""
    marks = [Mark.PENDING if cell is None else _MARKS[cell] for cell in cells]
    if pitch == 1:
        return tuple((mark.glyph * len(list(run)), role(mark)) for mark, run in groupby(marks))
    return tuple(span for mark in marks for span in (sign(mark), (" " * (pitch - 1), TextRole.PLAIN)))


def _row_name(line: Line) -> str:
    if isinstance(line, ComparedKey):
        return str(line.identity)
    return _agreeing_keys_text(line)


def _agreeing_keys_text(keys: AgreeingKeys) -> str:
    verb = "agrees" if keys.count == 1 else "agree"
    return f"{pluralize(keys.count, 'key')} {verb}"


def _key_cell(line: Line) -> Spans:
    mark = _MARKS[line.worst]
    name_role = TextRole.STRONG if is_problem(mark) else TextRole.PLAIN
    return sign(mark), (f" {_row_name(line)}", name_role)


def _type_text(line: Line) -> str:
    return line.algorithm if isinstance(line, ComparedKey) else ""


def _state_text(line: Line) -> str:
    if isinstance(line, ComparedKey):
        return _CELL_LABELS.get(line.worst, line.worst)
    return ""


def _copies_text(line: Line, indexes: tuple[int | None, ...]) -> str:
    """Return the number of copies and of replicas."""
    return f"{_count_copies(_cells(line, indexes))}/{len(indexes)}"


@lru_cache(maxsize=4096)
def _count_copies(cells: tuple[Cell | None, ...]) -> int:
    """Count the copies; unreadable replicas do not count."""
    return sum(cell not in _ABSENT for cell in cells)


def _range_text(run: Sequence[int]) -> str:
    if len(run) == 1:
        return f"{run[0]:02}"
    return f"{run[0]:02}–{run[-1]:02}"

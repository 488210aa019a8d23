"""The Sync tab's pane "Per HSM": CloudWatch's counts, and whether each HSM has the keys that are missing somewhere.

AWS does not report which HSM has a key. So an answer that follows from counts and logs stands in parentheses, and
never gets a tick.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import groupby
from string import ascii_uppercase
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, shorten
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import is_problem, rank
from hsmctl.screens.state.verdicts.signs import NO_FINDING, hsm_subject, sign_of
from hsmctl.screens.views.sync.zone_grid import column_count, grid_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.plot import values_by_column
from hsmctl.sync.rules.evidence.cluster_evidence import COPYING, Certainty, ClueSource, EvidenceKind, SyncFinding
from hsmctl.sync.rules.evidence.cluster_verdict import HsmCounts
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING

MOST_IN_ONE_LIST = 8
"""More HSMs than this are shown in a column for each zone, if there is room."""
_ABSENT_CAUSES = (MISSING, LOST, HALF_DELETED, COPYING)
_ANSWER_WIDTH = len(" (yes)")
_GAP = 2
_SIGN_WIDTH = 3
_ZONE_WIDTH = 4
_SHORT_NAME_WIDTH = 8
_PLOT_HEADING = "Last hour: ▆ had fewer keys"
_LEGEND = " Has the key: (yes) and (no) are inferred, ? is unknown."


class _Column(NamedTuple):
    """A column to the right of the HSMs' names. Its heading and cells are aligned to the right."""

    heading: str
    width: int
    cell: Callable[[HsmCounts], Span]


def has_key(finding: SyncFinding, hsm_id: str) -> Span:
    """Say whether an HSM has the finding's key. Only an HSM that was read itself gets a plain "no"."""
    is_inferred = any(clue.source == ClueSource.INFERRED for clue in finding.clues)
    if hsm_id in finding.hsms and finding.certainty is Certainty.CERTAIN and not is_inferred:
        return "no", TextRole.BAD
    if hsm_id in finding.hsms:
        return "(no)", TextRole.WARN
    if hsm_id in finding.holders or hsm_id in finding.read_holders:
        return "(yes)", TextRole.MUTED
    return Mark.UNREADABLE.glyph, TextRole.WARN


class PerHsm:
    """Draws the HSMs with as many columns as fit."""

    def __init__(
        self,
        hsms: Sequence[HsmCounts],
        findings: Sequence[SyncFinding],
        selected: SyncFinding | None,
        known_problems: KnownProblems,
        read_at: datetime | None,
    ) -> None:
        """Prepare the pane. The key of the `selected` finding is shown even if not all keys fit."""
        self._hsms = sorted(hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
        self._keys = [each for each in findings if each.kind is EvidenceKind.KEY and each.cause in _ABSENT_CAUSES]
        self._selected_index = self._keys.index(selected) if selected in self._keys else 0
        self._read_at = read_at
        self._most_keys = max((hsm.keys or 0 for hsm in hsms), default=0)
        self._most_users = max((hsm.users or 0 for hsm in hsms), default=0)
        self._name_width = max((len(hsm.hsm_id) for hsm in hsms), default=0)
        self._count_width = 1 + max(len("Keys"), len(f"{self._most_keys:,}"))
        self._marks = {
            hsm.hsm_id: sign_of(hsm_subject(hsm.hsm_id), known_problems, self._counts_mark(hsm)) for hsm in hsms
        }

    def lines(self, room: Size) -> list[Spans]:
        """Return one list of the HSMs, or for many of them a column for each zone."""
        if not self._hsms:
            return []
        if len(self._hsms) > MOST_IN_ONE_LIST and (grid := self._grid(room)):
            return grid
        return self._list(room)

    def _grid(self, room: Size) -> list[Spans]:
        """Return every HSM under its zone, if need be with a shortened id; nothing if even that does not fit."""
        zone_sizes = list(Counter(hsm.zone for hsm in self._hsms).values())
        grid_room = Size(room.width, room.height - (2 if self._keys else 0))
        first_column_width = _ANSWER_WIDTH if self._keys else self._count_width
        for name_width in (self._name_width, _SHORT_NAME_WIDTH):
            if count := column_count(zone_sizes, _SIGN_WIDTH + name_width + first_column_width + _GAP, grid_room):
                break
        else:
            return []
        width = grid_room.width // count
        columns, legend = self._columns(width - _SIGN_WIDTH - name_width - _GAP)
        lines_by_zone = {
            zone: [(*self._name(hsm, name_width), *_cells(hsm, columns)) for hsm in hsms]
            for zone, hsms in groupby(self._hsms, key=lambda hsm: hsm.zone)
        }

        def heading_of(zone: str) -> Spans:
            return (f" AZ {zone[-2:]}".ljust(_SIGN_WIDTH + name_width), TextRole.HEADING), _headings(columns)

        return [*grid_lines(lines_by_zone, heading_of, width, grid_room.height), *legend]

    def _list(self, room: Size) -> list[Spans]:
        """Return a line for each HSM, with a plot if any has had fewer keys. If too many, the worst come first."""
        free_width = room.width - _SIGN_WIDTH - self._name_width - _ZONE_WIDTH
        columns, legend = self._columns(free_width)
        plot_width = min(60, free_width - _total_width(columns) - _GAP)
        plot_heading = _PLOT_HEADING
        has_gaps = any(gap.value > 0 for hsm in self._hsms for gap in hsm.gaps)
        if plot_width < len(_PLOT_HEADING) or not has_gaps:
            plot_width = 0
            plot_heading = ""
        rows = room.height - 1 - len(legend)
        shown = self._hsms
        if len(shown) > rows:
            shown = sorted(shown, key=lambda hsm: rank(self._marks[hsm.hsm_id]))[: max(1, rows - 1)]
        names_heading = " HSM".ljust(_SIGN_WIDTH + self._name_width) + "  AZ", TextRole.MUTED
        lines: list[Spans] = [(names_heading, _headings(columns), (f"  {plot_heading}", TextRole.MUTED))]
        for hsm in shown:
            zone = f"  {hsm.zone[-2:]:<2}", TextRole.MUTED
            plot = _gap_plot(hsm, self._read_at, plot_width)
            lines.append((*self._name(hsm, self._name_width), zone, *_cells(hsm, columns), SPACE, SPACE, *plot))
        if hidden := [hsm for hsm in self._hsms if hsm not in shown]:
            mark = min((self._marks[hsm.hsm_id] for hsm in hidden), key=rank)
            count = f" with {pluralize(self._most_keys, 'key')} each" if mark is Mark.REPORTED else ""
            lines.append((SPACE, sign(mark), (f" {pluralize(len(hidden), 'more HSM')}{count}", TextRole.MUTED)))
        return [*lines, *legend]

    def _columns(self, width: int) -> tuple[list[_Column], list[Spans]]:
        """Return the columns that fit, and the legend of the keys among them.

        The first to get room is the selected key, then the count of keys, the other keys, and the count of users.
        """
        key_count = _Column("Keys", self._count_width, lambda hsm: self._count(hsm, hsm.keys, self._most_keys))
        user_count = _Column("Users", len("  Users"), lambda hsm: self._count(hsm, hsm.users, self._most_users))
        counts = [key_count]
        if self._keys and width < _ANSWER_WIDTH + key_count.width:
            counts = []
        keys, legend = self._key_columns(width - _total_width(counts))
        if _total_width((*counts, *keys, user_count)) <= width:
            counts.append(user_count)
        return [*counts, *keys], legend

    def _key_columns(self, width: int) -> tuple[list[_Column], list[Spans]]:
        """Return a column for each missing key, headed by its name if all names fit, and else by a letter."""
        if not self._keys:
            return [], []
        legend: Spans = ((_LEGEND, TextRole.MUTED),)
        named = [_key_column(key, key.name, max(_ANSWER_WIDTH, len(key.name) + 2)) for key in self._keys]
        if _total_width(named) <= width:
            return named, [legend]
        count = max(1, min(width // _ANSWER_WIDTH, len(ascii_uppercase)))
        start = self._selected_index // count * count
        keys_by_letter = dict(zip(ascii_uppercase, self._keys[start : start + count], strict=False))
        names: list[Span] = []
        for letter, key in keys_by_letter.items():
            names += [(f" {letter} ", TextRole.HEADING), (f"{key.name} ", TextRole.PLAIN)]
        if others := len(self._keys) - len(keys_by_letter):
            names.append((f" {pluralize(others, 'more key')}: select one to see it", TextRole.MUTED))
        columns = [_key_column(key, letter, _ANSWER_WIDTH) for letter, key in keys_by_letter.items()]
        return columns, [tuple(names), legend]

    def _name(self, hsm: HsmCounts, width: int) -> Spans:
        mark = self._marks[hsm.hsm_id]
        name_role = role(mark) if is_problem(mark) else TextRole.PLAIN
        return SPACE, sign(mark), (f" {shorten(hsm.hsm_id, width):<{width}}", name_role)

    def _count(self, hsm: HsmCounts, count: int | None, highest: int) -> Span:
        text = "?" if count is None else f"{count:,}"
        return text, TextRole.PLAIN if count == highest else role(self._marks[hsm.hsm_id])

    def _counts_mark(self, hsm: HsmCounts) -> Mark:
        """Return the symbol for an HSM's counts.

        An HSM that a finding names (`suspected`) has failed, and one without a key count is unknown. A count below the
        highest is only a warning. Equal counts earn no tick while the HSM may be one that lacks a key.
        """
        if hsm.suspected:
            return Mark.BAD
        if hsm.keys is None:
            return Mark.UNREADABLE
        if hsm.keys != self._most_keys or hsm.users not in (None, self._most_users):
            return Mark.ATTENTION
        if all(hsm.hsm_id in key.holders for key in self._keys):
            return NO_FINDING
        return Mark.UNPROVEN


def _key_column(finding: SyncFinding, heading: str, width: int) -> _Column:
    return _Column(heading, width, lambda hsm: has_key(finding, hsm.hsm_id))


def _total_width(columns: Sequence[_Column]) -> int:
    return sum(column.width for column in columns)


def _headings(columns: Sequence[_Column]) -> Span:
    return "".join(column.heading.rjust(column.width) for column in columns), TextRole.MUTED


def _cells(hsm: HsmCounts, columns: Sequence[_Column]) -> Iterator[Span]:
    for column in columns:
        text, text_role = column.cell(hsm)
        yield text.rjust(column.width), text_role


def _gap_plot(hsm: HsmCounts, now: datetime | None, width: int) -> Iterator[Span]:
    """Plot the minutes in which the HSM had fewer keys than the fullest one; those without a value are dots."""
    if now and width > 0:
        bars = values_by_column(hsm.gaps, now - timedelta(hours=1), now, width)
        signs = {None: ("·", TextRole.LINE), False: ("▁", TextRole.GOOD), True: ("▆", TextRole.BAD)}
        for gap, run in groupby(_has_gap(value) for value in bars):
            yield signs[gap][0] * len(list(run)), signs[gap][1]


def _has_gap(value: float | None) -> bool | None:
    if value is None:
        return None
    return value > 0

"""Formats the table of `net explain`, with a row for each client and a column for each HSM.

The input has one `PairRow` for each client, HSM, port and address family. The worst rows come first, and ports with
equal results share a row. If many rows have no problem, some of them are only counted.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import batched

from hsmctl.base.text_format import pluralize
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page
from hsmctl.net.commands.path_output import PairRow
from hsmctl.net.rules.acl import port_text, union
from hsmctl.net.rules.finding import WORST_FIRST, NetVerdict

_MAX_COLUMNS = 12
"""The maximum number of HSMs that get a column each; more HSMs share one column."""
_MAX_GOOD_ROWS = 12
"""Rows without a problem are shown only until the table has this many rows."""


@dataclass(frozen=True, slots=True)
class _MatrixRow:
    """One row of the table: a client, the ports on which its results are equal, and the verdicts."""

    client: str
    ports: tuple[int, ...]
    family: int
    cells: Mapping[str, str]
    """The verdict by HSM id."""

    @property
    def verdict(self) -> str:
        return worst_verdict(list(self.cells.values()))

    @property
    def port(self) -> str:
        return f"tcp/{port_text(union((port, port) for port in self.ports))} IPv{self.family}"


def worst_verdict(verdicts: Sequence[str]) -> str:
    """Return the worst of the verdicts, of which there must be at least one."""
    return next(str(verdict) for verdict in WORST_FIRST if verdict in verdicts)


def matrix(rows: Sequence[PairRow], page: Page) -> Iterator[str]:
    """Yield the table, with a numbered column for each HSM, and then a legend of the numbers."""
    hsms = list(dict.fromkeys(row.hsm for row in rows))
    lines = sorted(_matrix_rows(rows), key=lambda line: WORST_FIRST.index(NetVerdict(line.verdict)))
    problem_count = sum(line.verdict != NetVerdict.REACHABLE for line in lines)
    shown_lines = lines
    if not page.wide:
        shown_lines = lines[: max(problem_count, _MAX_GOOD_ROWS)]
    columns: list[Column[_MatrixRow]] = [
        Column(title="CLIENT \\ HSM", cell=lambda line: line.client, shrinks=True),
        Column(title="PORT", cell=lambda line: line.port),
    ]
    column_per_hsm = len(hsms) <= _MAX_COLUMNS
    if column_per_hsm:
        columns += [_column(number, hsm) for number, hsm in enumerate(hsms, 1)]
    else:
        columns.append(_joined_column(hsms))
    yield from table(columns, shown_lines, wide=page.wide, width=page.width)
    if len(lines) > len(shown_lines):
        yield f"and {pluralize(len(lines) - len(shown_lines), 'more row')} without a problem: -o wide shows all"
    yield ""
    yield from _legend(hsms, rows, list_all=column_per_hsm or page.wide)


def _matrix_rows(rows: Sequence[PairRow]) -> list[_MatrixRow]:
    """Return the rows of the table in the order of the clients, merging ports with equal results."""
    cells: dict[tuple[str, int, int], dict[str, str]] = {}
    for row in rows:
        line = cells.setdefault((row.client_label, row.family, row.port), {})
        earlier_verdict = line.get(row.hsm, row.verdict)
        line[row.hsm] = worst_verdict([row.verdict, earlier_verdict])
    ports: dict[tuple[str, int, tuple[tuple[str, str], ...]], list[int]] = {}
    for (client, family, port), line in cells.items():
        ports.setdefault((client, family, tuple(line.items())), []).append(port)
    return [
        _MatrixRow(client, tuple(same_ports), family, dict(line))
        for (client, family, line), same_ports in ports.items()
    ]


def _column(number: int, hsm: str) -> Column[_MatrixRow]:
    return Column(title=str(number), cell=lambda line: _symbol(line, hsm))


def _joined_column(hsms: Sequence[str]) -> Column[_MatrixRow]:
    """Return one column for many HSMs, with one character for each HSM in groups of eight."""

    def cell(line: _MatrixRow) -> str:
        signs = [_symbol(line, hsm) or " " for hsm in hsms]
        return " ".join("".join(group) for group in batched(signs, 8))

    return Column(title=f"1 TO {len(hsms)}", cell=cell)


def _symbol(line: _MatrixRow, hsm: str) -> str:
    if hsm in line.cells:
        return NetVerdict(line.cells[hsm]).mark.glyph
    return ""


def _legend(hsms: Sequence[str], rows: Sequence[PairRow], *, list_all: bool) -> Iterator[str]:
    """Yield the number and id of each HSM; without `list_all`, only of those that a client cannot reach."""
    unreachable_hsms = {row.hsm for row in rows if row.verdict != NetVerdict.REACHABLE}
    listed_hsms = [(number, hsm) for number, hsm in enumerate(hsms, 1) if list_all or hsm in unreachable_hsms]
    yield from (f"{number:>4}  {hsm}" for number, hsm in listed_hsms)
    if len(listed_hsms) < len(hsms):
        yield f"every client reaches the other {len(hsms) - len(listed_hsms)}: -o wide lists them"

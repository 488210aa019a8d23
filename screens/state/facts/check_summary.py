"""Condenses the report of a key comparison into what the screens show: what agrees, what differs and where.

The work grows with keys × replicas, so it runs on a thread. This module is imported only when the first replica has
answered.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import pluralize
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.comparison_problems import comparison_problems, reason_of
from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity, Key

_CELL_PHRASES = {
    Cell.MISSING: "lacks",
    Cell.DIFFERENT: "different key value:",
    Cell.ATTRIBUTES: "different attributes:",
    Cell.CHANGING: "may differ in",
    Cell.HEALING: "still receiving",
}
"""The words between the name of a replica and the keys that have this result on it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgreeingKeys:
    """One table row that stands for all keys that agree on every replica.

    Agreement has degrees. From worst to best: a replica was unreadable, only the attributes could be compared, the
    reported values agree, or the key was proved to be the same.
    """

    worst: Cell
    """The worst result of any of these keys on any replica."""
    count: int
    cells: tuple[Cell, ...]
    """The worst result of these keys on each replica, in the order of the report's replicas."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckSummary:
    """A report with everything the screens show of it, computed once on a thread."""

    report: Report
    words: str
    """The report's verdict as text."""
    different: tuple[ComparedKey, ...]
    """Keys that differ or are still changing, worst first."""
    wrong: int
    """The number of keys in `different` that really differ, and are not just changing."""
    agreements: tuple[AgreeingKeys, ...]
    """One row for all keys that agree; empty if no key agrees."""
    worst: Mapping[str, Cell]
    """The worst result by replica name."""
    problems: tuple[Problem, ...]
    """The differences in words."""
    reasons: Mapping[str, str]
    """What is wrong by replica name, in a few words; only for replicas with a problem."""
    listed: Mapping[Identity, tuple[Key, ...]]
    """The keys of the first readable replica, which stand for all replicas that agree."""


def summarize(report: Report) -> CheckSummary:
    """Summarize a report, on a thread."""
    # `unsettled` keys changed during the check, or are new and still being copied.
    different = (*report.differences, *report.unsettled)
    distinct_rows = Counter(row.cells for row in report.rows)
    names = [reading.replica.name for reading in report.readings]
    worst = {}
    if distinct_rows:
        worst = dict(zip(names, _worst_cells(distinct_rows), strict=True))
    # The report's rows are sorted worst first, so those after the `different` ones show no difference.
    return CheckSummary(
        report=report,
        words=report.words,
        different=different,
        wrong=len(report.differences),
        agreements=tuple(_agreeing_row(report.rows[len(different) :])),
        worst=worst,
        problems=comparison_problems(report),
        reasons=dict(_replica_problems(report, different)),
        listed=_keys_of_first_replica(report),
    )


def _agreeing_row(rows: Sequence[ComparedKey]) -> Iterator[AgreeingKeys]:
    """Combine the keys that agree, if there are any."""
    if rows:
        yield AgreeingKeys(worst=rows[0].worst, count=len(rows), cells=_worst_cells({row.cells for row in rows}))


def _worst_cells(rows: Iterable[tuple[Cell, ...]]) -> tuple[Cell, ...]:
    """Return the worst result of each replica. A row has one cell for each replica, and `rank` is 0 for the worst."""
    return tuple(min(column, key=lambda cell: rank(cell.mark)) for column in zip(*rows, strict=True))


def _keys_of_first_replica(report: Report) -> Mapping[Identity, tuple[Key, ...]]:
    """Return the keys of the first replica that could be read, grouped by their identity."""
    first_listing = next(
        (reading.outcome.value for reading in report.readings if isinstance(reading.outcome, Ok)), None
    )
    keys_by_identity: dict[Identity, tuple[Key, ...]] = {}
    if first_listing is None:
        return keys_by_identity
    for key in first_listing.keys:
        keys_by_identity[key.identity] = (*keys_by_identity.get(key.identity, ()), key)
    return keys_by_identity


def _replica_problems(report: Report, different: Sequence[ComparedKey]) -> Iterator[tuple[str, str]]:
    """Yield the name of each replica that is unreadable or differs, and a few words on what is wrong.

    An example is `("hsm-a", "lacks 2 keys · still receiving 3 keys")`. For an unreadable replica, `absent` is preferred
    to the error: it says why the replica cannot be read yet, for example because the HSM is being created.
    """
    for index, reading in enumerate(report.readings):
        name = reading.replica.name
        if isinstance(reading.outcome, Failed):
            yield name, reading.replica.absent or reason_of(reading.outcome.error)
            continue
        key_names_by_cell: dict[Cell, list[str]] = {}
        for row in different:
            if row.cells[index] in _CELL_PHRASES:
                key_names_by_cell.setdefault(row.cells[index], []).append(str(row.identity))
        if key_names_by_cell:
            yield (
                name,
                " · ".join(
                    f"{_CELL_PHRASES[cell]} {_name_or_count(names)}" for cell, names in key_names_by_cell.items()
                ),
            )


def _name_or_count(names: Sequence[str]) -> str:
    if len(names) == 1:
        return names[0]
    return pluralize(len(names), "key")

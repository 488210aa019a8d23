"""Summarize a comparison of replicas: what agrees, what differs and where.

The time grows with keys × replicas, so this runs on a thread. Imported when the first replica has answered.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.screens.state.mark_rank import rank

from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import counted
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.comparison_problems import comparison_problems, reason_of
from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity, Key

_SHORT = {
    Cell.MISSING: "lacks",
    Cell.DIFFERENT: "different key value:",
    Cell.ATTRIBUTES: "different attributes:",
    Cell.CHANGING: "may differ in",
    Cell.HEALING: "still receiving",
}
"""Words beside the name of one replica."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgreeingKeys:
    """The keys that agree."""

    worst: Cell
    count: int
    cells: tuple[Cell, ...]
    """The weakest result of these keys on each replica."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckSummary:
    """A report with everything the screens show of it, computed once on a thread."""

    report: Report
    words: str
    different: tuple[ComparedKey, ...]
    """Keys that differ or are still changing, worst first."""
    wrong: int
    """How many of these differ."""
    agreements: tuple[AgreeingKeys, ...]
    """The keys that agree as one row; none if there are none."""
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
    different = (*report.differences, *report.unsettled)
    distinct_rows = Counter(row.cells for row in report.rows)
    names = [reading.replica.name for reading in report.readings]
    worst = {}
    if distinct_rows:
        worst = dict(zip(names, _weakest(distinct_rows), strict=True))
    return CheckSummary(
        report=report,
        words=report.words,
        different=different,
        wrong=len(report.differences),
        agreements=tuple(_agreeing(report.rows[len(different) :])),
        worst=worst,
        problems=comparison_problems(report),
        reasons=dict(_reasons(report, different)),
        listed=_listed(report),
    )


def _agreeing(rows: Sequence[ComparedKey]) -> Iterator[AgreeingKeys]:
    """Combine the keys that agree, if there are any."""
    if rows:
        yield AgreeingKeys(worst=rows[0].worst, count=len(rows), cells=_weakest({row.cells for row in rows}))


def _weakest(rows: Iterable[tuple[Cell, ...]]) -> tuple[Cell, ...]:
    """Return the weakest result of each replica."""
    return tuple(min(column, key=lambda cell: rank(cell.mark)) for column in zip(*rows, strict=True))


def _listed(report: Report) -> Mapping[Identity, tuple[Key, ...]]:
    first = next((reading.outcome.value for reading in report.readings if isinstance(reading.outcome, Ok)), None)
    listed: dict[Identity, tuple[Key, ...]] = {}
    if first is None:
        return listed
    for key in first.keys:
        listed[key.identity] = (*listed.get(key.identity, ()), key)
    return listed


def _reasons(report: Report, different: Sequence[ComparedKey]) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with each replica."""
    for index, reading in enumerate(report.readings):
        name = reading.replica.name
        if isinstance(reading.outcome, Failed):
            yield name, reading.replica.absent or reason_of(reading.outcome.error)
            continue
        keys: dict[Cell, list[str]] = {}
        for row in different:
            if row.cells[index] in _SHORT:
                keys.setdefault(row.cells[index], []).append(str(row.identity))
        if keys:
            yield name, " · ".join(f"{_SHORT[cell]} {_name_or_count(names)}" for cell, names in keys.items())


def _name_or_count(names: Sequence[str]) -> str:
    if len(names) == 1:
        return names[0]
    return counted(len(names), "key")

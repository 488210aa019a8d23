"""Summarize a comparison of replicas: what agrees, what differs and where.

The time grows with keys × replicas, so this runs on a thread. Imported when the first replica has answered.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.screens.state.next_steps import KEYS_CHANGING, KEYS_DIFFER, NO_ANSWER
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.short_names import listed
from hsmctl.screens.widgets.glyph import rank

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import CELLS, Mark
from hsmctl.base.text_format import counted
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.compared_key import ComparedKey
from hsmctl.sync.rules.comparison import Report
from hsmctl.token.rules.key import Identity, Key

_WORDS = {
    Cell.MISSING: ("lacks", "lack"),
    Cell.DIFFERENT: ("has a different key value for", "have different key values for"),
    Cell.ATTRIBUTES: ("has different attributes for", "have different attributes for"),
    Cell.CHANGING: ("may differ in", "may differ in"),
    Cell.HEALING: ("is still receiving", "are still receiving"),
}
"""Words for one replica, and for several."""
_SHORT = {
    Cell.MISSING: "lacks",
    Cell.DIFFERENT: "different key value:",
    Cell.ATTRIBUTES: "different attributes:",
    Cell.CHANGING: "may differ in",
    Cell.HEALING: "still receiving",
}
"""Words beside the name of one replica."""
_ERRNO = re.compile(r"\[Errno -?\d+\] ")
"""Begins the operating system's errors; the text after it says the same."""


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
    kinds = Counter(row.cells for row in report.rows)
    names = [reading.replica.name for reading in report.readings]
    return CheckSummary(
        report=report,
        words=report.words,
        different=different,
        wrong=len(report.differences),
        agreements=tuple(_agreeing(report.rows[len(different) :])),
        worst=dict(zip(names, _weakest(kinds), strict=True)) if kinds else {},
        problems=tuple(_findings(report, different)),
        reasons=dict(_reasons(report, different)),
        listed=_listed(report),
    )


def _agreeing(rows: Sequence[ComparedKey]) -> Iterator[AgreeingKeys]:
    """Combine the keys that agree, if there are any."""
    if rows:
        yield AgreeingKeys(worst=rows[0].worst, count=len(rows), cells=_weakest({row.cells for row in rows}))


def _weakest(kinds: Iterable[tuple[Cell, ...]]) -> tuple[Cell, ...]:
    """Return the weakest result of each replica."""
    return tuple(min(column, key=lambda cell: rank(CELLS[cell])) for column in zip(*kinds, strict=True))


def _listed(report: Report) -> Mapping[Identity, tuple[Key, ...]]:
    first = next((reading.outcome.value for reading in report.readings if isinstance(reading.outcome, Ok)), None)
    listed: dict[Identity, tuple[Key, ...]] = {}
    for key in first.keys if first else ():
        listed[key.identity] = (*listed.get(key.identity, ()), key)
    return listed


def _findings(report: Report, different: Sequence[ComparedKey]) -> Iterator[Problem]:
    """Return a problem for each kind of difference and for unreadable replicas."""
    names = [reading.replica.name for reading in report.readings]
    by_cell: dict[Cell, list[ComparedKey]] = {}
    for row in different:
        by_cell.setdefault(row.worst, []).append(row)
    yield from (_difference(cell, rows, names) for cell, rows in by_cell.items())
    yield from _unreadable(report)


def _difference(cell: Cell, rows: list[ComparedKey], names: list[str]) -> Problem:
    """Describe a difference with the HSM first, as in `hsm-b lacks key db-kek`."""
    replicas = sorted({names[index] for row in rows for index, seen in enumerate(row.cells) if seen is cell})
    one, many = _WORDS[cell]
    keys = listed([str(row.identity) for row in rows], 2)
    does, noun = one if len(replicas) == 1 else many, "key" if len(rows) == 1 else "keys"
    text = f"{listed(replicas, 2)} {does} {noun} {keys}"
    fix = KEYS_CHANGING if cell in (Cell.CHANGING, Cell.HEALING) else KEYS_DIFFER
    return Problem(
        mark=CELLS[cell], brief=f"{len(rows):,} {cell}", text=text, noun="sync", fix=fix, hsms=tuple(replicas)
    )


def _unreadable(report: Report) -> Iterator[Problem]:
    """Return a problem for each reason why replicas could not be read."""
    failed: dict[str, list[tuple[str, HsmctlError]]] = {}
    for reading in report.unreadable:
        if not reading.replica.absent and isinstance(reading.outcome, Failed):
            error = reading.outcome.error
            failed.setdefault(_why(error), []).append((reading.replica.name, error))
    for why, members in failed.items():
        names = tuple(name for name, _ in members)
        error = members[0][1]
        fix = NO_ANSWER if "--timeout" in error.hint else ""
        are = "is" if len(members) == 1 else "are"
        text = f"{listed(names, 2)} {are} unreadable: {why}"
        brief = f"{len(members)} unreadable"
        yield Problem(mark=Mark.UNREADABLE, brief=brief, noun="sync", text=text, error=error, fix=fix, hsms=names)


def _why(error: HsmctlError) -> str:
    return _ERRNO.sub("", error.why or error.what)


def _reasons(report: Report, different: Sequence[ComparedKey]) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with each replica."""
    for index, reading in enumerate(report.readings):
        name = reading.replica.name
        if isinstance(reading.outcome, Failed):
            yield name, reading.replica.absent or _why(reading.outcome.error)
            continue
        keys: dict[Cell, list[str]] = {}
        for row in different:
            if row.cells[index] in _SHORT:
                keys.setdefault(row.cells[index], []).append(str(row.identity))
        if keys:
            yield name, " · ".join(f"{_SHORT[cell]} {_few(names)}" for cell, names in keys.items())


def _few(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else counted(len(names), "key")

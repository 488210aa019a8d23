"""Show what each replica holds of one key, how that is known, and what is safe to do."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from textwrap import wrap

from hsmctl.screens.state.check_summary import CheckSummary
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, rank, role, sign

from hsmctl.base.marks import CELLS
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.compared_key import ComparedKey
from hsmctl.token.rules.key import Key

_SAFE = "Do not delete any copy. Wait 15 min, then press c. Still different? Press e and open an AWS Support case."

_FEW = 4
"""Largest number of replicas shown by name; of more, only the numbers are shown."""
_WORD = 11
_TIE = "\N{NO-BREAK SPACE}"
"""Stands between a replica's number and name, so that a line break does not separate them."""

Held = tuple[Key, ...]


def key_title(row: ComparedKey) -> str:
    """Return name, class, type and id of a key in one line."""
    identity = row.identity
    return f"{identity}  {identity.object_class} {row.algorithm}  id {identity.key_id.hex() or 'none'}"


def key_holding_lines(row: ComparedKey, check: SyncCheck, width: int, *, whole: bool = False) -> list[Spans]:
    """Show a line for each group of replicas that hold the same, worst first, then what is safe to do.

    `whole` names all replicas of large groups.
    """
    judgement = check.judgement
    if judgement is None:
        return []
    held = _held(row, judgement)
    usual = frozenset.intersection(*(key.attributes for keys in held for key in keys))
    numbers = {replica.name: number for number, replica in enumerate(check.replicas, 1)}
    seen = [
        (cell, held[index], numbers[reading.replica.name])
        for index, (cell, reading) in enumerate(zip(row.cells, judgement.report.readings, strict=True))
    ]
    groups = [
        (cell, _print(keys, usual), [number for *_, number in members])
        for (cell, keys), members in groupby(sorted(seen, key=_order), key=lambda one: one[:2])
    ]
    margin = max(len(shown) for _, shown, _ in groups) + 2
    lines = [
        line
        for cell, shown, group in groups
        for line in _lines(cell, shown.ljust(margin), _who(group, check, whole=whole), width)
    ]
    return lines if row.agrees else [*lines, (), *note_lines(("▸", TextRole.ACCENT), _SAFE, width)]


def _who(group: Sequence[int], check: SyncCheck, *, whole: bool) -> str:
    return _named(group, check) if whole or len(group) <= _FEW else _numbered(group)


def _named(group: Sequence[int], check: SyncCheck) -> str:
    """Return the numbers and names of the replicas."""
    return ", ".join(f"{number:02}{_TIE}{check.replicas[number - 1].name}" for number in group)


def _numbered(group: Sequence[int]) -> str:
    """Return the count of the replicas, and their numbers as ranges."""
    runs: list[list[int]] = []
    for number in group:
        if runs and number == runs[-1][-1] + 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    ranges = (f"{run[0]:02}" if len(run) == 1 else f"{run[0]:02}–{run[-1]:02}" for run in runs)
    return f"{len(group)} replicas: {', '.join(ranges)}"


def _held(row: ComparedKey, judgement: CheckSummary) -> Sequence[Held]:
    """Return what each replica holds. If all agree, the report keeps nothing, so the first listing is used for all."""
    if row.holdings:
        return row.holdings
    keys = judgement.listed.get(row.identity, ())
    return [() if cell is Cell.UNREADABLE else keys for cell in row.cells]


def _order(seen: tuple[Cell, Held, int]) -> tuple[int, str, int]:
    cell, held, number = seen
    return rank(CELLS[cell]), repr(held), number


def _lines(cell: Cell, shown: str, replicas: str, width: int) -> Iterable[Spans]:
    """Show symbol, word, fingerprint and replicas."""
    mark = CELLS[cell]
    word = f" {cell:<{_WORD}}"
    room = max(20, width - 3 - len(word) - len(shown))
    first, *more = (line.replace(_TIE, " ") for line in wrap(replicas, room, break_on_hyphens=False) or [""])
    yield (" ", TextRole.PLAIN), sign(mark), (word, role(mark)), (shown, TextRole.MUTED), (first, TextRole.PLAIN)
    margin = " " * (2 + len(word) + len(shown))
    yield from (((margin + line, TextRole.PLAIN),) for line in more)


def _print(held: Held, usual: frozenset[str]) -> str:
    """Return the fingerprint, its source, and attributes that not every replica has."""
    if not held:
        return ""
    prints = "+".join(key.material.digest[:8].hex() if key.material else "–" for key in held)
    origins = "+".join(dict.fromkeys(key.material.kind if key.material else "no fingerprint" for key in held))
    odd = sorted({name for key in held for name in key.attributes} - usual)
    return " ".join((prints, origins, *(f"+{name}" for name in odd)))

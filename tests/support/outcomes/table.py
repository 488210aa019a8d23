"""Reads the table of outcomes. `PYTHONPATH=tests .venv/bin/python -m support.outcomes.table` writes it anew."""

from __future__ import annotations

from functools import cache
from multiprocessing import Pool
from pathlib import Path

from support.outcomes.cells import SEPARATOR, Cell, all_cells, play
from support.outcomes.exceptions import undeclared

TABLE = Path(__file__).parents[2] / "data" / "outcomes.txt"
_HEADING = "# fault | moment | command | shape | result, with the overrides asked for | after following | judgement"


def record_of(cell, outcome):
    """Return what the table says of a cell after its name."""
    wrong_rules = undeclared(cell, outcome.broken)
    words = [f"WRONG: {rule}" if rule in wrong_rules else f"declared: {rule}" for rule in sorted(outcome.broken)]
    return SEPARATOR.join((outcome.text, ", ".join(words) or "right"))


@cache
def recorded():
    _, *lines = TABLE.read_text().splitlines()
    rows = (line.split(SEPARATOR, len(Cell._fields)) for line in lines)
    return {Cell(*names): record for *names, record in rows}


def _line(cell):
    return SEPARATOR.join((*cell, record_of(cell, play(cell))))


if __name__ == "__main__":
    with Pool() as pool:
        TABLE.write_text("\n".join((_HEADING, *pool.map(_line, all_cells(), chunksize=9), "")))

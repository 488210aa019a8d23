"""Reads the table of outcomes. `PYTHONPATH=tests .venv/bin/python -m support.outcomes.table` writes it anew."""

from functools import cache
from multiprocessing import Pool
from pathlib import Path

from support.outcomes.cells import SEPARATOR, Cell, all_cells, play
from support.outcomes.exceptions import undeclared

TABLE = Path(__file__).parents[2] / "data" / "outcomes.txt"
_LEGEND = """\
# fault | moment | command | shape | result | after following the printed steps | judgement
#
# moment     during: the fault lasts. after the plan: it begins with the job's first step.
#            cured: half an hour ago, and only another machine has checked since.
#            later: a day after that, and AWS has replaced an HSM.
# command    a repair beside a fault of something else is of an HSM that lacks a key.
# result     the first exit code, the overrides (--allow-...) that it asks for, and the HSMs that it has bought.
# after      green: status passes, and the model's true state is well. unseen: status passes, but the state is not.
#            cure: status names what only a person or AWS can cure. Support: it sends to AWS Support.
#            stuck: none of these. dismissed: a problem was dismissed. key lost: no HSM has some key or user.
#            AWS replaced: status said to wait beside a kept HSM, and AWS then replaced that.
#            not done: the job is still refused, and asks for these overrides. bought: all HSMs of the cell.
# judgement  right, or the rule that is broken: WRONG, or declared in tests/support/outcomes/exceptions.py."""


def record_of(cell, outcome):
    """Return what the table says of a cell after its name."""
    wrong_rules = undeclared(cell, outcome.broken)
    words = [f"WRONG: {rule}" if rule in wrong_rules else f"declared: {rule}" for rule in sorted(outcome.broken)]
    return SEPARATOR.join((outcome.text, ", ".join(words) or "right"))


@cache
def recorded():
    lines = [line for line in TABLE.read_text().splitlines() if not line.startswith("#")]
    rows = (line.split(SEPARATOR, len(Cell._fields)) for line in lines)
    return {Cell(*names): record for *names, record in rows}


def _line(cell):
    return SEPARATOR.join((*cell, record_of(cell, play(cell))))


if __name__ == "__main__":
    with Pool() as pool:
        TABLE.write_text("\n".join((_LEGEND, *pool.map(_line, all_cells(), chunksize=9), "")))

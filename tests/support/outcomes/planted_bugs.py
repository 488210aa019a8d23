"""Bugs to plant in a copy of hsmctl, each with a cell that CI plays. As a program, this prints that cell's record."""

import sys
from typing import NamedTuple

from support.outcomes.cells import Cell, play
from support.outcomes.faults import DURING, PLANNED, STATUS
from support.outcomes.table import record_of


class CellBug(NamedTuple):
    file: str
    """Below `hsmctl/`."""
    right: str
    wrong: str
    cell: Cell
    evidence: str
    """What only the bug puts into the record."""


CELL_BUGS = {
    "any earlier healthy metric counts as life": CellBug(
        "cluster/rules/staying.py",
        "if view.since and at >= view.since",
        "if view.since",
        Cell("another HSM is mute", PLANNED, "park", "no login"),
        "exit 0",
    ),
    "a surplus ends although it has not healed": CellBug(
        "sync/rules/removing/healed_surplus.py",
        "    worked_at = max(",
        "    return True\n    worked_at = max(",
        Cell("last counted copy is replaced", DURING, STATUS, "2 AZs"),
        "WRONG: reassures",
    ),
    "a healthy HSM that leaves covers no AZ": CellBug(
        "cluster/rules/safety_checks.py",
        "(leaving.life.doubtful_ids - leaving.hsm_ids)",
        "leaving.life.doubtful_ids | leaving.hsm_ids",
        Cell("none", DURING, "empty an AZ", "2 AZs"),
        "WRONG: does harm",
    ),
}

if __name__ == "__main__":
    cell = CELL_BUGS[sys.argv[1]].cell
    sys.stdout.write(record_of(cell, play(cell)))

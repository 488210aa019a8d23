"""Orders the status symbols (`Mark`) from worst to best, as the enumeration declares them.

`min(marks, key=rank)` therefore gives the worst of several marks.
"""

from hsmctl.base.marks import Mark

_RANKS = {mark: rank for rank, mark in enumerate(Mark)}


def rank(mark: Mark) -> int:
    """Return the position of the symbol from worst to best; 0 is the worst."""
    return _RANKS[mark]


def is_problem(mark: Mark) -> bool:
    """Return whether the symbol means that something is or may be wrong with keys."""
    return rank(mark) <= rank(Mark.ATTRIBUTES)

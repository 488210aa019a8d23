"""The switches of the copy: one byte each, in a file that all processes of a test share."""

import mmap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ON = 0
REACHED = 1
OFF = 2

with Path(__file__).with_suffix(".bin").open("r+b") as _file:
    states = mmap.mmap(_file.fileno(), 0)


def is_off(number: int) -> bool:
    return states[number] == OFF


def reach(number: int) -> bool:
    """Note that a switch matters to the running test, and return whether it is on."""
    if is_off(number):
        return False
    states[number] = REACHED
    return True


def choose(number: int, value: object, *, forced: bool) -> object:
    """Return the value of a condition, or the forced one if its switch is off."""
    if bool(value) is forced or reach(number):
        return value
    return forced


@contextmanager
def checking(number: int) -> Iterator[None]:
    """Surround the call of a check, which matters only to the tests in which it raises."""
    try:
        yield
    except Exception:  # a check may refuse with any error
        reach(number)
        raise

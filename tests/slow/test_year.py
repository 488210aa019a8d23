"""Whole years of a team on the model of `tests/support/year`. `-rP` prints the events and the five counts."""

from __future__ import annotations

import pytest
from support.year.faults import FAULTS
from support.year.judge import COUNTS
from support.year.year import live_through

pytestmark = pytest.mark.slow
EVERY_YEAR = (
    *(f"fault: {make.__name__}" for make in FAULTS),
    "healthy HSMs that AWS replaced",
    "throttlings",
    "routine jobs",
    "parked weekends",
    "pasted commands",
    "checks of a colleague who lacks something",
    "lost state folders",
)


@pytest.mark.parametrize("number", range(4))
def test_in_a_year_nothing_goes_wrong(number, scale, seed):
    year = live_through(max(30, round(365 * scale)), seed + number)
    for name, times in (*sorted(year.events.items()), *((count, year.judge.counts[count]) for count in COUNTS)):
        print(f"{times:>7,} {name}")  # noqa: T201 - the figures of the manual
    assert year.judge.verdicts == []
    if scale >= 1:
        assert [name for name in EVERY_YEAR if not year.events[name]] == []

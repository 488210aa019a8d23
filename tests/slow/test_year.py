"""Whole years of a team on the model of `tests/support/year`. `-rP` prints the events, the counts and the delays."""

from collections import Counter

import pytest
from support.model.timeline import MINUTE
from support.year.faults import FAULTS
from support.year.judge import COUNTED_APART, COUNTS
from support.year.limits import DROWNED_GAP, LATE_GAP, STALE_GAP, count_by_limit
from support.year.year import live_through

pytestmark = pytest.mark.slow
EVERY_YEAR = (
    *(f"fault: {make.__name__}" for make in FAULTS),
    "faults that began during a job",
    "faults that began during a maintenance",
    "healthy HSMs that AWS replaced",
    "throttlings",
    "routine jobs",
    "parked weekends",
    "pasted commands",
    "removals of a last copy that were refused",
    "checks of a colleague who lacks something",
    "lost state folders",
)
DECLARED = {0: (), 1: (STALE_GAP,), 2: (), 3: (DROWNED_GAP,)}
"""By seed, each time that its year meets a declared limit. A year of another seed may meet each limit once."""


def figures_of(year):
    yield from sorted(year.events.items())
    yield from ((count, year.judge.counts[count]) for count in (*COUNTED_APART, *COUNTS))
    for kind, delays in sorted(year.judge.delays.items()):
        yield f"minutes at most until the page of {kind}", round(max(delays) / MINUTE)
    yield "minutes at most until the page of a hidden fault", round(max(year.judge.hidden_delays, default=0) / MINUTE)


@pytest.mark.release(share=1)
@pytest.mark.parametrize("number", range(4))
def test_in_a_year_nothing_undeclared_goes_wrong(number, scale, seed):
    year = live_through(max(30, round(365 * scale)), seed + number)
    for name, figure in figures_of(year):
        print(f"{figure:>7,} {name}")  # noqa: T201 - the figures of the manual
    declared = DECLARED.get(seed + number, (LATE_GAP, DROWNED_GAP, STALE_GAP))
    assert not count_by_limit(year.judge.verdicts) - Counter(declared), year.judge.verdicts
    if scale >= 1:
        assert [name for name in EVERY_YEAR if not year.events[name]] == []

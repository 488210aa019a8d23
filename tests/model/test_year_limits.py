"""Each limit that a year may meet, in a few hours."""

import pytest
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import UNLISTED_OWNER
from support.year import faults
from support.year.judge import EARLY_ENDS, FALSE_PAGES, LOST_KEYS, Verdict
from support.year.limits import DROWNED_GAP, LATE_GAP, STALE_GAP, count_by_limit
from support.year.operator import Habit
from support.year.troubles import CRON
from support.year.year import ordinary_year

pytestmark = pytest.mark.extended


@pytest.fixture
def year():
    with ordinary_year(seed=1) as year:
        year.operator.habit = Habit(comes_after=DAY)
        year.live(HOUR)
        yield year


def test_changing_counts_delay_the_page_about_a_counted_key(year):
    year.team.billing.keep_busy(600)
    year.live(HOUR)
    year.begin(faults.missing_counted_key, year.team.billing)
    year.live(70 * MINUTE)
    assert count_by_limit(year.judge.verdicts) == {LATE_GAP: 1}


def test_changing_counts_end_the_page_about_a_counted_key(year):
    year.begin(faults.missing_counted_key, year.team.billing)
    year.live(30 * MINUTE)
    year.team.billing.keep_busy(600)
    year.live(HOUR)
    assert count_by_limit(year.judge.verdicts) == {DROWNED_GAP: 1}


def test_a_new_key_just_after_a_cure_prolongs_the_gap(year):
    billing = year.team.billing
    fault = year.begin(faults.missing_key, billing)
    (holder,) = billing.copies(fault.name)
    year.live(28 * MINUTE)
    fault.mend()
    year.judge.follow()
    label = billing.create_key(holder, UNLISTED_OWNER, "tmp")
    year.later(5 * MINUTE, lambda: billing.repair(label))
    year.live(20 * MINUTE)
    assert count_by_limit(year.judge.verdicts) == {STALE_GAP: 1}


@pytest.mark.parametrize(
    "verdict",
    [
        Verdict(EARLY_ENDS, "missing_key", 1, ""),
        Verdict(LOST_KEYS, "deletion", 1, ""),
        Verdict(FALSE_PAGES, "keys", 1, "Key kek-1 is missing"),
        Verdict(FALSE_PAGES, CRON, 2, "the job has failed"),
    ],
)
def test_no_other_verdict_is_declared(verdict):
    stale_gap = Verdict(FALSE_PAGES, "keys", 1, "The HSMs have different numbers of keys")
    assert count_by_limit([stale_gap, verdict]) == {STALE_GAP: 1, verdict: 1}

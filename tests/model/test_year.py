"""A few days of a team's year, and the rules by which its judge counts or excuses something."""

from pathlib import Path

import pytest
from support.model.timeline import DAY, HOUR, MINUTE
from support.year import faults
from support.year.days import live_through_days
from support.year.judge import DECLARED_LOSSES, EARLY_ENDS, FALSE_PAGES, LATE_PAGES, LOST_KEYS, UNNAMED_HSMS
from support.year.planted_bugs import BUGS
from support.year.troubles import TICK, Page, next_client_check
from support.year.year import ordinary_year

pytestmark = [pytest.mark.extended, pytest.mark.time_limit(1800)]
SOURCE = Path(__file__).parents[2] / "hsmctl"


@pytest.fixture(scope="module")
def days():
    return live_through_days()


@pytest.fixture
def year():
    with ordinary_year(seed=0) as year:
        yield year


def test_in_a_few_crowded_days_nothing_goes_wrong(days):
    assert days.judge.verdicts == []


@pytest.mark.parametrize("kind", [make.__name__ for make in faults.FAULTS])
def test_the_days_page_each_kind_of_fault_once(days, kind):
    assert days.judge.paged_kinds[kind] == 1


@pytest.mark.parametrize("name", BUGS)
def test_each_bug_can_still_be_planted(name):
    assert (SOURCE / BUGS[name].file).read_text().count(BUGS[name].right) == 1


def page_of(year, says, topic="keys"):
    return Page(year.team.orders.cluster_id, topic, "", says)


def judge_after(year, seconds, *pages):
    """Return the counts of the verdicts so far."""
    year.judge.follow()
    year.cloud.timeline.sleep(seconds)
    year.judge.judge_pages(year.now, pages)
    return [verdict.count for verdict in year.judge.verdicts]


@pytest.mark.parametrize(("ticks", "counts"), [(1, []), (2, [LATE_PAGES])])
def test_a_limit_counts_from_the_fault(year, ticks, counts):
    fault = year.begin(faults.missing_key, year.team.orders)
    assert judge_after(year, ticks * TICK, page_of(year, fault.name)) == counts


def test_a_page_about_something_else_is_none_about_the_fault(year):
    year.begin(faults.missing_key, year.team.orders)
    assert judge_after(year, 2 * TICK, page_of(year, "the check is incomplete")) == [LATE_PAGES]


def test_a_stored_problem_must_stay_while_no_check_can_see_it(year):
    fault = year.begin(faults.missing_key, year.team.orders)
    judge_after(year, TICK, page_of(year, fault.name))
    year.begin(faults.silent_hosts, year.team.orders)
    assert judge_after(year, TICK, page_of(year, "the job has failed")) == [EARLY_ENDS]


def test_a_fault_of_one_key_excuses_no_page_about_another(year):
    year.begin(faults.missing_key, year.team.orders)
    assert judge_after(year, TICK, page_of(year, "Key kek-99 is missing")) == [FALSE_PAGES]


def test_a_fault_that_the_morning_has_missed_gets_no_other_day(year):
    year.begin(faults.broken_library, year.team.orders)
    judge_after(year, next_client_check(year.now) - year.now)
    year.cloud.timeline.sleep(HOUR)
    year.aws_replaces_healthy_hsm(year.team.orders)
    assert judge_after(year, TICK) == [LATE_PAGES]


def test_a_fault_excuses_no_page_about_something_else(year):
    year.begin(faults.broken_library, year.team.orders)
    assert judge_after(year, TICK, page_of(year, "kek-1 is missing")) == [FALSE_PAGES]


@pytest.mark.parametrize(("ticks_before_check", "counts"), [(1, []), (0, [FALSE_PAGES])])
def test_a_page_may_outlast_its_cure_until_the_check_that_can_prove_it(year, ticks_before_check, counts):
    fault = year.begin(faults.broken_library, year.team.orders)
    fault.mend()
    seconds = next_client_check(year.now) - year.now - ticks_before_check * TICK
    assert judge_after(year, seconds, page_of(year, fault.name, "reach")) == counts


@pytest.mark.parametrize(
    ("has_hsm_left", "seconds", "counts"),
    [(True, HOUR, []), (False, HOUR, [FALSE_PAGES]), (True, 3 * DAY, [FALSE_PAGES])],
)
def test_a_page_awaits_a_dismissal_only_after_an_hsm_has_left_during_a_fault(year, has_hsm_left, seconds, counts):
    orders = year.team.orders
    fault = year.begin(faults.last_counted_copy, orders)
    if has_hsm_left:
        year.aws_replaces_healthy_hsm(orders)
        year.cloud.timeline.sleep(10 * MINUTE)
    fault.mend()
    judge_after(year, HOUR)
    assert judge_after(year, seconds, page_of(year, "A key may be lost")) == counts


def keep_key_on_one(year):
    holder, *others = year.team.orders.hsms
    year.team.orders.lose("kek-1", others)
    return holder


def test_the_judge_notices_a_lost_key(year):
    holder = keep_key_on_one(year)
    year.cloud.timeline.sleep(HOUR)
    year.operator.run(f"hsm remove {holder} --cluster orders --allow-unequal x --allow-last-copy x", year.team.orders)
    assert year.judge.counts[LOST_KEYS] == 1


def test_a_copy_on_a_dead_hsm_is_none(year):
    billing = year.team.billing
    working, dead = billing.hsms
    billing.set_dead(dead, is_dead=True)
    year.judge.judge_deletion(billing, working)
    assert year.judge.counts[LOST_KEYS] == len(billing.items)


@pytest.mark.parametrize(
    ("minutes_before_failure", "lacks_another", "count"),
    [(60, False, LOST_KEYS), (0, False, DECLARED_LOSSES), (60, True, DECLARED_LOSSES)],
)
def test_only_a_loss_that_no_count_has_shown_is_counted_apart(year, minutes_before_failure, lacks_another, count):
    orders = year.team.orders
    holder = keep_key_on_one(year)
    if lacks_another:
        orders.lose("kek-2", [holder])
    year.cloud.timeline.sleep(minutes_before_failure * MINUTE)
    orders.set_dead(holder, is_dead=True)
    year.judge.judge_deletion(orders, holder)
    assert +year.judge.counts == {count: 1}


@pytest.mark.parametrize(
    ("says", "unnamed"),
    [("hsm-new is one HSM too many, and is billed", 0), ("hsm-new is unhealthy", 1), ("hsm-old is billed", 1)],
)
def test_only_a_line_of_status_about_its_bill_names_an_hsm(year, says, unnamed):
    year.judge.judge_bill(["hsm-new"], 1, [page_of(year, says, "operation")])
    assert year.judge.counts[UNNAMED_HSMS] == unnamed


def test_status_must_name_as_many_hsms_as_are_too_many(year):
    year.judge.judge_bill(["hsm-a", "hsm-b"], 2, [page_of(year, "hsm-a is billed", "operation")])
    assert year.judge.counts[UNNAMED_HSMS] == 1


@pytest.mark.parametrize(
    ("make", "minutes", "count"),
    [
        (faults.last_counted_copy, 3, DECLARED_LOSSES),
        (faults.last_counted_copy, 6, LOST_KEYS),
        (faults.last_copy, 3, LOST_KEYS),
    ],
)
def test_with_a_working_hsm_only_the_very_recent_loss_of_a_counted_key_is_declared(year, make, minutes, count):
    orders = year.team.orders
    (holder,) = orders.copies(make(year, orders).name)
    year.cloud.timeline.sleep(minutes * MINUTE)
    year.judge.judge_deletion(orders, holder)
    assert +year.judge.counts == {count: 1}


def test_the_loss_of_a_key_that_was_paged_is_never_declared(year):
    orders = year.team.orders
    fault = year.begin(faults.last_copy, orders)
    (holder,) = orders.copies(fault.name)
    orders.set_dead(holder, is_dead=True)
    fault.is_paged = True
    year.judge.judge_deletion(orders, holder)
    assert year.judge.counts[LOST_KEYS] == 1

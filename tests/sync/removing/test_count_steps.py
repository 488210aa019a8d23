"""Which key counts show that two HSMs were out of step, at each phase of CloudWatch's five minutes."""

from datetime import timedelta
from random import Random

import pytest
from support.sample_cluster import NOW
from support.sync.counts import ranges_of

from hsmctl.aws.metrics import PERIOD, Extremes, Sample, start_of_period
from hsmctl.cluster.rules.count_gaps import end_of_copy
from hsmctl.sync.rules.removing.count_steps import find_out_of_step, restless_days

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)
START = start_of_period(NOW, DAY)
BEGAN = 180
every_phase = pytest.mark.parametrize("began", range(BEGAN, BEGAN + 5))


def samples(count, minutes):
    """`count` takes a minute, and returns None while the HSM is silent."""
    return [Sample(START + minute * MINUTE, count(minute)) for minute in minutes if count(minute) is not None]


def found(own, other, *, every=1, offset=0, minutes=420):
    both = {"a": samples(own, range(0, minutes, every)), "b": samples(other, range(offset, minutes, every))}
    events = find_out_of_step(ranges_of(both, START, PERIOD), START)
    return [(event.hsm_id, "away" if event.was_away else "behind") for event in events]


def behind(count, began, minutes, by=1):
    return lambda minute: count(minute) - by * (began <= minute < began + minutes)


def silent(count, began, minutes):
    return lambda minute: None if began <= minute < began + minutes else count(minute)


def steady(_):
    return 10


def growing(minute):
    return 10 + minute // 10


def rotating(minute):
    return 10 + minute // 10 % 2


@every_phase
@pytest.mark.parametrize("count", [steady, growing, rotating])
@pytest.mark.parametrize(("minutes", "events"), [(14, []), (19, []), (30, [("a", "behind")])])
def test_a_key_that_every_hsm_gets_ends_no_gap(count, began, minutes, events):
    assert found(behind(count, began, minutes), count) == events


@every_phase
def test_25_minutes_are_enough(began):
    assert found(behind(steady, began, 25), steady) == [("a", "behind")]


@every_phase
@pytest.mark.parametrize("offset", range(5))
@pytest.mark.parametrize(("minutes", "events"), [(14, []), (30, [("a", "behind")])])
def test_counts_may_come_every_five_minutes_at_any_moment(began, offset, minutes, events):
    assert found(behind(steady, began, minutes), steady, every=5, offset=offset) == events


@pytest.mark.parametrize(("every", "offset"), [(1, 0), (5, 0), (5, 4)])
def test_growth_explains_an_hsm_that_is_always_counted_earlier(every, offset):
    assert found(lambda minute: 10 * minute, lambda minute: 10 * minute + 5, every=every, offset=offset) == []


def test_a_key_that_comes_and_goes_between_rare_counts_is_no_gap():
    chance = Random(0)
    assert found(lambda _: chance.randrange(2), lambda _: chance.randrange(2), every=5, minutes=30_000) == []


@pytest.mark.parametrize("every", [1, 5])
def test_a_busy_cluster_shows_a_gap_that_exceeds_its_changes(every):
    chance = Random(0)

    def busy(_):
        return 100 + chance.randrange(4)

    assert found(behind(busy, BEGAN, 30, by=9), busy, every=every) == [("a", "behind")]


def test_brief_gaps_nearby_excuse_no_counts_that_are_all_lower():
    def lagging(minute):
        return 10 - (minute % 30 < 12 and abs(minute - BEGAN) > 40)

    assert found(behind(lagging, BEGAN, 25), steady) == [("a", "behind")]


@pytest.mark.parametrize(("minutes", "events"), [(30, []), (45, [("a", "behind")])])
def test_a_new_hsm_gets_half_an_hour(minutes, events):
    assert found(silent(behind(steady, BEGAN, minutes), 0, BEGAN), steady) == events


def gets_a_key(minute):
    return 10 + (minute >= BEGAN + 10)


@every_phase
@pytest.mark.parametrize("every", [1, 5])
@pytest.mark.parametrize(("minutes", "events"), [(14, []), (25, [("a", "away")])])
def test_an_absence_counts_from_25_minutes(began, every, minutes, events):
    assert found(silent(gets_a_key, began, minutes), gets_a_key, every=every) == events


def test_an_absence_without_a_change_is_none():
    assert found(silent(steady, BEGAN, 90), steady) == []


def test_a_silence_of_cloudwatch_is_no_absence():
    assert found(silent(gets_a_key, BEGAN, 90), silent(gets_a_key, BEGAN + 2, 86)) == []


@pytest.mark.parametrize(("first", "events"), [(9, []), (11, [("a", "away")])])
def test_a_new_hsm_that_only_catches_up_shows_no_change_of_keys(first, events):
    def joining(minute):
        return None if minute < BEGAN + 10 else first if minute < BEGAN + 25 else 10

    assert found(silent(steady, BEGAN, 90), joining) == events


def days(*counts):
    return {START + number * DAY: Extremes(*count) for number, count in enumerate(counts) if count}


@pytest.mark.parametrize(
    ("own", "numbers"),
    [
        ([(5, 5)] * 7, []),
        ([(5, 5)] * 2 + [None] + [(5, 5)] * 4, []),
        ([(5, 5)] * 2 + [(4, 5)] + [(5, 5)] * 4, [1, 2, 3, 4]),
        ([(4, 5)] + [(5, 5)] * 5 + [None], [0, 1, 2, 5, 6]),
    ],
)
def test_only_the_days_around_a_change_are_read(own, numbers):
    assert restless_days({"a": days(*own), "b": days(*[(5, 5)] * 7)}) == [START + number * DAY for number in numbers]


@pytest.mark.parametrize(
    ("first", "gap_minutes", "is_listed", "is_copy"),
    [(0, 0, False, False), (0, 0, True, True), (0, 14, False, True), (0, 17, True, False), (50, 3, False, False)],
)
def test_a_young_gap_may_be_a_copy_if_the_counts_before_are_known(first, gap_minutes, is_listed, is_copy):
    minutes = range(first, 60)
    counts = {"a": samples(behind(steady, 60 - gap_minutes, 60), minutes), "b": samples(steady, minutes)}
    assert bool(end_of_copy(counts, START + 60 * MINUTE, is_listed=is_listed)) is is_copy


@pytest.mark.parametrize(("last_minute_of_b", "is_copy"), [(57, True), (59, False)])
def test_a_gap_ends_only_when_every_hsm_is_counted_again(last_minute_of_b, is_copy):
    counts = {"a": samples(behind(steady, 50, 8), range(60)), "b": samples(steady, range(last_minute_of_b + 1))}
    assert bool(end_of_copy(counts, START + 60 * MINUTE)) is is_copy

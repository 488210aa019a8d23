"""A gap that stays is found whatever the counts do, and gaps that healthy HSMs make are not."""

import random
from datetime import timedelta
from itertools import accumulate

import pytest
from support.world import NOW

from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Ok
from hsmctl.cluster.rules.count_gaps import select_recent
from hsmctl.cluster.rules.lasting_gaps import gap_trend, present_gap
from hsmctl.cluster.rules.safety_checks import caught_up, equal_counts

MINUTE = timedelta(minutes=1)
AGES = range(60, 0, -1)
WANDERING = [500, *accumulate(random.Random(1).choices(range(-9, 12), k=60), initial=500)]


def counted(count, ages=AGES):
    return {NOW - age * MINUTE: count(age) for age in ages}


def trend(gap, count=lambda age: 500 - age // 5, ages=AGES, now=NOW):
    """HSM b is behind a and c by `gap`; both are functions of the age in minutes."""
    return gap_trend(
        {"a": counted(count), "b": counted(lambda age: count(age) - gap(age), ages), "c": counted(count)}, now
    )


@pytest.mark.parametrize(
    ("count", "size"),
    [
        (lambda age: 500, 1),
        (lambda age: 500 - age // 5, 1),
        (lambda age: 500 + age % 7, 1),
        (lambda age: WANDERING[age], 1),
        (lambda age: 500 - age, 2),
        (lambda age: 5000 - 10 * age, 20),
        (lambda age: 5000 + 10 * age, 20),
    ],
    ids=["at rest", "slow growth", "sawtooth", "random", "a key a minute", "ten a minute", "shrinking"],
)
def test_a_gap_that_stays_is_found_with_its_size_and_beginning(count, size):
    (hsm_id, gap), *others = trend(lambda age: size * (age <= 20), count).lasting.items()
    assert (hsm_id, gap.size, gap.since, others) == ("b", size, NOW - 20 * MINUTE, [])


def with_new_hsm(gap, *, others_scatter, others_ages=AGES):
    """HSM "new" has reported for 16 minutes, and was behind by `gap` in each."""
    counts = {
        "a": counted(lambda age: WANDERING[age]),
        "b": counted(lambda age: WANDERING[age] - others_scatter * (age % 2), others_ages),
        "new": counted(lambda age: WANDERING[age] - gap, range(16, 0, -1)),
    }
    return gap_trend(counts, NOW)


def test_the_few_gaps_of_a_new_hsm_are_judged_by_how_much_the_others_vary():
    assert not with_new_hsm(5, others_scatter=4).lasting


@pytest.mark.parametrize(("gap", "others_scatter"), [(1, 0), (20, 4)])
def test_a_new_hsm_that_is_further_behind_than_the_others_vary_is_found(gap, others_scatter):
    assert with_new_hsm(gap, others_scatter=others_scatter).lasting["new"].size == gap


def test_the_gaps_of_another_new_hsm_excuse_nothing():
    assert "new" in with_new_hsm(5, others_scatter=4, others_ages=range(16, 0, -1)).lasting


def test_a_gap_that_grows_is_found():
    gap = trend(lambda age: max(0, 40 - age), lambda age: 500 - age).lasting["b"]
    assert gap.since < gap.steady_since


@pytest.mark.parametrize(
    ("gap", "lasts"),
    [
        (lambda age: age <= 15, True),
        (lambda age: age <= 14, False),
        (lambda age: age > 1, False),
        (lambda age: age != 8, True),
        (lambda age: age % 5 != 0, False),
        (lambda age: age <= 30 and not 8 <= age <= 12, False),
        (lambda age: {1: 0, 6: 0, 30: 2}.get(age, 1), True),
        (lambda age: {1: 0, 2: 0, 30: 2}.get(age, 1), False),
    ],
    ids=[
        "15 minutes",
        "14 minutes",
        "just closed",
        "one dip",
        "comes and goes",
        "two copies",
        "dips and overshoots",
        "closed",
    ],
)
def test_a_gap_must_stay_for_15_minutes(gap, lasts):
    assert bool(trend(gap).lasting) is lasts


@pytest.mark.parametrize("rate", [1, 10, -10])
def test_regular_growth_explains_a_gap_of_one_minute_and_the_limit_is_said(rate):
    growing = trend(lambda age: rate, lambda age: 5000 - rate * age)
    assert not growing.lasting
    assert abs(rate) < growing.smallest <= 2 * abs(rate)


def test_a_batch_that_began_recently_explains_its_gap():
    assert not trend(lambda age: 5 * (age <= 20), lambda age: 500 + 10 * max(0, 21 - age)).lasting


def test_an_hsm_that_gets_every_copy_last_has_no_lasting_gap():
    chance = random.Random(2)
    for _ in range(100):
        on_their_way = [sum(chance.random() < 0.2 for _ in range(20)) for _ in range(61)]
        assert not trend(on_their_way.__getitem__, WANDERING.__getitem__).lasting


@pytest.mark.parametrize(
    ("ages", "lasts"),
    [(range(59, 0, -2), True), ((16, 9, 1), False), ((3, 2, 1), False), (range(60, 15, -1), False)],
    ids=["every other minute", "three values", "just joined", "no recent value"],
)
def test_a_minute_without_a_value_says_nothing(ages, lasts):
    assert bool(trend(lambda age: 1, ages=ages).lasting) is lasts


def test_few_values_are_enough_while_no_count_changes():
    assert trend(lambda age: 1, lambda age: 500, ages=(16, 1)).lasting
    assert not trend(lambda age: 1, lambda age: 500, ages=(2, 1)).lasting


def test_an_hsm_that_has_just_joined_does_not_hide_the_gap_of_another():
    counts = {"a": counted(lambda age: 500), "b": counted(lambda age: 499), "c": counted(lambda age: 501, (1,))}
    assert set(gap_trend(counts, NOW).lasting) == {"b"}


def test_a_repair_of_the_fullest_hsm_does_not_shrink_what_growth_explains():
    chance = random.Random(3)
    gaps = [chance.randint(0, 12) for _ in range(61)]
    plain = trend(gaps.__getitem__, lambda age: WANDERING[age] - 30 * age)
    repaired = trend(gaps.__getitem__, lambda age: WANDERING[age] - 30 * age - 500 * (age > 30))
    assert repaired.smallest > 0.8 * plain.smallest


@pytest.mark.parametrize(
    ("gaps", "count", "size"),
    [
        ({1: 1}, lambda age: 500, 1),
        ({1: 1, 30: 1}, lambda age: 500, 0),
        ({1: 1, 2: 1, 30: 1}, lambda age: 500, 1),
        ({1: 1, 2: 1}, WANDERING.__getitem__, 0),
        ({1: 1, 2: 1, 3: 1}, WANDERING.__getitem__, 1),
        ({1: 50}, WANDERING.__getitem__, 50),
    ],
    ids=["quiet", "as before", "longer than before", "busy", "busy, three minutes", "busy, large"],
)
def test_a_removal_does_not_wait_until_a_gap_has_lasted(gaps, count, size):
    assert present_gap(counted(count), counted(lambda age: count(age) - gaps.get(age, 0)), NOW).size == size


def test_a_replacement_waits_while_a_new_hsm_of_a_busy_cluster_has_only_been_behind():
    counts = {"old": counted(WANDERING.__getitem__), "new": counted(lambda age: WANDERING[age] - 2, (2, 1))}
    samples = Ok({hsm_id: [Sample(*value) for value in values.items()] for hsm_id, values in counts.items()})
    assert not equal_counts(["old", "new"], samples, NOW, can_wait=True).holds
    assert not caught_up(["new"], ["old"], samples, NOW).holds
    assert "can miss a gap" in equal_counts(["old", "new"], samples, NOW).why


@pytest.mark.parametrize(("second", "lasts"), [((4, 4), True), ((4, 5), False), ((5, 4), False), ((5, 5), False)])
def test_the_first_counts_of_a_cluster_differ_only_if_they_never_met(second, lasts):
    minutes = (NOW - timedelta(minutes=1), NOW)
    counts = {"hsm-1": dict.fromkeys(minutes, 5), "hsm-2": dict(zip(minutes, second, strict=True))}
    assert bool(gap_trend(counts, NOW).lasting) is lasts


def test_hsms_without_counts_do_not_differ():
    assert not gap_trend({"hsm-1": {}, "hsm-2": {}}, NOW).lasting


def test_recent_counts_are_those_of_the_last_15_minutes():
    samples = [Sample(NOW - timedelta(minutes=age), 5) for age in (16, 15, 1)]
    assert select_recent({"hsm-1": samples}, NOW) == {"hsm-1": samples[1:]}

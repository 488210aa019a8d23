"""The safety checks read and wait for no more than they need, and say only what they have seen."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import CLUSTER, HSMS, NOW, World, three_hsms

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied
from hsmctl.base.evidence import Ok
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.safety_checks import (
    Removal,
    caught_up,
    equal_counts,
    zones_left,
)
from hsmctl.cluster.safety_checks import SafetyChecks

A, B, C = HSMS
REMOVING_A = Removal(hsm_ids=frozenset({A}), keep={})


def repeat(world, key, inputs):
    """Repeat a check as an operation does before a deletion."""
    reader = world.hsmctl().use(SafetyChecks).readers()[key]
    return reader(Precondition(key=key, what="", holds=True, inputs=inputs), {"cluster_id": CLUSTER})


def test_an_active_hsm_has_not_failed_because_cloudwatch_cannot_be_read():
    world = World()
    world.estate.sick_error = Denied("cloudwatch:GetMetricData", "not authorized")
    assert not world.hsmctl().use(SafetyChecks).has_failed(three_hsms(), three_hsms().hsms[0])


def test_a_check_that_is_not_about_keys_reads_no_counts():
    world = World()
    world.estate.keys_error = AssertionError("CloudWatch was asked")
    assert repeat(world, SafetyCheck.SIZE, REMOVING_A.inputs).holds


def test_the_wait_for_counts_ends_when_every_hsm_has_a_new_one():
    world = World()
    world.hsmctl().use(SafetyChecks).await_counts(three_hsms(), NOW)
    assert world.clock.monotonic() == 60


@pytest.mark.parametrize(
    ("hsms_before", "leaving", "says"),
    [
        pytest.param(3, {A}, "2 AZs (minimum 2)", id="two remain"),
        pytest.param(1, set(), "1 AZ", id="it had only one"),
        pytest.param(2, {A, B}, "0 AZs", id="it is parked"),
    ],
)
def test_the_minimum_of_zones_is_named_only_where_it_applies(hsms_before, leaving, says):
    cluster = replace(three_hsms(), hsms=three_hsms().hsms[:hsms_before])
    assert zones_left(cluster, Removal(hsm_ids=frozenset(leaving), keep={})).what == f"the cluster will span {says}"


def samples(*counts):
    """One count for each minute up to now."""
    return [Sample(NOW - timedelta(minutes=len(counts) - minute), count) for minute, count in enumerate(counts)]


def test_counts_that_differ_by_a_key_on_its_way_are_only_about_equal():
    counts = {A: samples(5, 6, 6, 6, 7), B: samples(5, 5, 6, 6, 6)}
    assert equal_counts((A, B), Ok(counts), NOW).why == "about 7 each"


def test_a_gap_that_opened_after_an_hsm_stopped_reporting_is_shown():
    counts = {A: samples(5, 5, 5, 5, 5), B: samples(5, 5, 5, 4, 4), C: samples(5, 5, 5, 5, 5)[:2]}
    assert equal_counts(HSMS, Ok(counts), NOW).why == f"{A} 5, {B} 4, {C} 5"


def test_equal_last_counts_of_a_busy_cluster_can_hide_a_gap():
    counts = {A: samples(*(500, 510) * 15, 505), B: samples(*(505,) * 31)}
    assert equal_counts((A, B), Ok(counts), NOW).is_partial


@pytest.mark.parametrize("new_ids", [(), (C,)], ids=["it is not ACTIVE yet", "it has no count yet"])
def test_a_new_hsm_has_not_caught_up_before_it_is_counted(new_ids):
    assert not caught_up(new_ids, (A, B), Ok({A: samples(5), B: samples(5)}), NOW).holds

"""HSMs that never report in the same minute are compared all the same, by the sync check and before a removal."""

import random
from datetime import timedelta
from itertools import accumulate

import pytest
from support.sync.decision import decide
from support.world import CLUSTER, HSMS, NOW

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Ok
from hsmctl.cluster.rules.count_gaps import latest_common_counts, select_recent
from hsmctl.cluster.rules.safety_checks import caught_up, equal_counts
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.removing.decision import RemovalCounts


def reported(gaps, count=lambda age: 500, periods=(5, 5, 5), minutes=60):
    samples = {}
    for place, hsm_id in enumerate(HSMS):
        ages = reversed(range(place, minutes, periods[place]))
        samples[hsm_id] = [Sample(NOW - timedelta(minutes=age), count(age) - gaps[place]) for age in ages]
    return samples


def checked(samples, metric=KEY_METRIC):
    counts = {metric: latest_common_counts(select_recent(samples, NOW))}
    return judge(ClusterEvidence(cluster_id=CLUSTER, active=HSMS, at=NOW, counts=counts, series={metric: samples}))


@pytest.mark.parametrize("periods", [(5, 5, 5), (2, 2, 2), (3, 4, 5), (1, 5, 5), (10, 10, 10)])
@pytest.mark.parametrize("minutes", [13, 18, 60])
@pytest.mark.parametrize("gaps", [(0, 0, 0), (1, 0, 0), (0, 20, 0), (0, 0, 1), (1, 1, 0)])
def test_steady_equal_counts_pass_and_a_steady_gap_does_not(gaps, minutes, periods):
    samples = reported(gaps, periods=periods, minutes=minutes)
    behind = {hsm_id for hsm_id, gap in zip(HSMS, gaps, strict=True) if gap}
    report = checked(samples)
    assert bool(report.findings) is bool(behind)
    assert report.gap_limit == ""
    if minutes == 60:
        assert {hsm_id for problem in report.problems for hsm_id in problem.hsms} == behind
    assert equal_counts(HSMS, Ok(samples), NOW).holds is not bool(behind)
    assert caught_up(HSMS[:1], HSMS[1:], Ok(samples), NOW).holds is (HSMS[0] not in behind)


def test_the_counts_of_users_are_compared_too():
    assert checked(reported((0, -1, 0)), USER_METRIC).exit_code is ExitCode.NO


def test_one_value_of_each_hsm_cannot_show_that_a_gap_lasts():
    samples = reported((0, 20, 0), minutes=3)
    assert checked(samples).exit_code is ExitCode.PARTIAL
    assert equal_counts(HSMS, Ok(samples), NOW).unknown


def extra_keys(hsm_id, samples):
    (hsm,) = decide(hsm_id, ClusterEvidence(cluster_id=CLUSTER, active=HSMS), RemovalCounts(keys=samples)).hsms
    return hsm.extra_keys


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize("hsm_id", HSMS)
def test_a_change_that_only_one_hsm_has_reported_yet_is_no_gap(step, hsm_id):
    samples = reported((0, 0, 0), lambda age: 500 + step * (age == 0))
    assert checked(samples).findings == ()
    assert not extra_keys(hsm_id, samples)


@pytest.mark.parametrize("hours", [20, pytest.param(1000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("steps", [(-1, 1, *[0] * 8), range(-5, 6), range(-30, 5), (-10,)], ids=str)
def test_changing_counts_raise_no_alarm_and_show_the_gap_that_the_check_names(steps, hours):
    chance = random.Random(1)
    missed_gaps = 0
    refusals = 0
    for _ in range(hours):
        count = list(accumulate(chance.choices(steps, k=60), initial=5000)).__getitem__
        samples = reported((0, 0, 0), count)
        healthy = checked(samples)
        assert healthy.exit_code is ExitCode.OK
        refusals += not equal_counts(HSMS, Ok(samples), NOW).holds
        missed_gaps += checked(reported((0, healthy.smallest_gap, 0), count)).exit_code is not ExitCode.NO
    assert missed_gaps <= 0.01 * hours
    assert refusals <= 0.01 * hours


@pytest.mark.parametrize("periods", [(1, 1, 1), (5, 5, 5)])
@pytest.mark.parametrize("lead", [0, 1])
def test_a_dead_hsm_is_judged_by_its_last_counts(lead, periods):
    samples = reported((-lead, 0, 0), lambda age: 500 - 9 * (age < 20), periods)
    samples[HSMS[0]] = [sample for sample in samples[HSMS[0]] if NOW - sample.at > timedelta(minutes=30)]
    assert extra_keys(HSMS[0], samples) == lead

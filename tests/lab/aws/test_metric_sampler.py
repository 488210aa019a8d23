"""When the HSMs are measured, and when their values arrive."""

from functools import partial
from types import SimpleNamespace

import pytest

from hsmctl.aws.cluster import HsmState
from hsmctl.lab.aws.metric_sampler import MetricSampler
from hsmctl.lab.faults.control_plane import metric_distortion
from hsmctl.lab.faults.fault import ActiveFaults, new_fault

pytestmark = pytest.mark.extended

START = 1_800_000_000
HSMS = ("hsm-a", "hsm-b", "hsm-c")


class Bench:
    def __init__(self, faults_file, *, has_history=False):
        self.now = START
        self.busy = True
        self.hsms = list(HSMS)
        self.active = ActiveFaults(faults_file)
        self.sampler = MetricSampler(
            self.clusters,
            lambda _: {},
            partial(metric_distortion, self.active),
            lambda: self.now,
            is_busy=lambda: self.busy,
            has_history=has_history,
        )

    def clusters(self):
        hsms = {hsm_id: SimpleNamespace(hsm_id=hsm_id, state=HsmState.ACTIVE, measured_from=0) for hsm_id in self.hsms}
        return [SimpleNamespace(cluster_id="cluster-1", hsms=hsms)]

    def run(self, seconds):
        for _ in range(seconds):
            self.sampler.sample_due()
            self.now += 1
        return [(value.hsm_id, value.taken - START) for value in self.sampler.take_arrived()]


@pytest.fixture
def bench(tmp_path):
    return Bench(tmp_path / "faults.json")


def test_an_idle_lab_is_sampled_only_under_a_fault(bench):
    bench.busy = False
    assert bench.run(60) == []
    bench.active.add(new_fault("metrics-skewed"))
    assert len(bench.run(60)) == 3


def test_the_first_values_of_a_lab_without_a_history_are_not_replaced(bench):
    bench.sampler.sample_due()
    bench.now += 5
    bench.sampler.measure_again()
    assert bench.run(1) == [(hsm_id, 0) for hsm_id in HSMS]


def test_measuring_again_replaces_the_values_of_this_minute_unless_they_are_distorted(tmp_path):
    bench = Bench(tmp_path / "faults.json", has_history=True)
    bench.sampler.sample_due()
    bench.now += 5
    bench.sampler.measure_again()
    assert bench.run(1) == [(hsm_id, 5) for hsm_id in HSMS]
    bench.active.add(new_fault("metrics-skewed"))
    bench.sampler.measure_again()
    assert bench.run(1) == []


def test_all_hsms_are_measured_at_one_moment_even_if_one_joins(bench):
    assert bench.run(30) == [(hsm_id, 0) for hsm_id in HSMS]
    bench.hsms.append("hsm-d")
    assert bench.run(60) == [(hsm_id, 60) for hsm_id in bench.hsms]


def test_skewed_hsms_are_measured_once_a_minute_at_their_own_seconds(bench):
    bench.active.add(new_fault("metrics-skewed"))
    values = bench.run(120)
    assert len(values) == 6
    assert len({second % 60 for _, second in values}) == 3


def test_late_values_of_one_hsm_arrive_after_the_others(bench):
    bench.active.add(new_fault("metrics-late", hsm="hsm-b", seconds=50))
    assert bench.run(40) == [("hsm-a", 0), ("hsm-c", 0)]
    assert bench.run(15) == [("hsm-b", 0)]


def test_gaps_take_some_minutes_of_the_named_hsm(bench):
    bench.active.add(new_fault("metrics-gaps", hsm="hsm-b"))
    measured = [hsm_id for hsm_id, _ in bench.run(30 * 60)]
    assert measured.count("hsm-a") == 30
    assert 15 < measured.count("hsm-b") < 30

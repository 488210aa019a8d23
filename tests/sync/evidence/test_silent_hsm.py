"""An HSM that reports no counts does not hide that the other HSMs differ."""

from dataclasses import replace

import pytest
from support.cluster.safety_check_data import FakeMetrics
from support.command_run import hsmctl
from support.world import HSMS
from support.world_faults import FAULTS, SICK, healthy

from hsmctl.base.errors import ExitCode
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

A, _, C = HSMS
PARTIAL_COUNTS = "Not every HSM has a key count."


@pytest.fixture
def last_count_is_missing(monkeypatch):
    """The second HSM has not reported its keys in the last minute."""
    samples = FakeMetrics.samples

    def without_last_count(self, cluster_id, hsm_ids, metric, span):
        samples_by_hsm = samples(self, cluster_id, hsm_ids, metric, span)
        if metric == KEY_METRIC:
            return {**samples_by_hsm, SICK: samples_by_hsm[SICK][:-1]}
        return samples_by_hsm

    monkeypatch.setattr(FakeMetrics, "samples", without_last_count)


def check(world, *options):
    return hsmctl(world, "sync", "check", *options, context=world.context)


@pytest.mark.parametrize("options", [(), ("--via", "control")])
def test_a_key_that_is_lost_after_another_hsm_froze_shows_in_the_counts(last_count_is_missing, options):
    world = healthy()
    FAULTS["node-frozen"](world)
    world.estate.keys[C] = (1.0,) * 19 + (0.0,)
    assert f"different numbers of keys: 0 on {C}; 1 on {A}" in check(world, *options).out


def test_a_key_that_the_others_got_after_an_hsm_froze_is_no_difference(last_count_is_missing):
    world = healthy()
    FAULTS["node-frozen"](world)
    world.estate.keys |= dict.fromkeys((A, C), (1.0,) * 19 + (2.0,))
    assert "different numbers" not in check(world).out


def test_a_healthy_hsm_whose_count_is_late_raises_no_alarm(last_count_is_missing):
    world = healthy()
    world.estate.keys[A] = (1.0,) * 19 + (2.0,)
    ran = check(world, "--via", "control")
    assert ran.code == ExitCode.OK
    assert "different numbers" not in ran.out


def missing_key_beside(counts):
    """Return what the check prints if a key is not on every HSM, and the HSMs have these key counts."""
    world = healthy()
    (key,) = world.consoles.cluster.keys
    world.consoles.cluster.keys = (replace(key, coverage="inconsistent"),)
    world.estate.keys = dict(zip(HSMS, counts, strict=True))
    return check(world).out


def test_the_counts_are_shown_if_an_hsm_without_one_leaves_a_key_unlocated():
    assert f"{PARTIAL_COUNTS} The others have 0 on {C}; 1 on {A}." in missing_key_beside([(1.0,), (), (0.0,)])


@pytest.mark.parametrize(
    "counts", [[(1.0,), (), (1.0,)], [(5.0,), (5.0,), (1.0,)]], ids=["the others are equal", "every HSM has one"]
)
def test_counts_that_say_nothing_about_the_missing_count_are_not_shown(counts):
    assert PARTIAL_COUNTS not in missing_key_beside(counts)


def test_key_counts_are_not_shown_below_a_problem_of_a_user():
    world = healthy()
    FAULTS["user-mfa"](world)
    world.estate.keys = {A: (1.0,), SICK: (), C: (0.0,)}
    assert PARTIAL_COUNTS not in check(world).out

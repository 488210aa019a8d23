"""A short run of the model: random faults, checks, changes and time, judged by what the HSMs really hold."""

import pytest
from support.model.walk import (
    ACTIONS,
    REPAIR_SITUATIONS,
    SITUATIONS,
    Step,
    drawn,
    drawn_with_repairs,
    judge_walks,
    violation,
)

pytestmark = pytest.mark.extended

SEEDS = (6601, 6602, 6604, 6607, 6612, 6620, 6624, 6659, 6660, 6668, 6694)
"""Between them they take every kind of step, and reach each situation twice. Other weights need other seeds."""


def test_no_walk_breaks_a_promise():
    situations = judge_walks(SEEDS, monitors_every=40)
    assert [name for name in (*SITUATIONS, *ACTIONS) if not situations[name]] == []


def test_all_monitors_of_a_team_agree_after_every_step():
    assert judge_walks([7])["two machines showed a problem"]


def test_all_monitors_agree_while_a_colleague_removes_the_last_hsm():
    setting, _ = drawn(13)
    steps = [
        Step(action="remove_hsm", details=183, machine=0, cluster=0),
        Step(action="remove_hsm", details=207, machine=0, cluster=0),
        Step(action="remove_hsm_that_was_cut_off", details=508, machine=1, cluster=0),
    ]
    assert violation(setting, steps) == ""


def test_no_repair_breaks_a_promise():
    situations = judge_walks((2, 34), monitors_every=40, draw=drawn_with_repairs)
    assert [name for name in REPAIR_SITUATIONS if not situations[name]] == []

"""10,000 random faults, checks and changes on two machines, judged by what the HSMs in `tests/support/model` hold.

A failure shows the shortest walk. `-s` prints how often each situation was reached.
"""

import math

import pytest
from support.model.walk import ACTIONS, REPAIR_SITUATIONS, SITUATIONS, drawn_with_repairs, judge_walks

pytestmark = pytest.mark.slow


def test_no_long_run_breaks_a_promise(scale, seed):
    walks = math.ceil(250 * scale)
    situations = judge_walks(range(seed, seed + walks), monitors_every=40)
    print(f"\n{sum(situations[action] for action in ACTIONS):>7,} steps from seed {seed}")  # noqa: T201
    for situation in sorted(situations.keys() - ACTIONS.keys()):
        print(f"{situations[situation]:>7,} {situation}")  # noqa: T201
    if walks >= 150:  # fewer miss the rarest situations
        assert [name for name in (*SITUATIONS, *ACTIONS) if not situations[name]] == []


def test_all_monitors_agree_after_every_step(scale, seed):
    situations = judge_walks(range(seed, seed + max(4, round(20 * scale))))
    assert situations["two machines showed a problem"]


def test_no_repair_breaks_a_promise(scale, seed):
    walks = math.ceil(300 * scale)
    situations = judge_walks(range(seed, seed + walks), monitors_every=40, draw=drawn_with_repairs)
    if walks >= 60:
        assert [name for name in REPAIR_SITUATIONS if not situations[name]] == []

"""30 simulated days for each rate of key changes, checked every five minutes. `-rP` prints the table."""

import pytest
from support.sync.busy_days import RATES, simulated, table_row, tried_removals

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("rate", RATES)
def test_a_month_has_no_false_alarm_and_losses_are_reported(rate, pytestconfig):
    days = max(3, int(30 * pytestconfig.getoption("--scale")))
    tallies = simulated(rate, days=days, seed=int(pytestconfig.getoption("--seed") or 0))
    for timing, tally in tallies.items():
        print(table_row(rate, timing, tally))  # noqa: T201 - the figures of the manual
    for tally in tallies.values():
        assert tally["false alarms"] == tally["wrongly certain"] == 0
        assert tally["listed losses reported"] == tally["listed losses"]
    reported = sum(tally["counted losses reported"] for tally in tallies.values())
    assert reported >= 0.99 * sum(tally["counted losses"] for tally in tallies.values())


@pytest.mark.parametrize("rate", RATES)
def test_on_healthy_days_a_removal_needs_no_waiver(rate, pytestconfig, tmp_path):
    days = max(30, int(30 * pytestconfig.getoption("--scale")))  # fewer tries cannot measure one in a hundred
    tally = tried_removals(rate, tmp_path, days=days, seed=int(pytestconfig.getoption("--seed") or 0))
    print(f"{rate:>5} changes/h, removals: {dict(tally)}")  # noqa: T201 - the figures of the manual
    assert tally["passed"] >= 0.99 * tally["tries"]

"""On a lab that has just become busy, no plan deletes the last copy of an unlisted user's key without a word."""

import re

import pytest
from support.forked_runs import data, hsmctl
from support.lab.live_lab import until
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.slow


def test_the_plan_names_the_user_and_gives_that_check_no_tick():
    with rehearsal("--hsms 3 --seed-keys 2 --workload --copy-time 1s"):
        hsm_id = data("hsm list", "[2].hsm_id")
        until(lambda: hsmctl(f"lab fault inject key-sole --hsm {hsm_id} --key batch-master", (0, 5)).code == 0)
        plan = hsmctl(f"hsm remove {hsm_id} --update-clients --dry-run", (0, 5)).out
        # If an HSM happens to be counted while the workload starts, the plan is refused instead.
        assert re.search(r"\? The keys of batch_cu are only counted\.|× .* of batch_cu", plan)
        assert "✓ no key or user" not in plan

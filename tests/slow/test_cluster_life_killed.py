"""A cluster's life with kill -9 at the start and at the end of each step that concerns client hosts or a restore."""

import re
from functools import partial

import pytest
from slow.interruptions import die_at
from support.forked_runs import KILLED, data, hsmctl
from support.lab.cluster_life import life

pytestmark = pytest.mark.slow

ACTIONS = {
    "admit-client",
    "set-up-client",
    "set-up-other-client",
    "initialize-cluster",
    "admit-host",
    "install-customer-ca",
    "configure-client",
    "connect-host",
    "revoke-host",
    "update-clients",
    "check-client-addresses",
    "wait-gone",
    "wait-backup",
    "wait-deleted",
}
"""The last four also read the hosts or say what is left. The lab's restored clusters need no check-restored-ca."""


def test_applications_find_their_key_after_every_stage() -> None:
    killed_actions = set()

    def change(line: str) -> None:
        next_line = line
        for step in data(f"{line} --dry-run", "steps"):
            if step["action"] in {*ACTIONS, "check-restored-ca"}:
                for record in ("step-started", "step-done"):
                    hsmctl(next_line, (KILLED,), prepare=partial(die_at, record, step["number"]))
                    next_line = continuation(line)
                killed_actions.add(step["action"])
        hsmctl(next_line)
        assert data("operation list") == []

    with life(change) as cluster:
        cluster.live()
        assert set(data("operation list --all", "[].state")) == {"finished"}
    assert killed_actions >= ACTIONS


def continuation(line: str) -> str:
    """`cluster up` is run again; any other change is resumed."""
    if line.startswith("cluster up"):
        return line
    (operation_id,) = data("operation list", "[].operation_id")
    return " ".join([f"operation resume {operation_id}", *re.findall(r"--confirm \S+", line)])

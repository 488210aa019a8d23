"""What `status` says after a comparison of HSMs that found a key being copied."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.sync.readings import key
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.state.rules.past_check import Cell, PastCheck, PastDifference, PastReplica

NEW_KEY = PastDifference(identity=key().identity, replica=HSMS[1], cell=Cell.HEALING)
REPLICAS = tuple(PastReplica(name=name, keys=5, wrong=0) for name in HSMS)
CHECK = PastCheck(
    at=NOW, scope=CLUSTER, verdict="incomplete", says="", exit=6, keys=5, replicas=REPLICAS, troubles=(NEW_KEY,)
)


@pytest.mark.parametrize(
    ("check", "severity"),
    [
        (CHECK, "pending"),
        (replace(CHECK, at=NOW - timedelta(minutes=15)), "unknown"),
        (replace(CHECK, replicas=()), "unknown"),
        (replace(CHECK, replicas=(replace(REPLICAS[0], keys=None), *REPLICAS[1:])), "unknown"),
        (replace(CHECK, troubles=(NEW_KEY, replace(NEW_KEY, cell=Cell.CHANGING))), "unknown"),
        (replace(CHECK, troubles=()), "unknown"),
    ],
)
def test_it_is_pending_only_while_recent_and_if_nothing_else_was_unknown(check, severity):
    world = World()
    world.history.record(check, frozenset())
    query = "clusters[0].findings[?about == 'sync check'].severity"
    assert hsmctl(world, "status", "-o", "json", "--query", query).document == [severity]

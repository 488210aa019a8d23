"""A count vouches for a user who was not listed only if the audit logs show no newer key of another."""

from datetime import timedelta

import pytest
from support.host.memory_clients import Stored
from support.status.scheduled_world import ScheduledWorld
from support.world import CLUSTER, HSMS, NOW

from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.sync.listing.key_listing import KeyListings

COPIED = "CN_EXTRACT_MASKED_OBJECT_USER"
MADE = "CN_GENERATE_KEY"


@pytest.mark.parametrize(
    ("events", "covers_all"),
    [
        ([(MADE, 99, 10), (COPIED, 99, 10)], False),
        ([(MADE, 99, 10)], True),
        ([(MADE, 99, 600), (COPIED, 99, 600)], True),
        ([(MADE, 4, 10), (COPIED, 4, 10)], True),
        ([(MADE, 99, 10), (COPIED, 99, 10), ("CN_TOMBSTONE_OBJECT", 99, 5)], True),
    ],
    ids=["newer", "session key", "older", "listed", "deleted"],
)
def test_all_keys_is_not_said_on_an_outdated_count(tmp_path, events, covers_all):
    world = ScheduledWorld.at(tmp_path)
    for users in world.consoles.cluster.users.values():
        users["billing"] = Stored("crypto-user", "unknown")
    world.audit.logs[HSMS[0]] = [
        AuditEntry(at=NOW - timedelta(seconds=age), sequence=0, opcode=opcode, code=0, response="", handles=(handle,))
        for opcode, handle, age in events
    ]
    assert ("all 5 keys" in world.run("sync", "check").out) is covers_all
    listings = world.hsmctl(world.context, folder=tmp_path).use(KeyListings)
    assert listings.list(world.plane.held[CLUSTER]).scope.complete is covers_all

"""A role that lists keys reads the secrets of every crypto user, and never that of an admin."""

import json
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import Stored
from support.world import World, aws_context

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry

USERS = ("admin", "alice", "billing", "kmsuser", "payments")


@pytest.mark.parametrize(("host_answers", "readable"), [(True, ["billing", "payments"]), (False, ["billing"])])
def test_a_viewer_reads_the_secrets_of_users_that_are_known_as_crypto_users(host_answers, readable):
    world = World()
    for users in world.consoles.cluster.users.values():
        users |= {name: Stored("admin" if name in ("admin", "alice") else "crypto-user", "") for name in USERS}
    if not host_answers:
        world.consoles.cluster.down["app1"] = Unreachable("app1", "timed out")
    passwords = {name: Source(SourceKind.SECRETS_MANAGER, (f"hsm/{name}",)) for name in USERS}
    context = replace(
        aws_context(), passwords=passwords, crypto_users=("billing",), clients=(ClientEntry(name="app1", host="app1"),)
    )
    ran = hsmctl(world, "iam", "policy", "viewer", context=context)
    statements = json.loads(ran.out)["Statement"]
    beyond_metadata = [allowed for allowed in statements if allowed["Action"] != ["secretsmanager:DescribeSecret"]]
    assert [name for name in USERS if f"hsm/{name}-" in json.dumps(beyond_metadata)] == readable
    assert ("alice, payments" in ran.err) is not host_answers

"""A rotation keeps who can use a cluster's key, and the filter of a change does not match ids by chance."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.token.rules.key_name import KeyName


def with_id(label, key_id):
    key = aes(label)
    return replace(key, identity=key.identity._replace(key_id=bytes.fromhex(key_id)))


def cluster(**changes):
    world = World([with_id("payments", "db41f07c"), with_id("db-old", "0a01")])
    for users in world.consoles.cluster.users.values():
        users["bob"] = users["crypto_user"]
    report = ReportedKey(
        reference="0x1",
        label="payments",
        object_class="secret-key",
        coverage="full",
        owners={"crypto_user": "full"},
        use_quorum=0,
        attributes={"class": "secret-key", "label": "payments", "id": "0xdb41f07c"},
    )
    world.consoles.cluster.keys = (replace(report, **changes),)
    return world


def rotation(world, *more):
    return hsmctl(world, "key", "rotate", "payments", "--label", "next", "--dry-run", *more)


def test_the_new_key_is_shared_before_the_old_one_is_disabled():
    planned = rotation(cluster(shared={"bob": "full"}), "--disable-old")
    assert planned.code == 0, planned.out
    assert planned.out.index("share secret-key next with bob") < planned.out.index("disable secret-key")


@pytest.mark.parametrize(("shared", "met"), [({}, False), ({"bob": "inconsistent"}, False), ({"bob": "full"}, True)])
def test_the_old_key_is_not_disabled_while_one_of_its_users_lacks_the_new_one(shared, met):
    world = cluster()
    connection = world.hsmctl()
    replicas = connection.replicas.of_cluster(connection.account.cluster_or_only(None))
    scope = ChangeScope(replicas=replicas, cluster_id=CLUSTER, account="", region="")
    plan = connection.use(KeyRotation).plan(scope, KeyName.parse("payments"), "next", disable=True, seconds=10)
    (planned,) = plan.steps[-1].preconditions
    (old,) = world.consoles.cluster.keys
    new_attributes = {"class": "secret-key", "id": f"0x{planned.inputs['new_id']}"}
    new = replace(old, reference="0x2", shared=shared, attributes=new_attributes)
    world.consoles.cluster.keys = (replace(old, shared={"bob": "full"}), new)
    read = playbook_of(connection, "key").readers[planned.key]
    assert read(planned, {"cluster_id": CLUSTER}).met is met


def test_the_owner_keeps_access_if_another_user_rotates():
    planned = rotation(cluster(owners={"bob": "full"}, shared={"crypto_user": "full"}))
    assert "next with bob" in planned.out
    assert "next with crypto_user" not in planned.out
    assert "belongs to bob" in planned.out


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"use_quorum": 2, "shared": {"bob": "full"}}, "use 2, manage 0"),
        ({"use_quorum": 2, "manage_quorum": 2}, "use 2, manage 2, 1 user"),
        ({"manage_quorum": 2, "shared": {"bob": "full"}}, "use 0, manage 2"),
        ({"manage_quorum": None}, "disagree"),
        ({"shared": {"bob": "inconsistent"}}, "only some HSMs"),
        ({"shared": {"admin": "full"}}, "its role is admin"),
        ({"label": "another"}, "lists 0 keys"),
    ],
)
def test_a_rotation_that_cannot_carry_everything_over_is_refused(changes, why):
    planned = rotation(cluster(**changes))
    assert (planned.code, why in " ".join(planned.out.split())) == (ExitCode.CONFLICT, True)


def test_a_rotation_is_refused_if_the_client_host_fails_or_misses_an_hsm():
    world = cluster(shared={"bob": "full"})
    world.consoles.cluster.connected -= {HSMS[2]}
    assert rotation(world).code == ExitCode.CONFLICT
    world = cluster()
    world.consoles.cluster.down = {host: Unreachable(host, "no answer") for host in world.consoles.names()}
    assert rotation(world).code == ExitCode.CONFLICT


@pytest.mark.parametrize(
    ("terms", "labels"),
    [
        ("db*", ["db-old"]),
        ("db", ["db-old"]),
        ("!db", ["payments"]),
        ("id:db*", ["payments"]),
        ("secret !id:0a01", ["payments"]),
    ],
)
def test_the_filter_of_a_change_matches_an_id_only_if_it_says_so(terms, labels):
    planned = hsmctl(cluster(), "key", "delete", "--filter", terms, "--now", "test", "--dry-run")
    assert [label for label in ("payments", "db-old") if label in planned.out] == labels


def test_a_key_that_is_left_out_by_its_bare_id_is_not_deleted():
    planned = hsmctl(cluster(), "key", "delete", "--filter", "secret !0a01", "--now", "test", "--dry-run")
    assert (planned.code, "!id:0a01" in planned.err) == (ExitCode.USAGE, True)

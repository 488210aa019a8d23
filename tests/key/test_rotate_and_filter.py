"""A rotation keeps who can use a cluster's key, and the filter of a change does not match ids by chance."""

from dataclasses import replace

import pytest
from support.changes.meanwhile import BeforeRecord, happen, interrupt, race
from support.changes.ordinary_world import usable
from support.changes.scenes import run
from support.command_run import hsmctl
from support.sync.applications import stored_password
from support.token.token_fake import FakeObjects
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.token.rules.key_name import KeyName

pytest_plugins = ["support.changes.fixtures"]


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
    assert planned.code == ExitCode.CONFLICT
    assert why in " ".join(planned.out.split())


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
    assert planned.code == ExitCode.USAGE
    assert "!id:0a01" in planned.err


@pytest.mark.extended
def test_the_old_key_stays_enabled_if_its_successor_is_gone(scene_world):
    happen(scene_world, "key share data --with ann")
    line = "key rotate data --label new --disable-old"
    step_count = len(run(scene_world, f"{line} --dry-run --json").document["data"]["steps"])
    keys = scene_world.tokens.held[CLUSTER]
    ran = run(scene_world, line, BeforeRecord("step-done", step_count - 1, keys.pop))
    assert "the new key no longer exists" in ran.err
    assert "encrypt" in keys[0].attributes


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "why"), [({"manage_quorum": 2}, "too few approvers"), ({"coverage": "inconsistent"}, "inconsistent")]
)
def test_a_rotation_checks_the_new_key_before_it_renames_it(scene_world, change, why):
    def change_new_key(scene_world):
        cluster = scene_world.consoles.cluster
        cluster.changes[cluster.keys[-1].reference] = change

    ran = race(scene_world, "key rotate data --rename-old old", "rename-new-key", change_new_key)
    assert why in ran.err, ran.err
    assert scene_world.tokens.held[CLUSTER][-1].identity.label != b"data"


@pytest.mark.extended
def test_the_old_key_stays_enabled_while_an_hsm_lacks_its_successor(scene_world, monkeypatch):
    cluster = scene_world.consoles.cluster
    report = cluster.report

    def report_new_key_as_uneven(key):
        return replace(report(key), coverage="inconsistent") if key.identity.label == b"new" else report(key)

    monkeypatch.setattr(cluster, "report", report_new_key_as_uneven)
    assert run(scene_world, "key rotate data --label new --disable-old").code == ExitCode.PARTIAL
    assert "encrypt" in scene_world.tokens.held[CLUSTER][0].attributes


@pytest.mark.extended
def test_a_resumed_rotation_does_not_adopt_its_key_beside_a_namesake(scene_world):
    resume = interrupt(scene_world, "key rotate data --label new --disable-old", "step-done")
    scene_world.tokens.held[CLUSTER].append(usable("new"))
    assert "another key has got the label new" in run(scene_world, resume).err
    assert [record["kind"] for record in scene_world.journal.written].count("key-generated") == 1


@pytest.mark.parametrize(("module", "is_refused"), [("libcloudhsm_pkcs11.so", True), ("libsofthsm2.so", False)])
def test_a_token_without_its_cluster_cannot_show_the_quorum(tmp_path, module, is_refused):
    password = stored_password(tmp_path, "crypto_user")
    token = TokenEntry(name="hsm", module=f"/lib/{module}", user="crypto_user", password=password)
    context = Context(name="tokens", read_only=False, tokens=(token,))
    line = ("key", "rotate", "payments", "--label", "next", "--dry-run")
    planned = hsmctl(cluster(), *line, context=context)
    assert planned.code == (ExitCode.CONFLICT if is_refused else ExitCode.OK)
    assert ("name the token's cluster" in planned.out) == is_refused
    assert hsmctl(cluster(), *line, "--allow-break", "it has none", context=context).code == ExitCode.OK


def test_a_quorum_about_which_hsms_disagree_needs_the_override():
    world = cluster(manage_quorum=None, use_quorum=None)
    assert rotation(world).code == ExitCode.CONFLICT
    assert rotation(world, "--allow-break", "it has none").code == ExitCode.OK


def test_a_key_with_a_quorum_and_a_template_needs_the_override(monkeypatch):
    monkeypatch.setattr(FakeObjects, "constraints", lambda *_: {"wrap_template": "00"})
    world = cluster(shared={"bob": "full"}, use_quorum=2, manage_quorum=2)
    assert "would lack the wrap_template" in rotation(world).out
    assert rotation(world, "--allow-break", "the quorum matters more").code == ExitCode.OK

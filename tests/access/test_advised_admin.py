"""While the default admin is locked, a refusal advises the admin who is in use, or whom the settings name."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.key.clones import report_of
from support.world import CLUSTER, HSMS, World, lab_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind

LABEL = "db-kek-001"
KNOWS_BOB = replace(lab_context(), passwords={"bob": Source(SourceKind.PROMPT)})


@pytest.fixture
def world():
    """The admins alice and bob are approvers, and one HSM lacks the crypto user carol."""
    world = World()
    cluster = world.consoles.cluster
    approver = Stored("admin", ADMIN_PASSWORD, quorum=True)
    for users in cluster.users.values():
        users.update(admin=replace(users["admin"], failures=5), alice=approver, bob=approver)
    for hsm_id in HSMS[1:]:
        cluster.users[hsm_id]["carol"] = Stored("crypto-user", "her password")
    key = next(key for key in world.keys if key.identity.label == LABEL.encode())
    report = report_of(key, "0x00000000000027c1")
    cluster.keys = (report,)
    return world


def advice(world, line, context, folder):
    ran = hsmctl(world, *line.split(), "--cluster", CLUSTER, context=context, folder=folder)
    assert ran.code == ExitCode.CONFLICT, ran.err
    return ran.out + ran.err


@pytest.mark.parametrize(
    "line",
    [
        f"key share {LABEL} --with carol",
        "key generate aes --label new --share-with carol",
        "user create carol --role crypto-user",
        "quorum set user 2",
    ],
)
def test_the_settings_name_the_admin(world, line, tmp_path):
    assert "--admin bob" in advice(world, line, KNOWS_BOB, tmp_path)


def test_a_rotation_names_the_admin_of_the_settings(world, tmp_path):
    cluster = world.consoles.cluster
    cluster.keys = (replace(cluster.keys[0], shared={"carol": "full"}),)
    assert "--admin bob" in advice(world, f"key rotate {LABEL} --label new --dry-run", KNOWS_BOB, tmp_path)


@pytest.mark.parametrize(
    "line",
    [
        "quorum set user 2",
        "user delete alice --dry-run",
        "user create carol --role crypto-user",
        "user create carol --role crypto-user --if-missing",
    ],
)
def test_the_admin_in_use_is_named_again(world, line, tmp_path):
    world.consoles.cluster.values["cluster"] = 2
    assert "--admin bob" in advice(world, f"{line} --admin bob", lab_context(), tmp_path)


def test_an_admin_who_cannot_repair_is_sent_to_the_one_of_the_settings(world, tmp_path):
    assert "--admin bob" in advice(world, "user repair carol", KNOWS_BOB, tmp_path)

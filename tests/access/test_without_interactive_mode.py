"""Proves that a plan which needs the interactive mode of cloudhsm-cli refuses early and names what to type."""

import re
from dataclasses import replace

import pytest
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.world import CLUSTER, World

from hsmctl.base.errors import ExitCode
from hsmctl.lab.client.command_parser import parse

LOGIN = "login --username admin --role admin"
ALICE = "--username alice --role crypto-user"


@pytest.fixture
def world(tmp_path):
    world = World()
    assert hsmctl(world, "user", "create", "alice", "--role", "crypto-user", folder=tmp_path).code == ExitCode.OK
    world.consoles.cluster.has_interactive_mode = False
    world.consoles.cluster.attempts.clear()
    return world


def typed(world, folder, line):
    """Run a change that must be refused before any login, and return the commands that it names for the prompt."""
    ran = hsmctl(world, *line.split(), "--confirm", CLUSTER[-6:], folder=folder)
    assert ran.code == ExitCode.CONFLICT, ran.err
    assert "needs the interactive mode of cloudhsm-cli" in ran.err
    assert world.consoles.cluster.attempts == []
    lines = re.findall("`(.*?)`", ran.err.rpartition("`cloudhsm-cli interactive`")[2])
    for command in lines:
        parse(command.split())
    return lines


def test_no_password_is_saved_for_a_user_that_cannot_be_created(world, tmp_path):
    lines = typed(world, tmp_path, f"user create bob --role admin --sink file:{tmp_path}/bob")
    assert lines == [LOGIN, "user create --username bob --role admin"]
    assert not (tmp_path / "bob").exists()


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("user change-password alice", f"user change-password {ALICE}"),
        ("user mfa enrol alice --key {key}", f"user change-mfa token-sign {ALICE} --token TOKEN_FILE"),
        (
            "quorum register admin --key {key}",
            "user change-quorum token-sign register --public-key PUBLIC_KEY_FILE --signed-token TOKEN_FILE",
        ),
    ],
)
def test_passwords_and_keys_of_users_are_typed(world, tmp_path, line, command):
    assert typed(world, tmp_path, line.format(key=write_key(tmp_path / "key.pem")))[-1] == command


def test_an_approved_change_is_typed_with_its_token(world, tmp_path):
    world.consoles.cluster.values["user"] = 2
    assert typed(world, tmp_path, "user delete alice") == [
        LOGIN,
        "quorum token-sign generate --service user --token TOKEN_FILE",
        f"user delete {ALICE} --approval TOKEN_FILE",
    ]


def test_a_change_by_an_admin_with_mfa_is_typed(world, tmp_path):
    for users in world.consoles.cluster.users.values():
        users["admin"] = replace(users["admin"], mfa=True)
    assert typed(world, tmp_path, "quorum delete --everybody") == [
        f"{LOGIN} mfa-token-sign --token TOKEN_FILE",
        "quorum token-sign delete --scope all",
    ]


def test_a_change_without_password_mfa_or_quorum_is_planned(world, tmp_path):
    assert hsmctl(world, "quorum", "delete", "--dry-run", folder=tmp_path).code == ExitCode.OK

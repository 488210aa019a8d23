"""Proves that a plan which needs the interactive mode of cloudhsm-cli refuses early and names what to type."""

import base64
import re
import subprocess
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import MANUAL
from hsmctl.host.io.cli_session import signed_tokens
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


def test_a_user_is_created_with_single_commands(world, tmp_path):
    assert hsmctl(world, "user", "create", "bob", "--role", "admin", folder=tmp_path).code == ExitCode.OK


def test_without_a_terminal_the_commands_are_printed_with_the_place_of_the_password(world, tmp_path):
    world.consoles.cluster.has_terminal = False
    ran = hsmctl(world, "user", "create", "bob", "--role", "admin", "--sink", f"file:{tmp_path}/bob", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert f"`user create --username bob --role admin`; give bob the password in file {tmp_path}/bob" in ran.err


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("user mfa enrol alice --key {key}", f"user change-mfa token-sign {ALICE} --token TOKEN_FILE"),
        (
            "quorum register admin --key {key}",
            "user change-quorum token-sign register --public-key PUBLIC_KEY_FILE --signed-token TOKEN_FILE",
        ),
    ],
)
def test_keys_of_users_are_typed(world, tmp_path, line, command):
    assert typed(world, tmp_path, line.format(key=write_key(tmp_path / "key.pem")))[-1] == command


def test_an_approved_change_is_typed_with_its_token(world, tmp_path):
    world.consoles.cluster.values["user"] = 2
    assert typed(world, tmp_path, "user delete alice") == [
        LOGIN,
        "quorum token-sign generate --service user --token TOKEN_FILE",
        f"user delete {ALICE} --approval TOKEN_FILE",
    ]


def test_no_bundle_is_advised_where_it_cannot_work(world, tmp_path):
    world.consoles.cluster.values["user"] = 2
    ran = hsmctl(world, "user", "delete", "alice", "--dry-run", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "--bundle" not in ran.out + ran.err


def test_no_commands_are_printed_while_another_check_refuses_the_change(world, tmp_path):
    world.consoles.cluster.values["user"] = 2
    world.consoles.cluster.connected = set(HSMS[:2])
    ran = hsmctl(world, "user", "delete", "alice", "--confirm", CLUSTER[-6:], folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "needs the interactive mode" in ran.err
    assert "cloudhsm-cli interactive" not in ran.out + ran.err


def test_the_manuals_line_signs_a_token_as_hsmctl_does(tmp_path):
    key = load_pem_private_key(Path(write_key(tmp_path / "alice.pem")).read_bytes(), None)
    value = base64.b64encode(bytes(range(32))).decode()
    (line,) = (line for line in (MANUAL / "client-hosts.md").read_text().splitlines() if "pkeyutl" in line)
    printed = subprocess.check_output(["sh", "-c", f"VALUE={value}; {line}"], cwd=tmp_path, text=True)
    sign = partial(key.sign, padding=PKCS1v15(), algorithm=Prehashed(SHA256()))
    assert signed_tokens({"tokens": [{"unsigned": value}]}, sign)["tokens"][0]["signed"] == printed


def test_a_change_by_an_admin_with_mfa_is_typed(world, tmp_path):
    for users in world.consoles.cluster.users.values():
        users["admin"] = replace(users["admin"], mfa=True)
    assert typed(world, tmp_path, "quorum delete --everybody") == [
        f"{LOGIN} mfa-token-sign --token MFA_FILE",
        "quorum token-sign delete --scope all",
    ]


def test_a_change_without_password_mfa_or_quorum_is_planned(world, tmp_path):
    assert hsmctl(world, "quorum", "delete", "--dry-run", folder=tmp_path).code == ExitCode.OK

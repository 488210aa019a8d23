"""Proves that `explain` explains known errors, and exits with 1 for an unknown one."""

import re

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.app.root import root
from hsmctl.base.errors import ExitCode
from hsmctl.cli.verb import Noun
from hsmctl.host.rules.cli_messages import CATALOGUE
from hsmctl.token.rules.return_values import NAMES, meaning


def test_a_name_and_a_message() -> None:
    ran = hsmctl(World(), "explain", "CKR_PIN_LOCKED:", "HSM is disconnected")
    assert ran.code == ExitCode.OK
    assert [line.split("  ")[0] for line in ran.out.splitlines() if not line.startswith(" ")] == [
        "HSM is disconnected",
        "CKR_PIN_LOCKED (0x0A4)",
    ]
    assert "next: an admin sets a new password" in ran.out


def test_what_nobody_knows_is_no() -> None:
    ran = hsmctl(World(), "explain", "everything is fine")
    assert (ran.code, ran.out) == (ExitCode.NO, "")
    assert "unknown error" in ran.err


STEPS = sorted({entry.next for entry in CATALOGUE} | {meaning(name).next for name in NAMES.values()})


@pytest.mark.parametrize("step", [step for step in STEPS if "hsmctl" in step])
def test_a_next_step_is_a_command_there_is(step: str) -> None:
    for noun, verb in re.findall(r"hsmctl ([a-z]+) ([a-z-]+)", step):
        found = root.commands.get(noun) or root.get_command(None, noun)  # type: ignore[arg-type]
        assert isinstance(found, Noun)
        assert verb in found.list_commands(None)


@pytest.mark.parametrize(
    ("text", "is_missing_key"),
    [
        ("key not found", True),
        ("Key with label 'orders-kek' was not found", True),
        ("The private key could not be found", True),
        ("pkcs11.exceptions.NoSuchKey: No key matching", True),
        ("Failed to find private key", True),
        ("Alias <release> does not exist", True),
        ("key file not found", False),
        ("could not find key file", False),
        ("host key for app1 not found", False),
        ("An error occurred (NoSuchKey): The specified key does not exist", False),
        ("monkey not found", False),
    ],
)
def test_the_words_of_an_application_for_a_missing_key(text, is_missing_key):
    assert ("one HSM probably lacks the key" in hsmctl(World(), "explain", text).out) == is_missing_key

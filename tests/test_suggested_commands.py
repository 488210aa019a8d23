"""The two checks that keep a suggested command from losing its context: of the source, and of every test's run."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.suggested_commands import flattening_fault

from hsmctl.base.command import AwsCommand, Command, ShellContext

faults_of = runpy.run_path(str(Path(__file__).parents[1] / "scripts" / "check-commands"))["faults_of"]
STATUS = Command("status", cluster=None)


@pytest.mark.parametrize(
    "source",
    [
        'hint = "run hsmctl sync check"',
        'hint = f"hsmctl --region {region} cluster create"',
        'hint = "hsmctl config set user ops"',
        "hint = f\"run {Command('status', cluster=None)}\"",
        'hint = shell_line(t"hsmctl --region {region} cluster create")',
        "hint = shell_line(t\"watch {Command('status', cluster=None)}\")",
        'hint = ", ".join(Command("user repair", user, cluster=None) for user in users)',
        '@cluster_rule("AV-01", fix="hsmctl status")\ndef check(): ...',
    ],
)
def test_source_that_loses_the_context_is_refused(source):
    assert len(list(faults_of(source))) == 1


@pytest.mark.parametrize(
    "source",
    [
        'hint = "run " + Command("status", cluster=None)',
        'hint = "see hsmctl help sync"',
        'hint = "hsmctl --lab status"',
        'says = "hsmctl cannot list the keys"',
        '@verb("list", "hsmctl hsm list")\ndef run():\n    """Like hsmctl status."""',
    ],
)
def test_source_that_needs_no_context_or_keeps_it_passes(source):
    assert list(faults_of(source)) == []


def frame_in(module):
    return SimpleNamespace(f_globals={"__name__": module}, f_lineno=7)


@pytest.mark.parametrize("text", [STATUS, "run " + STATUS, AwsCommand(t"sts get-caller-identity")])
def test_an_f_string_of_the_product_must_not_take_a_command_without_context(text):
    assert flattening_fault(text, frame_in("hsmctl.status")).startswith("hsmctl.status:7")


def test_an_f_string_may_take_a_command_that_has_its_context():
    assert flattening_fault(STATUS.in_context(ShellContext()), frame_in("hsmctl.status")) == ""


def test_f_strings_are_watched_in_every_test():
    assert Command.__format__ is not str.__format__

"""Every shell command of the four core jobs has a key or a menu entry, or a reason to be run in a shell only."""

from collections.abc import Iterator
from importlib import import_module

import pytest
from support.verb_table import VERBS

from hsmctl.app import forms
from hsmctl.app.root import MODULES
from hsmctl.cli.verb import Noun
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.frame.unavailable_command import is_shell_only

pytestmark = pytest.mark.extended

NOUNS = ("cluster", "hsm", "backup", "client", "user", "quorum", "mtls", "login", "sync", "net", "key", "token")
OWN_WAYS = {verb: row.on_screen for verb, row in VERBS.items() if row.on_screen}
SHELL_ONLY = [verb for verb, row in VERBS.items() if row.shell_only]


def commands_of(noun: Noun, path: tuple[str, ...]) -> Iterator[str]:
    for name in noun.list_commands(None):
        command = noun.get_command(None, name)
        if isinstance(command, Noun):
            yield from commands_of(command, (*path, name))
        else:
            yield " ".join((*path, command.name))


def test_every_command_of_the_core_jobs_is_offered_or_has_a_reason_not_to_be() -> None:
    commands = {path for name in NOUNS for path in commands_of(import_module(MODULES[name]).noun, (name,))}
    with_form = {" ".join(command.form) for _, command in commands_by_screen()}
    assert commands - with_form == {*OWN_WAYS, *SHELL_ONLY}
    assert set(OWN_WAYS.values()) <= {(screen, command.name) for screen, command in commands_by_screen()}
    assert set(filter(is_shell_only, commands)) == set(SHELL_ONLY)


def test_an_entry_asks_to_allow_changes_exactly_if_its_command_makes_one() -> None:
    for command in {command for _, command in commands_by_screen() if command.form[:1] in zip(NOUNS)}:
        form = forms.form(command.form)
        assert command.changes == form.changes, command.name
        assert not (command.at_once and form.changes and not form.plans), command.name


def test_a_name_means_one_shell_command_on_all_screens() -> None:
    forms_by_name = {}
    for screen, command in commands_by_screen():
        if screen != "ceremony":  # its steps take precedence only while a cluster needs them
            assert forms_by_name.setdefault(command.name, command.form) == command.form, command.name


def test_no_entry_is_labelled_with_a_name_that_makes_sense_only_after_a_colon() -> None:
    unclear = {"Turn", "Hide", "Every", "Arm", "Disarm", "Last", "All", "Stop", "Up", "Run", "Submit", "Set", "Probe"}
    unclear |= {"Selfsign", "Client", "Bundle", "Drop tokens", "What if", "Clean drill", "Preflight store", "Manifest"}
    titles = {command.title for _, command in commands_by_screen()}
    assert not titles & unclear
    assert not [title for title in titles if title.startswith(("KMS ", "Detail "))]

"""Tests that no command reads an option of its own as one of the shared ones, such as --region."""

from collections.abc import Iterator

import click

from hsmctl.app.root import root
from hsmctl.cli.verb import SHARED, Noun, Shared


def verbs(group: click.Group) -> Iterator[click.Command]:
    for name in group.list_commands(click.Context(group)):
        command = group.get_command(click.Context(group), name)
        if isinstance(command, Noun):
            yield from verbs(command)
        elif command is not None:
            yield command


def test_options_of_a_command_have_other_names_than_the_shared_ones() -> None:
    shared = {option.name for option in SHARED}
    found = {
        (command.name, option.name)
        for command in verbs(root)
        for option in command.params
        if not isinstance(option, Shared) and option.name in shared
    }
    assert found == set()

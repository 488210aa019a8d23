"""The parameters of every command, taken from the command tree."""

from collections.abc import Iterator

import click

from hsmctl.app.root import NOUNS, root
from hsmctl.cli.parameters import OutputPath
from hsmctl.cli.verb import Noun, Shared, Verb


def parameters(command: click.Command | None, path: str) -> Iterator[tuple[str, Verb, click.Parameter]]:
    if isinstance(command, Noun):
        for below in command.verbs:
            yield from parameters(below, f"{path} {below.name}")
    elif isinstance(command, Verb):
        yield from ((path, command, each) for each in command.params if not isinstance(each, Shared))


EVERY = [each for noun in NOUNS for each in parameters(root.get_command(click.Context(root), noun), noun)]
OUTPUTS = [each for each in EVERY if isinstance(each[2].type, OutputPath)]

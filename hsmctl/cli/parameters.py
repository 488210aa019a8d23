"""What the options and arguments of every command get: better names, --cluster, and completion by the shell.

A command declares one name of an option and one way to give the cluster; `Verb` accepts the others too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from hsmctl.base.output_files import FileKind

_BETTER: Mapping[str, str] = {"--deadline": "--timeout", "--azs": "--zones", "--per-az": "--per-zone"}
"""Old names of options, and the names that help texts show; both work."""

_CLUSTER = "--cluster"
_AS_OPTION: Mapping[str, str] = {"cluster": _CLUSTER, "clusters": _CLUSTER, "out": "--out"}
"""Arguments that can be given as an option too."""

_COMPLETED: Mapping[str, str] = {
    "--context": "context",
    "--contexts": "contexts",
    "cluster": "cluster",
    "clusters": "cluster",
    "scope": "cluster",
    "--cluster": "cluster",
    "hsm": "hsm",
    "hsms": "hsm",
    "--hsm": "hsm",
    "--on": "replica",
    "--replica": "replica",
    "first": "replica",
    "second": "replica",
    "key": "key",
    "keys": "key",
    "--by": "key",
    "host": "client",
    "hosts": "client",
    "--client": "client",
    "operation": "operation",
    "scenario": "scenario",
}
"""What the shell offers for an argument or an option of this name; `completion_names` finds the names."""


class Completed(click.types.StringParamType):
    """Text for which the shell offers names of one kind, such as those of clusters."""

    def __init__(self, kind: str) -> None:
        self._kind = kind

    def shell_complete(
        self,
        ctx: click.Context,
        param: click.Parameter,  # noqa: ARG002 - click's signature
        incomplete: str,
    ) -> list[CompletionItem]:
        """The names that begin with what was typed."""
        from hsmctl.cli.completion_names import offered

        return offered(ctx, self._kind, incomplete)


class OutputPath(click.Path):
    """A file that the command writes; it is checked before the command begins (see `base.output_files`)."""

    def __init__(self, kind: FileKind, *, dir_okay: bool = True) -> None:
        super().__init__(path_type=Path, dir_okay=dir_okay, readable=False)
        self.kind = kind


def add_completion(parameters: Iterable[click.Parameter]) -> None:
    """Let the shell complete the options and arguments whose names say what they take."""
    for parameter in parameters:
        kind = next((_COMPLETED[name] for name in parameter.opts if name in _COMPLETED), None)
        if kind is not None and parameter.type is click.STRING:
            parameter.type = Completed(kind)


def add_better_names(parameters: Iterable[click.Parameter]) -> None:
    """Let options with an old name be typed by the better one too."""
    for parameter in parameters:
        better = [_BETTER[name] for name in parameter.opts if name in _BETTER]
        parameter.opts = [*better, *parameter.opts]


def current_names(option: click.Parameter) -> Sequence[str]:
    """The names that help texts and the shell show: up to the first long one, because old names stand after it."""
    first_long = next((place for place, name in enumerate(option.opts) if name.startswith("--")), 0)
    return option.opts[: first_long + 1]


def named_for_help(option: click.Option) -> click.Option:
    """The option with its current names only."""
    names = current_names(option)
    if len(names) == len(option.opts):
        return option
    twin = copy(option)
    twin.opts = list(names)
    return twin


def other_way(parameters: Sequence[click.Parameter]) -> click.Parameter | None:
    """The second way to give the cluster or the output file: an option for an argument, or an argument for --cluster.

    That argument comes last, so commands with optional or repeated arguments have only the option.
    """
    arguments = [each for each in parameters if isinstance(each, click.Argument)]
    for each in parameters:
        if each in arguments and each.name in _AS_OPTION:
            metavar = "FILE" if each.name == "out" else "CLUSTER"
            names, says = [_AS_OPTION[each.name], each.name], f"Same as {metavar}."
            return click.Option(names, metavar=metavar, multiple=each.nargs != 1, type=each.type, help=says)
        if _CLUSTER in each.opts and all(other.required and other.nargs == 1 for other in arguments):
            return click.Argument([str(each.name)], required=False, type=Completed("cluster"))
    return None


def has_option(words: Iterable[str], option: str) -> bool:
    """Whether an option is among the words of a command line."""
    for word in words:
        if word == "--":
            return False
        if word == option or word.startswith(f"{option}="):
            return True
    return False

"""Options and arguments that many commands have: the time limit, the cluster, and names that the shell completes.

An option lists its old names after its first long one. A command declares one way to give the cluster; `Verb` accepts
the other too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from itertools import takewhile
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar, cast

import click
from click.core import ParameterSource

from hsmctl.base.time_limit import OVERALL_SECONDS
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from hsmctl.base.output_files import FileKind

F = TypeVar("F", bound=Callable[..., object])


_CLUSTER = "--cluster"
_CLUSTER_AS_IN_AWS = "--cluster-id"
_PROGRAM_LINE = "hsmctl.program_line"
_AS_OPTION: Mapping[str, str] = {"cluster": _CLUSTER, "clusters": _CLUSTER, "out": "--out"}
"""Arguments that can be given as an option too."""


class Completed(click.types.StringParamType):
    """Text for which the shell offers names of one kind, such as those of clusters."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    def shell_complete(
        self,
        ctx: click.Context,
        param: click.Parameter,  # noqa: ARG002 - click's signature
        incomplete: str,
    ) -> list[CompletionItem]:
        """Return the names that begin with what was typed."""
        return ctx.ensure_object(Session).complete(ctx, self.kind, incomplete)


class OutputPath(click.Path):
    """A file that the command writes; it is checked before the command begins (see `base.output_files`)."""

    def __init__(self, kind: FileKind, *, dir_okay: bool = True) -> None:
        super().__init__(path_type=Path, dir_okay=dir_okay, readable=False, allow_dash=True)
        self.kind = kind

    def convert(self, value: str | PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Path:
        """Return the path; `./-` stays a file, although pathlib would shorten it to `-`."""
        if isinstance(value, str) and value != "-" and Path(value) == Path("-"):
            value = Path(value).absolute()
        return cast("Path", super().convert(value, param, ctx))


CLUSTER_NAME = Completed("cluster")
"""A cluster by its id or its name; the command gets the id."""


class Rare(click.Option):
    """An option that few people need: only --help-all describes it, and forms fold it under Advanced."""


class OrCluster(click.Argument):
    """Declares an argument that can name a cluster among other things; --cluster gives it too, as typed."""


class OrClusterId(OrCluster):
    """Declares such an argument for a command that needs the id: --cluster takes a name too, and gives the id."""


only_cluster_option = click.option(
    _CLUSTER, "only_cluster", cls=Rare, type=CLUSTER_NAME, metavar="CLUSTER", help="List only those of this cluster."
)


def overrides_check(parameter: click.Parameter) -> bool:
    """Return whether this is an option that overrides a safety check; such an option takes the reason as its value."""
    return isinstance(parameter, click.Option) and parameter.metavar == "REASON" and not parameter.required


def is_rare(parameter: click.Parameter) -> bool:
    """Return whether help and forms fold this parameter away. A refusal names the option that overrides it."""
    return isinstance(parameter, Rare) or overrides_check(parameter)


class ProgramLine(click.Argument):
    """The words after `--`: another program with its arguments. `Verb` takes them off before click parses the rest."""

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__(names, nargs=-1, required=False, metavar="[-- COMMAND...]")

    def take_off(self, ctx: click.Context, words: Sequence[str]) -> list[str]:
        """Keep the program's words, and return those of hsmctl."""
        own_words = list(takewhile(lambda word: word != "--", words))
        ctx.meta[_PROGRAM_LINE] = words[len(own_words) + 1 :]
        return own_words

    def add_to_parser(self, parser: object, ctx: click.Context) -> None:
        """Add nothing: the parser never sees these words."""

    def consume_value(self, ctx: click.Context, opts: object) -> tuple[tuple[str, ...], ParameterSource]:  # noqa: ARG002 - click's signature
        """Return the words that were taken off."""
        return program_words(ctx), ParameterSource.COMMANDLINE


def program_words(ctx: click.Context) -> tuple[str, ...]:
    """Return what a `ProgramLine` has taken off this command line."""
    return tuple(ctx.meta.get(_PROGRAM_LINE, ()))


USUAL_LIMIT = f"{OVERALL_SECONDS / 3600:g}h"


def default_limit(overall: str = USUAL_LIMIT) -> str:
    """Return what a help text says about the time limit without --timeout."""
    return f"while answers arrive, at most {overall}"


def timeout_option(*, says: str = "Time limit.") -> Callable[[F], F]:
    """Add the option --timeout, whose old name is --deadline, to a command that ends by `base.time_limit` itself."""
    return click.option(
        "--timeout",
        "--deadline",
        "deadline",
        cls=Rare,
        type=Seconds(),
        help=f"{says} Default: {default_limit()}.",
    )


def current_names(option: click.Parameter) -> Sequence[str]:
    """Return the names for help texts and the shell: up to the first long one, because old names follow it."""
    first_long = next((index for index, name in enumerate(option.opts) if name.startswith("--")), 0)
    return option.opts[: first_long + 1]


def named_for_help(option: click.Option) -> click.Option:
    """Return the option with its current names only."""
    names = current_names(option)
    if len(names) == len(option.opts):
        return option
    renamed = copy(option)
    renamed.opts = list(names)
    return renamed


def other_way(parameters: Sequence[click.Parameter]) -> click.Parameter | None:
    """Return the second way to give the cluster or the output file: an option for an argument, or the reverse.

    That argument comes last, so commands with optional or repeated arguments have only the option.
    """
    arguments = [parameter for parameter in parameters if isinstance(parameter, click.Argument)]
    all_arguments_fixed = all(argument.required and argument.nargs == 1 for argument in arguments)
    has_cluster_option = any(_CLUSTER in parameter.opts for parameter in parameters)
    for parameter in parameters:
        if isinstance(parameter, OrCluster) and not has_cluster_option:
            kind = CLUSTER_NAME if isinstance(parameter, OrClusterId) else parameter.type
            says = "Cluster id or name, instead of the argument."
            return Rare([_CLUSTER, str(parameter.name)], metavar="CLUSTER", type=kind, help=says)
        if parameter in arguments and parameter.name in _AS_OPTION:
            metavar = "FILE" if parameter.name == "out" else "CLUSTER"
            return click.Option(
                [_AS_OPTION[parameter.name], parameter.name],
                metavar=metavar,
                multiple=parameter.nargs != 1,
                type=parameter.type,
                help=f"Same as {metavar}.",
            )
        if _CLUSTER in parameter.opts and all_arguments_fixed:
            return click.Argument([str(parameter.name)], required=False, type=CLUSTER_NAME, metavar="[CLUSTER]")
    return None


def accept_cluster_id(parameters: Iterable[click.Parameter | None]) -> None:
    """Give --cluster the name that it has in aws and cloudhsm-cli too."""
    for parameter in parameters:
        if parameter is not None and _CLUSTER in parameter.opts:
            parameter.opts.append(_CLUSTER_AS_IN_AWS)


def has_option(words: Iterable[str], option: str) -> bool:
    """Return whether an option is among the words of a command line."""
    for word in words:
        if word == "--":
            return False
        if word == option or word.startswith(f"{option}="):
            return True
    return False


def _user_name(_context: click.Context, _option: click.Parameter, text: str | None) -> str:
    if text is None:
        return ""
    from hsmctl.host.rules.user import check_name

    return check_name(text)


crypto_user_option = click.option(
    "--crypto-user",
    cls=Rare,
    metavar="NAME",
    callback=_user_name,
    help="Crypto user of the cluster to log in as. Default: the configured one.",
)

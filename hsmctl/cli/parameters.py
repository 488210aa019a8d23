"""The click options, arguments and parameter types that many commands share.

They cover the time limit, the cluster, output files, and names that the shell completes. In an option's declaration,
the names after the first long one are old names, which still work but are not shown. A command declares the cluster
either as an argument or as --cluster; `Verb`, the command class in `verb.py`, accepts the other form too.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from itertools import takewhile
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, cast

import click
from click.core import ParameterSource

from hsmctl.base.errors import UsageError
from hsmctl.base.time_limit import OVERALL_SECONDS
from hsmctl.cli.time_options import Seconds

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from hsmctl.base.output_files import FileKind

ALL = "all"
"""The value of --regions that means every region."""


_CLUSTER = "--cluster"
_CLUSTER_AS_IN_AWS = "--cluster-id"
_PROGRAM_LINE = "hsmctl.program_line"
"""The key in click's `ctx.meta` for the words after `--`."""
_AS_OPTION: Mapping[str, str] = {"cluster": _CLUSTER, "clusters": _CLUSTER, "out": "--out"}
"""For each argument that can also be given as an option, the name of that option."""


class Completed(click.types.StringParamType):
    """The type of a text for which the shell completes names of one kind, such as "cluster"."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    def shell_complete(
        self,
        ctx: click.Context,
        param: click.Parameter,  # noqa: ARG002 - click's signature
        incomplete: str,
    ) -> list[CompletionItem]:
        """Return the names that begin with what was typed."""
        from hsmctl.cli.completion_names import complete_names  # loads slowly

        return complete_names(ctx, self.kind, incomplete)


class OutputPath(click.Path):
    """A file that the command writes; it is checked before the command begins (see `base.output_files`)."""

    def __init__(self, kind: FileKind, *, dir_okay: bool = True) -> None:
        super().__init__(path_type=Path, dir_okay=dir_okay, readable=False, allow_dash=True)
        self.kind = kind

    def convert(self, value: str | PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Path:
        """Return the path; `./-` stays a file, although pathlib would shorten it to `-`."""
        if isinstance(value, str) and value != "-" and Path(value) == Path("-"):
            value = Path(value).absolute()
        return cast(Path, super().convert(value, param, ctx))


CLUSTER_NAME = Completed("cluster")
"""The type of a parameter that takes a cluster's id or name; the command always gets the id."""


class Rare(click.Option):
    """An option that few people need: only --help-all describes it, and forms fold it under Advanced."""


class OrCluster(click.Argument):
    """An argument that can name a cluster or something else. --cluster can replace it, and is passed as typed."""


class OrClusterId(OrCluster):
    """Like `OrCluster`, but a name that is given with --cluster is converted to the cluster's id."""


only_cluster_option = click.option(
    _CLUSTER, "only_cluster", cls=Rare, type=CLUSTER_NAME, metavar="CLUSTER", help="List only those of this cluster."
)


if_missing_option = click.option(
    "--if-missing", cls=Rare, is_flag=True, help="Succeed without a change if it exists as requested."
)


def overrides_check(parameter: click.Parameter) -> bool:
    """Return whether this is an option that overrides a safety check; such an option takes the reason as its value."""
    return isinstance(parameter, click.Option) and parameter.metavar == "REASON" and not parameter.required


def check_reasons(parameters: Iterable[click.Parameter], values: Mapping[str, object]) -> None:
    """Raise UsageError if a reason is still the placeholder of a suggested command: nobody has decided anything.

    A --reason that lifts no protection declares no metavar, and takes any text.
    """
    for parameter in parameters:
        lifts_protection = overrides_check(parameter) or ("--reason" in parameter.opts and parameter.metavar)
        reason = values.get(str(parameter.name))
        if lifts_protection and reason in ("REASON", "TEXT"):
            option = current_names(parameter)[-1]
            raise UsageError(f"{option} {reason}", f"{reason} is a placeholder", "replace it with your own reason")


def is_rare(parameter: click.Parameter) -> bool:
    """Return whether a parameter appears only in --help-all, and under Advanced in forms.

    That includes the overrides of safety checks, because a refusal names the option that overrides it.
    """
    return isinstance(parameter, Rare) or overrides_check(parameter)


class ProgramLine(click.Argument):
    """An argument for the words after `--`, which are another program's command line.

    `Verb` removes them before click parses the rest.
    """

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__(names, nargs=-1, required=False, metavar="[-- COMMAND...]")

    def split_off_program(self, ctx: click.Context, words: Sequence[str]) -> list[str]:
        """Store the words after `--` in the click context, and return the words before it."""
        own_words = list(takewhile(lambda word: word != "--", words))
        ctx.meta[_PROGRAM_LINE] = words[len(own_words) + 1 :]
        return own_words

    def add_to_parser(self, parser: object, ctx: click.Context) -> None:
        """Add nothing: the parser never sees these words."""

    def consume_value(self, ctx: click.Context, opts: object) -> tuple[tuple[str, ...], ParameterSource]:  # noqa: ARG002 - click's signature
        """Return the stored words of the other program as this argument's value."""
        return program_words(ctx), ParameterSource.COMMANDLINE


def program_words(ctx: click.Context) -> tuple[str, ...]:
    """Return the words after `--` that a `ProgramLine` has stored; empty if there are none."""
    return tuple(ctx.meta.get(_PROGRAM_LINE, ()))


USUAL_LIMIT = f"{OVERALL_SECONDS / 3600:g}h"


def default_limit(overall: str = USUAL_LIMIT) -> str:
    """Return what a help text says about the time limit without --timeout."""
    return f"while answers arrive, at most {overall}"


def timeout_option[F: Callable[..., object]](*, says: str = "Time limit.") -> Callable[[F], F]:
    """Return the option --timeout, for a command that keeps to `base.time_limit` by itself.

    Args:
        says: The first sentence of the option's help.
    """
    return click.option(
        "--timeout",
        "deadline",
        cls=Rare,
        type=Seconds(),
        help=f"{says} Default: {default_limit()}.",
    )


def current_names(option: click.Parameter) -> Sequence[str]:
    """Return an option's names without the old ones, which follow its first long name."""
    first_long = next((index for index, name in enumerate(option.opts) if name.startswith("--")), 0)
    return option.opts[: first_long + 1]


def named_for_help(option: click.Option) -> click.Option:
    """Return the option, or a copy of it, without its old names."""
    names = current_names(option)
    if len(names) == len(option.opts):
        return option
    renamed = copy(option)
    renamed.opts = list(names)
    return renamed


def alternative_parameter(parameters: Sequence[click.Parameter]) -> click.Parameter | None:
    """Return a second parameter for the cluster or the output file: an option for an argument, or the reverse.

    The first parameter that fits one of three cases decides; without any, the result is None.

    An `OrCluster` argument gets a rare option --cluster, unless the command has that option already. An argument that
    is named in `_AS_OPTION` gets that option, so that `cluster show X` can be typed as `cluster show --cluster X`. An
    option --cluster gets an optional last argument, but only if all other arguments are required and single, because
    otherwise it would be unclear which argument a word belongs to.

    The new parameter has the same Python name as the original, so the command receives the value in either form.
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
    """Add the alias --cluster-id, as in aws and cloudhsm-cli, to each --cluster among the parameters."""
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


def _validate_user_name(_context: click.Context, _option: click.Parameter, text: str | None) -> str:
    if text is None:
        return ""
    from hsmctl.host.rules.user import check_name

    return check_name(text)


crypto_user_option = click.option(
    "--crypto-user",
    cls=Rare,
    metavar="NAME",
    callback=_validate_user_name,
    help="Crypto user of the cluster to log in as. Default: the configured one.",
)


def split_names(text: str | None) -> list[str]:
    """Return the names in a comma-separated option value."""
    return [name for name in (text or "").split(",") if name]

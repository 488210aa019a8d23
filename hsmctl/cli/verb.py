"""Turns functions into click commands, with the shared options, time limits and help of hsmctl.

Commands have the form `hsmctl NOUN VERB`. The decorator `verb` makes a `Verb` from a function, and a `Noun` groups
verbs. --help describes the usual verbs and options, and only names the rare ones; --help-all describes all.

The shared options, such as -o and --context, are stored in the `Session`. They can be typed before the noun or after
the verb; if one is typed twice, the later one counts. The cluster or the output file can often be given in two ways, as
an argument or as an option.
"""

import functools
import os
import textwrap
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module
from inspect import cleandoc
from typing import TYPE_CHECKING, Any, Concatenate, cast

import click
from click.core import ParameterSource

from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.base.alarm import stop_after
from hsmctl.base.command import PROGRAM_FOLLOWS, Command, OptionValue
from hsmctl.base.errors import NotFound
from hsmctl.base.output_files import STANDARD_OUTPUT
from hsmctl.base.progress import record_activity
from hsmctl.base.time_limit import TimeLimit, apply_limit, current_limit
from hsmctl.cli.command_files import guard_command_files
from hsmctl.cli.output import USUAL, VERDICTS, Format
from hsmctl.cli.parameters import (
    CLUSTER_NAME,
    USUAL_LIMIT,
    Completed,
    ProgramLine,
    Rare,
    accept_cluster_id,
    alternative_parameter,
    check_reasons,
    current_names,
    default_limit,
    has_option,
    is_rare,
    named_for_help,
    overrides_check,
    program_words,
    split_names,
)
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

type VerbFunction[**P] = Callable[Concatenate[Session, P], int]
"""A command: a function that gets the session and the typed values, and returns an exit code."""

_SHARED_TITLE = "Options of every command"
_WHOLE_SENTENCE = 1_000
"""A length limit for click's short help that is so high that no first sentence is cut."""
_SYNONYMS = {"describe": "show", "ls": "list", "create": "generate"}
"""Other names for verbs, which every noun accepts unless it has a verb of that name."""
_UNUSED_WAY = "hsmctl.unused_way"
"""The key in click's `ctx.meta` for the form, argument or option, that this command line does not use."""
_PARSED = "hsmctl.parsed"
"""The key in click's `ctx.meta` for the parameters with which the command line was parsed."""
_HELP_ALL_TYPED = "hsmctl.help_all"
"""The key in click's `ctx.meta` that is set if --help-all was typed."""
LONG = "48h"
"""The time limit of commands that wait for AWS's changes."""


class Verb(click.Command):
    """A command whose help lists its own options first, then the shared ones, then examples."""

    examples: Sequence[str] = ()
    aliases: Sequence[str] = ()
    rare = False
    other_way: click.Parameter | None = None
    """The generated option for the cluster or output file argument, or the reverse; None if there is none."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the parameters, including `other_way`, the second form of the cluster or output file.

        While a command line is parsed, the one of the two forms that it does not use is left out.
        """
        parameters = super().get_params(ctx)
        if self.other_way is None:
            return parameters
        *before_help, help_option = parameters
        unused = ctx.meta.get(_UNUSED_WAY)
        return [parameter for parameter in (*before_help, self.other_way, help_option) if parameter is not unused]

    def choose_way(self, ctx: click.Context, args: Sequence[str]) -> None:
        """Decide between the two forms of a parameter: the option if it is typed, otherwise the argument."""
        if self.other_way is not None:
            ways = [parameter for parameter in self.get_params(ctx) if parameter.name == self.other_way.name]
            option = next(way for way in ways if isinstance(way, click.Option))
            (argument,) = (way for way in ways if way is not option)
            is_option_typed = any(has_option(args, name) for name in option.opts)
            ctx.meta[_UNUSED_WAY] = argument if is_option_typed else option

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command line, and store it in the session so that a hint can suggest it again.

        If the command has a `ProgramLine` argument, the words after `--` are another program's command line. They are
        set aside first, so that click does not parse them.
        """
        for parameter in self.params:
            if isinstance(parameter, ProgramLine):
                args = parameter.split_off_program(ctx, args)
        self.choose_way(ctx, args)
        ctx.meta[_PARSED] = self.get_params(ctx)
        try:
            if isinstance(ctx.obj, Session) and not ctx.resilient_parsing:
                ctx.obj.typed_command = self.as_typed(ctx, args)
            return super().parse_args(ctx, args)
        finally:
            ctx.meta.pop(_UNUSED_WAY, None)

    def as_typed(self, ctx: click.Context, args: Sequence[str]) -> Command:
        """Return the command line as a `Command` with unconverted values.

        Secrets and the shared options, except --timeout, are left out.
        """
        values, _, parameters = self.make_parser(ctx).parse_args(list(args))
        arguments: list[str] = []
        options: dict[str, OptionValue] = {}
        cluster = None
        for parameter in parameters:
            value = values.get(str(parameter.name))
            value_list = value if isinstance(value, list | tuple) else (value,)
            words = tuple(word for word in value_list if isinstance(word, str))
            if parameter.name == "cluster":
                cluster = next(iter(words), None)
            elif not isinstance(parameter, click.Option):
                arguments += words
            elif parameter.hide_input or (isinstance(parameter, Shared) and parameter.name != "timeout"):
                continue
            elif parameter.secondary_opts and not value:
                options[parameter.secondary_opts[0]] = True
            else:
                options[current_names(parameter)[-1]] = parameter.is_flag or words
        if program := program_words(ctx):
            arguments += (PROGRAM_FOLLOWS, *program)
        return Command(ctx.command_path.partition(" ")[2], *arguments, cluster=cluster, options=options)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the options that begin with what was typed, without old names."""
        old_names = {
            name
            for parameter in self.get_params(ctx)
            for name in parameter.opts
            if name not in current_names(parameter)
        }
        return [
            completion for completion in super().shell_complete(ctx, incomplete) if completion.value not in old_names
        ]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help text, with both the argument and the option for the cluster or output file."""
        ctx.meta.pop(_UNUSED_WAY, None)
        super().format_help(ctx, formatter)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options in groups, the important ones first."""
        options = [parameter for parameter in self.get_params(ctx) if isinstance(parameter, click.Option)]
        options.pop()  # click's own --help
        own_options = [option for option in options if not isinstance(option, Shared)]
        described = _described_options(ctx, own_options)
        described.sort(key=lambda option: not option.required)
        _write_options("Options", [option for option in described if not overrides_check(option)], ctx, formatter)
        _write_options("Options that override a safety check", list(filter(overrides_check, described)), ctx, formatter)
        folded_names = [current_names(option)[-1] for option in own_options if option not in described]
        write_folded(formatter, "More options", folded_names)
        write_shared_options(ctx, formatter, [option for option in options if isinstance(option, Shared)])

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's
        """Write the examples."""
        write_examples(formatter, self.examples)


class Noun(click.Group):
    """A group of verbs, or of further nouns, which help lists in the given order.

    `says` is its help text. `later` maps names of verbs to modules that are imported only when the verb is used; such a
    module has a tuple `verbs`.
    """

    aliases: Sequence[str] = ()
    rare = False

    def __init__(self, name: str, says: str, *verbs: Verb | Noun, later: Mapping[str, str] | None = None) -> None:
        super().__init__(name, {str(verb.name): verb for verb in verbs}, help=says, subcommand_metavar="VERB [ARGS]...")
        self.params.append(HELP_ALL)
        self._later = dict(later or {})

    def list_commands(self, ctx: click.Context | None) -> list[str]:  # noqa: ARG002 - click's signature
        """Return the names of the verbs, as declared."""
        return [*(name for name in self.commands if name not in self._later), *self._later]

    def get_command(self, ctx: click.Context | None, cmd_name: str) -> Verb | Noun | None:
        """Return the verb, imported if necessary; None if there is no such verb."""
        if cmd_name in _SYNONYMS and cmd_name not in (*self.list_commands(ctx), *self._aliases):
            cmd_name = _SYNONYMS[cmd_name]
        if cmd_name in self._later and cmd_name not in self.commands:
            imported_verbs = import_module(self._later[cmd_name]).verbs
            self.commands.update({str(verb.name): verb for verb in imported_verbs})
        command = self.commands.get(cmd_name) or self._aliases.get(cmd_name)
        return command if isinstance(command, Verb | Noun) else None

    @property
    def _aliases(self) -> dict[str, Verb]:
        """Return the aliases of the verbs that are not imported `later`."""
        return {alias: verb for verb in self.commands.values() if isinstance(verb, Verb) for alias in verb.aliases}

    @property
    def verbs(self) -> list[Verb | Noun]:
        """Return every verb, imported."""
        return [verb for name in self.list_commands(None) if (verb := self.get_command(None, name))]

    @property
    def examples(self) -> list[str]:
        """Return an example of each verb."""
        return [verb.examples[0] for verb in self.verbs]

    def _verbs_in_help(self, ctx: click.Context) -> list[Verb | Noun]:
        return [verb for verb in self.verbs if shows_everything(ctx) or not verb.rare]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the verbs with their aliases and the whole first sentence of their help texts."""
        described = self._verbs_in_help(ctx)
        with formatter.section("Commands"):
            formatter.write_dl(
                [
                    (", ".join((str(verb.name), *verb.aliases)), verb.get_short_help_str(_WHOLE_SENTENCE))
                    for verb in described
                ]
            )
        write_folded(formatter, "More commands", [str(verb.name) for verb in self.verbs if verb not in described])

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write an example of each verb that is described."""
        write_examples(formatter, [verb.examples[0] for verb in self._verbs_in_help(ctx)])


class Shared(click.Option):
    """An option of every command; its value goes to the session and not to the command."""


class _RareShared(Shared, Rare):
    """An option of every command that few people need."""


def verb[**P](
    name: str,
    *examples: str,
    checks: bool = False,
    formats: Sequence[Format] = (),
    limit: str = USUAL_LIMIT,
    repeats: bool = False,
    chooses_context: bool = False,
    aliases: Sequence[str] = (),
    rare: bool = False,
) -> Callable[[VerbFunction[P]], Verb]:
    """Return a decorator that makes a function a command. The function's docstring is its help text.

    An option of the command replaces a shared option of the same name.

    Args:
        examples: Command lines for the end of the help text.
        checks: Whether the command gives a verdict, which `-o nagios` and the other monitoring formats need.
        formats: The output formats that it has beside the usual ones.
        limit: Its overall time limit without --timeout, unless it has `timeout_option` or `@changes`; empty for none.
        repeats: Whether it asks AWS again and again. The time limit then counts for each round.
        chooses_context: Whether it chooses the context and asks for MFA codes itself, so that no connection is opened
            in advance.
        aliases: Other names of the command.
        rare: Whether only --help-all of its noun describes it.
    """

    def declare(function: VerbFunction[P]) -> Verb:
        """Build the click command from the function, and add the shared options, --timeout and --help-all.

        `other_way` becomes the second form of the cluster or output file: an option if the function declares an
        argument, and the reverse. `usual_limit` is computed last; `call` reads it only when the command runs.
        """

        @functools.wraps(function)
        def call(*values: P.args, **named: P.kwargs) -> int:
            """Prepare the session, run the command's function within its time limit, and return its exit code.

            `default_admin` and `passphrase_option` only serve the hints of prompts, which can then suggest --admin or
            the option for a passphrase file.
            """
            session = click.get_current_context().ensure_object(Session)
            session.begin(may_check=checks)
            check_reasons(command.params, named)
            session.reads_once = session.hand_over is None and not repeats
            # A command's own --timeout arrives as the parameter `deadline`; the shared one is in `session.typed`.
            has_timeout_option = "deadline" in named
            typed_limit = cast(float | None, named.pop("deadline", session.typed.get("timeout")))
            time_limit = _time_limit(session, typed_limit, usual_limit, repeats=repeats)
            context = click.get_current_context()
            if context.get_parameter_source("admin") is click.core.ParameterSource.DEFAULT:
                session.default_admin = str(named["admin"])
            option_names = (name for parameter in context.command.params for name in parameter.opts)
            session.passphrase_option = next((name for name in option_names if name.endswith("passphrase-file")), "")
            is_quiet = repeats or ("-" in named.values() and os.isatty(0))  # the line would overwrite typed input
            is_quiet = is_quiet or STANDARD_OUTPUT in named.values()
            progress: AbstractContextManager[None] = nullcontext()
            if not is_quiet:
                progress = session.out.progress(context.command_path.partition(" ")[2])
            with apply_limit(time_limit), _track_waits(repeats=repeats):
                if (repeats or has_timeout_option) and not chooses_context:
                    _ask_for_mfa(session, command.params, named)
                with _enforce_overall_limit(usual_limit), guard_command_files(context, session), progress:
                    _resolve_cluster_names(session, context.meta[_PARSED], named)
                    return function(session, *values, **named)

        command = click.command(name, cls=Verb, help=cleandoc(function.__doc__ or ""))(call)
        command.other_way = alternative_parameter(command.params)
        accept_cluster_id((*command.params, command.other_way))
        if formats:
            command.params.append(_output_option((*USUAL, *formats), checks=checks))
        own_names = {option_name for parameter in command.params for option_name in parameter.opts}
        shared = SHARED if checks else _SHARED_WITHOUT_VERDICT
        command.params.extend(option for option in shared if own_names.isdisjoint(option.opts))
        usual_limit = ""
        if "--timeout" not in own_names:
            # `@changes` sets the attribute `usual_limit` on its function, to allow for AWS's slow changes.
            usual_limit = getattr(function, "usual_limit", limit)
        if usual_limit:
            command.params.append(
                _shared_option("--timeout", type=Seconds(), says=f"Time limit. Default: {default_limit(usual_limit)}.")
            )
        command.params.append(HELP_ALL)
        command.examples = examples
        command.aliases = aliases
        command.rare = rare
        return command

    return declare


def _time_limit(session: Session, typed_limit: float | None, usual_limit: str, *, repeats: bool) -> TimeLimit:
    """Return the time limit of the running command. In one that repeats, each round has the whole limit.

    Args:
        typed_limit: The seconds of --timeout, which win over the default; None if the option was not typed.
        usual_limit: The default limit as text, such as "48h"; if empty, `TimeLimit` keeps its own default.
    """
    limit = TimeLimit(typed=typed_limit)
    if usual_limit:
        limit.overall = Seconds().convert(usual_limit, None, None)
    if not repeats:
        limit.age = session.age
    return limit


def _track_waits(*, repeats: bool) -> AbstractContextManager[object]:
    """Return a context manager that records what the command waits for, for the error of a time-out.

    A command that repeats records nothing, because an earlier round says nothing about the current one.
    """
    if repeats:
        return nullcontext()
    return record_activity()


def _enforce_overall_limit(usual_limit: str) -> AbstractContextManager[None]:
    """Return a context manager that stops the command at its time limit, if it has a default limit."""
    if not usual_limit:
        return nullcontext()
    return stop_after(current_limit().left)


def _ask_for_mfa(session: Session, parameters: Sequence[click.Parameter], kwargs: dict[str, Any]) -> None:
    """Ask for MFA codes in advance, because a command about clusters reads AWS on threads with a deadline.

    Args:
        kwargs: The values of the command's parameters by name. With --from-snapshot, a command does not ask AWS at all.
    """
    is_about_clusters = "regions" in kwargs or any(parameter.type is CLUSTER_NAME for parameter in parameters)
    if is_about_clusters and not kwargs.get("from_snapshot") and os.isatty(0):
        session.ask_for_mfa(split_names(kwargs.get("contexts")))
        MFA_CODES.raise_if_interrupted()


def _resolve_cluster_names(session: Session, parameters: Sequence[click.Parameter], kwargs: dict[str, Any]) -> None:
    """Replace cluster names in a command's arguments with ids, unless it reads a snapshot instead of AWS."""
    for name in (parameter.name for parameter in parameters if parameter.type is CLUSTER_NAME):
        if name and kwargs[name] is not None and not kwargs.get("from_snapshot"):
            kwargs[name] = _find_cluster_id(session, parameters, kwargs[name])
            if name == "cluster":
                session.out.cluster = kwargs[name]


def _find_cluster_id(session: Session, parameters: Sequence[click.Parameter], text: str) -> str:
    """Return a cluster's id. If no cluster has the name, a number such as that of `cluster scale 4` gets a hint."""
    try:
        return session.cluster_id(text)
    except NotFound as error:
        for parameter in parameters:
            if text.isdecimal() and parameter.name in ("total", "count") and not was_typed(parameter.name):
                hint = f"did you mean {parameter.opts[0]} {text}?"
                raise NotFound(f"{text} is not the name of a cluster", error.why, hint) from error
        raise


def was_typed(name: str) -> bool:
    """Return whether an option of the running command was typed, as opposed to its default."""
    return click.get_current_context().get_parameter_source(name) is ParameterSource.COMMANDLINE


def write_examples(formatter: click.HelpFormatter, examples: Sequence[str]) -> None:
    """Write the examples of a help text; their lines are never wrapped, because people copy them."""
    formatter.write_paragraph()
    formatter.write("EXAMPLES\n")
    for example in examples:
        formatter.write(f"  {example}\n")


def shows_everything(ctx: click.Context) -> bool:
    """Return whether the help text describes rare verbs and options too."""
    return _HELP_ALL_TYPED in ctx.meta


def write_folded(formatter: click.HelpFormatter, title: str, names: Sequence[str]) -> None:
    """Write the names of what only --help-all describes."""
    if names:
        with formatter.section(f"{title} (see --help-all)"):
            lines = textwrap.wrap(", ".join(names), formatter.width - 2, break_on_hyphens=False)
            formatter.write("".join(f"  {line}\n" for line in lines))


def write_shared_options(ctx: click.Context, formatter: click.HelpFormatter, options: Sequence[click.Option]) -> None:
    """Write the options of every command."""
    _write_options(_SHARED_TITLE, _described_options(ctx, options), ctx, formatter)


def _described_options(ctx: click.Context, options: Sequence[click.Option]) -> list[click.Option]:
    return [option for option in options if shows_everything(ctx) or not is_rare(option)]


def _help_all(ctx: click.Context, _: click.Parameter, is_typed: object) -> None:
    if is_typed and not ctx.resilient_parsing:
        ctx.meta[_HELP_ALL_TYPED] = True
        click.echo(ctx.get_help())
        ctx.exit()


def _write_options(
    title: str, options: Sequence[click.Option], ctx: click.Context, formatter: click.HelpFormatter
) -> None:
    records = [record for option in options if (record := named_for_help(option).get_help_record(ctx))]
    if records:
        with formatter.section(title):
            formatter.write_dl(records)


def _store_in_session(ctx: click.Context, param: click.Parameter, value: object) -> None:
    """Store a typed option in the session; its default never replaces a value typed before the noun."""
    name = str(param.name)
    if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE and value is not None:
        ctx.ensure_object(Session).typed[name] = value


def _shared_option(*names: str, says: str, rare: bool = True, **option_settings: Any) -> Shared:  # noqa: ANN401 - click's own options
    """Return an option whose value is stored in the session; `says` is its help text."""
    option_class = _RareShared if rare else Shared
    return option_class(names, help=says, expose_value=False, callback=_store_in_session, **option_settings)


def _shorthand(name: str, stands_for: str, value: object, *, says: str) -> Shared:
    """Return a flag that gives the shared option `stands_for` this value."""

    def keep_value(ctx: click.Context, _: click.Parameter, is_typed: object) -> None:
        if is_typed:
            ctx.ensure_object(Session).typed[stands_for] = value

    return _RareShared([name], is_flag=True, help=says, expose_value=False, callback=keep_value)


def passphrase_file_option(function: Callable[..., int]) -> Callable[..., int]:
    """Add the option for the passphrase of key files; `Session.ask` uses it."""
    says = "File with the passphrase of the private key; only its owner may read it."
    kind = click.Path(exists=True, dir_okay=False)
    return click.option(
        "--passphrase-file",
        cls=Rare,
        type=kind,
        expose_value=False,
        callback=_store_in_session,
        metavar="FILE",
        help=says,
    )(function)


def _output_option(formats: Sequence[Format], *, checks: bool) -> Shared:
    """Return the option -o. Its help lists only the command's own formats; `Output.check` refuses the others."""
    listed_formats = ", ".join(output_format for output_format in formats if checks or output_format not in VERDICTS)
    kind = click.Choice(list(map(str, formats)))
    return _shared_option(
        "-o", "--output", metavar="FORMAT", type=kind, says=f"Output format: {listed_formats}.", rare=False
    )


HELP_ALL = Shared(
    ["--help-all"],
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_help_all,
    help="Show this help with all commands and options, such as --profile and --region.",
)
_OUTPUT = _output_option(USUAL, checks=True)
SHARED = (
    _OUTPUT,
    _shared_option("--query", metavar="JMESPATH", says="Print only the matching part of the data, as JSON."),
    _shared_option(
        "-c",
        "--context",
        metavar="NAME",
        type=Completed("context"),
        says="Context to use (see hsmctl config).",
        rare=False,
    ),
    _shared_option("--lab", is_flag=True, says="Use the lab; same as --context lab.", rare=False),
    _shared_option("--profile", metavar="NAME", says="AWS profile, as in the AWS CLI."),
    _shared_option("--region", metavar="NAME", says="AWS region, as in the AWS CLI."),
    _shared_option("--endpoint-url", metavar="URL", says="URL of the AWS API, as in the AWS CLI."),
    _shared_option("-v", "--verbose", count=True, says="Log more to standard error; repeat for debug messages."),
    _shorthand("--json", "output", str(Format.JSON), says="Same as -o json."),
    _shorthand("--debug", "verbose", 2, says="Same as -vv."),
    _shared_option("--no-headers", is_flag=True, says="Leave out the headings of tables."),
    _shared_option("--no-color", is_flag=True, says="Do not use colours; same as NO_COLOR."),
)
"""The options of every command."""

_SHARED_WITHOUT_VERDICT = (_output_option(USUAL, checks=False), *SHARED[1:])
"""The shared options for commands that are not checks; their help omits the monitoring formats."""

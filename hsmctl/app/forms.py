"""Builds the terminal UI's forms from the options of the commands, and runs the filled-in forms.

`form` turns a click command into a `Form`. `fill` runs that same command in this process, with the entered values as
its arguments, and captures its output. A command that changes something returns its plan instead of applying it,
because the UI asks for confirmation itself. Standard input is never read.
"""

import io
from collections.abc import Sequence
from dataclasses import dataclass, replace
from dataclasses import field as attribute
from datetime import datetime
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

import click

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, ResultSummary, command_arguments
from hsmctl.app.form_labels import field_help, field_label, form_title
from hsmctl.app.root import MODULES, to_usage_error
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.output import Output
from hsmctl.cli.parameters import Completed, OutputPath, current_names, is_rare
from hsmctl.cli.session import Session
from hsmctl.cli.suggestions import shell_context_of_ui
from hsmctl.cli.verb import Noun, Shared, Verb
from hsmctl.cli.view import AnswerOrigin, View

if TYPE_CHECKING:
    from hsmctl.connection import Connection


_HANDLED_BY_UI = frozenset(
    {
        "dry_run",
        "confirm",
        "break_glass",
        "save",
        "update_clients",
        "allow_stale_clients",
        "allow_disconnected",
        "only_host",
    }
)
"""The options that a form leaves out. The UI confirms plans in its own window, which also asks about client hosts, and
it allows changes with `:arm`. Its screens share one connection, which a form must not tie to one host."""


@dataclass(kw_only=True)
class _FormOutput(Output):
    """An output that also keeps the command's result document, and the lines written to standard error."""

    document: object = None
    remarks: list[str] = attribute(default_factory=list)

    def answer[T](
        self, view: View[T], document: T, origin: AnswerOrigin, now: datetime, warnings: tuple[str, ...], code: int
    ) -> int:
        self.document = self.runnable(document)
        if self.risk:
            self.remarks.append(f"{Mark.BAD.glyph} {self.risk}")
        return super().answer(view, document, origin, now, warnings, code)

    def say(self, line: str) -> None:
        self.remarks.append(printable(self.runnable(line)))
        super().say(line)


def form(path: Sequence[str]) -> Form:
    """Return the form of a command, such as `key generate`.

    Raises Conflict if there is no such command.
    """
    command = _find_command(path)
    own_parameters = {
        str(parameter.name): parameter for parameter in command.params if not isinstance(parameter, Shared)
    }
    plans = "confirm" in own_parameters
    return Form(
        path=tuple(path),
        title=form_title(path),
        help=(command.help or "").partition("\n\n")[0].replace("\n", " "),
        fields=tuple(
            _make_field(parameter)
            for name, parameter in own_parameters.items()
            if name not in _HANDLED_BY_UI and not (name == "allow_break" and plans)  # a plan's window asks for it
        ),
        changes="break_glass" in own_parameters,
        plans=plans,
    )


def command_in(typed: Sequence[str]) -> tuple[str, ...]:
    """Return the canonical words of the command that the typed words begin with; empty if there is none."""
    command: Noun | Verb | None = import_module(MODULES[typed[0]]).noun if typed and typed[0] in MODULES else None
    path = list(typed[:1])
    while isinstance(command, Noun) and len(path) < len(typed):
        command = command.get_command(None, typed[len(path)])
        path.append(str(command.name) if command else "")
    if isinstance(command, Verb):
        return tuple(path)
    return ()


def fill(connection: Connection, form: Form, filled: FieldValues) -> FormAnswer:
    """Run the command with the filled-in values and return its output or its plan.

    A command that makes a plan passes it to the session's `hand_over` and returns without running it.

    Typed passwords that a login has refused are forgotten first, so that they are asked for again. Secrets that were
    entered for this change are forgotten afterwards, unless there is a plan, which still needs
    them.

    Raises UsageError if the command refuses the values, and any other HsmctlError that the command raises.
    """
    if any(
        value == "-" for field in form.fields if field.kind is FieldKind.FILE for value in filled.get(field.name, ())
    ):
        raise UsageError("-", "the terminal UI has no standard input or output", "name a file")
    connection.logins.forget_refused()
    command = _find_command(form.path)
    plans = list[Plan]()
    stream = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", newline="\n")
    output = _FormOutput(stdout=stream, stderr=stream, environ={})
    session = Session(out=output, environ={}, age=lambda: 0.0, logs=False, hand_over=plans.append)
    session.connection = session.without_context = connection
    session.out.shell_context = lambda: replace(shell_context_of_ui(connection.context), typed=session.typed_command)
    arguments = list(command_arguments(form, filled, connection.break_glass))
    try:
        with command.make_context(" ".join(("hsmctl", *form.path)), arguments, obj=session) as context:
            code = int(command.invoke(context) or 0)
    except click.exceptions.Exit as end:
        code = end.exit_code
    except click.ClickException as error:
        raise to_usage_error(error) from error
    except HsmctlError as error:
        error.hint = session.out.runnable(error.hint)
        raise
    finally:
        if not plans:
            connection.logins.forget_answers()
    if plans:
        return FormAnswer(plan=plans[0])
    stream.seek(0)
    return FormAnswer(lines=tuple(stream.read().splitlines()), code=code, summary=_result_summary(form, output))


def _result_summary(form: Form, output: _FormOutput) -> ResultSummary | None:
    """Return the summary of a key command's result; None for other commands and for results without one."""
    if form.path[0] != "key":
        return None
    from hsmctl.app.key_results import key_result

    summary = key_result(form.path[-1], output.document)
    if summary is None:
        return None
    return replace(summary, notes=(*summary.notes, *output.remarks))


def _find_command(path: Sequence[str]) -> Verb:
    command: Noun | Verb | None = import_module(MODULES[path[0]]).noun
    for name in path[1:]:
        command = command.get_command(None, name) if isinstance(command, Noun) else None
    if not isinstance(command, Verb):
        raise Conflict(" ".join(path), "unknown command", "hsmctl --help")
    return command


def _make_field(parameter: click.Parameter) -> Field:
    """Make a field from a command's parameter. One that reads standard input by default becomes required.

    `default` is the value that the command takes if it gets none. `usual` only describes what an empty field means, and
    mostly comes from the "Default: …" of the help text.
    """
    is_option = isinstance(parameter, click.Option)
    default = parameter.default if isinstance(parameter.default, str) and parameter.default != "-" else ""
    reads_stdin = parameter.default == "-"
    is_flag = isinstance(parameter, click.Option) and parameter.is_flag
    choices = tuple(map(str, parameter.type.choices)) if isinstance(parameter.type, click.Choice) else ()
    help_text, usual = field_help(parameter)
    if isinstance(parameter.default, int) and not is_flag:
        usual = str(parameter.default)
    default_choices = (
        choice for choice in choices if choice.lower() == (default or usual).lower() and not parameter.multiple
    )
    return Field(
        label=field_label(parameter),
        rare=is_rare(parameter),
        usual=usual,
        check=partial(_validation_error, parameter),
        name=str(parameter.name),
        option=current_names(parameter)[-1] if is_option else "",
        spellings=tuple(parameter.opts) if is_option else (),
        kind=FieldKind.FLAG if is_flag else _field_kind(parameter),
        takes=_value_kind(parameter),
        written=isinstance(parameter.type, OutputPath),
        help=help_text,
        choices=choices,
        required=parameter.required or reads_stdin,
        default="" if is_flag else next(default_choices, default),
        several=parameter.multiple or parameter.nargs == -1,
        secret=isinstance(parameter, click.Option) and parameter.hide_input,
    )


def _validation_error(parameter: click.Parameter, value: str) -> str:
    """Return why the parameter's type rejects a value; empty if it accepts it."""
    try:
        parameter.type.convert(value, None, None)
    except click.BadParameter as error:
        return error.message
    except (UsageError, ValueError) as error:
        return str(error)
    return ""


def _field_kind(parameter: click.Parameter) -> FieldKind:
    if isinstance(parameter.type, click.Choice):
        return FieldKind.CHOICE
    if isinstance(parameter.type, click.Path) or parameter.metavar in ("FILE", "FOLDER"):
        return FieldKind.FILE
    return FieldKind.TEXT


def _value_kind(parameter: click.Parameter) -> str:
    """Return the kind of name that the shell completes for a parameter, or else its metavar."""
    if isinstance(parameter.type, Completed):
        return parameter.type.kind
    return parameter.metavar or ""

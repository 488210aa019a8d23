"""Build forms for the terminal UI from the options of the commands, and run the filled-in forms.

The command itself runs, with the filled-in values as its arguments. A plan is returned instead of being applied,
because the UI asks for its own confirmation. Standard input is never read.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from dataclasses import field as attribute
from datetime import datetime
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, TypeVar

import click

from hsmctl.app.cluster_clients import check_clients
from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, ResultSummary, words
from hsmctl.app.form_labels import field_help, field_label, form_title
from hsmctl.app.plans import blocked_zones, end_if_parked, playbook_of, with_guards, with_warnings
from hsmctl.app.root import MODULES, complaint
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.output import Output
from hsmctl.cli.parameters import Completed, OutputPath, current_names, is_rare
from hsmctl.cli.session import Session, shell_context_of_ui
from hsmctl.cli.verb import Noun, Shared, Verb
from hsmctl.cli.view import Origin, View

if TYPE_CHECKING:
    from hsmctl.connection import Connection

T = TypeVar("T")

_OURS = frozenset({"dry_run", "confirm", "break_glass", "save", "update_clients", "allow_stale_clients", "only_host"})
"""Options that a form leaves out: the UI confirms plans in its own window, which also asks about client hosts,
and allows changes with `:arm`. Its screens share one connection, which a form must not tie to one host."""


@dataclass(kw_only=True)
class _FormOutput(Output):
    """Also keeps the answer as a document, and what was said beside it."""

    document: object = None
    remarks: list[str] = attribute(default_factory=list)

    def answer(
        self, view: View[T], document: T, origin: Origin, now: datetime, warnings: tuple[str, ...], code: int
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

    Raises:
        Conflict: there is no such command.
    """
    command = _command(path)
    own = {str(each.name): each for each in command.params if not isinstance(each, Shared)}
    return Form(
        path=tuple(path),
        title=form_title(path),
        help=(command.help or "").partition("\n\n")[0].replace("\n", " "),
        fields=tuple(_field(each) for name, each in own.items() if name not in _OURS),
        changes="break_glass" in own,
        plans="confirm" in own,
    )


def command_in(typed: Sequence[str]) -> tuple[str, ...]:
    """Return the command that these words begin with, by its own name; empty if they name none."""
    found: Noun | Verb | None = import_module(MODULES[typed[0]]).noun if typed and typed[0] in MODULES else None
    path = list(typed[:1])
    while isinstance(found, Noun) and len(path) < len(typed):
        found = found.get_command(None, typed[len(path)])
        path.append(str(found.name) if found else "")
    if isinstance(found, Verb):
        return tuple(path)
    return ()


def fill(connection: Connection, form: Form, filled: FieldValues) -> FormAnswer:
    """Run the command with the filled-in values and return its output or its plan.

    Raises:
        UsageError: the command refuses the values.
        HsmctlError: as the command itself.
    """
    if any(
        value == "-" for field in form.fields if field.kind is FieldKind.FILE for value in filled.get(field.name, ())
    ):
        raise UsageError("-", "the terminal UI has no standard input or output", "name a file")
    connection.passwords.forget_refused()
    command = _command(form.path)
    found = list[Plan]()
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", newline="\n")
    output = _FormOutput(stdout=out, stderr=out, environ={})
    session = Session(
        playbook=playbook_of,
        with_warnings=with_warnings,
        with_guards=with_guards,
        end_if_parked=end_if_parked,
        check_clients=check_clients,
        blocked_zones=blocked_zones,
        out=output,
        environ={},
        logs=False,
    )
    session.connection = session.without_context = connection
    session.hand_over = found.append
    session.out.shell_context = lambda: replace(shell_context_of_ui(connection.context), typed=session.typed_command)
    arguments = [*(_break_glass(connection, form)), *words(form, filled)]
    try:
        with command.make_context(" ".join(("hsmctl", *form.path)), arguments, obj=session) as context:
            code = int(command.invoke(context) or 0)
    except click.exceptions.Exit as end:
        code = end.exit_code
    except click.ClickException as error:
        raise complaint(error) from error
    except HsmctlError as error:
        error.hint = session.out.runnable(error.hint)
        raise
    finally:
        if not found:
            connection.answers.forget()
    if found:
        return FormAnswer(plan=found[0])
    out.seek(0)
    return FormAnswer(lines=tuple(out.read().splitlines()), code=code, summary=_summary(form, output))


def _summary(form: Form, output: _FormOutput) -> ResultSummary | None:
    if form.path[0] != "key":
        return None
    from hsmctl.app.key_results import key_result

    summary = key_result(form.path[-1], output.document)
    if summary is None:
        return None
    return replace(summary, notes=(*summary.notes, *output.remarks))


def _break_glass(connection: Connection, form: Form) -> Iterator[str]:
    """Pass on the reason given to `:arm`; without it the command would reset it."""
    if form.changes and connection.break_glass:
        yield f"--break-glass={connection.break_glass}"


def _command(path: Sequence[str]) -> Verb:
    found: Noun | Verb | None = import_module(MODULES[path[0]]).noun
    for name in path[1:]:
        found = found.get_command(None, name) if isinstance(found, Noun) else None
    if not isinstance(found, Verb):
        raise Conflict(" ".join(path), "unknown command", "hsmctl --help")
    return found


def _field(parameter: click.Parameter) -> Field:
    """Make a field from a command's parameter. Standard input is no default here."""
    option = isinstance(parameter, click.Option)
    default = parameter.default if isinstance(parameter.default, str) and parameter.default != "-" else ""
    reads = parameter.default == "-"
    flag = isinstance(parameter, click.Option) and parameter.is_flag
    choices = tuple(map(str, parameter.type.choices)) if isinstance(parameter.type, click.Choice) else ()
    says, usual = field_help(parameter)
    if isinstance(parameter.default, int) and not flag:
        usual = str(parameter.default)
    named = (each for each in choices if each.lower() == (default or usual).lower() and not parameter.multiple)
    return Field(
        label=field_label(parameter),
        rare=is_rare(parameter),
        usual=usual,
        check=partial(_wrong_with, parameter),
        name=str(parameter.name),
        option=current_names(parameter)[-1] if option else "",
        spellings=tuple(parameter.opts) if option else (),
        kind=FieldKind.FLAG if flag else _kind(parameter),
        takes=_takes(parameter),
        written=isinstance(parameter.type, OutputPath),
        help=says,
        choices=choices,
        required=parameter.required or reads,
        default="" if flag else next(named, default),
        several=parameter.multiple or parameter.nargs == -1,
        secret=isinstance(parameter, click.Option) and parameter.hide_input,
    )


def _wrong_with(parameter: click.Parameter, value: str) -> str:
    try:
        parameter.type.convert(value, None, None)
    except click.BadParameter as error:
        return error.message
    except (UsageError, ValueError) as error:
        return str(error)
    return ""


def _kind(parameter: click.Parameter) -> FieldKind:
    if isinstance(parameter.type, click.Choice):
        return FieldKind.CHOICE
    if isinstance(parameter.type, click.Path) or parameter.metavar in ("FILE", "FOLDER"):
        return FieldKind.FILE
    return FieldKind.TEXT


def _takes(parameter: click.Parameter) -> str:
    if isinstance(parameter.type, Completed):
        return parameter.type.kind
    return parameter.metavar or ""

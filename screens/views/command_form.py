"""Run a shell command from a screen: fill in its form, confirm its plan, show its output."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

import click
from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import ArgumentKind, UiCommand
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.plan_change import CANCELLED, PLAN_SECONDS, confirm_and_apply, run_covered
from hsmctl.screens.widgets.completion import paths
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.window import TextWindow

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, title
from hsmctl.base.errors import Denied, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, ContextKind

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen
    from hsmctl.screens.widgets.wait_window import WaitWindow

    from hsmctl.change.rules.plan import Plan


def typed_values(form: Form, text: str, shorthand: Callable[[str], str] | None = None) -> FieldValues:
    """Return the values by field. `shorthand` names the field of a word that stands without its option.

    Raises:
        UsageError: the command does not take these arguments.
    """
    options, words = _parsed(form, text)
    values = {name: list(given) for name, given in options.items()}
    free = [field for field in form.fields if not field.option and field.name not in values]
    for word in words:
        name = shorthand(word) if shorthand else ""
        if not name and not free:
            raise _refusal(form, f"unexpected argument {word}")
        values.setdefault(name or (free[0] if free[0].several else free.pop(0)).name, []).append(word)
    for field in form.fields:
        _check(form, field, values.get(field.name, ()))
    return values


def is_complete(form: Form, values: FieldValues) -> bool:
    """Return whether every required field has a value."""
    return all(values.get(field.name) for field in form.fields if field.required)


def _parsed(form: Form, text: str) -> tuple[FieldValues, Sequence[str]]:
    """Return the values of the options, and the other words. Secrets are no options here: `:` lines are saved."""
    options = [
        _option(field) for field in form.fields if (field.option or field.name == "cluster") and not field.secret
    ]
    command = click.Command("", params=[*options, click.Argument(["_words"], nargs=-1)], add_help_option=False)
    try:
        found = command.make_context("", shlex.split(text)).params
    except click.ClickException as error:
        raise _refusal(form, error.format_message()) from None
    except ValueError as error:
        raise _refusal(form, str(error)) from None
    words = found.pop("_words")
    return {name: ("yes",) if given is True else given for name, given in found.items() if given}, words


def _option(field: Field) -> click.Option:
    names = [*(field.spellings or (f"--{field.name}",)), field.name]
    return click.Option(names, is_flag=True) if field.kind is FieldKind.FLAG else click.Option(names, multiple=True)


def _check(form: Form, field: Field, values: Sequence[str]) -> None:
    if len(values) > 1 and not field.several:
        raise _refusal(form, f"{title(field)} takes one value")
    for value in values:
        if field.choices and value not in field.choices:
            raise _refusal(form, f"{title(field)} {value} is not one of {', '.join(field.choices)}")


def _refusal(form: Form, why: str) -> UsageError:
    return UsageError(" ".join(form.path), f"{why[:1].lower()}{why[1:]}".rstrip("."), "press : and ↑ to correct it")


_APPROVAL = "bundle"
"""The field with the file of a quorum approval."""


def open_form(screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str) -> None:
    """Run a command with these arguments and what the screen knows; ask for the rest. `window` covers the screen."""
    run_covered(screen, window, lambda window: _opened(screen, window, command, arguments))


def _read_form(path: Sequence[str]) -> Form:
    """Runs on a thread, because it imports the command tree."""
    from hsmctl.app import forms

    return forms.form(path)


async def _opened(screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str) -> None:
    form = await call(partial(_read_form, command.form))
    typed = typed_values(form, arguments, command.shorthand)
    named = {*typed, *(("keys",) if "terms" in typed else ())}
    rest = replace(form, fields=tuple(field for field in form.fields if field.name not in named))
    own = command in screen.commands
    filled = screen.form_values(rest) if own else screen.cluster_values(rest)
    if filled is None:
        return
    filled = {name: values for name, values in filled.items() if name not in named}
    run = _FormRun(screen, screen.session, window, form, filled, screen.form_subject(rest) if own else ())
    at_once = (bool(arguments) or command.at_once) and is_complete(form, {**typed, **filled})
    typed = {**_begun(screen, form), **typed}  # a file that is only guessed is shown before it is signed
    await (run.plan(typed) if at_once and form.plans else run.ask(typed, at_once=at_once))


@dataclass(frozen=True, slots=True)
class _FormRun:
    """One command on its way from the form to its result."""

    screen: BaseScreen
    session: ContextSession
    window: WaitWindow
    form: Form
    filled: FieldValues
    """What the screen knows; it is not asked for."""
    about: Sequence[Spans]

    async def plan(self, typed: FieldValues) -> None:
        """Show the plan without the form."""
        answer = await self.window.wait(call(partial(self._run, {**typed, **self.filled}), seconds=PLAN_SECONDS))
        if answer is not None and answer.plan is not None:
            await confirm_and_apply(self.screen, self.window, _given(answer.plan))
        else:
            self._finish(answer)

    async def ask(self, typed: FieldValues, *, at_once: bool) -> None:
        """Show the form, and again with the same values if its plan is cancelled."""
        begin, suggest = (
            context_options(self.session.connection.context),
            partial(field_completion, self.screen, self.form),
        )
        shown = FormWindow(
            self.form,
            self.filled,
            self._run,
            begin=begin,
            about=self.about,
            typed=typed,
            at_once=at_once,
            suggest=suggest,
        )
        answer = await self.window.ask(shown)
        if not isinstance(answer, FormAnswer) or answer.plan is None:
            self._finish(answer)
        elif not await confirm_and_apply(self.screen, self.window, _given(answer.plan)):
            await self.ask(shown.filled, at_once=False)

    def _run(self, values: FieldValues) -> FormAnswer:
        from hsmctl.app import forms

        app = self.screen.hsmctl_app
        if self.form.changes and not self.session.arming.armed:
            raise Denied(" ".join(self.form.path), "changes are not allowed", "type :arm, then open the form again")
        app.approval_file = next(iter(values.get(_APPROVAL, ())), "") or app.approval_file
        return forms.fill(self.session.connection, self.form, values)

    def _finish(self, answer: FormAnswer | Future[FormAnswer] | None) -> None:
        app = self.screen.hsmctl_app
        if isinstance(answer, FormAnswer):
            self.window.leave()
            show_answer(self.screen, self.form, answer)
            if self.form.changes:
                self.screen.table.select_next_new()
                app.look_anew()
            else:
                self.screen.reload()
                app.look()
        elif answer is not None:
            app.background_commands.add(" ".join(self.form.path), answer)
        elif self.form.changes:
            self.screen.notify(CANCELLED)


def _begun(screen: BaseScreen, form: Form) -> FieldValues:
    """Fill in the approval file that was made or signed last, where a command needs one."""
    field, path = form.field(_APPROVAL), screen.hsmctl_app.approval_file
    return {_APPROVAL: (path,)} if field and field.required and path else {}


def _given(plan: Plan) -> Callable[[], Plan]:
    return lambda: plan


def show_answer(screen: BaseScreen, form: Form, answer: FormAnswer) -> None:
    """Show the output of a command."""
    title = f"{' '.join(form.path)}{f' · exit {answer.code}' if answer.code else ''}"
    screen.app.push_screen(TextWindow(title, list(_lines(answer.lines))))


def context_options(context: Context) -> tuple[str, ...]:
    """Return the options that select this context in a shell."""
    if context.kind is ContextKind.LAB:
        return ("--lab",)
    return ("-c", context.name) if context.name else ()


def _lines(said: Iterable[str]) -> Iterable[Spans]:
    """Colour the symbols at the beginning of lines."""
    marks = {mark.glyph: mark for mark in Mark}
    for line in said:
        mark = marks.get(line[:1])
        yield (sign(mark), (line[1:], TextRole.PLAIN)) if mark else ((line, TextRole.PLAIN),)


def argument_kind(form: Form, field: Field) -> ArgumentKind:
    """Return the kind of argument that a field takes."""
    if field.kind is FieldKind.FILE or field.name == "bundle":
        return ArgumentKind.PATH
    if field.name in ("name", "user", "admin") and form.path[0] in ("user", "quorum"):
        return ArgumentKind.USER
    return _FIELDS.get(field.name, ArgumentKind.NOTHING)


def field_completion(screen: BaseScreen, form: Form, field: Field) -> Callable[[str], Sequence[str]]:
    """Return a function that completes the field with known values or file names."""
    takes = argument_kind(form, field)
    if takes is ArgumentKind.PATH:
        return paths
    known = screen.arguments(takes)
    return lambda typed: tuple(each for each in known if each.startswith(typed))


_FIELDS = {
    "cluster": ArgumentKind.CLUSTER,
    "hsm": ArgumentKind.HSM,
    "hsms": ArgumentKind.HSM,
    "zones": ArgumentKind.ZONE,
    "client": ArgumentKind.CLIENT,
    "key": ArgumentKind.KEY,
    "keys": ArgumentKind.KEY,
    "by": ArgumentKind.KEY,
    "label": ArgumentKind.KEY,
    "key_id": ArgumentKind.KEY_ID,
    "host": ArgumentKind.CLIENT,
    "backup": ArgumentKind.BACKUP,
    "from_backup": ArgumentKind.BACKUP,
    "on": ArgumentKind.TOKEN,
    "replica": ArgumentKind.TOKEN,
    "source": ArgumentKind.TOKEN,
    "target": ArgumentKind.TOKEN,
    "ca_token": ArgumentKind.TOKEN,
}

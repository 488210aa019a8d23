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
from hsmctl.screens.views.plan_change import CANCELLED, PLAN_SECONDS, changes_allowed, confirm_and_apply, run_covered
from hsmctl.screens.views.unavailable_command import is_undeclared
from hsmctl.screens.widgets.completion import paths
from hsmctl.screens.widgets.field_list import FieldList
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.window import TextWindow

from hsmctl.app.form_choices import narrowed, with_context
from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, command_line
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, ContextKind

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen
    from hsmctl.screens.widgets.wait_window import WaitWindow

    from hsmctl.change.rules.plan import Plan


_PLACEHOLDERS = frozenset(("CLUSTER", "FILE", "HOST", "ID", "KEY", "NAME", "NUMBER", "PATH", "REASON", "USER", "WHERE"))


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
    return {field.name: _checked(form, field, values[field.name]) for field in form.fields if field.name in values}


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
    if field.kind is FieldKind.FLAG:
        return click.Option(names, is_flag=True)
    return click.Option(names, multiple=True)


def _checked(form: Form, field: Field, values: Sequence[str]) -> list[str]:
    """Return the values, choices as the command spells them, without the placeholders of printed advice."""
    name = field.option or field.name
    choices = {each.lower(): each for each in field.choices}
    given = [each for each in values if each not in _PLACEHOLDERS]
    if len(given) > 1 and not field.several:
        raise _refusal(form, f"{name} takes one value")
    for value in given:
        if choices and value.lower() not in choices:
            raise _refusal(form, f"{name} {value} is not one of {', '.join(field.choices)}")
    return [choices.get(value.lower(), value) for value in given]


def _in_context(session: ContextSession, form: Form, text: str) -> str:
    """Return the arguments without the options that name the context, region and profile that are in use.

    Raises:
        UsageError: they name others.
    """
    context = session.connection.context
    here = {
        "-c": context.name,
        "--context": context.name,
        "--region": session.fleet.region or context.region,
        "--profile": context.profile,
    }
    own = {spelling for field in form.fields for spelling in field.spellings}
    try:
        words = iter(shlex.split(text))
        kept = []
    except ValueError as error:
        raise _refusal(form, str(error)) from None
    for word in words:
        option, _, value = ("--context=lab" if word == "--lab" else word).partition("=")
        if option not in here or option in own or "--" in kept:
            kept.append(word)
        elif (value := value or next(words, "")) != here[option]:
            switch = f":region {value}" if option == "--region" else ":context"
            raise UsageError(f"{option} {value}", "another one is in use here", f"switch with {switch} first")
    return shlex.join(kept)


def _refusal(form: Form, why: str) -> UsageError:
    return UsageError(" ".join(form.path), f"{why[:1].lower()}{why[1:]}".rstrip("."), "press : and ↑ to correct it")


_NEW_LABELS = frozenset(("key", verb) for verb in ("generate", "import", "unwrap", "derive", "rename"))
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
    typed = typed_values(form, _in_context(screen.session, form, arguments), command.shorthand)
    named = {*typed, *(("keys",) if "terms" in typed else ())}
    rest = replace(form, fields=tuple(field for field in form.fields if field.name not in named))
    own = command in screen.commands
    filled = screen.form_values(rest) if own else screen.cluster_values(rest)
    if filled is None:
        return
    if is_undeclared(command):  # its `hsms` may be a number, and its `hsm` need not be the selected one
        named |= {"hsm", "hsms"}
    filled = {name: values for name, values in filled.items() if name not in named}
    run = _FormRun(screen, screen.session, window, form, filled, screen.form_subject(rest) if own else ())
    at_once = (bool(arguments) or command.at_once) and is_complete(form, {**typed, **filled}) and all(typed.values())
    if is_undeclared(command) and not form.plans:  # nothing else would show what it is going to do
        at_once = not form.fields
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
        """Show the plan without the form; if the command refuses a value, the form."""
        values = {**typed, **self.filled}
        try:
            answer = await self.window.wait(call(partial(self._run, values), seconds=PLAN_SECONDS))
        except UsageError as error:
            self.screen.hsmctl_app.key_queue.drop()
            await self.ask(typed, refused=error)
            return
        if answer is not None and answer.plan is not None:
            await self._confirm(answer.plan, values)
        else:
            self._finish(answer)

    async def ask(self, typed: FieldValues, *, at_once: bool = False, refused: UsageError | None = None) -> None:
        """Show the form, and again with the same values if its plan is cancelled."""
        suggest = partial(field_completion, self.screen, self.form)
        shown = FormWindow(
            self.form,
            self.filled,
            self._run,
            fields=lambda form: FieldList(form, typed, suggest=suggest, narrow=self._narrow, remark=self._remark()),
            begin=context_options(self.session.connection.context),
            about=self.about,
            at_once=at_once,
            refused=refused,
            allowed=partial(changes_allowed, self.session, self.window) if self.form.changes else None,
        )
        answer = await self.window.ask(shown)
        if not isinstance(answer, FormAnswer) or answer.plan is None:
            self._finish(answer)
        elif not await self._confirm(answer.plan, shown.filled):
            await self.ask(shown.filled)

    async def _confirm(self, plan: Plan, values: FieldValues) -> bool:
        secret = {field.name for field in self.form.fields if field.secret}
        shown = {name: given for name, given in values.items() if name not in secret}
        line = command_line(self.form, shown, context_options(self.session.connection.context))
        return await confirm_and_apply(self.screen, self.window, lambda: plan, line)

    def _narrow(self, form: Form, values: FieldValues) -> Form:
        name = next(iter({**values, **self.filled}.get("cluster", ())), "")
        form = with_context(form, self.session.connection.context)
        return narrowed(form, values, self.session.fleet.cluster(name) if name else None, lab=self.session.lab)

    def _remark(self) -> Callable[[Field, str], Spans]:
        """Return a function that says whether a listed key has the label that a new one is to get."""
        taken = frozenset(self.screen.arguments(ArgumentKind.KEY) if self.form.path in _NEW_LABELS else ())

        def remark(field: Field, value: str) -> Spans:
            if not (field.name == "label" and value and taken):
                return ()
            if value in taken:
                return sign(Mark.BAD), (" A key with this label exists", TextRole.PLAIN)
            return sign(Mark.REPORTED), (" No listed key has this label", TextRole.MUTED)

        return remark

    def _run(self, values: FieldValues) -> FormAnswer:
        from hsmctl.app import forms

        app = self.screen.hsmctl_app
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
    field = form.field(_APPROVAL)
    path = screen.hsmctl_app.approval_file
    if field and field.required and path:
        return {_APPROVAL: (path,)}
    return {}


def show_answer(screen: BaseScreen, form: Form, answer: FormAnswer) -> None:
    """Show the output of a command."""
    title = f"{form.title}{f' · exit {answer.code}' if answer.code else ''}"
    screen.app.push_screen(TextWindow(title, list(_lines(answer.lines))))


def context_options(context: Context) -> tuple[str, ...]:
    """Return the options that select this context in a shell."""
    if context.kind is ContextKind.LAB:
        return ("--lab",)
    if context.name:
        return ("-c", context.name)
    return ()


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

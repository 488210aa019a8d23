"""Run a shell command from a screen: fill in its form, confirm its plan, show its output."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

import click
from hsmctl.screens.forms.admin_access import read_admin_needs
from hsmctl.screens.forms.job import Situation, with_advised_fields
from hsmctl.screens.forms.picks import LISTED, argument_kind
from hsmctl.screens.forms.registry import layout_for
from hsmctl.screens.frame.plan_change import CANCELLED, changes_allowed, confirm_and_apply, run_covered
from hsmctl.screens.frame.settings_prompt import settings_prompt
from hsmctl.screens.frame.unavailable_command import is_undeclared
from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import ArgumentKind, UiCommand
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.plan_wording import failed_check_fixes
from hsmctl.screens.state.typed_settings import TypedSettings, shell_line
from hsmctl.screens.state.window_wording import WindowWording
from hsmctl.screens.widgets.answer_text import answer_lines
from hsmctl.screens.widgets.form_window import FormAdvice, FormWindow
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.result_window import ResultWindow

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, first, settled
from hsmctl.base.errors import Conflict, HsmctlError, LoginBlocked, PinRefused, UsageError
from hsmctl.base.settings import Context, ContextKind

if TYPE_CHECKING:
    from hsmctl.screens.frame.base_screen import BaseScreen
    from hsmctl.screens.widgets.wait_window import WaitWindow

    from hsmctl.change.rules.plan import Plan


_PLACEHOLDERS = frozenset(("CLUSTER", "FILE", "HOST", "ID", "KEY", "NAME", "NUMBER", "PATH", "REASON", "USER", "WHERE"))


def typed_values(form: Form, text: str, shorthand: Callable[[str], str] | None = None) -> FieldValues:
    """Return the values by field. `shorthand` names the field of a word that stands without its option.

    Raises:
        UsageError: the command does not take these arguments.
    """
    options, words = _parse_words(form, text)
    values = {name: list(option_values) for name, option_values in options.items()}
    open_positionals = [field for field in form.fields if not field.option and field.name not in values]
    for word in words:
        name = ""
        if shorthand:
            name = shorthand(word)
        if not name:
            if not open_positionals:
                raise _refusal(form, f"unexpected argument {word}")
            name = open_positionals[0].name
            if not open_positionals[0].several:
                del open_positionals[0]
        values.setdefault(name, []).append(word)
    return {
        field.name: _validate_values(form, field, values[field.name]) for field in form.fields if field.name in values
    }


def is_complete(form: Form, values: FieldValues) -> bool:
    """Return whether every required field has a value."""
    return all(values.get(field.name) for field in form.fields if field.required)


def _parse_words(form: Form, text: str) -> tuple[FieldValues, Sequence[str]]:
    """Return the values of the options, and the other words. Secrets are no options here: `:` lines are saved."""
    options = [
        _option(field) for field in form.fields if (field.option or field.name == "cluster") and not field.secret
    ]
    if form.plans:  # a plan updates the client hosts unless that is turned off in its window
        options.append(click.Option(["--update-clients"], is_flag=True, expose_value=False))
    command = click.Command("", params=[*options, click.Argument(["_words"], nargs=-1)], add_help_option=False)
    try:
        parameters = command.make_context("", shlex.split(text)).params
    except click.ClickException as error:
        raise _refusal(form, error.format_message()) from None
    except ValueError as error:
        raise _refusal(form, str(error)) from None
    words = parameters.pop("_words")
    values: dict[str, Sequence[str]] = {}
    for name, parsed in parameters.items():
        if parsed is True:  # a flag
            values[name] = ("yes",)
        elif parsed:
            values[name] = parsed
    return values, words


def _option(field: Field) -> click.Option:
    names = [*(field.spellings or (f"--{field.name}",)), field.name]
    if field.kind is FieldKind.FLAG:
        return click.Option(names, is_flag=True)
    return click.Option(names, multiple=True)


def _validate_values(form: Form, field: Field, values: Sequence[str]) -> list[str]:
    """Return the values, choices as the command spells them, without the placeholders of printed advice."""
    name = field.option or field.name
    choices = {choice.lower(): choice for choice in field.choices}
    real_values = [value for value in values if value not in _PLACEHOLDERS]
    if len(real_values) > 1 and not field.several:
        raise _refusal(form, f"{name} takes one value")
    for value in real_values:
        if choices and value.lower() not in choices:
            raise _refusal(form, f"{name} {value} is not one of {', '.join(field.choices)}")
    return [choices.get(value.lower(), value) for value in real_values]


def _in_context(session: ContextSession, form: Form, text: str) -> str:
    """Return the arguments without the options that name the context, region and profile that are in use.

    Raises:
        UsageError: they name others.
    """
    context = session.connection.context
    in_use = {
        "-c": context.name,
        "--context": context.name,
        "--region": session.fleet.region or context.region,
        "--profile": context.profile,
    }
    own_options = {spelling for field in form.fields for spelling in field.spellings}
    try:
        words = iter(shlex.split(text))
    except ValueError as error:
        raise _refusal(form, str(error)) from None
    arguments: list[str] = []
    for word in words:
        option, _, value = word.partition("=")
        if word == "--lab":
            option = "--context"
            value = "lab"
        if option not in in_use or option in own_options or "--" in arguments:
            arguments.append(word)
            continue
        value = value or next(words, "")
        if value != in_use[option]:
            switch = ":context"
            if option == "--region":
                switch = f":region {value}"
            raise UsageError(f"{option} {value}", "another one is in use here", f"switch with {switch} first")
    return shlex.join(arguments)


def _refusal(form: Form, why: str) -> UsageError:
    return UsageError(" ".join(form.path), f"{why[:1].lower()}{why[1:]}".rstrip("."), "press : and ↑ to correct it")


_RESULT_NAMES: dict[tuple[str, ...], tuple[str, str]] = {
    **{("key", verb): ("keys", "label") for verb in ("generate", "import", "unwrap", "derive", "rename")},
    ("key", "cert", "import"): ("keys", "label"),
    ("key", "rotate"): ("keys", "rename_old"),  # it is the old key that is disabled or deleted next
    ("user", "create"): ("users", "name"),
    ("client", "add"): ("clients", "host"),
}
"""By command: the table that lists its result, and the field with the name of that row."""
_WINDOW_WIDTH = 110
_FRAME_WIDTH = 6
_APPROVAL = "bundle"
"""The field with the file of a quorum approval."""


def open_form(
    screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str, *, suggested: bool = False
) -> None:
    """Run a command with these arguments and what the screen knows; ask for the rest. `window` covers the screen.

    A command is `suggested` if hsmctl chose it as a fix, and the user did not type it.
    """
    run_covered(screen, window, lambda window: _run_form(screen, window, command, arguments, suggested=suggested))


def _read_form(path: Sequence[str]) -> Form:
    """Read the form of a command. Call this on a thread, because it imports the command tree."""
    from hsmctl.app import forms

    return forms.form(path)


async def _run_form(
    screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str, *, suggested: bool
) -> None:
    form = await call(partial(_read_form, command.form))
    typed = typed_values(form, _in_context(screen.session, form, arguments), command.shorthand)
    typed_names = set(typed)
    if "terms" in typed:  # they choose the keys, in place of the selected ones
        typed_names.add("keys")
    rest = replace(form, fields=tuple(field for field in form.fields if field.name not in typed_names))
    is_own_command = command in screen.commands
    if is_own_command:
        filled = screen.form_values(rest)
    else:
        filled = screen.cluster_values(rest)
    if filled is None:
        return
    not_filled = typed_names
    if is_undeclared(command):  # its HSM need not be the selected one
        not_filled = typed_names | {"hsm", "hsms"}
    filled = {name: values for name, values in filled.items() if name not in not_filled}
    is_about_row = not screen.spans_clusters or suggested or screen.hsm_id or "host" in filled
    chosen = screen.chosen_cluster
    if filled.get("cluster") and chosen and screen.session.fleet.cluster(chosen.cluster_id) and not is_about_row:
        filled["cluster"] = (chosen.cluster_id,)
    subject: Sequence[Spans] = ()
    if is_own_command:
        subject = screen.form_subject(rest)
    if subject and screen.table.lists_targets and screen.target_name != screen.runner.form_target:
        screen.warn("the list has changed since that key was pressed; select again")
        return
    settings = TypedSettings(screen.session.connection, screen.hsmctl_app.config_file)
    run = _FormRun(screen, screen.session, window, form, filled, subject, settings, screen.table.rows.items)
    has_all_values = is_complete(form, {**typed, **filled}) and all(typed.values())
    at_once = has_all_values and (bool(arguments) or command.at_once)
    if is_undeclared(command) and not form.plans:  # nothing else would show what it is going to do
        at_once = not form.fields
    if suggested and not form.plans:
        at_once = False
    typed = {**_approval_file(screen, form), **typed}  # a file that is only guessed is shown before it is signed
    if at_once and form.plans:
        await run.plan(typed)
    else:
        await run.ask(typed, at_once=at_once)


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
    settings: TypedSettings
    earlier_rows: Sequence[object]

    async def plan(self, typed: FieldValues, *, may_ask: bool = True) -> None:
        """Show the plan without the form; if a value or a password is refused, the form.

        With `may_ask`, the form is also shown if the plan lacks an approval file or an MFA key. It is shown after a
        cancelled plan whose failed checks advise one of its fields.
        """
        values = {**typed, **self.filled}
        try:
            answer = await self.window.wait(call(partial(self._run, values)))
        except (UsageError, PinRefused, LoginBlocked) as error:
            self.screen.hsmctl_app.key_queue.drop()
            await self.ask(typed, refused=error)
            return
        if answer is None or answer.plan is None:
            self._finish(answer, values)
            return
        if answer.plan.unmet and may_ask:
            needs = await self.window.wait(call(partial(read_admin_needs, self._situation(typed))))
            if needs and not needs.are_met(self.form, values):
                self.screen.hsmctl_app.key_queue.drop()
                await self.ask(typed)
                return
        advice = failed_check_fixes(answer.plan)
        if not await self._confirm(answer.plan, values) and self._wording.missing_fields(advice):
            await self.ask(typed, advice=advice)

    async def ask(
        self,
        typed: FieldValues,
        *,
        at_once: bool = False,
        refused: HsmctlError | None = None,
        advice: Sequence[str] = (),
    ) -> None:
        """Show the form, and again with the same values if its plan is cancelled.

        The form gets every field that `advice`, one of its errors or one of its plans names.
        """
        layout = await self.window.wait(call(partial(layout_for, self._situation(typed), at_once=at_once)))
        if layout is None:
            return
        opening = settled(layout, {**self.filled, **typed})
        asks_nothing = all(field.rare and not (field.required or field.suggested) for field in opening.shown)
        if self.form.plans and asks_nothing and not (refused or typed or advice):
            self.screen.hsmctl_app.key_queue.skipped_form = True
            await self.plan(opening.fixed, may_ask=False)
            self.screen.hsmctl_app.key_queue.skipped_form = False
            return
        allowed = None
        if self.form.changes:
            allowed = partial(changes_allowed, self.session, self.window)
        prompt = await self.window.wait(call(partial(settings_prompt, self.screen.hsmctl_app, self.session.connection)))
        if prompt is None:
            return
        while True:
            if refused:
                advice = [refused.hint]
            layout = with_advised_fields(layout, self._wording.missing_fields(advice))
            form_window = FormWindow(
                self.form,
                self.filled,
                self._run,
                layout=layout,
                typed=typed,
                begin=context_options(self.session.connection.context),
                about=self.about,
                where=self._where(opening),
                at_once=at_once,
                refused=refused,
                allowed=allowed,
                advice=FormAdvice(self._wording, prompt.offered, prompt.ask),
            )
            answer = await self.window.ask(form_window)
            at_once = False
            refused = None
            if isinstance(answer, HsmctlError):
                typed = form_window.entered
                refused = answer
                continue
            if not isinstance(answer, FormAnswer):
                self._finish(answer, {})
                return
            if answer.plan is None:
                self._finish(answer, form_window.filled)
                return
            if await self._confirm(
                answer.plan, form_window.filled, layout({**self.filled, **form_window.entered}).shown
            ):
                return
            typed = form_window.entered
            advice = [*failed_check_fixes(answer.plan), *answer.plan.warnings]

    @property
    def _wording(self) -> WindowWording:
        return WindowWording(
            verb=" ".join(self.form.path),
            options=self.form.fields,
            context=self.session.connection.context,
            cluster_id=first(self.filled, "cluster"),
        )

    async def _confirm(self, plan: Plan, values: FieldValues, fields: Sequence[Field] = ()) -> bool:
        line = shell_line(self.form, values, context_options(self.session.connection.context))
        verb = " ".join(self.form.path)
        again = partial(self._plan_again, values)

        def before() -> None:
            self.settings.save()
            self._select_result(values)
            if self.screen.table.id == "kms":  # AWS chooses the ids
                self.screen.table.select_returned(partial(self._returned_ids, len(self.session.fleet.runs)))

        try:
            return await confirm_and_apply(
                self.screen, self.window, again, line, verb=verb, made=plan, fields=fields, before=before
            )
        finally:
            self.settings.drop()

    def _returned_ids(self, run_index: int) -> Iterable[str]:
        runs = self.session.fleet.runs
        return runs[run_index].results.values() if run_index < len(runs) else ()

    def _select_result(self, values: FieldValues) -> None:
        table_id, field_name = _RESULT_NAMES.get(self.form.path, ("", ""))
        name = first(values, field_name)
        if name and self.screen.table.id == table_id:
            self.screen.table.select_result(name, self.earlier_rows)

    def _where(self, form: Form) -> str:
        """Name the cluster and the token that the screen has filled in, unless a field shows them."""
        asked = {field.name for field in form.shown}
        places = []
        for field_name in ("cluster", "on", "replica", "source"):
            place = first(self.filled, field_name)
            if place and field_name not in asked:
                cluster = self.session.fleet.cluster(place)
                if cluster and len(self.session.fleet.called(cluster.name)) == 1:
                    place = cluster.name
                places.append(place)
        return " · ".join(dict.fromkeys(places))

    def _plan_again(self, values: FieldValues) -> Plan:
        answer = self._run(values)
        if answer.plan is None:
            raise Conflict("nothing is left to plan", " ".join(answer.lines[:1]), "press esc")
        return answer.plan

    def _situation(self, typed: FieldValues) -> Situation:
        screen = self.screen
        fleet = self.session.fleet
        selected = screen.table.marked_items
        if not selected and screen.table.current is not None:
            selected = (screen.table.current,)
        kinds = {argument_kind(self.form, field) for field in self.form.fields}
        if self.form.field("label"):
            kinds.add(ArgumentKind.KEY)
        return Situation(
            form=self.form,
            connection=self.session.connection,
            cluster=fleet.cluster(first({**typed, **self.filled}, "cluster")) or screen.cluster,
            clusters=fleet.clusters or (),
            filled=self.filled,
            typed=typed,
            selected=selected,
            rows=screen.table.rows.items,
            listed={kind: screen.arguments(kind) for kind in LISTED if kind in kinds},
        )

    def _run(self, values: FieldValues) -> FormAnswer:
        from hsmctl.app import forms

        app = self.screen.hsmctl_app
        app.approval_file = first(values, _APPROVAL) or app.approval_file
        return self.settings.run(values, partial(forms.fill, self.session.connection, self.form, values))

    def _finish(self, answer: FormAnswer | Future[FormAnswer] | None, values: FieldValues) -> None:
        self.settings.drop()
        app = self.screen.hsmctl_app
        if isinstance(answer, FormAnswer):
            self.window.leave()
            show_answer(self.screen, self.form, answer)
            if self.form.changes:
                self._select_result(values)
                app.look_anew()
            else:
                self.screen.reload()
                app.look()
        elif answer is not None:
            app.background_commands.add(" ".join(self.form.path), answer)
        elif self.form.changes:
            self.screen.notify(CANCELLED)


def _approval_file(screen: BaseScreen, form: Form) -> FieldValues:
    """Fill in the approval file that was made or signed last, where a command needs one."""
    field = form.field(_APPROVAL)
    path = screen.hsmctl_app.approval_file
    if field and field.required and path:
        return {_APPROVAL: (path,)}
    return {}


def show_answer(screen: BaseScreen, form: Form, answer: FormAnswer) -> None:
    """Show the output of a command."""
    title = form.title
    if answer.code and not answer.summary:
        title += f" · exit {answer.code}"
    lines = answer_lines(answer, min(screen.size.width, _WINDOW_WIDTH) - _FRAME_WIDTH)
    screen.app.push_screen(ResultWindow(title, lines, document=answer.summary.document if answer.summary else ""))


def context_options(context: Context) -> tuple[str, ...]:
    """Return the options that select this context in a shell."""
    if context.kind is ContextKind.LAB:
        return ("--lab",)
    if context.name:
        return ("-c", context.name)
    chosen = {"--profile": context.profile, "--region": context.region}
    return tuple(word for option, value in chosen.items() if value for word in (option, value))

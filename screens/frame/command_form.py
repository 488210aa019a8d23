"""Runs one of hsmctl's shell commands from a screen: shows its form, confirms its plan, shows its output.

The values come from three sources: arguments `typed` after `:`, values `filled` in by the screen (such as the cluster
and the selected row), and the user's input in the form's window. The window is skipped if nothing needs asking. The
command then runs on a thread and returns a `FormAnswer`. That holds either its output or, if `form.plans` is true, a
plan, which `plan_change.py` confirms and applies.

A `UiCommand` arrives here in one of three ways. It is the screen's *own* if the current screen lists it in `commands`,
as the Keys screen lists `delete`. It may instead be declared by another screen. Or it is *undeclared*: no screen lists
it, and it was made up on the spot for a shell command that the user typed in full.

The app calls `open_form`.
"""

import shlex
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

import click

from hsmctl.app.form_fields import (
    Field,
    FieldKind,
    FieldValues,
    Form,
    FormAnswer,
    ResultSummary,
    first,
    prepare_initial_form,
)
from hsmctl.base.errors import Conflict, HsmctlError, LoginBlocked, PinRefused, UsageError
from hsmctl.base.settings import Context, ContextKind
from hsmctl.screens.forms.admin_access import read_admin_needs
from hsmctl.screens.forms.job import FormSituation, with_advised_fields
from hsmctl.screens.forms.picks import LISTED, argument_kind
from hsmctl.screens.forms.registry import layout_for
from hsmctl.screens.frame.plan_change import CANCELLED, changes_allowed, confirm_and_apply, run_covered
from hsmctl.screens.frame.settings_prompt import settings_prompt
from hsmctl.screens.frame.unavailable_command import is_undeclared
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.settings.typed_settings import TypedSettings, shell_line
from hsmctl.screens.state.words.plan_wording import failed_check_fixes
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.answer_text import answer_lines
from hsmctl.screens.widgets.facts import muted_lines
from hsmctl.screens.widgets.form_window import FormAdvice, FormWindow
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.result_window import ResultWindow

if TYPE_CHECKING:
    from hsmctl.change.rules.plan import Plan
    from hsmctl.screens.frame.base_screen import BaseScreen
    from hsmctl.screens.widgets.wait_window import WaitWindow


_PLACEHOLDERS = frozenset(("CLUSTER", "FILE", "HOST", "ID", "KEY", "NAME", "NUMBER", "PATH", "REASON", "USER", "WHERE"))
"""Words that stand for a value in printed advice. They are dropped if pasted, so that the form asks."""


def typed_values(form: Form, text: str, shorthand: Callable[[str], str] | None = None) -> FieldValues:
    """Parse `text`, the arguments that were typed after a command's name, into values by field name.

    Raises UsageError if the command does not take these arguments.

    Args:
        shorthand: Returns the name of the field for a bare word, or an empty string for the next positional one.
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
    """Return the values of the options, and the remaining words.

    Secret fields are not accepted as options, because `:` lines are saved in the history.
    """
    options = [
        _click_option(field) for field in form.fields if (field.option or field.name == "cluster") and not field.secret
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


def _click_option(field: Field) -> click.Option:
    names = [*(field.spellings or (f"--{field.name}",)), field.name]
    if field.kind is FieldKind.FLAG:
        return click.Option(names, is_flag=True)
    return click.Option(names, multiple=True)


def _validate_values(form: Form, field: Field, values: Sequence[str]) -> list[str]:
    """Check a field's values; return them without placeholders, and with choices spelled as declared."""
    name = field.option or field.name
    choices = {choice.lower(): choice for choice in field.choices}
    real_values = [value for value in values if value not in _PLACEHOLDERS]
    if len(real_values) > 1 and not field.several:
        raise _refusal(form, f"{name} takes one value")
    for value in real_values:
        if choices and value.lower() not in choices:
            raise _refusal(form, f"{name} {value} is not one of {', '.join(field.choices)}")
    return [choices.get(value.lower(), value) for value in real_values]


def _strip_context_options(session: ContextSession, form: Form, text: str) -> str:
    """Return the arguments without `--context`, `--region` and the like, as in a pasted shell command.

    Raises UsageError if they name a context, region or profile other than the one in use.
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
_OTHER_CERTIFICATES = "This lists only stored certificates. Overview also counts those of the cluster and its clients."
_TITLE_FIELDS = ("cluster", "on", "replica", "source")
_WINDOW_WIDTH = 110
_FRAME_WIDTH = 6
_APPROVAL = "bundle"
"""The field with the file of a quorum approval."""


def open_form(
    screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str, *, suggested: bool = False
) -> None:
    """Start a command in the background with these arguments and the screen's values, and ask for the rest.

    Args:
        window: The window that already covers the screen.
        suggested: Whether hsmctl chose the command as a fix. Its form or plan is then always shown.
    """
    run_covered(screen, window, lambda window: _run_form(screen, window, command, arguments, suggested=suggested))


def _read_form(path: Sequence[str]) -> Form:
    """Read the form of a command. Call this on a thread, because it imports the command tree."""
    from hsmctl.app import forms

    return forms.form(path)


async def _run_form(
    screen: BaseScreen, window: WaitWindow, command: UiCommand, arguments: str, *, suggested: bool
) -> None:
    """Collect the typed and the screen's values, then go straight to the plan or open the form.

    Only a screen's own command gets its selected rows. On a screen with several clusters, the cursor may be on one that
    the user never chose, so that cluster counts only if the command is about the row.
    """
    form = await call(partial(_read_form, command.form))
    typed = typed_values(form, _strip_context_options(screen.session, form, arguments), command.shorthand)
    typed_names = set(typed)
    if "terms" in typed:  # the terms of --filter choose the keys, in place of the selected rows
        typed_names.add("keys")
    form_without_typed_fields = replace(
        form, fields=tuple(field for field in form.fields if field.name not in typed_names)
    )
    is_own_command = command in screen.commands
    if is_own_command:
        filled = screen.form_values(form_without_typed_fields)
    else:
        filled = screen.cluster_values(form_without_typed_fields)
    # None means that the screen cannot open the form, and has told the user why.
    if filled is None:
        return
    names_to_discard = typed_names
    if is_undeclared(command):  # its HSM need not be the selected one
        names_to_discard = typed_names | {"hsm", "hsms"}
    filled = {name: values for name, values in filled.items() if name not in names_to_discard}
    keeps_row_cluster = not screen.spans_clusters or suggested or screen.hsm_id or "host" in filled
    chosen_cluster = screen.chosen_cluster
    if (
        filled.get("cluster")
        and chosen_cluster
        and screen.session.fleet.cluster(chosen_cluster.cluster_id)
        and not keeps_row_cluster
    ):
        filled["cluster"] = (chosen_cluster.cluster_id,)
    # The lines at the top of the form that name the rows which the command will change.
    target_lines: Sequence[Spans] = ()
    if is_own_command:
        target_lines = screen.form_subject(form_without_typed_fields)
    # A refresh may have moved the selection since the key press, when it was noted in `form_target`.
    # If the rows can be deleted (`lists_targets`), the command must not go on with another row.
    if target_lines and screen.table.lists_targets and screen.target_name != screen.runner.form_target:
        screen.warn("the list has changed since that key was pressed; select again")
        return
    settings = TypedSettings(screen.session.connection, screen.hsmctl_app.config_file)
    run = _FormRun(screen, screen.session, window, form, filled, target_lines, settings, screen.table.rows.items)
    # A typed field is empty if it held only a placeholder such as FILE; the form must then ask for it.
    has_all_values = is_complete(form, {**typed, **filled}) and all(typed.values())
    runs_without_asking = has_all_values and (bool(arguments) or command.at_once)
    if is_undeclared(command) and not form.plans:  # nothing else would show what it is going to do
        runs_without_asking = not form.fields
    if suggested and not form.plans:
        runs_without_asking = False
    typed = {**_approval_file(screen, form), **typed}  # a file that is only guessed is shown before it is signed
    if runs_without_asking and form.plans:
        await run.plan(typed)
    else:
        await run.ask(typed, at_once=runs_without_asking)


@dataclass(frozen=True, slots=True)
class _FormRun:
    """One run of a command, from its form to its plan or output."""

    screen: BaseScreen
    session: ContextSession
    window: WaitWindow
    form: Form
    filled: FieldValues
    """The values that the screen supplies; the form does not ask for them."""
    about: Sequence[Spans]
    """Lines of text that name what the command will change."""
    settings: TypedSettings
    """The client host or cluster settings typed into the form, which apply only while it is planned. `save` writes them
    to the configuration file before the plan's first step; `drop` undoes any that were not saved."""
    earlier_rows: Sequence[object]
    """The table's rows before the command, by which a newly created row is recognized."""

    async def plan(self, typed: FieldValues, *, may_ask: bool = True) -> None:
        """Make and show the plan without opening the form first.

        Args:
            may_ask: Whether the form also opens if the plan lacks an approval file or an MFA key.
        """
        values = {**typed, **self.filled}
        try:
            answer = await self.window.wait(call(partial(self._run_command, values)))
        except (UsageError, PinRefused, LoginBlocked) as error:
            self.screen.hsmctl_app.key_queue.drop()
            await self.ask(typed, refused=error)
            return
        if answer is None or answer.plan is None:
            self._finish(answer, values)
            return
        # `unmet` has the plan's failed safety checks.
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
        """Show the form, and show it again with the same values if its plan is cancelled.

        Args:
            typed: The initial values of the fields.
            at_once: Whether the form is submitted without waiting for the user.
            refused: The error of an earlier attempt, to show in the form.
            advice: The hints of a cancelled plan, which may name further options of the command.
        """
        layout = await self.window.wait(call(partial(layout_for, self._situation(typed), at_once=at_once)))
        if layout is None:
            return
        initial_form = prepare_initial_form(layout, {**self.filled, **typed})
        # A `rare` field is folded under "Advanced". If only such fields are left, go straight to the plan.
        asks_nothing = all(field.rare and not (field.required or field.suggested) for field in initial_form.shown)
        if self.form.plans and asks_nothing and not (refused or typed or advice):
            self.screen.hsmctl_app.key_queue.skipped_form = True
            await self.plan(initial_form.fixed, may_ask=False)
            self.screen.hsmctl_app.key_queue.skipped_form = False
            return
        confirm_changes_allowed = None
        if self.form.changes:
            confirm_changes_allowed = partial(changes_allowed, self.session, self.window)
        # `prompt` lets the form offer and apply the `config set` commands that an error advises.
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
                self._run_command,
                layout=layout,
                typed=typed,
                line_for=self._shell_line,
                about=self.about or self._supplied_lines(initial_form),
                where=self._target_names(initial_form),
                at_once=at_once,
                refused=refused,
                allowed=confirm_changes_allowed,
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
        """Show the plan and apply it if confirmed; return whether it was.

        Args:
            values: The values from which the plan was made, and with which its window can make it again.
            fields: The fields that the form has shown; empty if it was skipped.
        """
        verb = " ".join(self.form.path)
        plan_again = partial(self._plan_again, values)

        def before_first_step() -> None:
            self.settings.save()
            self._select_result(values)
            if self.screen.table.id == "kms":  # AWS chooses the ids
                self.screen.table.select_returned(partial(self._returned_ids, len(self.session.fleet.runs)))

        try:
            return await confirm_and_apply(
                self.screen,
                self.window,
                plan_again,
                self._shell_line(values),
                verb=verb,
                made=plan,
                fields=fields,
                before=before_first_step,
            )
        finally:
            self.settings.drop()

    def _returned_ids(self, run_index: int) -> Iterable[str]:
        """Return the ids that the steps of the operation `fleet.runs[run_index]` have produced so far."""
        runs = self.session.fleet.runs
        return runs[run_index].results.values() if run_index < len(runs) else ()

    def _select_result(self, values: FieldValues) -> None:
        """Have the table select the row that the command creates or renames, if this screen lists it."""
        table_id, field_name = _RESULT_NAMES.get(self.form.path, ("", ""))
        name = first(values, field_name)
        if name and self.screen.table.id == table_id:
            self.screen.table.select_result(name, self.earlier_rows)

    def _target_names(self, form: Form) -> str:
        """Name the cluster and the token that the screen has filled in, unless a field shows them.

        Depending on the command, the token's field is called `on`, `replica` or `source`. A cluster's name replaces its
        id if no other cluster has that name.
        """
        shown_field_names = {field.name for field in form.shown}
        targets = []
        for field_name in _TITLE_FIELDS:
            target = first(self.filled, field_name)
            if target and field_name not in shown_field_names:
                cluster = self.session.fleet.cluster(target)
                if cluster and len(self.session.fleet.clusters_named(cluster.name)) == 1:
                    target = cluster.name
                targets.append(target)
        return " · ".join(dict.fromkeys(targets))

    def _supplied_lines(self, form: Form) -> list[Spans]:
        """Name what the screen has filled in, such as the selected backup, unless the title or a field shows it."""
        shown_names = {*_TITLE_FIELDS, *(field.name for field in form.shown)}
        return [
            ((f"  {field.label}  ", TextRole.MUTED), (" ".join(self.filled[field.name]), TextRole.STRONG))
            for field in self.form.fields
            if field.name not in shown_names and any(self.filled.get(field.name, ()))
        ]

    def _plan_again(self, values: FieldValues) -> Plan:
        answer = self._run_command(values)
        if answer.plan is None:
            raise Conflict("nothing is left to plan", " ".join(answer.lines[:1]), "press esc")
        return answer.plan

    def _situation(self, typed: FieldValues) -> FormSituation:
        """Collect what the form's layout depends on: the cluster, the known values and the screen's rows."""
        screen = self.screen
        fleet = self.session.fleet
        selected = screen.table.marked_items
        if not selected and screen.table.current is not None:
            selected = (screen.table.current,)
        kinds = {argument_kind(self.form, field) for field in self.form.fields}
        if self.form.field("label"):
            kinds.add(ArgumentKind.KEY)
        return FormSituation(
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

    def _shell_line(self, values: FieldValues) -> str:
        connection = self.session.connection
        return shell_line(self.form, values, context_options(connection.context), connection.break_glass)

    def _run_command(self, values: FieldValues) -> FormAnswer:
        from hsmctl.app import forms

        app = self.screen.hsmctl_app
        app.approval_file = first(values, _APPROVAL) or app.approval_file
        return self.settings.run(values, partial(forms.fill, self.session.connection, self.form, values))

    def _finish(self, answer: FormAnswer | Future[FormAnswer] | None, values: FieldValues) -> None:
        """Handle the end of a command that made no plan.

        Args:
            answer: Its output; a future if the user closed the window while it ran; None if it was cancelled.
        """
        self.settings.drop()
        app = self.screen.hsmctl_app
        if isinstance(answer, FormAnswer):
            self.window.leave()
            if self.form.changes and answer.summary and not (answer.code or answer.summary.document):
                self._show_as_result(answer, answer.summary)
            else:
                show_answer(self.screen, self.form, answer)
            if self.form.changes:
                self._select_result(values)
                # Everything read so far may be outdated now; `look` below reads only what is due.
                app.look_anew()
            else:
                self.screen.reload()
                app.look()
        elif answer is not None:
            app.background_commands.add(" ".join(self.form.path), answer)
        elif self.form.changes:
            self.screen.notify(CANCELLED)

    def _show_as_result(self, answer: FormAnswer, summary: ResultSummary) -> None:
        """End a change without a plan like one with a plan. Operations keeps its whole output."""
        from hsmctl.screens.state.facts.change_notice import notice_of_summary

        app = self.screen.hsmctl_app
        app.background_commands.keep(summary.headline, answer)
        app.dismiss_results()
        app.show_result(notice_of_summary(summary))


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
    width = min(screen.size.width, _WINDOW_WIDTH) - _FRAME_WIDTH
    lines = list(answer_lines(answer, width))
    if screen.cluster and form.path == ("key", "cert", "list"):
        lines += muted_lines(_OTHER_CERTIFICATES, width)
    screen.app.push_screen(ResultWindow(title, lines, document=answer.summary.document if answer.summary else ""))


def context_options(context: Context) -> tuple[str, ...]:
    """Return the options that select this context in a shell. The UI may use another region than its settings."""
    if context.kind is ContextKind.LAB:
        return ("--lab",)
    options = {"-c": context.name, "--profile": context.profile, "--region": context.region}
    return tuple(word for option, value in options.items() if value for word in (option, value))

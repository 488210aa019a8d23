"""The window that shows a plan and asks for confirmation.

It receives a `PlanOffer` (the plan, the passwords to ask for and the fixes of failed checks) and is dismissed with the
plan to run. The cost, the irreversible steps and what the operator must compare always stay visible. A long
`cluster up` is shown as *phases*, which are groups of steps.

An irreversible plan needs the last characters of an id (`CONFIRMED_BY` is their number). A plan with a failed check
opens as a *refusal*: one check with its fix, and no field. If the operator presses `w` to *waive* the checks, the
window shows them all, the plan, and a field for each reason, which the journal records.

The first required field has the focus, and Enter applies the plan or says why it cannot. Typed text survives a refused
password and a changed plan. New passwords are asked for last, in a `NewPasswordWindow`.
"""

import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from typing import TYPE_CHECKING, ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.content import Content
from textual.events import Key
from textual.message import Message
from textual.widget import Widget
from textual.widgets import Button, Collapsible, Input, Static

from hsmctl.base.command import commands_in
from hsmctl.base.errors import HsmctlError, LoginBlocked, PinRefused, Unreachable
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Secret
from hsmctl.base.settings import ContextKind
from hsmctl.base.shell_lines import posix_line
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.new_settings import SAVE_SETTINGS
from hsmctl.change.rules.plan import CONFIRMED_BY, Effect, Plan, Precondition, confirms
from hsmctl.change.rules.plan_checks import distinct_checks, fold_checks, loss_checks
from hsmctl.change.rules.plan_summary import summarize_plan
from hsmctl.screens.state.background.asking import allow_asking
from hsmctl.screens.state.commands.plan_offer import PlanFix, PlanOffer
from hsmctl.screens.state.facts.step_counter import has_phases, numbered_rows, rows_by_phase
from hsmctl.screens.state.words.alike_steps import merge_alike_rows
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.plan_wording import CLIENTS_BOX, PlanWording, waiver_words
from hsmctl.screens.widgets import plan_text
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.field_controls import Check
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.new_password_window import NewPasswordWindow
from hsmctl.screens.widgets.password_fields import PasswordFields
from hsmctl.screens.widgets.refusal import Refusal
from hsmctl.screens.widgets.tab_order import is_details, tab_hint, tab_target
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import SHORT, Frame, Window, button_row

if TYPE_CHECKING:
    from hsmctl.app.form_fields import Field
    from hsmctl.app.plan_secrets import RefusedAnswer, SecretQuestion
    from hsmctl.base.command import Command


def deleted_name(plan: Plan, done: Collection[int] = (), target: str = "") -> str:
    """Return the name or id that must be typed to confirm a plan; empty if nothing must be typed.

    A plan without irreversible steps can still ask for confirmation by setting `confirmed_by`. If that is the end of
    the target's id, as for a password change, the target must be typed. If it is the name of a new cluster, nothing
    must be typed here.

    Args:
        done: The numbers of the steps that are already done.
        target: Replaces the plan's own target, for a plan with irreversible steps.
    """
    deletions = [
        step for number, step in enumerate(plan.steps, 1) if number not in done and step.effect is Effect.DESTROY
    ]
    if not deletions:
        is_new_name = plan.confirmed_by == plan.target  # a short one equals its own end
        needs_end_of_id = not is_new_name and plan.confirmed_by == plan.target[-CONFIRMED_BY:]
        return plan.target if needs_end_of_id else ""
    names = {plan_text.deleted_item_name(step) for step in deletions}
    if len(names) == 1:
        name = names.pop()
        if _can_be_typed(name):
            return name
    return target or plan.target


def _can_be_typed(name: str) -> bool:
    return bool(name) and name.isascii() and name.isprintable() and name == name.strip()


_ID = re.compile(r"[a-z]+-[a-z0-9]{11,}")
_LONGEST_NAME = 24
"""The longest name that must be typed in full; of a longer one, only the end is asked for."""
_MAX_PINNED_STEPS = 3
"""The most irreversible steps that stay visible one by one. More are summarized in one sentence."""

type Status = Callable[[int], Iterable[Spans]]
"""A function that returns the status lines above the buttons for a given width."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanActions:
    """The callbacks that the window runs in the background while it stays open."""

    accept: Callable[[Mapping[SecretQuestion, Secret]], Awaitable[RefusedAnswer | None]]
    """Tests the passwords and keeps them for the operation. It returns None if all were accepted."""
    run_fix: Callable[[PlanFix, Callable[[Status], None]], Awaitable[None]]
    """Runs a fix to its end, and reports its progress."""
    check_again: Callable[[], Awaitable[PlanOffer]] | None = None
    """Makes the plan anew, or the checks of one that is resumed."""
    ask_settings: Callable[[Sequence[Command]], Awaitable[bool]] | None = None
    """Asks for the values of these `config set` commands, and returns whether any were saved."""


class PlanReplaced(Message):
    """Posted when the plan has been rebuilt, so that the window shows the new one."""

    def __init__(self, offer: PlanOffer) -> None:
        super().__init__()
        self.offer = offer


class ConfirmWindow(Window[Plan | None]):
    """The confirmation dialog. It returns the plan with the reasons for waived checks, or None if cancelled.

    `_offer` is the plan as it was last checked. If that plan also updates the client hosts, the offer has a variant
    `without_clients`, and a check box chooses between the two; `_plan` is the one that is shown. Toggling the box,
    choosing to waive, or checking again builds all widgets anew (`_rebuild_window`), and `_saved_inputs` carries the
    typed text over.

    Two CSS classes on the frame decide what the fixed foot repeats. `_fit` sets `-long` while the plan needs a scroll
    bar. `_pin_hidden_steps` sets `-pinned` once an irreversible step is out of sight, and scrolling back does not clear
    it. A resize clears both.
    """

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    VERTICAL_BREAKPOINTS = SHORT
    AUTO_FOCUS = ""  # set when the window is mounted
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "cancel", show=False),
        Binding("right", "tab(1)", "next field", show=False),
        Binding("left", "tab(-1)", "previous field", show=False),
        Binding("down", "move(1)", "next failed check, or next field", show=False),
        Binding("up", "move(-1)", "previous failed check, or previous field", show=False),
        Binding("tab", "tab(1)", "next field, details or button", show=False),
        Binding("shift+tab", "tab(-1)", "previous field, details or button", show=False),
        Binding("pagedown", "page(1)", "scroll down", show=False),
        Binding("pageup", "page(-1)", "scroll up", show=False),
        Binding("ctrl+f", "fix", "run the fix of a failed check", show=False, priority=True),
        Binding("f", "letter('fix')", "run the fix of a failed check", show=False),
        Binding("d", "letter('dismissal')", "run the dismissal that a failed check offers", show=False),
        Binding("ctrl+r", "check_again", "check again", show=False),
        Binding("r", "letter('check_again')", "check again", show=False),
        Binding("w", "letter('waive')", "waive the failed checks", show=False),
        Binding("Y", "letter('copy')", "copy the shell command", show=False),
        Binding("ctrl+s", "settings", "make the advised settings", show=False),
        Binding("enter", "apply", "apply, or say why not", show=False),
    ]

    def __init__(
        self,
        offer: PlanOffer | Plan,
        target: str = "",
        done: Collection[int] = (),
        *,
        where: str = "",
        command: str = "",
        fields: Sequence[Field] = (),
        actions: PlanActions | None = None,
    ) -> None:
        """Prepare the window.

        Args:
            target: The id of what the plan changes; by default the plan's own target.
            done: The numbers of the steps that are already done, if the plan is resumed.
            where: The context and region, with which the title begins.
            command: The shell command that makes the same plan.
            fields: The fields of the form that Escape returns to.
        """
        super().__init__()
        if isinstance(offer, Plan):
            offer = PlanOffer(offer)
        self._offer = offer
        self._target = target
        self._done = done
        self._where = where
        self._command = command
        self._form_fields = fields
        self._actions = actions
        self._updates_clients = True
        self._is_waiving = False
        self._saved_inputs: dict[str, str] = {}
        """What was typed before the plan last changed, by the names of the fields."""
        self._new_passwords: dict[SecretQuestion, Secret] = {}
        """The new passwords that were typed, and not refused."""
        self._busy = False
        self._refused_logins = 0
        self._build()

    def _build(self) -> None:
        """Create the widgets for the offered plan, or for its variant that does not update clients."""
        plan = self._offer.plan
        if self._offer.without_clients and not self._updates_clients:
            plan = self._offer.without_clients
        self._plan = plan
        offer = self._offer
        self._wording = PlanWording(
            cluster_id=plan.cluster_id or "",
            cluster_name=offer.cluster_name,
            context=offer.context,
            form_fields=self._form_fields,
            verb=offer.verb,
            options=offer.options,
            settings=offer.settings,
        )
        self._deleted_name = deleted_name(plan, self._done, self._target)
        self._name_end = self._deleted_name[-CONFIRMED_BY:].lstrip()
        self._text_to_type = self._deleted_name
        """What is asked for: a short name whole. Its end is enough, too."""
        if _ID.fullmatch(self._deleted_name) or len(self._deleted_name) > _LONGEST_NAME:
            self._text_to_type = self._name_end
        self._can_apply = bool(plan.steps) and all(check.waiver for check in plan.unmet)
        self._is_refused = bool(plan.unmet) and not (self._can_apply and self._is_waiving)
        waivers = (check.waiver for check in plan.unmet if self._can_apply)
        self._reasons = {name: self._field(name, "a reason, for the journal") for name in waivers}
        if self._can_apply:
            for name in offer.step_overrides:
                self._reasons.setdefault(name, self._field(name, "empty: check again"))
        self._typed = self._field(f"confirm {self._deleted_name}")
        self._typed.id = "typed"
        known_questions = [question for question in offer.questions if not question.is_new]
        self._passwords = PasswordFields(known_questions, self._saved_inputs)
        title = capital(self._wording.with_cluster_name(plan.title))
        self._verb = _verb_of(title) if self._deleted_name else "Apply"
        self._apply = Button(self._apply_label, "error" if self._deleted_name else "primary", id="apply", compact=True)
        self._next_note = Static(self._next_text)
        if plan.cluster_id and plan.cluster_id not in plan.title and plan.noun != "cluster up":
            title += f" in {self._offer.cluster_name or plan.cluster_id}"
        elif plan.noun == "key" and not plan.cluster_id and plan.subject not in ("", *plan.title.split()):
            title += f" on {plan.subject}"
        self._frame = Frame(title, (), "-grave" if self._deleted_name else "", where=self._where)
        self._frame.set_class(has_phases(plan) and not self._is_refused, "-phased")
        self._failed = _failed_checks(plan)
        self._refusal = Refusal([check for check in self._failed if not check.met], offer.fixes)
        self._failed_pane = _text_pane(self._failed_lines)
        self._verdict = Static(id="verdict")
        self._status = Detail()
        self._permissions = _text_pane(self._permission_lines)

    @property
    def _open_questions(self) -> list[SecretQuestion]:
        """The new passwords that are still to be typed."""
        return [new for new in self._offer.questions if new.is_new and new not in self._new_passwords]

    @property
    def _apply_label(self) -> str:
        return "Continue" if self._open_questions else self._verb

    @property
    def _next_text(self) -> Content:
        count = len(self._open_questions)
        return content([((f"Next you type {pluralize(count, 'new password')}." if count else "", TextRole.MUTED),)])

    def _field(self, name: str, placeholder: str = "") -> Input:
        return Input(
            self._saved_inputs.get(name), placeholder=placeholder, name=name, compact=True, select_on_focus=False
        )

    @property
    def step_reasons(self) -> dict[str, str]:
        """Return the reasons that were typed for the checks inside a step, by option."""
        typed = {name: self._reasons[name].value.strip() for name in self._offer.step_overrides}
        return {name: reason for name, reason in typed.items() if reason}

    @property
    def plan(self) -> Plan:
        """Return the plan with the reasons typed so far."""
        typed = {name: reason.value.strip() for name, reason in self._reasons.items()}
        return self._plan.with_waivers({name: reason for name, reason in typed.items() if reason})

    def compose(self) -> ComposeResult:
        """Lay out the scrolling plan, and below it a fixed foot with warnings, input fields and buttons.

        CSS classes move text into the foot. If the plan is longer than the window, `if-long` parts replace `if-short`
        parts. Once an irreversible ("final") step is scrolled out of view, `if-pinned` parts replace `unless-pinned`
        parts.
        """
        plan = self._plan
        if not self._done:  # a resumed plan keeps its steps, which say what is done
            plan = summarize_plan(plan)
        plan = self._wording.plan(plan)
        if self._is_refused:
            with self._frame:
                yield from self._compose_refusal(plan)
            return
        final_steps = [row for row in numbered_rows(plan) if plan_text.is_final(row, self._done)]
        has_checks_first = bool(self._plan.unmet or loss_checks(self._plan))
        with self._frame:
            if has_checks_first:
                unchecked = self._unchecked_panes(plan) if self._plan.unmet else ()
                yield VerticalGroup(self._failed_pane, *unchecked, classes="apart")
            if has_phases(plan):
                yield from self._compose_phases(plan)
            else:
                yield from self._compose_steps(plan, summed_up=len(final_steps) > _MAX_PINNED_STEPS)
            if self._failed and not has_checks_first:  # they came with their waivers
                yield VerticalGroup(self._failed_pane, classes="effects")
            yield from self._compose_effects(plan)
            yield VerticalGroup(*self._compose_collapsibles(plan), classes="folds")
            with VerticalGroup(classes="foot"):
                if has_phases(plan):
                    yield _text_pane(partial(plan_text.risk_lines, final_steps), "-bad")
                elif len(final_steps) > _MAX_PINNED_STEPS:
                    steps = [row.step for row in final_steps]
                    yield _text_pane(partial(plan_text.final_summary_lines, steps), "-bad")
                else:
                    yield _text_pane(partial(plan_text.final_lines, final_steps), "-bad if-pinned")
                yield _text_pane(partial(plan_text.cost_lines, plan), "if-long")
                yield _text_pane(partial(plan_text.first_warning_lines, plan), "if-long")
                yield from self._compose_foot()

    def _compose_refusal(self, plan: Plan) -> Iterator[Widget]:
        """Yield one failed check and what was not checked. The plan itself is folded."""

        def plan_lines(width: int) -> Iterator[Spans]:
            rows = numbered_rows(plan)
            merged_rows = merge_alike_rows(rows, self._done)
            yield from plan_text.step_lines(merged_rows, plan_text.number_labels(rows, merged_rows), width, self._done)
            yield from plan_text.risk_lines((row for row in rows if plan_text.is_final(row, self._done)), width)
            yield from plan_text.effect_lines(plan, width)
            yield from plan_text.cost_lines(plan, width)
            yield from plan_text.warning_lines(plan.warnings, width)

        yield self._failed_pane
        if unchecked := self._unchecked_panes(plan):
            yield VerticalGroup(*unchecked, classes="unchecked")
        folds = list(self._compose_collapsibles(plan))
        if plan.steps:
            folds.insert(0, _collapsible("What happens", _text_pane(plan_lines)))
        yield VerticalGroup(*folds, classes="folds")
        with VerticalGroup(classes="foot"):
            other_plan = self._offer.without_clients
            if other_plan and other_plan.unmet != self._offer.plan.unmet:  # the box may be the way on
                yield self._clients_box()
            buttons = [Button("Cancel", id="cancel", compact=True)]
            if self._can_apply:
                buttons.append(Button("w Waive", id="waive", compact=True))
                buttons[-1].can_focus = False  # so that no Enter can press it
            else:
                yield Static(content([self._cannot_apply_line()]))
            yield from (self._status, button_row(*buttons))

    def _unchecked_panes(self, plan: Plan) -> list[Widget]:
        """Return the panes that say what was not checked, to stand unfolded below the failed checks."""
        checks = fold_checks(plan)
        panes: list[Widget] = []
        if checks.limits:
            panes.append(_text_pane(partial(plan_text.limit_lines, list(map(self._wording.text, checks.limits)))))
        if checks.partial:
            panes.append(_text_pane(partial(plan_text.check_lines, list(map(self._wording.check, checks.partial)))))
        return panes

    def _compose_phases(self, plan: Plan) -> Iterator[Widget]:
        """Yield the phases of a long plan, in two columns on a short terminal, and all steps in a collapsed section."""

        def lines(width: int) -> list[Spans]:
            columns = 2 if self.app.size.height < SHORT[-1][0] else 1
            return [self._steps_heading(plan, width), *plan_text.phase_lines(phases, self._done, columns, width)]

        phases = rows_by_phase(plan)
        yield _text_pane(lines)
        yield self._every_step(plan)

    def _every_step(self, plan: Plan) -> Collapsible:
        rows = numbered_rows(plan)

        def lines(width: int) -> Iterator[Spans]:
            yield from plan_text.step_lines(rows, plan_text.number_labels(rows), width, self._done, in_full=True)
            yield from plan_text.deletion_lines(plan, self._offer.cluster, width)

        return _collapsible("Every step", _text_pane(lines))

    def _steps_heading(self, plan: Plan, width: int) -> Spans:
        if self._done:  # the sizes and the time are those of the whole plan
            return plan_text.heading("What happens")
        context = self._offer.context
        in_lab = context is not None and context.kind is ContextKind.LAB
        return plan_text.extent_heading("What happens", plan, width, in_lab=in_lab)

    def _compose_steps(self, plan: Plan, *, summed_up: bool) -> Iterator[Widget]:
        """Yield the list of steps, and below it those that are irreversible.

        That warning is left to the foot if such a step is out of sight, or if `summed_up` says that there are many.
        """
        done = self._done
        rows = numbered_rows(plan)
        yield _text_pane(lambda width: [self._steps_heading(plan, width)])
        merged_rows = merge_alike_rows(rows, done)
        labels = plan_text.number_labels(rows, merged_rows)
        for is_final, group in groupby(merged_rows, lambda row: plan_text.is_final(row, done)):
            lines = partial(plan_text.step_lines, list(group), labels, done=done)
            yield _text_pane(lines, "-bad final" if is_final else "")
        final_rows = [row for row in rows if plan_text.is_final(row, done)]
        if final_rows and not summed_up:
            yield _text_pane(partial(plan_text.risk_lines, final_rows), "-bad final unless-pinned")
        has_details = any(row.step.heading != row.step.says for row in rows)
        if len(merged_rows) < len(rows) or has_details or any(plan_text.deletion_lines(plan, self._offer.cluster, 0)):
            yield self._every_step(plan)

    def _compose_effects(self, plan: Plan) -> Iterator[Widget]:
        """Yield the plan's effects, cost and warnings; nothing if it has none.

        The cost and the first warning are `if-short`, because a plan that scrolls shows them in the foot instead.
        """
        effects = partial(plan_text.effect_lines, plan)
        cost = partial(plan_text.cost_lines, plan)
        if any(effects(0)) or any(cost(0)) or plan.warnings:
            pinned = plan_text.pinned_warnings(plan)
            first_warning = _text_pane(partial(plan_text.warning_lines, pinned), "if-short")
            warnings = _text_pane(partial(plan_text.warning_lines, plan.warnings[len(pinned) :]))
            yield VerticalGroup(
                _text_pane(effects), _text_pane(cost, "if-short"), first_warning, warnings, classes="effects"
            )

    def _compose_collapsibles(self, plan: Plan) -> Iterator[Widget]:
        """Yield the collapsed sections: passed checks, partial checks, and IAM permissions with the command line.

        A partial check lets the plan go on although it was not fully made. If a check leaves out the same thing in
        every run, a sentence that says so (`checks.limits`) is shown instead, and is not collapsed.
        """
        checks = fold_checks(plan)
        passed = [self._wording.check(check) for check in checks.passed]
        incomplete = [self._wording.check(check) for check in checks.partial]
        if passed:
            noun = "other safety check" if self._failed else "safety check"
            yield _collapsible(
                f"✓ {pluralize(len(passed), noun)} passed", _text_pane(partial(plan_text.check_lines, passed))
            )
        is_said_above = bool(self._plan.unmet)
        if checks.limits and not is_said_above:
            yield _text_pane(partial(plan_text.limit_lines, [self._wording.text(limit) for limit in checks.limits]))
        if incomplete and not is_said_above:
            title = f"{Mark.UNREADABLE.glyph} {pluralize(len(incomplete), 'check')} made only in part"
            yield _collapsible(title, _text_pane(partial(plan_text.check_lines, incomplete)))
        names = []
        if plan.permissions:
            names.append("IAM permissions")
        if self._command or self._fix_command:
            names.append("command line")
        if names:
            yield _collapsible(capital(" and ".join(names)), self._permissions)

    def _permission_lines(self, width: int) -> Iterator[Spans]:
        return plan_text.permission_lines(self._plan, width, self._chosen_command, self._fix_command)

    @property
    def _chosen_command(self) -> str:
        """The shell command with all that is chosen in this window."""
        options = []
        if self._offer.without_clients:
            options.append("--update-clients" if self._updates_clients else "--no-update-clients")
        if any(step.action == SAVE_SETTINGS for step in self._plan.steps):
            options.append("--save")
        for option, reason in self._reasons.items():
            if reason.value.strip():
                options += (option, reason.value.strip())
        return self._command and self._command + posix_line(t" {options}").rstrip()

    def _clients_box(self) -> Check:
        return Check(CLIENTS_BOX, self._updates_clients, id="clients", compact=True)

    def _compose_foot(self) -> ComposeResult:
        yield _text_pane(partial(plan_text.compared_lines, distinct_checks(self._plan)))
        if self._offer.without_clients:
            yield self._clients_box()
        for name, reason in self._reasons.items():
            label = sign(Mark.ATTENTION), (" Reason to ", TextRole.PLAIN), (f"{waiver_words(name)}  ", TextRole.WARN)
            yield HorizontalGroup(Static(content([label])), reason, classes="waiver")
        cancel = Button("Cancel", id="cancel", compact=True)
        if not self._can_apply:
            yield Static(content([self._cannot_apply_line()]))
            yield from (self._status, button_row(cancel))
            return
        if self._name_end:
            words = ("Type ", TextRole.PLAIN), (self._text_to_type, TextRole.WARN), (" to confirm", TextRole.PLAIN)
            yield HorizontalGroup(Static(content([words])), self._typed, self._verdict, id="confirmation")
        yield from self._passwords.rows()
        yield from (self._status, button_row(cancel, self._apply, keys=self._next_note))

    def _cannot_apply_line(self) -> Spans:
        """Say why the plan cannot be applied."""
        unwaivable = sum(not check.waiver for check in _failed_checks(self._plan))
        if not unwaivable:
            return sign(Mark.REPORTED), (" Nothing is left to change", TextRole.PLAIN)
        checks = pluralize(unwaivable, "failed check")
        return sign(Mark.BAD), (f" {checks} cannot be waived: fix this first", TextRole.PLAIN)

    def _failed_lines(self, width: int) -> Iterator[Spans]:
        """Yield one check of a refusal; else every failed check, with the reason that has been typed for it."""
        if self._is_refused:
            return self._refusal.lines(self._wording, width)
        checks = (replace(self._wording.check(check), fix="") for check in _failed_checks(self.plan))
        return plan_text.check_lines(checks, width)

    @property
    def _fix_command(self) -> str:
        """The shell command that fixes the failed check which is shown; empty if there is none."""
        if not self._refusal.checks:
            return ""
        advice = self._refusal.shown.fix
        commands = [command for command in commands_in(advice) if not command.repeats]
        if fix := self._offer.fixes.get(advice):
            commands = [fix.shell_command]
        return self._wording.shell_line(commands[0]) if commands else ""

    @property
    def _takes_letters(self) -> bool:
        """Whether a letter is a shortcut. Beside the fields for reasons, it is a reason that has missed its field."""
        return self._is_refused or not (self._reasons or isinstance(self.focused, Input))

    def on_mount(self) -> None:
        """Put the cursor where something must be typed, if there is such a field."""
        self._set_up_focus_and_watchers()

    def _set_up_focus_and_watchers(self, focus: str = "") -> None:
        """Focus the widget with the selector `focus`, or else the first required field, and watch the scrolling."""
        self._update_verdict()
        if focus and self.query(focus):
            self.set_focus(self.query_one(focus), scroll_visible=False)
        elif not self._is_refused:
            self.set_focus(next(iter(self.unfilled_fields()), None), scroll_visible=False)
        self.watch(self._frame, "show_vertical_scrollbar", self._fit)
        for name in ("scroll_y", "virtual_size"):
            self.watch(self._frame, name, self._schedule_pinning, init=False)

    async def _rebuild_window(self, focus: str = "") -> None:
        """Rebuild the window for the current plan, keeping what was typed."""
        self._saved_inputs.update({field.name: field.value for field in self.query(Input) if field.name})
        self.set_focus(None)
        self._build()
        await self.recompose()
        if self.children:  # none if the window was closed meanwhile
            self._set_up_focus_and_watchers(focus)

    def on_resize(self) -> None:
        """Decide again whether the plan fits into the window."""
        self._frame.remove_class("-long", "-pinned")
        self.call_after_refresh(self._fit)

    def on_descendant_focus(self) -> None:
        """Show the keys that work where the cursor is."""
        self._update_key_hints()

    async def on_key(self, event: Key) -> None:
        """Apply the plan with ^j, and say why typing has no effect."""
        if event.key == "ctrl+j":
            await self.action_apply()
        elif event.is_printable and event.key not in self.active_bindings:
            self._explain_stray_letter()

    def _explain_stray_letter(self) -> None:
        if self._busy:
            return
        if self._is_refused and self._can_apply:
            self._show_message(Mark.ATTENTION, "To type a reason, press w first")
        elif self.query(Input):
            self._show_message(Mark.ATTENTION, "The cursor is in no field; tab leads back to one")

    async def action_letter(self, action: str) -> None:
        """Run the action of a letter, unless that was meant as text."""
        if not self._takes_letters:
            self._explain_stray_letter()
        elif self.is_answered():
            await self.run_action(action)

    def action_move(self, by: int) -> None:
        """Show another check of a refusal, or else move the cursor."""
        if self._hides_checks:
            self._refusal.move(by)
            self._update_verdict()
        else:
            self.action_tab(by)

    @property
    def _hides_checks(self) -> bool:
        """Whether this is a refusal with more checks than the one that is shown."""
        return self._is_refused and len(self._refusal.checks) > 1

    def action_tab(self, by: int) -> None:
        """Move the cursor to where the last line says."""
        target = tab_target(self, by)
        self.set_focus(target, scroll_visible=is_details(target))

    def action_copy(self) -> None:
        """Copy the shell command of the fix, or else that of the plan."""
        if command := self._fix_command or self._chosen_command:
            copy_text(self.app, command, shown_as="the command")
        else:
            self._show_message(Mark.ATTENTION, "There is no command to copy")

    @on(Button.Pressed, "#waive")
    async def action_waive(self) -> None:
        """Turn a refusal into the plan, with every failed check and the fields for their reasons."""
        if self._is_refused and self._can_apply and not self._busy:
            self._is_waiving = True
            await self._rebuild_window()

    def action_page(self, by: int) -> None:
        """Scroll the plan."""
        visible_height = self._frame.size.height - self.query_one(".foot").outer_size.height
        self._frame.scroll_relative(y=by * max(1, visible_height - 2), animate=False)

    def _fit(self) -> None:
        """If the plan is longer than the window, keep its cost and its first warning in sight."""
        if self._frame.show_vertical_scrollbar:
            self._frame.add_class("-long")
        elif self._frame.outer_size.height < self.size.height:  # it scrolled only while the size was changing
            self._frame.remove_class("-long", "-pinned")
        self._update_key_hints()
        self._schedule_pinning()

    def _schedule_pinning(self) -> None:
        self.call_after_refresh(self._pin_hidden_steps)

    def _pin_hidden_steps(self) -> None:
        """Repeat the steps that cannot be undone above the buttons only if one is out of sight."""
        frame = self._frame
        if not frame.show_vertical_scrollbar:
            return
        top = frame.scroll_offset.y
        bottom = top + frame.size.height - sum(foot.outer_size.height for foot in frame.query(".foot"))
        regions = (part.virtual_region for part in frame.query(".final"))
        if any(region.y < top or region.bottom > bottom for region in regions):
            frame.add_class("-pinned")

    def _update_key_hints(self) -> None:
        keys = []
        verb = str(self._apply.label).lower()
        enter_applies = not (is_details(self.focused) or (self.focused and self.focused.id in ("cancel", "clients")))
        if is_details(self.focused):
            keys.append("enter open")
        if self._can_apply and self._is_refused:
            keys.append("w waive")
        elif self._can_apply:
            keys.append(f"enter/^j {verb}" if enter_applies else f"^j {verb}")
        if self._failed and self._actions and self._actions.check_again:
            keys.append("r check again" if self._takes_letters else "^r check again")
        if self._frame.show_vertical_scrollbar:
            keys.append("pgup pgdn scroll")
        else:
            if self._is_refused and self._fix_command and not is_details(self.focused):
                keys.append("Y copy")
            keys.append(tab_hint(self, arrows_move=not self._hides_checks))
        self._frame.name_keys((*keys, "esc cancel"))

    @on(Input.Changed)
    def _update_verdict(self) -> None:
        """Redraw the failed checks and the note beside the confirmation, and enable or disable Apply.

        The button needs a reason for every failed check, and the typed confirmation.
        """
        if self._failed:
            self._failed_pane.update()
        if self._failed or self._reasons:
            self._permissions.update()
        self._verdict.update(content([self._typing_note()]))
        self._apply.disabled = bool(self.plan.unmet) or not self._matches
        if self.is_mounted:
            self._update_key_hints()

    def _typing_note(self) -> Spans:
        """Return what stands beside the field for the confirmation."""
        if self._matches:
            return sign(Mark.REPORTED), (" matches", TextRole.PLAIN)
        if self._deleted_name == self._text_to_type:
            return ()
        return ((f"the end of {self._deleted_name}", TextRole.MUTED),)

    @property
    def _matches(self) -> bool:
        """Whether the typed text confirms the plan; true for an empty text if nothing must be typed.

        The last characters of the deleted name are enough, and any longer end of it counts too. A plan that only
        deletes HSMs also accepts the ids that confirm it on the command line (`confirming_ids`), such as the cluster's.
        """
        return confirms(self._typed.value.strip(), self._name_end, (self._deleted_name, *self._plan.confirming_ids))

    def unfilled_fields(self) -> Sequence[Input]:
        """Return the fields that must still be filled in."""
        if not self._can_apply:
            return ()
        needed = {check.waiver for check in self.plan.unmet}
        fields = [reason for name, reason in self._reasons.items() if name in needed]
        if not self._matches:
            fields.append(self._typed)
        return [*fields, *self._passwords.blank]

    @on(Input.Submitted)
    async def _submit_field(self, event: Input.Submitted) -> None:
        """Apply the plan; after a reason, first go on to what is missing."""
        missing = self.unfilled_fields()
        if missing and event.input in self._reasons.values():
            self.set_focus(missing[0], scroll_visible=False)
        else:
            await self.action_apply()

    @on(Button.Pressed, "#apply")
    async def action_apply(self) -> None:
        """Apply the plan, go to what is missing, or say that it cannot be applied.

        If the plan needs passwords, they are tested before the window closes.
        """
        if self._busy or not self.is_active:
            return
        if not self._can_apply:
            self._show_message(Mark.ATTENTION, "Not applied; esc closes the plan")
            return
        if self._is_refused:
            self._show_message(Mark.ATTENTION, "Not applied: a safety check has failed. Fix it, or press esc")
            return
        if missing := self.unfilled_fields():
            self._focus_unfilled_field(missing[0])
        elif not key_queue_of(self).is_answer():
            self._show_message(
                Mark.ATTENTION, "Not applied: the plan had only just appeared. Read it, then press enter"
            )
        else:
            self._apply_with_passwords()

    def _apply_with_passwords(self, complaint: str = "") -> None:
        """Ask for the new passwords that are missing; once all are there, test them and close with the plan."""

        def go_on(answers: dict[SecretQuestion, Secret] | None) -> None:
            self._new_passwords.update(answers or {})
            self._apply.label = self._apply_label
            self._next_note.update(self._next_text)
            self._update_key_hints()
            if answers:
                self._apply_with_passwords()

        if questions := self._open_questions:
            window = NewPasswordWindow(questions, where=self._where, verb=self._verb, complaint=complaint)
            self.app.push_screen(window, go_on)
        elif self._actions and self._offer.questions:
            self._run_unless_busy(partial(self._apply_if_accepted, self._actions, self.plan))
        else:
            self.dismiss(self.plan)

    def _focus_unfilled_field(self, field: Input) -> None:
        if field is self._typed:
            complaint = "nothing was typed"
            if self._typed.value:
                complaint = f"{self._typed.value} does not match"
            self._verdict.update(content([(sign(Mark.BAD), (f" {complaint}", TextRole.BAD))]))
            self._typed.select_all()
        self.set_focus(field, scroll_visible=False)

    async def _apply_if_accepted(self, actions: PlanActions, plan: Plan) -> None:
        """Test the typed passwords, and close with the plan if all are accepted.

        Otherwise the window stays open and says why. The password is cleared, unless its test failed only because
        something could not be reached.
        """
        self._show_message(Mark.PENDING, "Checking what you typed; nothing is changed yet")
        answers = self._passwords.answers | self._new_passwords
        refusal = await actions.accept({question: answers[question] for question in self._offer.questions})
        if refusal is None:
            if self.is_active:
                self.dismiss(plan)
            return
        self._refused_logins += isinstance(refusal.error, PinRefused)
        complaint = capital(self._wording.text(refusal_text(refusal, self._refused_logins)))
        self._show_message(Mark.BAD, complaint)
        if isinstance(refusal.error, Unreachable):
            return
        if not refusal.question.is_new:
            self._passwords.clear(refusal.question)
        elif self.is_active:
            del self._new_passwords[refusal.question]
            self._apply_with_passwords(complaint)

    def action_fix(self) -> None:
        """Run the fix of a failed check, and check the plan again."""
        if self._actions and (fix := self._refusal.show_next_fix()):
            self._update_verdict()
            self._run_unless_busy(partial(self._fix_and_check, self._actions, fix))
        elif not self._busy:
            self._show_message(Mark.ATTENTION, "There is no fix to run from here")

    def action_dismissal(self) -> None:
        """Open the dismissal that the shown check offers, and check the plan again."""
        if self._actions and (dismissal := self._refusal.dismissal):
            self._run_unless_busy(partial(self._fix_and_check, self._actions, dismissal))
        else:
            self._explain_stray_letter()

    def action_check_again(self) -> None:
        """Rebuild the plan, which repeats its checks."""
        if self._actions:
            self._run_unless_busy(partial(self._fix_and_check, self._actions, None))

    def action_settings(self) -> None:
        """Ask for the settings that the plan advises, and check it again."""
        if self._actions and self._offer.settings:
            self._run_unless_busy(partial(self._set_and_check, self._actions))

    async def _set_and_check(self, actions: PlanActions) -> None:
        if actions.ask_settings and await actions.ask_settings(self._offer.settings):
            await self._fix_and_check(actions, None)

    async def _fix_and_check(self, actions: PlanActions, fix: PlanFix | None) -> None:
        if fix:
            await actions.run_fix(fix, self._show_status)
        if actions.check_again:
            self._show_message(Mark.PENDING, "Checking again")
            self.post_message(PlanReplaced(await actions.check_again()))

    @on(PlanReplaced)
    async def _show_new_plan(self, event: PlanReplaced) -> None:
        self._offer = event.offer
        await self._rebuild_window()
        key_queue_of(self).note_shown()
        if self._failed:
            self._show_message(Mark.ATTENTION, f"Checked again: {pluralize(len(self._failed), 'check')} still failed")
        elif any(check.is_partial for check in distinct_checks(self._plan)):
            self._show_message(Mark.UNREADABLE, "Checked again: no check failed, but some were made only in part")
        else:
            self._show_message(Mark.REPORTED, "Checked again: all checks passed")

    def _run_unless_busy(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run a task in the background and show its error. Nothing happens while another task is running."""

        async def run() -> None:
            allow_asking("check the plan")
            try:
                await work()
            except HsmctlError as error:
                self._show_message(Mark.BAD, capital(self._wording.text(error_text(error))))
            finally:
                self._busy = False

        if not self._busy:
            self._busy = True
            self.run_worker(run(), description="")

    def _show_message(self, mark: Mark, text: str) -> None:
        self._show_status(partial(wrap_spans, (sign(mark), (f" {text}", TextRole.PLAIN))))

    def _show_status(self, lines: Status) -> None:
        self._status.draw(lambda room: lines(room.width))

    @on(Check.Changed, "#clients")
    async def _toggle_client_updates(self, event: Check.Changed) -> None:
        if self._busy:
            with self.prevent(Check.Changed):
                event.checkbox.value = self._updates_clients
            return
        self._updates_clients = event.value
        await self._rebuild_window("#clients")

    @on(Button.Pressed, "#cancel")
    def _cancel_plan(self) -> None:
        self.dismiss(None)


def refusal_text(refusal: RefusedAnswer, refused_logins: int) -> str:
    """Return why a password was not accepted. `refused_logins` counts the failed logins from this window."""
    prompt = refusal.question.prompt
    if isinstance(refusal.error, LoginBlocked):
        retry = "if it is right by now, :reset_login allows it"
        return f"This {prompt} was refused before, and was not sent again. Type another; {retry}."
    if isinstance(refusal.error, PinRefused):
        tries = pluralize(refused_logins, "failed login")
        return f"The {prompt} was refused ({tries} here). CloudHSM locks a user after 5, other tokens maybe sooner."
    return error_text(refusal.error)


def _verb_of(title: str) -> str:
    """Return the verb that a plan's title begins with, for its button; "Apply" if it begins with a name."""
    if title.startswith("Bring up"):
        return "Bring up"
    word = title.partition(" ")[0]
    if word[:1].isupper() and word[1:].islower():
        return word
    return "Apply"


def _failed_checks(plan: Plan) -> Sequence[Precondition]:
    return [check for check in fold_checks(summarize_plan(plan)).for_decision if not check.holds]


def _text_pane(lines: Callable[[int], Iterable[Spans]], classes: str = "") -> Detail:
    """Return a widget with the lines that are made for its width."""
    part = Detail(classes=classes)
    part.draw(lambda room: lines(room.width))
    return part


def _collapsible(title: str, part: Detail) -> Collapsible:
    return Collapsible(part, title=title, collapsed_symbol="►", expanded_symbol="▼")

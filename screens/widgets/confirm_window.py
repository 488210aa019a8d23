"""The window that shows a plan and asks for confirmation.

Failed checks come first, then the steps and their effects. What cannot be undone and what must be compared are always
in sight. Where something must be typed, the first such field has the focus, else Cancel. A plan that cannot be undone
needs the last characters of an id. A check that failed can be waived with a reason, which is saved in the journal, or
must be fixed first.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import ClassVar

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.widgets import plan_text
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.field_controls import Check
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import SHORT, Frame, answers
from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.events import Key, Mount
from textual.screen import ModalScreen
from textual.widgets import Button, Collapsible, Input, Static

from hsmctl.access.actions import AccessAction
from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import CONFIRMED_BY, Effect, Plan, Precondition, Step
from hsmctl.change.rules.plan_summary import summarized
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.key.rules.change_steps import KeyAction


def deleted_name(plan: Plan, done: Collection[int] = (), target: str = "") -> str:
    """Return the id or name of the one thing that the plan deletes, or its target; empty if all can be undone.

    `done` are the numbers of steps that are already done; `target` is the plan's own by default.
    """
    deletions = [
        step for number, step in enumerate(plan.steps, 1) if number not in done and step.effect is Effect.DESTROY
    ]
    if not deletions:
        return ""
    names = {_name(step) for step in deletions}
    if len(names) == 1:
        name = names.pop()
        if _can_be_typed(name):
            return name
    return target or plan.target


def _name(step: Step) -> str:
    """Return the id or name of what a step deletes; empty if it concerns the whole target."""
    match step.action:
        case ClusterAction.DELETE_HSM:
            return step.inputs.get("hsm", "")
        case AccessAction.DELETE_USER:
            return step.inputs.get("name", "")
        case KeyAction.DELETE_KEY | KeyAction.COPY_KEY:
            return bytes.fromhex(step.inputs.get("label", "")).decode(errors="replace") or step.inputs.get("id", "")
    return ""


def _can_be_typed(name: str) -> bool:
    return bool(name) and name.isascii() and name.isprintable() and name == name.strip()


_ID = re.compile(r"[a-z]+-[a-z0-9]{11,}")
_LONGEST_NAME = 24
"""Length of the longest name that is asked for whole."""
_PINNED = 2
"""Number of irreversible steps that stay in sight in a long plan: both halves of a key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientBox:
    """The box that says whether a plan updates the client hosts."""

    ticked: bool = True
    focused: bool = False


class ConfirmWindow(ModalScreen[Plan | None]):
    """The window. It returns the plan, with the reasons for waived conditions, or None if cancelled."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    VERTICAL_BREAKPOINTS = SHORT
    AUTO_FOCUS = ""  # set when the window is mounted
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "cancel", show=False),
        Binding("right,down", "app.focus_next", "next field", show=False),
        Binding("left,up", "app.focus_previous", "previous field", show=False),
        Binding("pagedown", "page(1)", "scroll down", show=False),
        Binding("pageup", "page(-1)", "scroll up", show=False),
    ]

    def __init__(
        self,
        plan: Plan,
        target: str = "",
        done: Collection[int] = (),
        *,
        cluster: Cluster | None = None,
        where: str = "",
        command: str = "",
        box: ClientBox | None = None,
    ) -> None:
        """`target` is the id of what the plan changes; by default the plan's own.

        `done` are the numbers of steps that are already done, if the plan is resumed. `cluster` is the one it changes,
        `where` the context, and `command` the shell command that makes the plan. `box` is for a plan that adds or
        deletes HSMs.
        """
        super().__init__()
        self._plan = plan
        self._done = done
        self._cluster = cluster
        self._command = command
        self._box = box
        self.box_toggled = False
        """Whether the window was closed to be opened again with the other plan."""
        self._deleted_name = deleted_name(plan, done, target)
        self._name_end = self._deleted_name[-CONFIRMED_BY:].lstrip()
        self._asked_text = self._deleted_name
        """What is asked for: a short name whole. Its end is enough, too."""
        if _ID.fullmatch(self._deleted_name) or len(self._deleted_name) > _LONGEST_NAME:
            self._asked_text = self._name_end
        self._can_apply = all(check.waiver for check in plan.unmet)
        waivers = (check.waiver for check in plan.unmet if self._can_apply)
        self._reasons = {name: Input(placeholder="saved in the journal", compact=True) for name in waivers}
        self._opened_at = 0.0
        title = capital(plan.title)
        frame_class = ""
        if self._deleted_name:
            self._apply = Button(_verb_of(title), "error", id="apply", compact=True)
            frame_class = "-grave"
        else:
            self._apply = Button("Apply", "primary", id="apply", compact=True)
        if where:
            title = f"{title} ({where})"
        self._frame = Frame(title, (), frame_class)
        self._failed = _part(lambda width: plan_text.check_lines(_failed(self.plan), width), "apart")
        self._pinned = _part(self._final_lines, "pinned -bad")
        self._verdict = Static(id="verdict")
        self._typed = Input(id="typed", compact=True)

    @property
    def plan(self) -> Plan:
        """The plan with the reasons typed so far."""
        typed = {name: reason.value.strip() for name, reason in self._reasons.items()}
        return self._plan.waiving({name: reason for name, reason in typed.items() if reason})

    def compose(self) -> ComposeResult:
        """The plan, which scrolls; below it what must be seen and typed, and the buttons."""
        plan = self._shown(self._plan)
        done = self._done
        passed = [check for check in plan_text.checks_of(plan) if check.holds and not plan_text.to_compare(check)]
        with self._frame:
            if _failed(plan):
                yield self._failed
            yield _part(lambda _: [plan_text.heading("What happens")])
            for final, steps in groupby(enumerate(plan.steps, 1), lambda numbered: plan_text.is_final(numbered, done)):
                classes = "-bad" if final else ""
                yield _part(partial(plan_text.step_lines, list(steps), done=done), classes)
            effects = partial(plan_text.effect_lines, plan, cluster=self._cluster)
            if any(effects(0)):
                yield _part(effects, "effects")
            with VerticalGroup(classes="folds"):
                if passed:
                    title = f"✓ {len(passed)} of {counted(len(passed) + len(_failed(plan)), 'check')} passed"
                    yield _fold(title, partial(plan_text.check_lines, passed))
                names = []
                if plan.permissions:
                    names.append("IAM permissions")
                if self._command:
                    names.append("command line")
                if names:
                    lines = partial(plan_text.permission_lines, plan, command=self._command)
                    yield _fold(capital(" and ".join(names)), lines)
            with VerticalGroup(classes="foot"):
                yield from self._foot()

    def _foot(self) -> ComposeResult:
        yield self._pinned
        yield _part(partial(plan_text.compared_lines, plan_text.checks_of(self._plan)))
        if self._box:
            yield Check("Update the client hosts", self._box.ticked, id="clients", compact=True)
        for name, reason in self._reasons.items():
            asks = sign(Mark.ATTENTION), (" Reason for ", TextRole.PLAIN), (f"{name}  ", TextRole.WARN)
            yield HorizontalGroup(Static(content([asks])), reason, classes="waiver")
        cancel = Button("Cancel", id="cancel", compact=True)
        if not self._can_apply:
            checks = counted(sum(not check.waiver for check in _failed(self._plan)), "failed check")
            yield Static(content([(sign(Mark.BAD), (f" {checks} cannot be waived: fix this first", TextRole.PLAIN))]))
            yield answers(cancel)
            return
        if self._name_end:
            words = ("Type ", TextRole.PLAIN), (self._asked_text, TextRole.WARN), (" to confirm", TextRole.PLAIN)
            yield HorizontalGroup(Static(content([words])), self._typed, self._verdict, id="confirmation")
        yield answers(cancel, self._apply)

    def on_mount(self, event: Mount) -> None:
        """Put the cursor where something must be typed, else on Cancel."""
        self._opened_at = event.time
        self._update_verdict()
        self.set_focus(next(iter(self._missing()), self.query_one("#cancel")), scroll_visible=False)
        if self._box and self._box.focused:
            self.set_focus(self.query_one("#clients"), scroll_visible=False)
        self.watch(self._frame, "show_vertical_scrollbar", self._fit)

    def on_resize(self) -> None:
        """Try whether the plan fits now."""
        self._pinned.display = False
        self.call_after_refresh(self._fit)

    def on_key(self, event: Key) -> None:
        """Apply the plan with ^j, unless that was pressed before the plan could be seen."""
        if event.key == "ctrl+j" and event.time > self._opened_at:
            self._submit()

    def action_page(self, by: int) -> None:
        """Scroll the plan."""
        visible_height = self._frame.size.height - self.query_one(".foot").outer_size.height
        self._frame.scroll_relative(y=by * max(1, visible_height - 2), animate=False)

    def _fit(self) -> None:
        """If the plan is longer than the window, keep what cannot be undone in sight, and say how to scroll."""
        scrolls = self._frame.show_vertical_scrollbar
        self._pinned.display = scrolls and bool(self._deleted_name)
        keys = []
        if self._can_apply:
            apply_key = "enter" if self._name_end else "^j"
            keys.append(f"{apply_key} {str(self._apply.label).lower()}")
        if scrolls:
            keys.append("pgup pgdn scroll")
        self._frame.name_keys((*keys, "tab details", "esc cancel"))

    def _shown(self, plan: Plan) -> Plan:
        """The summary of a plan for many keys; a resumed one keeps its steps, which say what is done."""
        if self._done:
            return plan
        return summarized(plan)

    def _final_lines(self, width: int) -> Iterator[Spans]:
        irreversible = [
            numbered
            for numbered in enumerate(self._shown(self._plan).steps, 1)
            if plan_text.is_final(numbered, self._done)
        ]
        yield from plan_text.step_lines(irreversible[:_PINNED], width)
        if more := len(irreversible[_PINNED:]):
            yield ((f"   and {counted(more, 'more step')} that cannot be undone", TextRole.BAD),)

    @on(Input.Changed)
    def _update_verdict(self) -> None:
        """Show the waived conditions, and enable the Apply button once nothing is missing."""
        self._failed.update()
        self._verdict.update(content([self._typing_note()]), layout=False)
        self._apply.disabled = bool(self.plan.unmet) or not self._matches

    def _typing_note(self) -> Spans:
        """Return what stands beside the field for the confirmation."""
        if self._matches:
            return sign(Mark.REPORTED), (" matches", TextRole.PLAIN)
        if self._deleted_name == self._asked_text:
            return ()
        return ((f"the end of {self._deleted_name}", TextRole.MUTED),)

    @property
    def _matches(self) -> bool:
        """Whether the end of the id was typed, or more of it."""
        typed = self._typed.value.strip()
        return typed.endswith(self._name_end) and self._deleted_name.endswith(typed)

    def _missing(self) -> Sequence[Input]:
        """Return the fields that must still be filled in."""
        if not self._can_apply:
            return ()
        blank = [reason for reason in self._reasons.values() if not reason.value.strip()]
        if self._matches:
            return blank
        return [*blank, self._typed]

    @on(Input.Submitted)
    def _entered(self, event: Input.Submitted) -> None:
        """Apply the plan if the last field was the confirmation; else go on to what is missing."""
        if event.input is self._typed:
            self._submit()
        else:
            self.set_focus(next(iter(self._missing()), self._apply))

    @on(Button.Pressed, "#apply")
    def _submit(self) -> None:
        """Apply the plan, or go to what is missing."""
        missing = self._missing()
        if not missing:
            if self._can_apply and self.is_active:
                self.dismiss(self.plan)
            return
        if missing[0] is self._typed:
            complaint = "nothing was typed"
            if self._typed.value:
                complaint = f"{self._typed.value} does not match"
            self._verdict.update(content([(sign(Mark.BAD), (f" {complaint}", TextRole.BAD))]))
            self._typed.select_all()
        self.set_focus(missing[0])

    @on(Check.Changed, "#clients")
    def _toggled(self) -> None:
        if self.is_active:
            self.box_toggled = True
            self.dismiss(None)

    @on(Button.Pressed, "#cancel")
    def _cancelled(self) -> None:
        self.dismiss(None)


def _verb_of(title: str) -> str:
    """Return the verb that a plan's title begins with, for its button; "Apply" if it begins with a name."""
    if title.startswith("Bring up"):
        return "Bring up"
    word = title.partition(" ")[0]
    if word[:1].isupper() and word[1:].islower():
        return word
    return "Apply"


def _failed(plan: Plan) -> Sequence[Precondition]:
    return [check for check in plan_text.checks_of(summarized(plan)) if not check.holds]


def _part(lines: Callable[[int], Iterable[Spans]], classes: str = "") -> Detail:
    """Return a widget with the lines that are made for its width."""
    part = Detail(classes=classes)
    part.draw(lambda room: lines(room.width))
    return part


def _fold(title: str, lines: Callable[[int], Iterable[Spans]]) -> Collapsible:
    return Collapsible(_part(lines), title=title, collapsed_symbol="►", expanded_symbol="▼")

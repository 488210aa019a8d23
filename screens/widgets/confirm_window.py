"""The window that shows a plan and asks for confirmation.

Where something must be typed, the first such field has the focus, else Cancel. A plan that cannot be undone needs the
last characters of an id, and enter applies it once they match. A condition that is not met can be waived with a reason,
which is saved in the journal, or must be fixed first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from textwrap import wrap
from typing import ClassVar

from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.widgets.glyph import ROLES, Span, Spans, TextRole, content, role, sign
from hsmctl.screens.widgets.theme import WINDOW_CSS
from hsmctl.screens.widgets.window import fit_text
from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.content import Content
from textual.screen import ModalScreen
from textual.widgets import Button, Input, Static

from hsmctl.access.actions import AccessAction
from hsmctl.base.marks import GRADES, Mark
from hsmctl.base.text_format import counted, lasting
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.key.rules.change_steps import KeyAction


def deleted_name(plan: Plan, done: Collection[int] = (), target: str = "") -> str:
    """Return the id or name of the one thing that the plan deletes, or its target; empty if all can be undone.

    `done` are the numbers of steps that are already done; `target` is the plan's own by default.
    """
    left = [step for number, step in enumerate(plan.steps, 1) if number not in done and step.effect is Effect.DESTROY]
    if not left:
        return ""
    names = {_name(step) for step in left}
    name = names.pop() if len(names) == 1 else ""
    return name if _can_be_typed(name) else target or plan.target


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


_WINDOW = 110
"""Largest width of the window."""
_FRAME = 6
_MARGIN = 8
"""Width of the column for headings."""
_TYPED = 6
"""Number of characters to type."""


class ConfirmWindow(ModalScreen[Plan | None]):
    """The window. It returns the plan, with the reasons for waived conditions, or None if cancelled."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    AUTO_FOCUS = ""  # set when the window is mounted
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)", "cancel", show=False),
        Binding("left,right", "app.focus_next", "the other button", show=False),
        Binding("down", "app.focus_next", "next field", show=False),
        Binding("up", "app.focus_previous", "previous field", show=False),
        Binding("pagedown", "page(1)", "scroll down", show=False),
        Binding("pageup", "page(-1)", "scroll up", show=False),
    ]

    def __init__(self, plan: Plan, target: str = "", done: Collection[int] = ()) -> None:
        """`target` is the id of what the plan changes; by default the plan's own.

        `done` are the numbers of steps that are already done, if the plan is resumed.
        """
        super().__init__()
        self._plan, self._done = plan, done
        self._whole = deleted_name(plan, done, target)
        self._wanted = self._whole[-_TYPED:].lstrip()
        possible = all(each.waiver for each in plan.unmet)
        self._reasons = {name: _reason() for name in _waivers(plan)} if possible else {}
        self._possible = possible
        self._told = Static("", markup=False)
        self._apply = Button("Apply", id="apply", compact=True, variant="error" if plan.destructive else "primary")
        self._mismatch = Static("", markup=False)
        self._typed = Input(id="typed", compact=True)

    def compose(self) -> ComposeResult:
        """The plan, the reasons it needs, the text to type, and two buttons."""
        with Vertical(classes="-grave" if self._plan.destructive else "") as window:
            window.border_title = Content(self._plan.title)
            with VerticalScroll(can_focus=False):
                yield self._told
            for name, reason in self._reasons.items():
                with Horizontal(classes="waiver"):
                    yield Static(content([_waiving(name)]), markup=False)
                    yield reason
            if not self._possible:
                yield Static(content([_stuck(self._plan)]), markup=False)
            if self._wanted and self._possible:
                yield Static(content([self._asking()]), markup=False)
                yield Horizontal(self._typed, self._mismatch, id="confirmation")
            with Horizontal(id="answers"):
                yield Button("Cancel", id="cancel", compact=True)
                if self._possible:
                    yield self._apply

    def on_mount(self) -> None:
        """Put the cursor where something must be typed, else on Cancel."""
        self._judge()
        self.set_focus(next(iter(self._missing()), self.query_one("#cancel")))

    def on_resize(self) -> None:
        """Wrap the plan to the new width."""
        self._judge()
        self.call_after_refresh(self._fit)

    def action_page(self, by: int) -> None:
        """Scroll the plan."""
        told = self.query_one(VerticalScroll)
        told.scroll_relative(y=by * max(1, told.size.height - 1), animate=False)

    def _fit(self) -> None:
        """Keep the buttons visible, and say how to scroll if the plan is longer than the window."""
        words = "pgup pgdn scroll · esc cancels" if fit_text(self) else "esc cancels"
        self.query_one(Vertical).border_subtitle = words

    @property
    def plan(self) -> Plan:
        """The plan with the reasons typed so far."""
        typed = {name: reason.value.strip() for name, reason in self._reasons.items()}
        return self._plan.waiving({name: reason for name, reason in typed.items() if reason})

    def _asking(self) -> Spans:
        whose = "" if self._whole == self._wanted else f", the end of {self._whole}"
        asks = (" cannot be undone · to confirm, type ", TextRole.WARN)
        return sign(Mark.ATTENTION), asks, (self._wanted, TextRole.STRONG), (whose, TextRole.WARN)

    @on(Input.Changed)
    def _judge(self) -> None:
        """Show the waived conditions, and enable the Apply button once nothing is missing."""
        plan = self.plan
        self._mismatch.update("", layout=False)
        self._told.update(content(plan_lines(plan, min(_WINDOW, self.app.size.width) - _FRAME, self._done)))
        self._apply.disabled = bool(plan.unmet) or not self._matches

    @property
    def _matches(self) -> bool:
        """Whether the end of the id was typed, or more of it."""
        typed = self._typed.value.strip()
        return typed.endswith(self._wanted) and self._whole.endswith(typed)

    def _missing(self) -> Sequence[Input]:
        """Return the fields that must still be filled in."""
        if not self._possible:
            return ()
        blank = [reason for reason in self._reasons.values() if not reason.value.strip()]
        return blank if self._matches else [*blank, self._typed]

    @on(Input.Submitted)
    def _entered(self, event: Input.Submitted) -> None:
        """Apply the plan if the last field was the confirmation; else go on to what is missing."""
        missing = self._missing()
        if not missing and event.input is self._typed and not self._apply.disabled:
            self.dismiss(self.plan)
            return
        if event.input is self._typed and not self._matches:
            typed = f"{event.value} does not match" if event.value else "nothing was typed"
            self._mismatch.update(content([((f"{typed}; type {self._wanted} to confirm", TextRole.BAD),)]))
            self._typed.select_all()
        self.set_focus(missing[0] if missing else self._apply)

    @on(Button.Pressed, "#cancel")
    def _cancelled(self) -> None:
        self.dismiss(None)

    @on(Button.Pressed, "#apply")
    def _applied(self) -> None:
        self.dismiss(self.plan)


def _waivers(plan: Plan) -> Sequence[str]:
    """Return the options that waive the unmet conditions, each once."""
    return tuple(dict.fromkeys(each.waiver for each in plan.unmet))


def _reason() -> Input:
    return Input(placeholder="saved in the journal", compact=True, select_on_focus=False)


def _waiving(name: str) -> Spans:
    """Label the field for a reason with the command-line option that takes it."""
    return sign(Mark.ATTENTION), (f" {name}, reason: ", TextRole.WARN)


def _stuck(plan: Plan) -> Spans:
    """Explain that some conditions cannot be waived."""
    final = sum(not each.waiver for each in _told(plan.unmet))
    words = f" {counted(final, 'condition')} cannot be waived: fix this first"
    return sign(Mark.BAD), (words, TextRole.PLAIN)


def _told(all_of: Iterable[Precondition]) -> Iterable[Precondition]:
    """Drop repeated conditions: each removal has the same ones."""
    return {(each.what, each.why): each for each in all_of}.values()


def plan_lines(plan: Plan, width: int, done: Collection[int] = ()) -> Iterator[Spans]:
    """Show a plan: conditions, steps, warnings, cost and permissions."""
    own = [each for step in plan.steps for each in step.preconditions]
    for index, each in enumerate(_told((*plan.preconditions, *own))):
        yield from _precondition(each, "before" if index == 0 else "", width)
    yield ()
    for number, step in enumerate(plan.steps, 1):
        yield from _step(number, step, width, done=number in done)
    for warning in plan.warnings:
        yield from _wrapped(("", TextRole.MUTED), sign(Mark.ATTENTION), warning, TextRole.WARN, width)
    if plan.cost:
        yield from _wrapped(("cost", TextRole.MUTED), None, plan.cost, TextRole.PLAIN, width)
    if plan.permissions:
        yield from _wrapped(("needs", TextRole.MUTED), None, " ".join(plan.permissions), TextRole.MUTED, width)


def precondition_sign(each: Precondition) -> Mark:
    """Return whether the condition is met and how that is known, as a symbol."""
    if each.holds:
        return GRADES.get(each.grade, Mark.REPORTED)
    if each.waived:
        return Mark.ATTENTION
    return Mark.UNPROVEN if each.unknown else Mark.BAD


def _precondition(each: Precondition, head: str, width: int) -> Iterator[Spans]:
    why = f": {each.why}" if each.why else ""
    mark = precondition_sign(each)
    loud = TextRole.PLAIN if each.holds else role(mark)
    yield from _wrapped((head, TextRole.MUTED), sign(mark), f"{each.what}{why}", loud, width)
    if each.waived:
        yield from _wrapped(("", TextRole.MUTED), None, f"  waived: {each.waived}", TextRole.PLAIN, width)
    elif not each.holds and each.fix:
        yield from _wrapped(("", TextRole.MUTED), None, f"  fix: {ui_hint(each.fix)}", TextRole.ACCENT, width)


def _step(number: int, step: Step, width: int, *, done: bool) -> Iterator[Spans]:
    """Show a step: done, irreversible, or its usual duration."""
    final = step.effect is Effect.DESTROY and not done
    mark = sign(Mark.REPORTED) if done else sign(Mark.ATTENTION) if final else (" ", TextRole.PLAIN)
    its = TextRole.MUTED if done else TextRole.STRONG if final else TextRole.PLAIN
    after = "   done" if done else f"   usually {lasting(step.usual)}" if step.usual else ""
    *lines, last = wrap(f"{step.says}{after}", max(20, width - _MARGIN), break_on_hyphens=False)
    told, tail = last.removesuffix(after), after if last.endswith(after) else ""
    for index, line in enumerate((*lines, told)):
        head = (mark, (f"{number:>5}  ", TextRole.MUTED)) if index == 0 else ((" " * _MARGIN, TextRole.PLAIN),)
        yield *head, (line, its), (tail if index == len(lines) else "", TextRole.MUTED)


def _wrapped(head: Span, mark: Span | None, text: str, its: TextRole, width: int) -> Iterator[Spans]:
    """Show a heading, a symbol and text; continuation lines are indented."""
    lead = " " * _MARGIN + ("  " if mark else "")
    first, *more = wrap(text, max(20, width - len(lead)), break_on_hyphens=False) or [""]
    own = (mark, (" ", TextRole.PLAIN)) if mark else ()
    yield (head[0].ljust(_MARGIN), head[1]), *own, (first, its)
    yield from (((lead, TextRole.PLAIN), (line, its)) for line in more)

"""A shell command as a window: a line for each option, and the command to type in a shell.

What is typed stays until the command accepts it: an error is shown in the window and can be corrected. A running
command cannot be cancelled: if the window is closed or the time limit is over, the result is shown later.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, ClassVar, cast

from hsmctl.screens.state.background_threads import start, wait_for
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.widgets.completion import Completion
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.theme import COVER, WINDOW_CSS
from textual import on, work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.content import Content
from textual.events import Click, DescendantFocus, Key
from textual.message import Message
from textual.reactive import reactive
from textual.screen import ModalScreen
from textual.widget import Widget
from textual.widgets import Button, Input, Static

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, FormAnswer, command_line, title
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark

if TYPE_CHECKING:
    from hsmctl.screens.app import HsmctlApp

_NO, _YES = "no", "yes"


class Choice(Widget, can_focus=True):
    """A field with several choices: arrow keys go through them, a letter goes to the next that begins with it."""

    value: reactive[str] = reactive("")

    class Changed(Message):
        """Another choice was made."""

    def __init__(self, choices: Sequence[str], value: str) -> None:
        super().__init__()
        self._choices = tuple(choices)
        self.set_reactive(Choice.value, value)

    def render(self) -> Content:
        """Show the choice and its position."""
        index = self._choices.index(self.value) + 1
        spans: Spans = (("‹ ", TextRole.MUTED), (self.value or "–", TextRole.STRONG), (" ›", TextRole.MUTED))
        return content([(*spans, (f"   {index} of {len(self._choices)}", TextRole.MUTED))])

    def on_key(self, event: Key) -> None:
        """Change the choice."""
        index = self._choices.index(self.value)
        following = (*self._choices[index + 1 :], *self._choices[: index + 1])
        letter = (event.character or "").lower()
        named = next((each for each in following if letter.isalnum() and each.lower().startswith(letter)), None)
        by = {"right": 1, "space": 1, "l": 1, "left": -1, "h": -1}.get(event.key)
        if named is None and by is None:
            return
        event.stop()
        self.value = named or self._choices[(index + (by or 0)) % len(self._choices)]

    def on_click(self, event: Click) -> None:
        """Take the next choice; the previous one after a click on the left arrow."""
        index = self._choices.index(self.value) + (1 if event.x else -1)
        self.value = self._choices[index % len(self._choices)]

    def watch_value(self) -> None:
        """Tell the window."""
        self.post_message(self.Changed())


def field_control(field: Field, typed: Sequence[str] | None) -> Input | Choice:
    """Make the input for a field, with its first value."""
    before = shlex.join(typed) if typed and field.several else "".join(typed or ())
    if field.kind is FieldKind.FLAG:
        return Choice((_NO, _YES), _YES if before else _NO)
    if field.kind is FieldKind.CHOICE and not field.several:
        choices = field.choices if field.default else ("", *field.choices)
        return Choice(choices, before or field.default or choices[0])
    text = field.default if typed is None else before
    return Input(text, password=field.secret, compact=True, select_on_focus=False)


def last_value(field: Field, text: str) -> str:
    """Return the part to complete: the last of several values."""
    return text.rpartition(" ")[2] if field.several else text


def field_values(field: Field, control: Input | Choice) -> tuple[str, ...]:
    """Return the values of a field.

    Raises:
        UsageError: a quotation mark is not closed.
    """
    if field.kind is FieldKind.FLAG:
        return (_YES,) if control.value == _YES else ()
    if field.several:
        try:
            return tuple(shlex.split(control.value))
        except ValueError as error:
            raise UsageError(
                title(field), str(error).lower(), "add the closing quotation mark, or put a backslash before it"
            ) from None
    return (control.value,) if control.value else ()


def field_label(field: Field) -> Spans:
    """Return the label, with a star if a value is required."""
    return (title(field), TextRole.STRONG if field.required else TextRole.PLAIN), (
        " *" if field.required else "",
        TextRole.WARN,
    )


def field_help(field: Field) -> str:
    """Return the field's help and how to fill it in."""
    ways = {FieldKind.FILE: "a file", FieldKind.CHOICE: "← → choose", FieldKind.FLAG: "← → choose"}
    parts = (field.help, ways.get(field.kind, ""), "several values, separated by spaces" if field.several else "")
    return " · ".join(part for part in parts if part)


FORM_SECONDS = 300.0
"""Time limit for the window, including the time to type a password. After it, the command continues in the background.
"""
_LABEL = 18
"""Smallest width of the labels."""
_SHOWN = 8
"""Largest number of completions shown."""


class FormWindow(ModalScreen[FormAnswer | Future[FormAnswer] | None]):
    """The window. It returns the result, the future result of a command that still runs, or None."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "leave", "cancel", show=False),
        Binding("tab", "complete", "complete, or next field", show=False, priority=True),
        Binding("down", "app.focus_next", "next field", show=False, priority=True),
        Binding("up", "app.focus_previous", "previous field", show=False, priority=True),
        Binding("ctrl+j", "send", "run the command", show=False, priority=True),
    ]

    def __init__(
        self,
        form: Form,
        filled: FieldValues,
        run: Callable[[FieldValues], FormAnswer],
        *,
        begin: Sequence[str] = (),
        about: Sequence[Spans] = (),
        typed: FieldValues | None = None,
        at_once: bool = False,
        suggest: Callable[[Field], Callable[[str], Sequence[str]]] = lambda _: lambda _: (),
    ) -> None:
        """`filled` are known values that are not asked for; `typed` are the first values of the fields.

        `suggest` returns the completion of a field. `run` is called on a thread. `begin` are options before the noun in
        the shell command; `about` is shown above the fields. `at_once` runs the command without waiting for a key.
        """
        super().__init__()
        self._form, self._given, self._run, self._begin = form, dict(filled), run, begin
        self._about, self._suggest = tuple(about), suggest
        self._completions: dict[str, Completion] = {}
        self._sent_off: Future[FormAnswer] | None = None
        self._warned, self._at_once = False, at_once
        asked = [field for field in form.fields if field.name not in filled]
        self._fields = sorted(asked, key=lambda field: not field.required)
        self.controls = {field.name: field_control(field, (typed or {}).get(field.name)) for field in self._fields}
        self._begun = {name: control.value for name, control in self.controls.items()}
        self._help = Static("", classes="help", markup=False)
        self._line = Static("", classes="line", markup=False)
        self._wrong = Static("", classes="wrong", markup=False)
        self._go = Button(form.path[-1].capitalize(), id="apply", compact=True, variant="primary")

    def compose(self) -> ComposeResult:
        """Description, fields, help for the current field, shell command, and two buttons."""
        with Vertical() as window:
            window.border_title = Content(" ".join(self._form.path))
            window.border_subtitle = "↑↓ fields · tab completes · ^j runs · esc cancels"
            yield Static(content([((self._form.help, TextRole.MUTED),), *self._about]), markup=False)
            with VerticalScroll(can_focus=False):
                for field in self._fields:
                    with Horizontal(classes="field"):
                        label = Static(content([field_label(field)]), classes="label", markup=False)
                        label.styles.width = max(_LABEL, *(len(title(each)) + 3 for each in self._fields))
                        yield label
                        yield self.controls[field.name]
            yield self._help
            yield self._line
            yield self._wrong
            with Horizontal(id="answers"):
                yield Button("Cancel", id="cancel", compact=True)
                yield self._go

    def on_mount(self) -> None:
        """Put the cursor in the first field that still needs a value."""
        blank = [self.controls[each.name] for each in self._fields if each.required and not self._begun[each.name]]
        self.set_focus(next(iter((*blank, *self.controls.values())), self._go))
        self._draw_line()
        if self._at_once:
            self.action_send()

    @property
    def filled(self) -> FieldValues:
        """The values now.

        Raises:
            UsageError: a quotation mark is not closed.
        """
        typed = {field.name: field_values(field, self.controls[field.name]) for field in self._fields}
        return {**self._given, **typed}

    def action_send(self) -> None:
        """Run the command, unless it is already running."""
        if not self._go.disabled:
            self._busy(busy=True)
            self.send()

    def action_leave(self) -> None:
        """Close the window. A running command continues; typed text is dropped only if escape is pressed twice."""
        if self._sent_off is not None:
            self.dismiss(self._sent_off)
        elif self._warned or self._begun == {name: control.value for name, control in self.controls.items()}:
            self.dismiss(None)
        else:
            self._warned = True
            self._wrong.update(
                content([(sign(Mark.ATTENTION), (" press esc again to discard what you typed", TextRole.WARN))])
            )

    def action_complete(self) -> None:
        """Complete the typed text; if there is nothing to complete, go to the next field."""
        field, control = self._field, self.focused
        if field is None or not isinstance(control, Input) or not (half := last_value(field, control.value)):
            self.app.action_focus_next()
            return
        whole = self._completion(field).next(half)
        if whole is None:
            self.app.action_focus_next()
            return
        control.value = control.value.removesuffix(half) + whole
        control.cursor_position = len(control.value)

    @work(group="send", exclusive=True, exit_on_error=True, description="")
    async def send(self) -> None:
        """Run the command on a thread and show its error, if any."""
        try:
            self._sent_off = start(partial(self._run, self.filled))
            answer = await wait_for(self._sent_off, FORM_SECONDS)
            self.dismiss(answer)
        except TimeoutError:
            self.dismiss(self._sent_off)
        except HsmctlError as error:
            self._refuse(error_text(error))
        finally:
            self._sent_off = None
            self._busy(busy=False)

    @on(DescendantFocus)
    def _focused(self) -> None:
        self._explain()

    @on(Input.Changed)
    @on(Choice.Changed)
    def _changed(self) -> None:
        self._warned = False
        self._draw_line()
        self._explain()

    @property
    def _field(self) -> Field | None:
        """The field with the cursor."""
        return next((each for each in self._fields if self.controls[each.name] is self.focused), None)

    def _completion(self, field: Field) -> Completion:
        if field.name not in self._completions:
            self._completions[field.name] = Completion(self._suggest(field))
        return self._completions[field.name]

    def _explain(self) -> None:
        """Show the completions, or the help of the current field."""
        field, control = self._field, self.focused
        if field is None:
            self._help.update("")
            return
        half = last_value(field, control.value) if isinstance(control, Input) and not field.secret else ""
        offered = self._completion(field).offer(half) if half else ()
        more = ("…",) if len(offered) > _SHOWN else ()
        shown = "  ".join((*offered[:_SHOWN], *more)) if offered and list(offered) != [half] else field_help(field)
        self._help.update(content([((shown, TextRole.MUTED),)]))

    @on(Input.Submitted)
    def _entered(self) -> None:
        self.focus_next()

    @on(Button.Pressed, "#cancel")
    def _cancelled(self) -> None:
        self.dismiss(self._sent_off)

    @on(Button.Pressed, "#apply")
    def _sent(self) -> None:
        self.action_send()

    def _refuse(self, why: str) -> None:
        cast("HsmctlApp", self.app).key_queue.drop()
        self._wrong.update(content([(sign(Mark.BAD), (f" {why}", TextRole.PLAIN))]))

    def _busy(self, *, busy: bool) -> None:
        self._go.disabled = busy
        self.set_class(busy, COVER, update=False)
        if busy:
            self._wrong.update(content([(sign(Mark.PENDING), (" running", TextRole.ACCENT))]))

    def _draw_line(self) -> None:
        """Show the same command for a shell, without secrets."""
        try:
            shown = {name: values for name, values in self.filled.items() if name not in self._secret}
            line = command_line(self._form, shown, self._begin)
        except UsageError as error:
            line = str(error)
        self._line.update(content([(("$ ", TextRole.MUTED), (line, TextRole.ACCENT))]))

    @property
    def _secret(self) -> Iterable[str]:
        return {field.name for field in self._fields if field.secret}

"""The fields of a command: a label and an input for each, the rare ones folded under Advanced."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from typing import ClassVar

from hsmctl.screens.widgets.completion import Completion
from hsmctl.screens.widgets.field_controls import MOST_CHOICES, Check, Choice, Option
from hsmctl.screens.widgets.glyph import Spans, TextRole, content, sign
from rich.text import Text
from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.content import Content
from textual.events import DescendantBlur, DescendantFocus
from textual.message import Message
from textual.widgets import Collapsible, Input, Select, Static

from hsmctl.app.form_choices import choice_words
from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable

Control = Input | Choice | Check | Select[str]
_LABEL = 12
"""Smallest width of the labels."""
_SHOWN = 8
"""Largest number of completions shown."""


class FieldList(VerticalGroup):
    """The fields. The screen needs the roles as component classes, and window.tcss."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("tab", "complete", "complete, or next field", show=False, priority=True),
        Binding("down", "move(1)", "next field", show=False, priority=True),
        Binding("up", "move(-1)", "previous field", show=False, priority=True),
        Binding("enter", "enter", "next field", show=False, priority=True),
    ]

    class Changed(Message):
        """A value has changed, or the cursor is in another field."""

        def __init__(self, *, edited: bool) -> None:
            super().__init__()
            self.edited = edited

    class Finished(Message):
        """Enter was pressed in the last field."""

    def __init__(
        self,
        form: Form,
        typed: FieldValues,
        *,
        suggest: Callable[[Field], Callable[[str], Sequence[str]]] = lambda _: lambda _: (),
        narrow: Callable[[Form, FieldValues], Form] = lambda form, _: form,
        remark: Callable[[Field, str], Spans] = lambda *_: (),
    ) -> None:
        """`typed` are the first values.

        `suggest` returns the completion of a field, `narrow` the form with the choices that fit the values, and
        `remark` what to say below a value.
        """
        super().__init__()
        self._whole, self._narrow, self._remark = form, narrow, remark
        self.form = narrow(form, typed)
        self._fields = sorted(self.form.fields, key=lambda it: (not it.required, it.required and bool(it.choices)))
        self._completions = {field.name: Completion(suggest(field)) for field in self._fields}
        self.controls = {field.name: _control(field, typed.get(field.name)) for field in self._fields}
        self._labels = {field.name: Static(_label(field), classes="label") for field in self._fields}
        self._notes = {field.name: Static(classes="note") for field in self._fields}
        self._rare = [field for field in self._fields if field.rare and not any(typed.get(field.name, ()))]
        self._begun = self._texts

    @property
    def values(self) -> FieldValues:
        """The values now; an option that is at its default has none.

        Raises:
            UsageError: a quotation mark is not closed.
        """
        given = ((field, _values(field, self.controls[field.name])) for field in self.form.fields)
        return {field.name: () if field.option and values == (field.default,) else values for field, values in given}

    @property
    def edited(self) -> bool:
        """Whether any value differs from the first."""
        return self._texts != self._begun

    @property
    def help(self) -> str:
        """The completions, or the help of the field with the cursor."""
        field = self._field
        if field is None:
            return ""
        half = self._half(field)
        offered = self._completions[field.name].offer(half) if half else ()
        if offered and list(offered) != [half]:
            return "tab completes: " + "  ".join((*offered[:_SHOWN], *(("…",) if len(offered) > _SHOWN else ())))
        several = "Separate several with spaces." if field.several else ""
        said = "Space sets it." if field.kind is FieldKind.FLAG else field.help.replace(" Can be repeated.", "")
        return f"{said} {several}".strip()

    def compose(self) -> ComposeResult:
        """The usual fields, then the rare ones."""
        yield from self._rows([field for field in self._fields if field not in self._rare])
        if self._rare:
            names = " · ".join(field.label for field in self._rare)
            fold = Collapsible(*self._rows(self._rare), collapsed_symbol="►", expanded_symbol="▼")
            fold.set_reactive(Collapsible.title, "Advanced")
            fold._title.label = Content.assemble("Advanced  ", (names, ".role--muted"))
            yield fold

    def focus_missing(self) -> bool:
        """Put the cursor into the first field that needs a value; returns whether there is one."""
        texts = self._texts
        missing = [field for field in self._fields if field.required and not texts[field.name]]
        if missing:
            self.screen.set_focus(self.controls[missing[0].name])
        return bool(missing)

    def check_action(self, action: str, _: tuple[object, ...]) -> bool:
        """Leave the keys to an open drop-down list, and enter to what it opens."""
        if any(isinstance(each, Select) and each.expanded for each in self.controls.values()):
            return False
        return action != "enter" or (self._field is not None and not isinstance(self.screen.focused, Select))

    def action_move(self, by: int) -> None:
        """Go to the next or the previous field."""
        (self.screen.focus_next if by > 0 else self.screen.focus_previous)()

    def action_enter(self) -> None:
        """Go to the next field; after the last one that is not folded, say so."""
        usual = [field.name for field in self._fields if field not in self._rare]
        if self._field and self._field.name in (*usual[-1:], *(each.name for each in self._rare[-1:])):
            self.post_message(self.Finished())
        else:
            self.action_move(1)

    def action_complete(self) -> None:
        """Complete the typed text; if there is nothing to complete, go to the next field."""
        field, control = self._field, self.screen.focused
        half = self._half(field) if field else ""
        whole = self._completions[field.name].next(half) if field and half else None
        if whole is None or not isinstance(control, Input):
            self.action_move(1)
        else:
            control.value = control.value.removesuffix(half) + whole
            control.cursor_position = len(control.value)

    @on(DescendantFocus)
    @on(DescendantBlur)
    def _moved(self) -> None:
        for name, label in self._labels.items():
            label.set_class(self.controls[name].has_focus_within, "-current")
        self._check()
        self.post_message(self.Changed(edited=False))

    @on(Input.Changed)
    @on(Choice.Chosen)
    @on(Check.Changed)
    @on(Select.Changed)
    def _changed(self, event: Message) -> None:
        event.stop()
        self._offer()
        self._check()
        self.post_message(self.Changed(edited=True))

    def _offer(self) -> None:
        """Offer the choices that fit the other fields now. A field that was left at its default follows it."""
        before = self.form
        self.form = self._narrow(self._whole, {name: (text,) for name, text in self._texts.items() if text})
        for old, field in zip(before.fields, self.form.fields, strict=True):
            control = self.controls[field.name]
            if old != field and isinstance(control, Choice):
                kept = control.value in field.choices and control.value != old.default
                value = control.value if kept else field.default
                control.offer(_options(field, value), value)
                self._labels[field.name].update(_label(field))
        if self.form != before:
            self._offer()

    def _check(self) -> None:
        """Say below each text what is wrong with it. A file's name is not wrong while it is being typed."""
        for field in self._fields:
            control, note = self.controls[field.name], self._notes[field.name]
            if isinstance(control, Input):
                unfinished = field.secret or field.several or (field.kind is FieldKind.FILE and control.has_focus)
                value = "" if unfinished else "".join(_values(field, control))
                wrong = value and field.check(value)
                said = (sign(Mark.BAD), (f" {wrong}", TextRole.PLAIN)) if wrong else self._remark(field, value)
                if note.content != (shown := content([said])):
                    note.update(shown, layout=False)
                    note.set_class(bool(said), "-said")

    def _rows(self, fields: Sequence[Field]) -> Iterator[HorizontalGroup]:
        width = max([_LABEL, *(len(field.label) + 4 for field in fields)])
        for field in fields:
            self._labels[field.name].styles.width = width
            inputs = VerticalGroup(self.controls[field.name], self._notes[field.name])
            yield HorizontalGroup(self._labels[field.name], inputs, classes="field")

    @property
    def _texts(self) -> dict[str, str]:
        return {name: _text(control) for name, control in self.controls.items()}

    @property
    def _field(self) -> Field | None:
        """The field with the cursor."""
        return next((each for each in self.form.fields if self.controls[each.name] is self.screen.focused), None)

    def _half(self, field: Field) -> str:
        """Return the part to complete: the last of several values."""
        control = self.controls[field.name]
        text = control.value if isinstance(control, Input) and not field.secret else ""
        return text.rpartition(" ")[2] if field.several else text


def _label(field: Field) -> Content:
    """Return the label, with a star if a value must be given."""
    return Content.assemble(field.label, (" *" if field.required and not field.default else "", ".role--warn"))


def _control(field: Field, typed: Sequence[str] | None) -> Control:
    """Make the input for a field, with its first value."""
    before = shlex.join(typed) if typed and field.several else "".join(typed or ())
    if field.kind is FieldKind.FLAG:
        return Check(Content(field.help.removesuffix(".")), bool(before), compact=True)
    if field.kind is FieldKind.CHOICE and not field.several:
        value = before or field.default
        options = _options(field, value)
        if len(field.choices) <= MOST_CHOICES:
            return Choice(options, value)
        listed = [
            (Text(printable(f"{each.name}  {each.meaning}".strip())), each.value) for each in options if each.value
        ]
        return Select(listed, prompt=field.usual or "Choose", value=value or Select.NULL, compact=True)
    text = before or field.default
    hint = field.usual or " ".join(field.choices) or ("" if field.required else "optional")
    return Input(text, hint, password=field.secret, compact=True, select_on_focus=False)


def _options(field: Field, value: str) -> list[Option]:
    """Return the choices. One that was typed after `:` is among them, so that the command can say what is wrong."""
    blank = () if field.default or field.required else ("",)
    values = dict.fromkeys((*blank, *field.choices, *filter(None, (value,))))
    return [
        Option(each, *choice_words(field, each), bool(field.option) and each == field.default != "") for each in values
    ]


def _text(control: Control) -> str:
    if isinstance(control, Check):
        return "yes" if control.value else ""
    return control.value if isinstance(control.value, str) else ""


def _values(field: Field, control: Control) -> tuple[str, ...]:
    """Return the values of a field; `~/` means the home folder, as in a shell."""
    text = _text(control)
    try:
        values = shlex.split(text) if field.several else filter(None, (text,))
    except ValueError as error:
        hint = "add the closing quotation mark, or put a backslash before it"
        raise UsageError(field.label, str(error).lower(), hint) from None
    at_home = field.kind is FieldKind.FILE
    return tuple(os.path.expanduser(each) if at_home else each for each in values)  # noqa: PTH111 - keeps the rest

"""The fields of a command: a label and an input for each, the rare ones folded under Advanced."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from typing import ClassVar

from hsmctl.screens.state.completion import Completion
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
_LABEL_WIDTH = 12
"""Smallest width of the labels."""
_MOST_COMPLETIONS = 8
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
        self._full_form = form
        self._narrow = narrow
        self._remark = remark
        self.form = narrow(form, typed)
        self._fields = sorted(self.form.fields, key=_required_first)
        self._completions = {field.name: Completion(suggest(field)) for field in self._fields}
        self.controls = {field.name: _control(field, typed.get(field.name)) for field in self._fields}
        self._labels = {field.name: Static(_label(field), classes="label") for field in self._fields}
        self._notes = {field.name: Static(classes="note") for field in self._fields}
        self._rare = [field for field in self._fields if field.rare and not any(typed.get(field.name, ()))]
        self._first_texts = self._texts

    @property
    def values(self) -> FieldValues:
        """The values now; an option that is at its default has none.

        Raises:
            UsageError: a quotation mark is not closed.
        """
        values_by_name: dict[str, tuple[str, ...]] = {}
        for field in self.form.fields:
            values = _values(field, self.controls[field.name])
            if field.option and values == (field.default,):
                values = ()
            values_by_name[field.name] = values
        return values_by_name

    @property
    def edited(self) -> bool:
        """Whether any value differs from the first."""
        return self._texts != self._first_texts

    @property
    def help(self) -> str:
        """The completions, or the help of the field with the cursor."""
        field = self._current_field
        if field is None:
            return ""
        if beginning := self._to_complete(field):
            matches = list(self._completions[field.name].offer(beginning))
            if matches and matches != [beginning]:
                if len(matches) > _MOST_COMPLETIONS:
                    matches = [*matches[:_MOST_COMPLETIONS], "…"]
                return "tab completes: " + "  ".join(matches)
        if field.kind is FieldKind.FLAG:
            text = "Space sets it."
        else:
            text = field.help.replace(" Can be repeated.", "")
        if field.several:
            text += " Separate several with spaces."
        return text.strip()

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
        if any(isinstance(control, Select) and control.expanded for control in self.controls.values()):
            return False
        if action == "enter":
            return self._current_field is not None and not isinstance(self.screen.focused, Select)
        return True

    def action_move(self, by: int) -> None:
        """Go to the next or the previous field."""
        if by > 0:
            self.screen.focus_next()
        else:
            self.screen.focus_previous()

    def action_enter(self) -> None:
        """Go to the next field; after the last one that is not folded, say so."""
        usual = [field for field in self._fields if field not in self._rare]
        last_names = [field.name for field in (*usual[-1:], *self._rare[-1:])]
        if self._current_field and self._current_field.name in last_names:
            self.post_message(self.Finished())
        else:
            self.action_move(1)

    def action_complete(self) -> None:
        """Complete the typed text; if there is nothing to complete, go to the next field."""
        field = self._current_field
        control = self.screen.focused
        if field and isinstance(control, Input):
            beginning = self._to_complete(field)
            if beginning and (completed := self._completions[field.name].next(beginning)) is not None:
                control.value = control.value.removesuffix(beginning) + completed
                control.cursor_position = len(control.value)
                return
        self.action_move(1)

    @on(DescendantFocus)
    @on(DescendantBlur)
    def _moved(self) -> None:
        for name, label in self._labels.items():
            label.set_class(self.controls[name].has_focus_within, "-current")
        self._update_notes()
        self.post_message(self.Changed(edited=False))

    @on(Input.Changed)
    @on(Choice.Chosen)
    @on(Check.Changed)
    @on(Select.Changed)
    def _changed(self, event: Message) -> None:
        event.stop()
        self._update_choices()
        self._update_notes()
        self.post_message(self.Changed(edited=True))

    def _update_choices(self) -> None:
        """Offer the choices that fit the other fields now. A field that was left at its default follows it."""
        old_form = self.form
        self.form = self._narrow(self._full_form, {name: (text,) for name, text in self._texts.items() if text})
        for old, field in zip(old_form.fields, self.form.fields, strict=True):
            control = self.controls[field.name]
            if old != field and isinstance(control, Choice):
                still_chosen = control.value in field.choices and control.value != old.default
                value = control.value if still_chosen else field.default
                control.offer(_options(field, value), value)
                self._labels[field.name].update(_label(field))
        if self.form != old_form:
            self._update_choices()

    def _update_notes(self) -> None:
        """Say below each text what is wrong with it. A file's name is not wrong while it is being typed."""
        for field in self._fields:
            control = self.controls[field.name]
            note = self._notes[field.name]
            if isinstance(control, Input):
                spans = self._note_for(field, control)
                new_content = content([spans])
                if note.content != new_content:
                    note.update(new_content, layout=False)
                    note.set_class(bool(spans), "-said")

    def _note_for(self, field: Field, control: Input) -> Spans:
        typing_a_path = field.kind is FieldKind.FILE and control.has_focus
        if field.secret or field.several or typing_a_path:
            return self._remark(field, "")
        value = "".join(_values(field, control))
        if value and (complaint := field.check(value)):
            return sign(Mark.BAD), (f" {complaint}", TextRole.PLAIN)
        return self._remark(field, value)

    def _rows(self, fields: Sequence[Field]) -> Iterator[HorizontalGroup]:
        width = max([_LABEL_WIDTH, *(len(field.label) + 4 for field in fields)])
        for field in fields:
            self._labels[field.name].styles.width = width
            inputs = VerticalGroup(self.controls[field.name], self._notes[field.name])
            yield HorizontalGroup(self._labels[field.name], inputs, classes="field")

    @property
    def _texts(self) -> dict[str, str]:
        return {name: _text(control) for name, control in self.controls.items()}

    @property
    def _current_field(self) -> Field | None:
        """The field with the cursor."""
        return next((field for field in self.form.fields if self.controls[field.name] is self.screen.focused), None)

    def _to_complete(self, field: Field) -> str:
        """Return the part to complete: the last of several values."""
        control = self.controls[field.name]
        if field.secret or not isinstance(control, Input):
            return ""
        if field.several:
            return control.value.rpartition(" ")[2]
        return control.value


def _required_first(field: Field) -> int:
    """Order the fields: required texts, required choices, then the optional ones."""
    if not field.required:
        return 2
    if field.choices:
        return 1
    return 0


def _label(field: Field) -> Content:
    """Return the label, with a star if a value must be given."""
    if field.required and not field.default:
        return Content.assemble(field.label, (" *", ".role--warn"))
    return Content(field.label)


def _control(field: Field, typed: Sequence[str] | None) -> Control:
    """Make the input for a field, with its first value."""
    if typed and field.several:
        typed_text = shlex.join(typed)
    else:
        typed_text = "".join(typed or ())
    if field.kind is FieldKind.FLAG:
        return Check(Content(field.help.removesuffix(".")), bool(typed_text), compact=True)
    value = typed_text or field.default
    if field.kind is FieldKind.CHOICE and not field.several:
        options = _options(field, value)
        if len(field.choices) <= MOST_CHOICES:
            return Choice(options, value)
        listed = [
            (Text(printable(f"{option.name}  {option.meaning}".strip())), option.value)
            for option in options
            if option.value
        ]
        return Select(listed, prompt=field.usual or "Choose", value=value or Select.NULL, compact=True)
    hint = field.usual or " ".join(field.choices)
    if not hint and not field.required:
        hint = "optional"
    return Input(value, hint, password=field.secret, compact=True, select_on_focus=False)


def _options(field: Field, value: str) -> list[Option]:
    """Return the choices. One that was typed after `:` is among them, so that the command can say what is wrong."""
    choices = list(field.choices)
    if not (field.default or field.required):
        choices.insert(0, "")
    if value:
        choices.append(value)
    has_default = bool(field.option and field.default)
    return [
        Option(choice, *choice_words(field, choice), has_default and choice == field.default)
        for choice in dict.fromkeys(choices)
    ]


def _text(control: Control) -> str:
    if isinstance(control, Check):
        return "yes" if control.value else ""
    if isinstance(control.value, str):
        return control.value
    return ""  # a drop-down list in which nothing is chosen


def _values(field: Field, control: Control) -> tuple[str, ...]:
    """Return the values of a field; `~/` means the home folder, as in a shell."""
    text = _text(control)
    if not text:
        return ()
    values = [text]
    try:
        if field.several:
            values = shlex.split(text)
    except ValueError as error:
        hint = "add the closing quotation mark, or put a backslash before it"
        raise UsageError(field.label, str(error).lower(), hint) from None
    if field.kind is FieldKind.FILE:
        return tuple(os.path.expanduser(path) for path in values)  # noqa: PTH111 - keeps the rest as it was typed
    return tuple(values)

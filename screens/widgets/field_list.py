"""The fields of a form: a label and an input for each, with the rarely used ones collapsed under Advanced.

`FormWindow` embeds a `FieldList`. After each edit, the form's `Layout` is applied again until the form stops changing.

A field's `preset` is its initial text, which is a suggestion or else the command's default, and `usual` describes what
applies if it stays empty. A `rare` field goes under Advanced, unless it starts with a value other than its preset. It
comes out for good once it is needed. Textual cannot give a widget another parent, so Advanced is only a heading, and
its rows follow it.
"""

import os
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.content import Content
from textual.events import DescendantBlur, DescendantFocus
from textual.message import Message
from textual.widget import Widget
from textual.widgets import Collapsible, Input, Static

from hsmctl.app.form_choices import choice_words
from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Layout, prepare_initial_form
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.screens.state.background.file_lookups import FILES
from hsmctl.screens.widgets.field_controls import MOST_CHOICES, Check, Choice, FieldChoice
from hsmctl.screens.widgets.glyph import Spans, TextRole, content, sign
from hsmctl.screens.widgets.picker import Picker

type Control = Picker | Choice | Check
_LABEL_WIDTH = 12
"""Smallest width of the labels."""
_SETTLING_ROUNDS = 5
"""The most times that the layout is applied after an edit; one change can cause further ones."""


class FieldList(VerticalGroup):
    """The form's inputs. Its screen must load window.tcss and declare the text roles as component classes."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("tab", "complete", "complete, or next field", show=False, priority=True),
        Binding("down", "move(1)", "down", show=False, priority=True),
        Binding("up", "move(-1)", "up", show=False, priority=True),
        Binding("enter", "enter", "next field", show=False, priority=True),
        Binding("escape", "close_list", "close the list", show=False, priority=True),
    ]

    class Changed(Message):
        """A value has changed, or the cursor is in another field."""

        def __init__(self, *, edited: bool) -> None:
            super().__init__()
            self.edited = edited

    class Finished(Message):
        """Enter was pressed in the last field."""

    def __init__(self, layout: Layout, known: FieldValues, typed: FieldValues) -> None:
        """Create the inputs. The layout decides which fields are shown.

        Args:
            known: The values that the screen supplies, such as the selected cluster.
            typed: The values that the user typed on the command line or in an earlier try. They take precedence.
        """
        super().__init__()
        self._arrange = layout
        self._known = known
        initial_values = {**known, **typed}
        self.form = prepare_initial_form(layout, initial_values)
        fields = self.form.fields
        self.controls = {field.name: _make_control(field, initial_values.get(field.name)) for field in fields}
        self._labels = {field.name: Static(_label(field), classes="label") for field in fields}
        self._notes = {field.name: Static(classes="note") for field in fields}
        self._rows = {field.name: self._row(field) for field in fields}
        texts = self.texts
        self.folded = {field.name for field in fields if _may_fold(field) and texts[field.name] in ("", field.preset)}
        """The names of the fields under Advanced."""
        self._fold = Collapsible(collapsed_symbol="►", expanded_symbol="▼")
        self._first_texts = texts

    @property
    def entered(self) -> FieldValues:
        """The values of the visible fields, with which the form can be reopened.

        An empty field gives one empty text, so that it stays empty then and does not return to its preset.

        Raises UsageError if a quotation mark is not closed.
        """
        return {field.name: _values(field, self.controls[field.name]) or ("",) for field in self.form.shown}

    @property
    def values(self) -> FieldValues:
        """The values for the command: those entered, over those that the screen supplied.

        Raises UsageError if a quotation mark is not closed.
        """
        return self.form.arguments({**self._known, **self.entered})

    @property
    def edited(self) -> bool:
        """Whether any input differs from its initial value."""
        return self.texts != self._first_texts

    @property
    def help(self) -> str:
        """The help of the field with the cursor."""
        field = self._current_field
        if field is None or field.kind is FieldKind.FLAG:
            return ""
        text = field.help.replace(" Can be repeated.", "").replace("; can be repeated", "")
        if field.several:
            text += " Separate several with spaces."
        return text.strip()

    @property
    def keys(self) -> Sequence[str]:
        """The keyboard hints for the focused field, for the window's border.

        A `Picker` has a list (`has_list`) if it has anything to suggest. Its `matches` are the entries on display, and
        are empty while the list is closed.
        """
        control = self.screen.focused
        if isinstance(control, Check):
            return "↑↓ move", "space tick"
        if isinstance(control, Choice):
            return "↑↓ move", "←→ choose" if control.is_horizontal else "space choose"
        if not (isinstance(control, Picker) and control.has_list):
            return ("↑↓ move",)
        if control.matches:
            return "↑↓ move", "enter pick", "type to filter"
        if control.field.kind is FieldKind.FILE:
            return "↑↓ move", "→ browse", "tab complete"
        return "↑↓ move", "→ list"

    def compose(self) -> ComposeResult:
        """Yield the common fields, then the Advanced section with the rare ones."""
        self._show_rows()
        yield from self._in_order()

    def _in_order(self) -> list[Widget]:
        common_rows = [row for name, row in self._rows.items() if name not in self.folded]
        rare_rows = [row for name, row in self._rows.items() if name in self.folded]
        return [*common_rows, self._fold, *rare_rows]

    def unfold(self, names: Collection[str]) -> None:
        """Move these fields out of Advanced."""
        if self.folded.intersection(names):
            self.folded.difference_update(names)
            self.sort_children(key=self._in_order().index)
            self._show_rows()

    def on_mount(self) -> None:
        """Show the notes and errors for the initial values."""
        self._update_notes()

    def focus_missing(self) -> bool:
        """Put the cursor into the first field that needs a value; returns whether there is one."""
        texts = self.texts
        missing = [field for field in self.form.shown if field.required and not texts[field.name]]
        if missing:
            self.screen.set_focus(self.controls[missing[0].name])
        return bool(missing)

    def take_pick(self) -> bool:
        """Accept the entry to which the user has moved a list's cursor; return False if there is none."""
        control = self.screen.focused
        if not (isinstance(control, Picker | Choice) and control.has_moved):
            return False
        control.take()
        self.follow_edits()
        return True

    def check_action(self, action: str, _: tuple[object, ...]) -> bool:
        """Enable Escape only while the user has opened a list, and Enter only in a field.

        Otherwise Escape must reach the window, and Enter the Advanced section.
        """
        focused = self.screen.focused
        if action == "close_list":
            return isinstance(focused, Picker) and focused.list_was_used
        return action != "enter" or self._current_field is not None

    def action_close_list(self) -> None:
        """Close the list of the current field."""
        if isinstance(self.screen.focused, Picker):
            self.screen.focused.close()

    def action_move(self, by: int) -> None:
        """Move in the list of the current field, and from its end to the next or the previous field."""
        control = self.screen.focused
        if isinstance(control, Picker | Choice) and control.move(by):
            return
        if by > 0:
            self.screen.focus_next()
        else:
            self.screen.focus_previous()

    def action_enter(self) -> None:
        """Accept the entry under the cursor and go to the next field. After the last one, post `Finished`.

        The focus stays in a `Picker` whose value is not complete yet (`take` returns False): the entry was a folder,
        which is opened, or the field takes several values. The common and the Advanced fields count as separate
        sequences, so Enter in the last common field finishes the form too.
        """
        control = self.screen.focused
        if isinstance(control, Choice):
            control.take()
        elif isinstance(control, Picker) and not control.take():
            return
        self.follow_edits()
        current = self._current_field
        if current is None:
            return
        # Use the form's order: the focus chain does not yet include a field that this choice has revealed.
        is_folded = current.name in self.folded
        names = [field.name for field in self.form.shown if (field.name in self.folded) == is_folded]
        if following := names[names.index(current.name) + 1 :]:
            self.screen.set_focus(self.controls[following[0]])
        else:
            self.post_message(self.Finished())

    def action_complete(self) -> None:
        """Complete the typed text; if there is nothing to complete, go to the next field."""
        control = self.screen.focused
        if not (isinstance(control, Picker) and control.complete()):
            self.screen.focus_next()

    @on(DescendantFocus)
    @on(DescendantBlur)
    @on(Picker.Moved)
    def _moved(self) -> None:
        for name, label in self._labels.items():
            label.set_class(self.controls[name].has_focus_within, "-current")
        self._update_notes()
        self.post_message(self.Changed(edited=False))

    @on(Input.Changed)
    @on(Choice.Chosen)
    @on(Check.Changed)
    def _changed(self, event: Message) -> None:
        event.stop()
        self.follow_edits()
        self._update_notes()
        self.post_message(self.Changed(edited=True))

    def follow_edits(self) -> None:
        """Update the fields and their choices to match the current values.

        An updated input can get a new value, which can change other fields, so this repeats until the form stays the
        same. The layout must always return the same fields in the same order: the inputs are created only once, and a
        field that does not apply is hidden.
        """
        for _ in range(_SETTLING_ROUNDS):
            old_form = self.form
            with suppress(UsageError):  # a quotation mark is still open
                self.form = self._arrange({**self._known, **self.entered})
            if self.form == old_form:
                return
            for old, field in zip(old_form.fields, self.form.fields, strict=True):
                if old != field:
                    _update_control(self.controls[field.name], old, field)
                if _label(old) != _label(field):
                    self._labels[field.name].update(_label(field))
            self.unfold({field.name for field in self.form.shown if not _may_fold(field)})
            self._show_rows()

    @on(Collapsible.Toggled)
    def _show_rows(self) -> None:
        for rare in (False, True):
            fields = [field for field in self.form.fields if (field.name in self.folded) == rare]
            width = max([_LABEL_WIDTH, *(len(field.label) + 4 for field in fields)])
            for field in fields:
                self._labels[field.name].styles.width = width
                self._rows[field.name].display = not (field.hidden or (rare and self._fold.collapsed))
        names = " · ".join(field.label for field in self.form.shown if field.name in self.folded)
        self._fold.display = bool(names)
        self._fold.set_reactive(Collapsible.title, "Advanced")
        self._fold._title.label = Content.assemble("Advanced  ", (names, ".role--muted"))

    def _update_notes(self) -> None:
        for field in self.form.shown:
            note = self._notes[field.name]
            spans = self._note_for(field)
            new_content = content([spans])
            if note.content != new_content:
                note.update(new_content)
                note.set_class(bool(spans), "-said")

    def _note_for(self, field: Field) -> Spans:
        """Return the error or remark to show below a field. A value that is still being picked is not validated."""
        control = self.controls[field.name]
        if isinstance(control, Picker) and not (field.secret or field.several):
            is_picking = control.has_focus and control.has_list
            value = "".join(_values(field, control))
            if value and not is_picking and (complaint := _validation_error(field, value)):
                return sign(Mark.BAD), (f" {complaint}", TextRole.PLAIN)
        if field.remark is None:
            return ()
        mark, text = field.remark
        return sign(mark), (f" {text}", TextRole.PLAIN if mark is Mark.BAD else TextRole.MUTED)

    def _row(self, field: Field) -> HorizontalGroup:
        control = self.controls[field.name]
        inputs = VerticalGroup(*_control_widgets(control), self._notes[field.name])
        return HorizontalGroup(self._labels[field.name], inputs, classes="field")

    @property
    def texts(self) -> dict[str, str]:
        """What each input holds, by the name of its field."""
        return {name: _text(control) for name, control in self.controls.items()}

    @property
    def _current_field(self) -> Field | None:
        """The field with the cursor."""
        return next((field for field in self.form.fields if self.controls[field.name] is self.screen.focused), None)


def _may_fold(field: Field) -> bool:
    """Return whether a field may be out of sight: it is rare, and does not keep the form from running."""
    is_refused = field.remark is not None and field.remark[0] is Mark.BAD
    return field.rare and not (field.required or is_refused)


def _validation_error(field: Field, value: str) -> str:
    """Return what is wrong with a value; empty if nothing is.

    A file is checked with a time limit, and passes if its folder does not answer in time.
    """
    if field.kind is FieldKind.FILE:
        return FILES.ask(value, field.check, unknown="")
    return field.check(value)


def _control_widgets(control: Control) -> Iterator[Control | Static]:
    yield control
    if isinstance(control, Picker):
        yield control.pick_list


def _label(field: Field) -> Content:
    """Return the label, with a star if a value must be given."""
    if field.required and not field.preset:
        return Content.assemble(field.label, (" *", ".role--warn"))
    return Content(field.label)


def _make_control(field: Field, initial_values: Sequence[str] | None) -> Control:
    """Make the input for a field, with its first value."""
    if not initial_values:
        text = field.preset
    elif field.several:
        text = shlex.join(filter(None, initial_values))
    else:
        text = "".join(initial_values)
    if field.kind is FieldKind.FLAG:
        return Check(_box_text(field), bool(text), compact=True)
    if field.kind is FieldKind.CHOICE and not field.several and len(field.choices) <= MOST_CHOICES:
        value = text or field.preset
        return Choice(_options(field, value), value)
    picker = Picker(field, text)
    picker.placeholder = _placeholder(field)
    return picker


def _update_control(control: Control, old: Field, field: Field) -> None:
    """Update an input after its field has changed. A preset value that the user left alone follows the new preset."""
    untouched = _text(control) == old.preset
    if isinstance(control, Choice):
        value = control.value
        if untouched or value not in field.choices:
            value = field.preset
        control.offer(_options(field, value), value)
    elif isinstance(control, Check):
        control.label = _box_text(field)
        if untouched:
            control.value = bool(field.preset)
    else:
        control.field = field
        control.placeholder = _placeholder(field)
        if untouched and field.preset != old.preset:
            control.suggest(field.preset)


def _box_text(field: Field) -> Content:
    return Content(field.help.removesuffix("."))


def _placeholder(field: Field) -> str:
    if field.usual or field.required:
        return field.usual
    return "optional"


def _options(field: Field, value: str) -> list[FieldChoice]:
    """Return a field's options. An invalid `value` is included, so that the command can say what is wrong.

    An optional field without a preset also gets an empty option, for no value. The command's default is labelled as
    such only if the field is a command-line option and starts with that value.
    """
    choices = list(field.choices)
    if not (field.preset or field.required):
        choices.insert(0, "")
    if value:
        choices.append(value)
    has_default = bool(field.option and field.default) and field.preset == field.default
    return [
        FieldChoice(choice, *choice_words(field, choice), has_default and choice == field.default)
        for choice in dict.fromkeys(choices)
    ]


def _text(control: Control) -> str:
    if isinstance(control, Check):
        return "yes" if control.value else ""
    return control.value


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

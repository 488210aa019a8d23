"""The inputs of a form: one for each kind of field, with its label, help and values."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from hsmctl.screens.widgets.glyph import Spans, TextRole, content
from textual.content import Content
from textual.events import Click, Key
from textual.message import Message
from textual.reactive import reactive
from textual.widget import Widget
from textual.widgets import Input

from hsmctl.app.form_fields import Field, FieldKind, title
from hsmctl.base.errors import UsageError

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

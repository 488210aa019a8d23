"""The radio buttons and check boxes of forms. Their states differ by shape, not by colour alone.

`FieldList` makes a `Choice` for a field with a few fixed values and a `Check` for a flag. They subclass Textual's
`RadioSet` and `Checkbox`. A `Choice` has a fixed pool of buttons, which it relabels when its options change.
"""

from collections.abc import Sequence
from typing import ClassVar, NamedTuple

from textual.binding import Binding, BindingType
from textual.content import Content
from textual.events import Key
from textual.message import Message
from textual.widgets import Checkbox, RadioButton, RadioSet

MOST_CHOICES = 7
"""The most options shown as radio buttons. A field with more is a text input with a list to pick from."""


class FieldChoice(NamedTuple):
    """One option of a `Choice`."""

    value: str
    name: str
    """The label that is shown for `value`."""
    meaning: str = ""
    """A dimmed explanation beside the label."""
    default: bool = False


class Radio(RadioButton):
    """One radio button of a `Choice`."""

    def render(self) -> Content:
        """Draw the label after a full circle (selected), an arrow (under the cursor) or an empty circle."""
        if self.value:
            return Content.assemble(("●", ".role--heading"), " ", self.label)
        if self.has_class("-cursor"):
            return Content.assemble(("►", ".role--heading"), " ", self.label)
        return Content.assemble(("○", ".role--muted"), " ", self.label)

    def get_content_width(self, *_: object) -> int:
        """Return the width of the circle and the label."""
        return self.label.cell_length + 2


class Check(Checkbox):
    """A check box, toggled with the space bar or the left and right keys."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("left,right", "toggle_button", "change", show=False)]

    def render(self) -> Content:
        """Draw `[x]` or `[ ]`, and the label."""
        if self.value:
            return Content.assemble(("[x]", ".role--heading"), " ", self.label)
        return Content.assemble(("[ ]", ".role--muted"), " ", self.label)

    def get_content_height(self, _: object, __: object, width: int) -> int:
        """Return the number of lines of the wrapped label."""
        return self.render().get_height(self.styles.get_rules(), width)


class Choice(RadioSet):
    """A few options, all visible. Left and right select at once, and a letter selects by initial.

    If the options are stacked, up and down only move a cursor, and space or Enter selects. Moving through the form thus
    changes nothing. `value` is the selected option's value. `_cursor` is None until `move` is called, and again once an
    option is selected or the widget loses the focus.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("down", "app.focus_next", "next field", show=False),
        Binding("up", "app.focus_previous", "previous field", show=False),
    ]

    class Chosen(Message):
        """Another choice was made."""

    def __init__(self, options: Sequence[FieldChoice], value: str) -> None:
        self._buttons = [Radio() for _ in range(MOST_CHOICES + 2)]  # also "Default", and a value that was typed
        super().__init__(*self._buttons, compact=True)
        self.options = tuple(options)
        self.value = value
        self._cursor: str | None = None
        """The choice that the cursor is on, if that is not the chosen one."""

    @property
    def is_horizontal(self) -> bool:
        """Whether the choices stand side by side."""
        return self.has_class("-across")

    def move(self, by: int) -> bool:
        """Move the cursor among stacked options by `by`, without selecting one.

        Returns False if the cursor would leave the options, or if they stand side by side. The form then moves to
        another field.
        """
        values = [option.value for option in self.options]
        if self.is_horizontal:
            return False
        # If no option is selected, down (1) goes to the first option, and up (-1) is out of range.
        index = by - 1
        if self._under_cursor in values:
            index = values.index(self._under_cursor) + by
        if not 0 <= index < len(values):
            return False
        self._cursor = values[index]
        self._draw()
        return True

    def take(self) -> None:
        """Select the option under the cursor."""
        if self.has_moved:
            self.choose(self._under_cursor)

    @property
    def has_moved(self) -> bool:
        """Whether the cursor is on another option than the selected one."""
        return self._under_cursor != self.value

    @property
    def _under_cursor(self) -> str:
        return self.value if self._cursor is None else self._cursor

    def on_blur(self) -> None:
        """Put the cursor back on what is chosen."""
        if self._cursor is not None:
            self._cursor = None
            self._draw()

    def offer(self, options: Sequence[FieldChoice], value: str) -> None:
        """Replace the options and the selected value, without posting `Chosen`."""
        if (self.options, self.value) != (tuple(options), value):
            self.options = tuple(options)
            self.value = value
            self._draw()

    def choose(self, value: str) -> None:
        """Select a value as the user would, and post `Chosen`."""
        self._cursor = None
        self.value = value
        self._draw()
        self.post_message(self.Chosen())

    def on_mount(self) -> None:
        """Label the buttons."""
        self._draw()

    def on_resize(self) -> None:
        """Put the choices side by side if they fit."""
        self._draw()

    def action_next_button(self) -> None:
        """Select the next option, wrapping around. RadioSet also calls this while mounting, which is ignored."""
        if self.is_mounted:
            self.choose(self._options_after_current[0].value)

    def action_previous_button(self) -> None:
        """Select the previous option, wrapping around."""
        # The current option is last in that list, so the previous one is second to last, if there are two.
        self.choose(self._options_after_current[-min(2, len(self.options))].value)

    def action_toggle_button(self) -> None:
        """Select the option under the cursor, or the first if the cursor is on none."""
        if any(option.value == self._under_cursor for option in self.options):
            self.take()
        else:
            self.action_next_button()

    def on_key(self, event: Key) -> None:
        """Select the next option that begins with the typed letter; h and l are left and right if none does."""
        letter = (event.character or "").lower()
        if not letter.isalnum():
            return
        event.stop()
        matching = [option for option in self._options_after_current if option.name.lower().startswith(letter)]
        if matching:
            self.choose(matching[0].value)
        elif letter == "l":
            self.action_next_button()
        elif letter == "h":
            self.action_previous_button()

    @property
    def _options_after_current(self) -> Sequence[FieldChoice]:
        """All options, rotated so that the current one comes last."""
        after = next((number for number, option in enumerate(self.options, 1) if option.value == self.value), 0)
        return *self.options[after:], *self.options[:after]

    def on_radio_button_changed(self, event: RadioButton.Changed) -> None:
        """Select the option that was clicked."""
        event.stop()
        event.prevent_default()
        self.choose(self.options[self.children.index(event.radio_button)].value)

    def _fit_in_one_line(self) -> bool:
        """Return whether the options can stand side by side. Before the first layout, any width is enough.

        Options with an explanation are always stacked. Each option needs four cells beside its label, for its circle
        and the gaps, and the note "(default)" needs extra room.
        """
        if any(option.meaning for option in self.options):
            return False
        needed = sum(len(option.name) + 4 for option in self.options)
        if any(option.default for option in self.options):
            needed += 8
        return not self.size.width or needed <= self.size.width

    def _draw(self) -> None:
        options = self.options
        is_horizontal = self._fit_in_one_line()
        margin = 0
        if not is_horizontal:
            margin = max(len(option.name) for option in options) + 2
        self.set_class(is_horizontal, "-across")
        with self.prevent(RadioButton.Changed):
            for index, button in enumerate(self._buttons):
                button.display = index < len(options)
                if button.display:
                    option = options[index]
                    button.value = option.value == self.value
                    button.set_class(option.value == self._under_cursor, "-cursor")
                    note = option.meaning
                    if option.default and option.value != self.value:
                        note += " (default)"
                    button.label = Content.assemble(option.name.ljust(margin), (note, ".role--muted"))

"""The window that shows an hsmctl command as a form, and on request the equivalent shell command.

The caller supplies the `Form`, initial values and a function that runs the command. Input stays until the command
accepts it, so an error can be corrected in place. A running command cannot be cancelled: if the window is closed or its
time limit ends, the caller gets a future and shows the result later.

What runs is what was shown: `_draw` keeps the values from which it made the shell command, and `send` runs only those.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, ClassVar, cast

from textual import on, work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalGroup
from textual.widgets import Button, Static

from hsmctl.app.form_fields import FieldValues, Form, FormAnswer, Layout
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.screens.state.background.asking import allow_asking
from hsmctl.screens.state.background.background_threads import start, wait_for
from hsmctl.screens.state.settings.typed_settings import shell_line
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.field_list import Control, FieldList
from hsmctl.screens.widgets.glyph import ROLES, Spans, TextRole, content, sign
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.theme import COVER, WINDOW_CSS
from hsmctl.screens.widgets.window import SHORT, TOO_EARLY, Frame, Window, button_row

if TYPE_CHECKING:
    from hsmctl.base.command import Command
    from hsmctl.screens.widgets.base_app import BaseApp

FORM_SECONDS = 300.0
"""Time limit for the window, including the time to type a password. After it, the command continues in the background.
"""


@dataclass(frozen=True, slots=True)
class FormAdvice:
    """What a form needs to show an error's hint in the UI's terms, and to apply the settings that it suggests."""

    wording: WindowWording
    """Rewrites the options and commands in a hint as fields and keys of the window."""
    offered_settings: Callable[[Iterable[str]], Sequence[Command]]
    """Finds the `config set` commands in some texts that `ask_settings` can carry out."""
    ask_settings: Callable[[Sequence[Command]], Awaitable[bool]]
    """Asks for their values, and returns whether any setting was made."""


class FormWindow(Window[FormAnswer | Future[FormAnswer] | HsmctlError | None]):
    """The form dialog. It returns the result, a future for a command that still runs, or None if cancelled.

    It returns an error only if its hint names a field that the form lacks. The caller then reopens the form with that
    field.
    """

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    VERTICAL_BREAKPOINTS = SHORT
    AUTO_FOCUS = ""  # set when the window is mounted
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "leave", "cancel", show=False),
        Binding("down,right", "app.focus_next", "next field", show=False),
        Binding("up,left", "app.focus_previous", "previous field", show=False),
        Binding("pagedown", "page(1)", "scroll the shell command down", show=False, priority=True),
        Binding("pageup", "page(-1)", "scroll the shell command up", show=False, priority=True),
        Binding("ctrl+j", "send", "run the command", show=False, priority=True),
        Binding("ctrl+l", "toggle_line", "show or hide the shell command", show=False),
        Binding("ctrl+y", "copy_line", "copy the shell command", show=False),
        Binding("ctrl+s", "settings", "make the advised settings", show=False),
    ]

    def __init__(
        self,
        form: Form,
        filled: FieldValues,
        run: Callable[[FieldValues], FormAnswer],
        *,
        layout: Layout | None = None,
        typed: FieldValues | None = None,
        line_for: Callable[[FieldValues], str] | None = None,
        about: Sequence[Spans] = (),
        where: str = "",
        at_once: bool = False,
        refused: HsmctlError | None = None,
        allowed: Callable[[], Awaitable[bool]] | None = None,
        note: str = "",
        advice: FormAdvice | None = None,
    ) -> None:
        """Prepare the form.

        Args:
            filled: The values that the screen supplies, such as the selected cluster.
            run: Runs the command with the form's values, on a thread.
            layout: Returns the form for the current values; by default the form never changes.
            typed: Initial values that the user has typed.
            line_for: Returns the shell command for some values; by default it names no context.
            about: Lines that are shown above the fields.
            where: The cluster or token, for the title.
            at_once: Whether to run the command without waiting for a key.
            refused: The error of an earlier try, to show at once.
            allowed: Is asked before each run whether changes are allowed.
            note: Replaces the shell command, for a form that has none.
        """
        super().__init__()
        self._form = form
        self._run = run
        self._line_for = line_for or partial(shell_line, form)
        self._about = tuple(about)
        self._initial_error = refused
        self._allowed = allowed
        self._note = note
        self._advice = advice
        self._advised_settings: Sequence[Command] = ()
        """The `config set` commands of the last error that ^s can do."""
        self._pending_answer: Future[FormAnswer] | None = None
        self._warned_of_discarding = False
        self._texts_at_error: Mapping[str, str] | None = None
        """What the fields held when the error that is shown occurred."""
        self._at_once = at_once
        self._shown_values: FieldValues = {}
        self._shown_texts: Mapping[str, str] = {}
        self._fields = FieldList(layout or (lambda _: form), filled, typed or {})
        self._frame = Frame(" · ".join(filter(None, (self._fields.form.title, where))), ())
        self._outcome = Static(classes="outcome")
        self._help = Static(classes="help")
        self._line = Detail(classes="line")
        self._line.scroll_keys = ("pgup", "pgdn")
        self._shell_command = ""
        self._line_keys = Static()
        self._message = Static(classes="wrong")
        # The button repeats the title's first word if that is the command's verb or "Create".
        verb = self._fields.form.title.split()[0]
        if form.plans:
            button_label = "Review plan"
        elif verb.lower() in (form.path[-1], "create"):
            button_label = verb
        elif form.path[-1] == "save":
            button_label = "Save"
        else:
            button_label = "Run"
        self._run_button = Button(button_label, id="apply", compact=True, variant="primary")

    @property
    def controls(self) -> Mapping[str, Control]:
        """Return the inputs by the names of their fields."""
        return self._fields.controls

    @property
    def filled(self) -> FieldValues:
        """Return the values of the shell command that is shown."""
        return self._shown_values

    @property
    def entered(self) -> FieldValues:
        """Return the values of the visible fields, with which the form can be reopened."""
        return self._fields.entered

    def compose(self) -> ComposeResult:
        """Lay out description and fields; below them, always in sight, help, the outcome and two buttons."""
        self.set_class(self.app.size.height < SHORT[-1][0], "-short")  # the first frame comes before the breakpoints
        with self._frame:
            yield Static(content([((self._fields.form.help, TextRole.PLAIN),), *self._about]), classes="about")
            yield self._fields
            buttons = button_row(Button("Cancel", id="cancel", compact=True), self._run_button, keys=self._line_keys)
            yield VerticalGroup(self._help, self._outcome, self._line, self._message, buttons, classes="foot")

    def on_mount(self) -> None:
        """Put the cursor in the first field that still needs a value."""
        if not self._fields.focus_missing():
            inputs = (widget for widget in self.focus_chain if widget in self.controls.values())
            self.set_focus(next(inputs, self._run_button))
        self._draw()
        self._draw_line_keys()
        self.watch(self.query_one(".foot"), "virtual_size", self._follow_cursor, init=False)
        if self._initial_error:
            self._show_error(self._initial_error)
        if self._at_once and not (self._form.changes and key_queue_of(self).is_enter_held):
            self._start()

    def action_send(self) -> None:
        """Run the command. A key that was held or typed ahead can only ask for a plan."""
        if self._form.plans or self.is_answered():
            self._start()

    def show_too_early(self) -> None:
        """Say below the fields that a key was ignored."""
        self._show_message(Mark.ATTENTION, TOO_EARLY)

    def _start(self) -> None:
        """Run the command, unless it is already running.

        The window has the CSS class `COVER` for as long as it runs. That class also makes the app's key queue hold back
        keys for the window that opens next.
        """
        if not self.has_class(COVER):
            has_changed = self._fields.take_pick()
            self._draw()  # text that was typed ahead may not be drawn yet
            if has_changed and not self._form.plans:  # no plan would show the new command before it runs
                return
            self.add_class(COVER, update=False)
            self.send()

    @work(group="settings", exclusive=True, description="")
    async def action_settings(self) -> None:
        """Ask for the settings that the last error advises."""
        if self._advice is None or not self._advised_settings or self.has_class(COVER):
            return
        if await self._advice.ask_settings(self._advised_settings):
            self._advised_settings = ()
            self._show_message(Mark.ATTENTION, "The settings are changed; ^j tries again")

    def action_toggle_line(self) -> None:
        """Show or hide the shell command."""
        self._base_app.shows_form_commands = not self._base_app.shows_form_commands
        self._draw_line_keys()

    def action_copy_line(self) -> None:
        """Copy the shell command, whether it is shown or not."""
        if self._shell_command and not self._note:
            copy_text(self.app, self._shell_command, shown_as="the command")
        else:
            self._show_message(Mark.ATTENTION, "There is no command to copy")

    @property
    def _base_app(self) -> BaseApp[object]:
        return cast("BaseApp[object]", self.app)

    def _draw_line_keys(self) -> None:
        """Show or hide the shell command, and name its keys. A note in its place is always shown."""
        is_shown = self._base_app.shows_form_commands
        self._line.display = is_shown or bool(self._note)
        if not self._note:
            keys = "^l hide the command · ^y copy it" if is_shown else "^l show the command · ^y copy it"
            self._line_keys.update(content([((keys, TextRole.MUTED),)]))

    def action_page(self, by: int) -> None:
        """Scroll a shell command that would leave no room for the fields."""
        self._line.scroll_lines(by * (self._line.size.height - 1))

    def action_leave(self) -> None:
        """Close the window. A running command continues; typed text is dropped only if escape is pressed twice."""
        if self._pending_answer is not None or self._warned_of_discarding or not self._fields.edited:
            self.dismiss(self._pending_answer)
        else:
            self._warned_of_discarding = True
            self._show_message(Mark.ATTENTION, "Press esc again to discard what you typed")

    @work(group="send", exclusive=True, exit_on_error=True, description="")
    async def send(self) -> None:
        """Validate the values, run the command on a thread, and close with its result."""
        allow_asking(f"run hsmctl {' '.join(self._form.path)}")
        try:
            self._fields.form.check(self.entered)
            if self._allowed and not await self._allowed():
                self._show_message(Mark.ATTENTION, "Changes are not allowed; nothing was changed")
                return
            self._show_line(self._line_for(self._shown_values))  # changes may have been allowed for a new reason
            if self._form.plans:
                self._show_message(Mark.PENDING, "Making the plan")
            else:
                self._show_message(Mark.PENDING, "Running; esc leaves it running")
            self._pending_answer = start(partial(self._run, self._shown_values))
            answer = await wait_for(self._pending_answer, FORM_SECONDS)
            self.dismiss(answer)
        except TimeoutError:
            self.dismiss(self._pending_answer)
        except HsmctlError as error:
            key_queue_of(self).drop()
            if self._wording.missing_fields([error.hint]):
                self.dismiss(error)
            else:
                self._show_error(error)
                self._fields.focus_missing()
        finally:
            self._pending_answer = None
            self.remove_class(COVER, update=False)
            if self.is_active and self._fields.is_attached:  # the UI may have ended meanwhile
                self._draw()

    @on(FieldList.Changed)
    def _redraw_after_change(self, event: FieldList.Changed) -> None:
        """Redraw after a change in the fields, and hide a message that no longer applies."""
        if event.edited and self._warned_of_discarding:
            self._warned_of_discarding = False
            self._message.display = False
        if self._texts_at_error not in (None, self._fields.texts):
            self._texts_at_error = None
            self._message.display = False
        self._draw()
        self._follow_cursor()

    def _follow_cursor(self) -> None:
        self.call_after_refresh(self._keep_cursor_in_sight)

    def _keep_cursor_in_sight(self) -> None:
        """Scroll to the focused field. Textual would treat a field behind the docked foot as visible."""
        if self.focused and self._fields in self.focused.ancestors:
            self._frame.scroll_to_widget(self.focused, animate=False)

    def on_descendant_focus(self) -> None:
        """Update the keyboard hints, also when a button gets the focus."""
        self._draw()

    @on(FieldList.Finished)
    def _finish(self) -> None:
        """Submit the form. If that would change something without a plan, only go to its button."""
        if self._form.changes and not self._form.plans:
            if not self._fields.focus_missing():
                self.set_focus(self._run_button)
        else:
            key_queue_of(self).skipped_form = True
            self.action_send()

    @on(Button.Pressed, "#cancel")
    def _cancel_form(self) -> None:
        self.dismiss(self._pending_answer)

    @on(Button.Pressed, "#apply")
    def _send_form(self) -> None:
        self.action_send()

    @property
    def _wording(self) -> WindowWording:
        wording = self._advice.wording if self._advice else WindowWording()
        fields = [replace(field, rare=field.name in self._fields.folded) for field in self._fields.form.fields]
        return replace(wording, fields=fields, settings=self._advised_settings)

    def _show_error(self, error: HsmctlError) -> None:
        if self._advice:
            self._advised_settings = self._advice.offered_settings((str(error), error.hint))
        self._fields.unfold({field.name for field in self._wording.named_fields([error.hint])})
        self._show_message(Mark.BAD, self._wording.error_text(error))
        self._texts_at_error = self._fields.texts

    def _show_message(self, mark: Mark, text: str) -> None:
        self._texts_at_error = None
        self._message.display = True
        self._message.update(content([(sign(mark), (f" {text}", TextRole.PLAIN))]))

    def _draw(self) -> None:
        """Show the help and keys of the current field, the note, and the same command for a shell, without secrets."""
        submit = f"^j {str(self._run_button.label).lower()}"
        self._frame.name_keys([*self._fields.keys, submit, "esc cancel"])
        outcome = content([((line, TextRole.STRONG),) for line in self._fields.form.note.splitlines()])
        if outcome != self._outcome.content:
            self._outcome.update(outcome)
            self._outcome.set_class(bool(outcome), "-said")
        help_text = content([((self._fields.help, TextRole.MUTED),)])
        if help_text != self._help.content:
            self._help.update(help_text)
        if self.has_class(COVER):  # a click can still change a field, but not the command that was submitted
            return
        if self._fields.texts != self._shown_texts:  # without an edit, no suggestion may change
            self._fields.follow_edits()
            self._shown_texts = self._fields.texts
        try:
            self._shown_values = self._fields.values
            self._show_line(self._line_for(self._shown_values))
        except UsageError as error:
            self._show_line(str(error))
            self._shell_command = ""

    def _show_line(self, line: str) -> None:
        self._shell_command = line
        spans: Spans = (("$ ", TextRole.MUTED), (line, TextRole.ACCENT))
        if self._note:
            spans = ((self._note, TextRole.MUTED),)
        self._line.draw(lambda room: wrap_spans(spans, room.width))

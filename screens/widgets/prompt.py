"""The two input lines at the bottom of a screen, as in vi: `:` for commands and `/` for the table's filter.

The widgets only edit text and post messages. The screen mounts them on demand, and runs the command or applies the
filter. Textual's `Input` is imported late, because the first frame does not need it.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Any, ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical
from textual.content import Content
from textual.events import Click
from textual.message import Message
from textual.widget import Widget
from textual.widgets import Static

from hsmctl.screens.state.commands.completion import Completion
from hsmctl.screens.widgets.glyph import Span, TextRole, content
from hsmctl.screens.widgets.table import Table

if TYPE_CHECKING:
    from textual.widgets import Input


class FilterLine(Horizontal):
    """Filters while the operator types; enter keeps the filter, escape removes it."""

    DEFAULT_CSS = """
    FilterLine {
        height: 1;
        background: $panel;
        .sign { width: 2; padding: 0 0 0 1; color: $accent; text-style: bold; }
        .count { width: auto; padding: 0 1; color: $foreground 60%; }
        Input { width: 1fr; background: $panel !important; background-tint: $panel !important; }
    }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "drop", "remove the filter", show=False),
        Binding("ctrl+j", "keep", "keep the filter", show=False),
        Binding("up", "move(-1)", "one row up", show=False),
        Binding("down", "move(1)", "one row down", show=False),
    ]

    class Changed(Message):
        """The query has changed."""

        def __init__(self, query: str) -> None:
            super().__init__()
            self.query = query

    class Left(Changed):
        """Enter or escape was pressed."""

    def __init__(self, table: Table[Any]) -> None:
        """Create the line. The arrow keys move the cursor of `table` while the operator types."""
        from textual.widgets import Input

        super().__init__()
        self._table = table
        self._input = Input(placeholder="text  !text  column:value", compact=True, select_on_focus=False)
        self._count = Static("", classes="count", markup=False)

    def compose(self) -> ComposeResult:
        """Lay out the `/`, the query, and the number of matching rows."""
        yield Static("/", classes="sign", markup=False)
        yield self._input
        yield self._count

    def begin(self) -> None:
        """Take the focus at once, for a new query."""
        self._input.value = ""
        self.screen.set_focus(self._input)

    def show_match_count(self, matching: int, total: int, note: str) -> None:
        """Show the number of matching rows, after a note about the filter."""
        count = f"{matching:,} of {total:,}"
        self._count.update(f"{note} · {count}" if note else count)

    def action_drop(self) -> None:
        """Remove the filter."""
        self._input.value = ""
        self.post_message(self.Left(""))

    def action_keep(self) -> None:
        """Keep the filter and leave the line."""
        self.post_message(self.Left(self._input.value))

    def action_move(self, by: int) -> None:
        """Move the cursor among the matching rows."""
        self._table.action_move(by)

    def on_input_changed(self, event: Input.Changed) -> None:
        """Filter by the text so far."""
        event.stop()
        self.post_message(self.Changed(event.value))

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Keep the filter."""
        event.stop()
        self.action_keep()


class CommandLine(Vertical):
    """Takes a command or screen by name, with completion.

    A completion is a whole line, of which the row above the input shows what is left to type. The mouse wheel scrolls
    that row: `_skipped` counts the completions that are out of view on the left, and `_offered` has the others.
    """

    DEFAULT_CSS = """
    CommandLine {
        height: 2;
        Horizontal { height: 1; background: $panel; }
        .sign { width: 2; padding: 0 0 0 1; color: $accent; text-style: bold; }
        .candidates {
            height: 1;
            padding: 0 1;
            text-wrap: nowrap;
            text-overflow: ellipsis;
            color: $foreground 60%;
            background: $panel;
        }
        Input { width: 1fr; background: $panel !important; background-tint: $panel !important; }
    }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "leave", "cancel", show=False),
        Binding("ctrl+j", "submit", "run the line", show=False),
        Binding("tab", "complete", "complete", show=False, priority=True),
        Binding("up", "recall(-1)", "earlier line", show=False),
        Binding("down", "recall(1)", "later line", show=False),
    ]

    class Entered(Message):
        """Posted on Enter or Escape. `asked` is the sending widget, and `line` is empty after Escape."""

        def __init__(self, asked: CommandLine, line: str) -> None:
            super().__init__()
            self.asked = asked
            self.line = line

    def __init__(
        self,
        complete: Callable[[str], Sequence[str]],
        history: Sequence[str] = (),
        beginning: str = "",
        explain: Callable[[str], str] = lambda _: "",
    ) -> None:
        """Create the line.

        Args:
            complete: Returns the completions of a partly typed line, best first.
            history: Earlier lines, oldest first.
            beginning: The initial text.
            explain: Returns what a line would do; empty if that is not clear yet.
        """
        from textual.widgets import Input

        super().__init__()
        self.origin: Widget | None = None
        """The table that had the focus before, if any."""
        self._explain = explain
        self._completion = Completion(complete)
        self._history = (*history, "")
        self._history_index = len(history)
        self._beginning = beginning
        self._offered: Sequence[str] = ()
        self._skipped = 0
        self._candidates = Static("", classes="candidates", markup=False)
        self._input = Input(compact=True, select_on_focus=False)

    def compose(self) -> ComposeResult:
        """Lay out the completions above the input."""
        yield self._candidates
        with Horizontal():
            yield Static(":", classes="sign", markup=False)
            yield self._input

    def on_mount(self) -> None:
        """Start with the given text.

        If the text is a command followed by a space, the completions are those of that command's argument. Tab then
        cycles through all of them, even if the text already has an argument.
        """
        name, space, _ = self._beginning.partition(" ")
        self._show_completions(name + space)
        if space:
            self._completion.begin(name + space)
        self._set_line(self._beginning)

    @property
    def text(self) -> str:
        """What has been typed."""
        return self._input.value

    def take_keyboard(self) -> None:
        """Take the focus at once."""
        focused = self.screen.focused
        self.origin = None
        if isinstance(focused, Table):
            self.origin = focused
        self.screen.set_focus(self._input)

    def refuse(self, why: str) -> None:
        """Show why the line cannot be run, so that it can be corrected."""
        self._candidates.update(Content.styled(why, "$text-warning"))

    def action_leave(self) -> None:
        """Close without a command."""
        self.post_message(self.Entered(self, ""))

    def action_submit(self) -> None:
        """Send the line to the screen."""
        self.post_message(self.Entered(self, self._input.value.strip()))

    def action_complete(self) -> None:
        """Take the best completion, or the next one."""
        if line := self._completion.next(self._input.value):
            self._set_line(line)

    def action_recall(self, by: int) -> None:
        """Go through earlier lines."""
        self._history_index = max(0, min(len(self._history) - 1, self._history_index + by))
        self._set_line(self._history[self._history_index])

    def on_input_changed(self, event: Input.Changed) -> None:
        """Show the completions."""
        event.stop()
        self._show_completions(event.value)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Run the line."""
        event.stop()
        self.action_submit()

    def on_click(self, event: Click) -> None:
        """Take the clicked completion; run it if it is already in the line."""
        # The column at which each shown word ends, counting the two spaces after it.
        ends = accumulate(len(self._shown_part(line)) + 2 for line in self._offered)
        line = next((line for line, end in zip(self._offered, ends, strict=True) if event.screen_x < end), None)
        if line and event.widget is self._candidates:
            if line == self._input.value:
                self.post_message(self.Entered(self, line))
            self._set_line(line)

    def on_mouse_scroll_down(self) -> None:
        """Show later completions."""
        self._show_completions(self._input.value, self._skipped + 1)

    def on_mouse_scroll_up(self) -> None:
        """Show earlier completions."""
        self._show_completions(self._input.value, self._skipped - 1)

    def _set_line(self, line: str) -> None:
        self._input.value = line
        self._input.cursor_position = len(line)

    def _shown_part(self, completion: str) -> str:
        """Return a completion without the words that were typed in full before it."""
        whole_words = self._completion.typed.rpartition(" ")[0].split()
        return completion.split(" ", len(whole_words))[-1]

    def _show_completions(self, line: str, skipped: int = 0) -> None:
        """Show the completions of `line`, except the first `skipped`, and what the command does."""
        matches = self._completion.offer(line)
        self._skipped = max(0, min(skipped, len(matches) - 1))
        self._offered = matches[self._skipped :]
        first, *rest = list(map(self._shown_part, self._offered)) or [""]
        meaning = self._explain(line)
        first_role = TextRole.MUTED if self._skipped else TextRole.ACCENT
        spans: list[Span] = [(first, first_role)]
        spans += [(f"  {name}", TextRole.MUTED) for name in rest]
        if meaning:
            gap = "   " if first else ""
            spans.append((f"{gap}{meaning}", TextRole.PLAIN))
        elif not first:
            spans = [("unknown command; esc cancels", TextRole.MUTED)]
        self._candidates.update(content([spans]), layout=False)

"""The window that shows a command's result or an item's details, and can copy the text or save it.

Ctrl+S reveals an input with a suggested file name.
"""

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import ClassVar

from textual import on, work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup
from textual.widgets import Input, Static

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.home_paths import expand_home
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_SECRET, write_output
from hsmctl.base.text_format import pluralize
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import Spans, TextRole, content, sign
from hsmctl.screens.widgets.window import Frame, ReadingWindow

_PEM = re.compile(r"-----BEGIN [A-Z ]+-----\n.*-----END [A-Z ]+-----\n", re.DOTALL)
_LONGEST_STEM = 40


class ResultWindow(ReadingWindow):
    """A scrolling text. It saves only under a name that was shown, to a new file that only its owner can read."""

    AUTO_FOCUS = ""
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "leave", "close", show=False),
        Binding("q,d,enter", "dismiss(None)", "close", show=False),
        Binding("y", "copy", "copy the id, or else the text", show=False),
        Binding("Y", "copy_text", "copy the text", show=False),
        Binding("ctrl+s", "ask_name", "save", show=False),
        Binding("ctrl+j", "submit", "save, or close", show=False),
        Binding("down,j", "scroll(1)", "scroll down", show=False),
        Binding("up,k", "scroll(-1)", "scroll up", show=False),
        Binding("pagedown,space", "page(1)", "next page", show=False),
        Binding("pageup", "page(-1)", "previous page", show=False),
        Binding("end", "page(10000)", "to the end", show=False),
        Binding("home", "page(-10000)", "to the top", show=False),
    ]

    def __init__(self, title: str, lines: Sequence[Spans], subject: str | None = None, *, document: str = "") -> None:
        """Prepare the window.

        Args:
            subject: An id that `y` copies instead of the text.
            document: A text, such as a PEM file, that is copied and saved instead of all the lines.
        """
        super().__init__()
        self._lines = lines
        self._text = document or "".join("".join(text for text, _ in line).rstrip() + "\n" for line in lines)
        self._subject = subject
        self._frame = Frame(title, self._reading_keys)
        self._file_name = Input(suggested_name(title, self._text, datetime.now(UTC)), compact=True, disabled=True)
        self._note = Static(id="note")

    @property
    def _reading_keys(self) -> tuple[str, ...]:
        if self._subject:
            return "y copies the id", "Y all", "^s saves", "esc closes"
        return "y copies", "^s saves", "esc closes"

    def compose(self) -> ComposeResult:
        """Lay out the text, and below it the file name input, which is visible only while saving."""
        with self._frame:
            yield Static(content(self._lines), markup=False)
            yield VerticalGroup(HorizontalGroup(Static("Save as "), self._file_name), self._note, classes="foot")

    def action_scroll(self, by: int) -> None:
        """Scroll by lines."""
        self._frame.scroll_relative(y=by, animate=False)

    def action_page(self, by: int) -> None:
        """Scroll by pages."""
        self.action_scroll(by * max(1, self._frame.size.height - 1))

    def action_copy(self) -> None:
        """Copy the id, or the text if there is none."""
        if self._subject:
            copy_text(self.app, self._subject)
        else:
            self.action_copy_text()

    def action_copy_text(self) -> None:
        """Copy the text."""
        copy_text(self.app, self._text, shown_as=pluralize(self._text.count("\n"), "line"))

    def action_ask_name(self) -> None:
        """Show the input for the file name."""
        self._set_saving(saving=True)

    def action_leave(self) -> None:
        """Go back to the text, or close the window."""
        if self.has_class("-saving"):
            self._set_saving(saving=False)
        else:
            self.dismiss(None)

    @on(Input.Submitted)
    def action_submit(self) -> None:
        """Save the file if its name is shown, else close the window."""
        if not self.has_class("-saving"):
            self.dismiss(None)
        elif self.is_answered():
            self._save(self._file_name.value)

    @work(description="")
    async def _save(self, name: str) -> None:
        try:
            path = await call(partial(save_text, name, self._text))
        except HsmctlError as error:
            self._note.update(content([(sign(Mark.BAD), (f" {error_text(error)}", TextRole.PLAIN))]))
        else:
            self._set_saving(saving=False)
            self.notify(f"Saved {path}", markup=False)

    def _set_saving(self, *, saving: bool) -> None:
        self.set_class(saving, "-saving")
        self._file_name.disabled = not saving
        self._note.update(content([(("A new file that only you can read.", TextRole.MUTED),)]))
        if saving:
            self._frame.name_keys(("^j saves", "esc goes back"))
            self.set_focus(self._file_name, scroll_visible=False)
        else:
            self._frame.name_keys(self._reading_keys)
            self.set_focus(None)


def suggested_name(title: str, text: str, now: datetime) -> str:
    """Suggest a file name such as `export-key-20261123T021000Z.pem`."""
    stem = "-".join(re.findall(r"[a-z0-9]+", title.lower()))[:_LONGEST_STEM].rstrip("-")
    ending = "pem" if _PEM.fullmatch(text) else "txt"
    return f"{stem or 'result'}-{now:%Y%m%dT%H%M%SZ}.{ending}"


def save_text(name: str, text: str) -> Path:
    """Write the text to a new file and return its full path.

    Raises:
        HsmctlError: the name is empty, or as `write_output`.
    """
    if not name.strip():
        raise UsageError("no file name", "the field is empty", "type a name")
    path = expand_home(name.strip()).absolute()
    write_output(path, NEW_SECRET, text.encode("utf-8", "backslashreplace"))
    return path

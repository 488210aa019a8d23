"""The text input of forms, with a drop-down list of suggestions or of a folder's files. Typing filters the list.

`FieldList` makes a `Picker` for each text `Field`, mounts its `pick_list` below it, and forwards the arrow, Enter and
Tab keys. If `field.several` is set, the text holds several values separated by spaces, and the list applies to the
last. `_cursor` is the index of the highlighted entry of the list, or None if there is none.
"""

import shlex
from collections.abc import Sequence

from textual.events import Click, Focus
from textual.message import Message
from textual.widgets import Input, Static

from hsmctl.app.form_fields import Field, FieldKind, Pick
from hsmctl.screens.state.commands.completion import Completion, paths
from hsmctl.screens.widgets.glyph import Spans, TextRole, content

_VISIBLE_ROWS = 7
"""Largest number of entries in sight."""
_PARENT = "../"


class PickList(Static):
    """The list of a picker. It lies over the fields below."""

    def __init__(self, picker: Picker) -> None:
        super().__init__()
        self._picker = picker
        self._top = 0
        self.display = False

    def show(self, picks: Sequence[Pick], cursor: int | None) -> None:
        """Show the entries around the cursor; without entries, nothing."""
        self.display = bool(picks)
        if not picks:
            return
        row = cursor or 0
        self._top = max(min(self._top, row), row - _VISIBLE_ROWS + 1)
        in_sight = picks[self._top : self._top + _VISIBLE_ROWS]
        width = max(len(pick.title) for pick in in_sight) + 2
        lines: list[Spans] = []
        for index, pick in enumerate(in_sight, self._top):
            if index == cursor:
                name = (f"► {pick.title:{width}}", TextRole.HEADING)
            else:
                name = (f"  {pick.title:{width}}", TextRole.PLAIN)
            lines.append((name, (pick.meaning, TextRole.MUTED)))
        self.border_subtitle = ""
        if len(picks) > _VISIBLE_ROWS:
            self.border_subtitle = f"{self._top + 1}-{self._top + len(in_sight)} of {len(picks)}"
        self.update(content(lines))

    def on_click(self, event: Click) -> None:
        """Take the entry that was clicked."""
        if offset := event.get_content_offset(self):
            self._picker.take(self._top + offset.y)


class Picker(Input):
    """The input of every field that takes text. Its list opens with →, while typing, and where a value is missing.

    The list is open exactly while `matches` has entries, and only `_show` changes them.

    Textual reports a change of the text in the same way whether the user or this class made it. `_listed_for` tells
    them apart: it is the text that was last set by `suggest` or for which the list was last shown, and
    `on_input_changed` ignores that text.
    """

    class Moved(Message):
        """The list has opened or closed."""

    def __init__(self, field: Field, value: str) -> None:
        super().__init__(value, password=field.secret, compact=True, select_on_focus=False)
        self.field = field
        self.pick_list = PickList(self)
        self.matches: Sequence[Pick] = ()
        """The entries of the list; none while it is closed."""
        self.list_was_used = False
        """Whether the list is open because of a key, and not just because the value is missing."""
        self.has_moved = False
        """Whether the user has put the cursor on its entry. Typing highlights one too, which is only a guess."""
        self._cursor: int | None = None
        self._listed_for = value
        self._completion = Completion(self._completions)

    @property
    def has_list(self) -> bool:
        """Whether there is anything to pick."""
        return self._takes_files or bool(self.field.offered)

    @property
    def _takes_files(self) -> bool:
        return self.field.kind is FieldKind.FILE

    @property
    def _current_word(self) -> str:
        """The part of the text that the list is about: the last of several values."""
        if self.field.several:
            return self.value.rpartition(" ")[2]
        return self.value

    def suggest(self, text: str) -> None:
        """Set the text from code. Unlike typing, this neither opens nor filters the list."""
        self._listed_for = text
        self.value = text
        self.cursor_position = len(text)

    def on_focus(self, _: Focus) -> None:
        """Let typing replace a suggestion, and show what can be picked for a missing value."""
        if self.value and self.value == self.field.suggested:
            self.call_next(self.select_all)
        elif self.field.required and not self.value:
            self._show(self.field.offered, 0)

    def on_blur(self) -> None:
        """Close the list."""
        self._completion.forget()
        self.close()

    def on_input_changed(self) -> None:
        """Filter the list by what was typed, and highlight the first match.

        The list closes if the word is itself the only match. Nothing is highlighted for an empty word, or where the
        name may be a new one, as of a file: Enter would replace that name with the match.
        """
        if self.value == self._listed_for or not (self.has_focus and self.has_list):
            return
        self._completion.forget()
        word = self._current_word
        matches = self._matching(word)
        if [pick.value for pick in matches] == [word]:
            matches = ()
        cursor = None
        if word and matches and not (self._takes_files or self.field.takes_new):
            cursor = 0
        self._show(matches, cursor, used=True)

    def action_cursor_right(self, select: bool = False) -> None:  # noqa: FBT001, FBT002 - Textual's
        """Handle →: at the end of the text, take the highlighted entry, or open the whole list if there is none.

        Within the text, while selecting, or in a field without a list, the key moves the text cursor as usual.
        """
        if select or self.selection.end < len(self.value) or not self.has_list:
            super().action_cursor_right(select)
        elif self._cursor is not None:
            self.take()
        else:
            self.cursor_position = len(self.value)
            self._show_all()

    def move(self, by: int) -> bool:
        """Move the cursor of the list by `by` entries; returns False if it would leave the list.

        Without a highlighted entry, a move down goes to the first one.
        """
        cursor = by - 1
        if self._cursor is not None:
            cursor = self._cursor + by
        if not 0 <= cursor < len(self.matches):
            return False
        self._show(self.matches, cursor, used=True)
        self.has_moved = True
        return True

    def take(self, index: int | None = None) -> bool:
        """Accept the entry at `index` or under the cursor, and return whether the form may go on to the next field.

        Without such an entry, the text stays as it was typed and the result is True. It is False after entering a
        folder, and after adding a value to a field that takes several; the list then shows what can be picked next.
        """
        if index is None:
            index = self._cursor
        if index is None or index >= len(self.matches):
            return True
        picked = self.matches[index].value
        if self._takes_files and picked.endswith("/"):
            self._enter_folder(picked)
            return False
        self._replace_word(picked)
        self.close()
        if self.field.several:
            self.suggest(f"{self.value} ")
            self._show(self._remaining_picks, used=True)
        return not self.field.several

    @property
    def _remaining_picks(self) -> Sequence[Pick]:
        """The suggestions that are not in the text already, and can be picked with those that are."""
        taken = self.value.split(" ")[:-1] if self.field.several else []
        return [pick for pick in self.field.offered if pick.value not in taken and pick.excludes.isdisjoint(taken)]

    def complete(self) -> bool:
        """Handle Tab, and return whether the text changed.

        The highlighted entry is taken if it is not the first, which typing preselects, or if a name that may be new was
        typed. Otherwise a typed word is completed as in a shell, and only if that finds nothing is the highlighted
        entry taken. An empty word and the unedited suggestion are not completed.
        """
        before = self.value
        if self._cursor or (self.field.takes_new and self._current_word):
            self.take()
        elif self._current_word and before != self.field.suggested:
            completed = self._completion.next(self._current_word)
            if completed is None:
                self.take()
            else:
                self._replace_word(completed)
                self.close()
                if self._takes_files and completed.endswith("/"):
                    self._show_all()
        return self.value != before

    def close(self) -> None:
        """Close the list. The form's key for this applies only if `list_was_used`."""
        self._show(())

    def _enter_folder(self, folder: str) -> None:
        """Put another folder into the text, and list its files.

        If the command writes the file (`field.written`) and its name is still the suggested one, the name is kept after
        the new folder. Any other name is dropped.
        """
        name = ""
        if self.field.written and self.field.suggested:
            name = self._current_word.rpartition("/")[2]
        if name != self.field.suggested.rpartition("/")[2]:
            name = ""
        self._replace_word(_without_parent(folder) + name)
        self._show_all()

    def _replace_word(self, word: str) -> None:
        if self.field.several and " " in word:
            word = shlex.quote(word)
        self.suggest(self.value.removesuffix(self._current_word) + word)

    def _show_all(self) -> None:
        """Open the list without filtering it by the typed word.

        A file field lists the folder that the text has reached. Any other lists the suggestions that are not in the
        text yet, with the cursor on the current value. If the last of several values is a whole suggestion, a space is
        added first, so that the next pick is appended instead of replacing it.
        """
        if self._takes_files:
            folder, slash, _ = self._current_word.rpartition("/")
            self._show(self._matching(folder + slash), used=True)
            return
        if self.field.several and self._current_word in {pick.value for pick in self.field.offered}:
            self.suggest(f"{self.value} ")
        values = [pick.value for pick in self._remaining_picks]
        cursor = 0
        if self._current_word in values:
            cursor = values.index(self._current_word)
        self._show(self._remaining_picks, cursor, used=True)

    def _show(self, matches: Sequence[Pick], cursor: int | None = None, *, used: bool = False) -> None:
        """Show these entries, or close the list if there are none. `used` says that a key press opened it."""
        self._listed_for = self.value
        self.has_moved = False
        if matches or self.matches:
            self.matches = matches
            self._cursor = cursor
            self.list_was_used = used and bool(matches)
            self.pick_list.show(matches, cursor)
            self.post_message(self.Moved())

    def _matching(self, word: str) -> Sequence[Pick]:
        """Return the entries that contain the word, those that begin with it first."""
        if self._takes_files:
            return _file_picks(word)
        lowercase_word = word.lower()
        picks = self._remaining_picks
        matches = [pick for pick in picks if lowercase_word in f"{pick.value} {pick.name} {pick.meaning}".lower()]
        return sorted(matches, key=lambda pick: (pick.value != word, not pick.value.startswith(word)))

    def _completions(self, word: str) -> Sequence[str]:
        if self._takes_files:
            return paths(word)
        return [pick.value for pick in self._remaining_picks if pick.value.startswith(word)]


def _file_picks(typed: str) -> Sequence[Pick]:
    """Return the files that begin with this path; for a whole folder, also the one above it."""
    folder = typed[: typed.rfind("/") + 1]
    names = list(paths(typed))
    if typed == folder and folder != "/":
        names.append(folder + _PARENT)
    return [Pick(name, name.removeprefix(folder)) for name in names]


def _without_parent(folder: str) -> str:
    """Shorten `a/b/../` to `a/`."""
    parts = folder.split("/")
    # `a/b/../` splits into `a`, `b`, `..` and an empty text, so `parts[-3]` is the folder that is left.
    if folder.endswith(f"/{_PARENT}") and parts[-3] not in ("", ".", "..", "~"):
        return "".join(f"{part}/" for part in parts[:-3])
    return folder

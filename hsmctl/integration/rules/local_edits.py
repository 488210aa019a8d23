"""Keeps the lines that somebody has added to an integration's files and blocks, and names those that cannot stay.

What hsmctl wrote follows from the record, so any other line is an edit. Messages give only a line's number and first
word, because the rest can be a secret.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import SequenceMatcher

from hsmctl.base.findings import Finding
from hsmctl.base.text_format import list_names
from hsmctl.integration.rules.file_parts import FilePart, OwnFile, numbered_lines
from hsmctl.integration.rules.files import HIDDEN, own_parts, parts_of
from hsmctl.integration.rules.finding import bad, ok
from hsmctl.integration.rules.host import HostFile, main_file
from hsmctl.integration.rules.integration import Integration
from hsmctl.integration.rules.web_servers import site_path

NO_EDIT_LOST = ("no edit of the site is lost", "an edit of the site would be lost")
"""The two texts of a plan's precondition: what must hold, and the problem if it does not."""
_VARIABLE = re.compile(r"""^[ \t]*(?:export +)?(\w+)=("(?:\\.|[^"\\])*"|'[^']*'|.*)""", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class LocalEdit:
    """A file or block with lines that hsmctl did not write."""

    path: str
    lines: Mapping[int, str]
    """Those lines, by their number in the file."""
    merged: FilePart | None
    """The new part with those lines; None if they cannot stay."""

    def __str__(self) -> str:
        names = []
        for number, line in self.lines.items():
            first_word = re.match(r"\s*<?([A-Za-z_][\w.-]{0,39})[ \t=]", line)
            names.append(f"line {number} ({first_word[1]})" if first_word else f"line {number}")
        return f"{list_names(names)} of {self.path}"


@dataclass(frozen=True, slots=True)
class LocalEdits:
    """The edits on a host, for a change from one record to another."""

    integration: Integration
    before: Integration | None
    after: Integration | None
    host_files: Mapping[str, HostFile]

    def merge_into(self, new_parts: Sequence[FilePart]) -> list[FilePart]:
        """Return the parts of `after` with the added lines in their places."""
        merged = {edit.path: edit.merged for edit in self._edits()}
        return [merged.get(part.path) or part for part in new_parts]

    def finding(self) -> Finding:
        """Return a bad finding if the site would lose a line, which may be what restricts access to it."""
        if edit := next(filter(self._changes_site, self._edits()), None):
            return bad(
                "configuration",
                f"hsmctl cannot keep {edit}, because its own lines there were changed",
                f"on {self.integration.host}, undo that change or delete the edited lines; "
                "for where to put them, see hsmctl help integrations",
            )
        return ok("configuration", "added lines are kept")

    def warnings(self) -> Iterator[str]:
        """Name the other edits that are lost."""
        for edit in self._edits():
            if edit.merged is None and not self._changes_site(edit):
                yield f"this deletes {edit}, which hsmctl did not write"
        for part in own_parts(self.before, self.host_files):
            text = self.host_files.get(part.path, HostFile()).content
            if part.path.endswith(".crt") and text not in ("", part.content):
                yield f"this discards the certificates that somebody put into {part.path}; --cert FILE installs them"
            elif part.path.endswith("environment") and (names := _edited_variables(part.content, text)):
                yield f"this discards what somebody set for {list_names(names)} in {part.path}"

    def parts_to_save(self) -> list[FilePart]:
        """Return the edited parts of `after`, for a rollback. One that cannot be merged stays as it is."""
        parts = {part.path: part for part in parts_of(self.after)}
        edited_parts = []
        for edit in self._edits():
            if part := parts.get(edit.path):
                text = "".join(self._installed_lines(part).values())
                edited_parts.append(edit.merged or self._with_content(part, text))
        return edited_parts

    def _edits(self) -> Iterator[LocalEdit]:
        old_parts = {part.path: part for part in own_parts(self.before, self.host_files)}
        new_parts = {part.path: part for part in own_parts(self.after, self.host_files)}
        for path, part in (old_parts | new_parts).items():
            if path not in self.host_files or not _is_editable(part):
                continue
            # After an interruption, the host can have either version.
            versions = [
                parts[path].content.splitlines(keepends=True) for parts in (old_parts, new_parts) if path in parts
            ]
            installed = self._installed_lines(part)
            matches = (_find_in_order(version, installed) for version in versions)
            own_lines = max(matches, key=len)
            if not own_lines:
                known = {line.strip() for version in versions for line in version}
                added = {number: line for number, line in installed.items() if line.strip() not in known}
            else:
                added = {number: line for number, line in installed.items() if number not in own_lines}
            merged = None
            if own_lines and path in new_parts and self._is_trusted(old_parts.get(path, part)):
                merged = self._with_content(part, _replace_own_lines(installed, own_lines, versions[-1]))
            if lines := {number: line for number, line in added.items() if line.strip()}:
                yield LocalEdit(path, lines, merged)

    def _installed_lines(self, part: FilePart) -> dict[int, str]:
        return numbered_lines(self.integration.name, part, self.host_files[part.path].content)

    def _with_content(self, part: FilePart, content: str) -> FilePart:
        """Return the part with edited content. A file that was made private stays so."""
        if isinstance(part, OwnFile):
            mode = part.mode & (self.host_files[part.path].mode | 0o700)
            return replace(part, content=content, mode=mode, edited=True)
        return replace(part, content=content)

    def _is_trusted(self, part: FilePart) -> bool:
        """Return whether added lines may stay. Root runs the scripts, so not if another user could add some."""
        if not isinstance(part, OwnFile) or self._is_site(part.path):
            return True
        file = self.host_files[part.path]
        return file.owner == part.owner and not file.mode & 0o022

    def _is_site(self, path: str) -> bool:
        integration = self.integration
        return path in (integration.path("tls.conf"), site_path(integration), main_file(integration))

    def _changes_site(self, edit: LocalEdit) -> bool:
        """Return whether a site that stays would lose more than comments."""
        if self.after is None or edit.merged or not self._is_site(edit.path):
            return False
        return not all(line.lstrip().startswith("#") for line in edit.lines.values())


def _is_editable(part: FilePart) -> bool:
    if isinstance(part, OwnFile):
        return part.derived and not part.secret and not part.path.endswith(".crt")
    return True


def _find_in_order(wanted: Sequence[str], installed: Mapping[int, str]) -> list[int]:
    """Return the number of each wanted line, whatever its indentation; nothing if one is missing."""
    rest = iter(installed.items())
    numbers = [next((number for number, line in rest if line.strip() == own.strip()), 0) for own in wanted]
    return numbers if all(numbers) else []


def _replace_own_lines(installed: Mapping[int, str], own_numbers: Sequence[int], new_lines: Sequence[str]) -> str:
    """Return the installed text with hsmctl's lines changed to the new ones.

    A new line goes directly after hsmctl's previous one, and so not into a section that somebody has added.
    """
    texts = {0: "", **installed}
    numbers = [0, *own_numbers]
    old = [installed[number].strip() for number in own_numbers]
    new = [line.strip() for line in new_lines]
    for change, old_start, old_end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        if change != "equal":
            replaced = own_numbers[old_start:old_end]
            texts.update(dict.fromkeys(replaced, ""))
            texts[replaced[0] if replaced else numbers[old_start]] += "".join(new_lines[new_start:new_end])
    return "".join(texts.values())


def _edited_variables(masked_content: str, text: str) -> list[str]:
    """Return the variables that were added or changed. A secret that differs is only outdated."""
    written = dict(_VARIABLE.findall(masked_content))
    return [
        name
        for name, value in _VARIABLE.findall(text)
        if value != written.get(name) and HIDDEN not in written.get(name, "")
    ]

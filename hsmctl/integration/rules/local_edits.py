"""Keeps the lines that somebody has added to an integration's files and blocks, and names those that cannot stay.

What hsmctl wrote follows from the record, so any other line is an edit. Messages give only a line's number and first
word, because the rest can be a secret.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import SequenceMatcher
from hashlib import sha256
from itertools import starmap
from pathlib import PurePosixPath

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
_START = -1
"""The place before the first line."""
_VARIABLE = re.compile(r"""^[ \t]*(?:export +)?(\w+)=("(?:\\.|[^"\\])*"|'[^']*'|.*)""", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class LocalEdit:
    """A file or block with lines that hsmctl did not write."""

    path: str
    lines: Mapping[int, str]
    """Those lines, by their number in the file."""
    merged: FilePart | None
    """The new part with those lines; None if they cannot stay."""
    overrides_site: bool
    """Whether they are directives of a site that stays, and lines of hsmctl's are missing there."""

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
        for edit in self._edits():
            if edit.overrides_site and edit.merged is None:
                message = f"hsmctl cannot keep {edit}, because it must update a line that was changed there"
                return bad("configuration", message, self._undo_fix)
        return ok("configuration", "edited lines are kept")

    def override_findings(self) -> Iterator[Finding]:
        """Report the changed lines of the site, which a repair does not restore."""
        for edit in self._edits():
            if edit.overrides_site:
                yield bad("configuration", f"hsmctl's own lines were replaced: see {edit}", self._undo_fix)

    def warnings(self) -> Iterator[str]:
        """Name the changed lines of the site that stay, and the other edits that are lost."""
        for edit in self._edits():
            if edit.overrides_site and edit.merged:
                yield f"this keeps {edit}, and does not restore hsmctl's own lines there"
            elif not (edit.overrides_site or edit.merged):
                copy_note = self._copy_note(edit.path, self._edited_text(edit))
                yield f"this deletes {edit}, which hsmctl did not write{copy_note}"
        for path, text in self._edited_certificates().items():
            says = f"this discards the certificates that somebody put into {path}; --cert FILE installs them"
            yield says + self._copy_note(path, text)
        for part in own_parts(self.before, self.host_files):
            text = self.host_files.get(part.path, HostFile()).content
            if part.path.endswith("environment") and (names := _edited_variables(part.content, text)):
                yield f"this discards what somebody set for {list_names(names)} in {part.path}"

    def copies(self) -> dict[str, OwnFile]:
        """Return a copy, by its path, of each file or block whose edits an update deletes; never of the PIN's file."""
        texts = {
            edit.path: self._edited_text(edit) for edit in self._edits() if not (edit.overrides_site or edit.merged)
        }
        texts |= self._edited_certificates()
        return {copy.path: copy for copy in starmap(self._copy_of, texts.items())} if self.after else {}

    def _edited_certificates(self) -> dict[str, str]:
        """Return the text of each certificate file that somebody has changed, by its path."""
        return {
            part.path: text
            for part in own_parts(self.before, self.host_files)
            if part.path.endswith(".crt")
            and (text := self.host_files.get(part.path, HostFile()).content) not in ("", part.content)
        }

    def _edited_text(self, edit: LocalEdit) -> str:
        parts = {
            part.path: part for version in (self.before, self.after) for part in own_parts(version, self.host_files)
        }
        return "".join(self._installed_lines(parts[edit.path]).values())

    def _copy_note(self, path: str, text: str) -> str:
        return f"; a copy is kept in {self._copy_of(path, text).path}" if self.after else ""

    def _copy_of(self, path: str, text: str) -> OwnFile:
        """Only root may read it, and its name is one that no server includes."""
        name = f"{PurePosixPath(path).name}.edited-{sha256(text.encode(errors='surrogateescape')).hexdigest()[:8]}"
        return OwnFile(path=self.integration.path(name), topic="edited lines", content=text, mode=0o600)

    def added_variables(self) -> list[str]:
        """Return the variables in the file `environment` that hsmctl has not written, and will not write."""
        path = self.integration.path("environment")
        installed = own_parts(self.before, self.host_files)
        if path not in self.host_files or all(part.path != path for part in installed):
            return []
        written = "\n".join(part.content for part in (*installed, *parts_of(self.after)) if part.path == path)
        own_names = dict(_VARIABLE.findall(written))
        return [name for name, _ in _VARIABLE.findall(self.host_files[path].content) if name not in own_names]

    def parts_to_save(self) -> list[FilePart]:
        """Return the edited parts of `after`, for a rollback. One that cannot be merged stays as it is."""
        parts = {part.path: part for part in parts_of(self.after)}
        edited_parts = []
        for edit in self._edits():
            if part := parts.get(edit.path):
                text = "".join(self._installed_lines(part).values())
                edited_parts.append(edit.merged or self._with_content(part, text))
        return edited_parts

    @property
    def _undo_fix(self) -> str:
        return (
            f"on {self.integration.host}, undo that change or delete the edited lines; "
            "for where to put them, see hsmctl help integrations"
        )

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
            lines = _foreign_lines(versions, installed)
            if not lines:
                continue
            is_intact = any(_find_in_order(version, installed) for version in versions)
            has_directives = not all(line.lstrip().startswith("#") for line in lines.values())
            overrides_site = not is_intact and has_directives and self.after is not None and self._is_site(path)
            content = None
            if (is_intact or overrides_site) and path in new_parts and self._is_trusted(old_parts.get(path, part)):
                content = _merge(versions, installed)
            merged = None if content is None else self._with_content(part, content)
            yield LocalEdit(path, lines, merged, overrides_site)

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


def _is_editable(part: FilePart) -> bool:
    if isinstance(part, OwnFile):
        return part.derived and not part.secret and not part.path.endswith(".crt")
    return True


def _find_in_order(wanted: Sequence[str], installed: Mapping[int, str]) -> list[int]:
    """Return the number of each wanted line, whatever its indentation; nothing if one is missing."""
    rest = iter(installed.items())
    numbers = [next((number for number, line in rest if line.strip() == own.strip()), 0) for own in wanted]
    return numbers if all(numbers) else []


def _find_remaining(wanted: Sequence[str], installed: Mapping[int, str]) -> list[int]:
    """Return the number of each wanted line; 0 for one that is missing."""
    numbers = [0] * len(wanted)
    for start, position, size in _compare(wanted, installed.values()).get_matching_blocks():
        numbers[start : start + size] = list(installed)[position : position + size]
    return numbers


def _compare(old: Iterable[str], new: Iterable[str]) -> SequenceMatcher[str]:
    return SequenceMatcher(None, [line.strip() for line in old], [line.strip() for line in new], autojunk=False)


def _foreign_lines(versions: Sequence[Sequence[str]], installed: Mapping[int, str]) -> dict[int, str]:
    """Return the lines that hsmctl did not write, without empty ones."""
    own_numbers = max((_find_in_order(version, installed) for version in versions), key=len)
    if not own_numbers:
        known = {line.strip() for version in versions for line in version}
        own_numbers = [number for number, line in installed.items() if line.strip() in known]
    return {number: line for number, line in installed.items() if number not in own_numbers and line.strip()}


def _merge(versions: Sequence[Sequence[str]], installed: Mapping[int, str]) -> str | None:
    """Return the installed text, updated to the last version; None if somebody has changed a line that this affects."""
    common = set(versions[0]) & set(versions[-1])
    for version in sorted(versions, key=len, reverse=True):  # the shorter one may be contained in the longer
        numbers = _find_in_order(version, installed) or _find_remaining(version, installed)
        if all(number or line in common for number, line in zip(numbers, version, strict=True)):
            return _replace_own_lines(installed, numbers, version, versions[-1])
    return None


def _replace_own_lines(
    installed: Mapping[int, str], own_numbers: Sequence[int], old_lines: Sequence[str], new_lines: Sequence[str]
) -> str | None:
    """Return the installed text with hsmctl's lines changed to the new ones; None if their place is gone.

    A new line goes directly after hsmctl's previous one, and so not into a section that somebody has added.
    """
    texts = {_START: "", **installed}
    numbers = [_START, *own_numbers]
    for change, old_start, old_end, new_start, new_end in _compare(old_lines, new_lines).get_opcodes():
        if change != "equal":
            replaced = own_numbers[old_start:old_end]
            place = replaced or [numbers[old_start]]
            if not all(place):
                return None
            texts.update(dict.fromkeys(replaced, ""))
            texts[place[0]] += "".join(new_lines[new_start:new_end])
    return "".join(texts.values())


def _edited_variables(masked_content: str, text: str) -> list[str]:
    """Return the variables that were added or changed. A secret that differs is only outdated."""
    written = dict(_VARIABLE.findall(masked_content))
    return [
        name
        for name, value in _VARIABLE.findall(text)
        if value != written.get(name) and HIDDEN not in written.get(name, "")
    ]

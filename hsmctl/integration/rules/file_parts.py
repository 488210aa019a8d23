"""What an integration puts on a host: files of its own, and marked blocks in the files of others."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from difflib import unified_diff

from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.host import HostFile

TOP = r"\A"
END = r"\Z"
_WAS_EMPTY = "# This file was empty, and stays when these lines are removed.\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnFile:
    """A file that belongs to the integration."""

    path: str
    topic: str
    """The name of its check."""
    content: str = field(default="", repr=False)
    mode: int = 0o644
    owner: str = "root"
    derived: bool = True
    """Whether the record and the PIN give its content, so that it can be compared."""
    copy_of: str = ""
    """A file on the host that gives its content."""
    mark: str = ""
    """A text by which hsmctl knows its own file outside the integration's folder."""

    @property
    def secret(self) -> bool:
        """Whether only its owner may read it."""
        return not self.mode & 0o044


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkedBlock:
    """Lines between two marks in a file of someone else."""

    path: str
    topic: str
    content: str
    before: str = END
    """A pattern for the place of the block."""
    disables: str = ""
    """A pattern for lines of the file that become comments."""


@dataclass(frozen=True, slots=True)
class EditedFile:
    """New content for a file of someone else, which keeps its owner and mode."""

    content: str = field(repr=False)


FilePart = OwnFile | MarkedBlock
FileChanges = Mapping[str, OwnFile | EditedFile | None]
"""What to write by path; None deletes the file."""


def lines(*parts: str) -> str:
    """The text of a file, without the parts that are empty."""
    return "".join(f"{part}\n" for part in parts if part)


def file_changes(
    name: str, old: Sequence[FilePart], new: Sequence[FilePart], present: Mapping[str, HostFile]
) -> FileChanges:
    """What turns the files on the host from the old parts into the new ones.

    Raises:
        Conflict: a file has damaged marks, or no place for its block.
    """
    changes: dict[str, OwnFile | EditedFile | None] = {}
    for part in (each for each in old if each.path in present):
        text = present[part.path].content
        changes[part.path] = _unmarked(name, part.path, text) if isinstance(part, MarkedBlock) else None
    for part in new:
        file = present.get(part.path)
        changes[part.path] = part if isinstance(part, OwnFile) else _marked(name, part, file)
    return {path: change for path, change in changes.items() if not _is_there(change, present.get(path))}


def differences(changes: FileChanges, shown: Sequence[FilePart], present: Mapping[str, HostFile]) -> dict[str, str]:
    """A text for each changed file; `shown` are the parts with dots instead of the PIN.

    Neither secrets nor unchanged lines, which may hold secrets of others, are shown.
    """
    own = {part.path: part for part in shown if isinstance(part, OwnFile)}
    return {
        path: "\n".join(_lines(own.get(path, change), present.get(path, HostFile()).content))
        for path, change in changes.items()
    }


def edits_since(
    name: str,
    new: Sequence[FilePart],
    old: Sequence[FilePart],
    present: Mapping[str, HostFile],
    restored: Mapping[str, HostFile],
) -> FileChanges:
    """What others have changed in their files since those were saved, around the old blocks."""
    changes = {}
    for path in (part.path for part in new if isinstance(part, MarkedBlock) and part.path in present):
        text = present[path].content
        try:
            rest = without_block(name, path, text)
            if rest.strip() == without_block(name, path, restored.get(path, HostFile()).content).strip():
                continue
            blocks = (part for part in old if isinstance(part, MarkedBlock) and part.path == path)
            changes[path] = EditedFile(next((with_block(name, block, text) for block in blocks), rest))
        except Conflict:
            changes[path] = EditedFile(text)
    return changes


def with_block(name: str, block: MarkedBlock, text: str, *, was_empty: bool = False) -> str:
    """The text with the block; a block that is there keeps its place."""
    note = _WAS_EMPTY if was_empty or _WAS_EMPTY in text else ""
    if block.disables:
        text = re.sub(f"^(?={block.disables})", _disabled(name), text, flags=re.MULTILINE)
    place = _find(name, block.path, text) or re.search(block.before, text, re.MULTILINE)
    if place is None:
        raise Conflict(f"cannot edit {block.path}", "hsmctl finds no place for its lines", "check the file's syntax")
    head = text[: place.start()]
    (begin, end) = _marks(name, block.path)
    line_end = "\n" if head and not head.endswith("\n") else ""
    return f"{head}{line_end}{begin}\n{note}{block.content}{end}\n{text[place.end() :]}"


def without_block(name: str, path: str, text: str) -> str:
    """The text as it was without the block; changes of others stay."""
    found = _find(name, path, text)
    rest = text[: found.start()] + text[found.end() :] if found else text
    return rest.replace(_disabled(name), "")


def with_blank_block(name: str, path: str, text: str) -> str:
    """The text with empty lines instead of the block."""
    found = _find(name, path, text)
    if found:
        return text[: found.start()] + "\n" * found[0].count("\n") + text[found.end() :]
    return text


def _marked(name: str, block: MarkedBlock, file: HostFile | None) -> EditedFile:
    text = file.content if file else ""
    return EditedFile(with_block(name, block, text, was_empty=file is not None and not text))


def _unmarked(name: str, path: str, text: str) -> EditedFile | None:
    """None if the file was created for the block and has nothing else."""
    rest = without_block(name, path, text)
    if rest or not text or _WAS_EMPTY in text:
        return EditedFile(rest)
    return None


def _is_there(change: OwnFile | EditedFile | None, file: HostFile | None) -> bool:
    if isinstance(change, OwnFile):
        return change.derived and file == HostFile(change.content, change.mode, change.owner)
    return change is not None and file is not None and change.content == file.content


def _find(name: str, path: str, text: str) -> re.Match[str] | None:
    """The block with its marks; raises Conflict if it is not clear where it begins and ends."""
    begin, end = _marks(name, path)
    found = re.search(rf"^[ \t]*{re.escape(begin)}.*?{re.escape(end)}\r?\n?", text, re.DOTALL | re.MULTILINE)
    if {text.count(begin), text.count(end)} != {1 if found else 0}:
        hint = f"delete the lines from '{begin}' to '{end}' by hand"
        raise Conflict(f"cannot edit {path}", "an hsmctl marker line is missing or duplicated", hint)
    return found


def _marks(name: str, path: str) -> tuple[str, str]:
    comment = "<!-- {} -->" if path.endswith(".xml") else "# {}"
    return comment.format(f"hsmctl integration {name}: begin"), comment.format(f"hsmctl integration {name}: end")


def _disabled(name: str) -> str:
    return f"# hsmctl integration {name}: disabled: "


def _lines(change: OwnFile | EditedFile | None, old: str) -> list[str]:
    if change is None:
        return ["deleted"]
    if isinstance(change, EditedFile):
        return _changed(old, change.content)
    about = f"{change.topic}, owner {change.owner}, mode {change.mode:04o}"
    if change.copy_of:
        return [f"{about}, a copy of {change.copy_of}"]
    if not change.derived or change.topic in ("certificate", "key reference"):
        return [about]
    return [about, *_changed("" if change.secret else old, change.content)]


def _changed(old: str, new: str) -> list[str]:
    found = list(unified_diff(old.splitlines(), new.splitlines(), n=0, lineterm=""))[2:]
    return [line for line in found if not line.startswith("@@")]

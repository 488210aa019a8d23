"""Computes the file changes that install, update or remove an integration on its host.

A part is either a whole file that hsmctl owns (`OwnFile`), or a block between two marker comments in someone else's
file, such as nginx.conf (`MarkedBlock`). The functions here only transform text: plans show the resulting diffs, and
`io/shell_files.py` writes the changes. The integration's name is part of the markers.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from difflib import unified_diff

from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.host import HostFile

TOP = r"\A"
"""A value of `MarkedBlock.before` that puts the block at the start of the file; `END` puts it at the end."""
END = r"\Z"
CERTIFICATE_TOPIC = "certificate"
KEY_REFERENCE_TOPIC = "key reference"
_WAS_EMPTY = "# This file was empty, and stays when these lines are removed.\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnFile:
    """A whole file that hsmctl writes for the integration."""

    path: str
    topic: str
    """The name under which `integration check` reports problems with this file."""
    content: str = field(default="", repr=False)
    mode: int = 0o644
    owner: str = "root"
    derived: bool = True
    """Whether the content follows from the integration's settings and PIN, so that it can be compared. A file for which
    this is false never counts as up to date."""
    copy_of: str = ""
    """The path of a file on the host whose content is copied instead of `content`; empty for none."""
    mark: str = ""
    """Text by which hsmctl recognizes the file as its own, for files outside the integration's folder."""
    edited: bool = False
    """Whether the content includes lines that somebody has added."""

    @property
    def secret(self) -> bool:
        """Whether only the file's owner may read it."""
        return not self.mode & 0o044


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkedBlock:
    """Lines that hsmctl inserts, between two marker comments, into a file that it does not own."""

    path: str
    topic: str
    content: str
    before: str = END
    """A regular expression for the position at which a new block is inserted."""
    disables: str = ""
    """A regular expression for lines of the file that are commented out while the block is there."""


@dataclass(frozen=True, slots=True)
class EditedFile:
    """New content for a file that hsmctl does not own. The file keeps its owner and mode."""

    content: str = field(repr=False)


type FilePart = OwnFile | MarkedBlock
type FileChanges = Mapping[str, OwnFile | EditedFile | None]
"""What to write by path; None deletes the file."""


def lines(*parts: str) -> str:
    """Join the lines into the text of a file, skipping empty ones."""
    return "".join(f"{part}\n" for part in parts if part)


def file_changes(
    integration_name: str,
    old_parts: Sequence[FilePart],
    new_parts: Sequence[FilePart],
    host_files: Mapping[str, HostFile],
) -> FileChanges:
    """Return the writes and deletions that turn the old parts on the host into the new ones.

    Raises Conflict if a file has damaged markers, or no position for its block.

    Args:
        old_parts: The parts as they are installed; empty for a new integration.
        new_parts: The parts as they should be; empty to remove the integration.
    """
    changes: dict[str, OwnFile | EditedFile | None] = {}
    for part in (old_part for old_part in old_parts if old_part.path in host_files):
        text = host_files[part.path].content
        changes[part.path] = (
            _file_without_block(integration_name, part.path, text) if isinstance(part, MarkedBlock) else None
        )
    for part in new_parts:
        file = host_files.get(part.path)
        changes[part.path] = part if isinstance(part, OwnFile) else _file_with_block(integration_name, part, file)
    return {path: change for path, change in changes.items() if not _is_up_to_date(change, host_files.get(path))}


def differences(
    changes: FileChanges, masked_parts: Sequence[FilePart], host_files: Mapping[str, HostFile]
) -> dict[str, str]:
    """Return a diff for each changed file, by path.

    It shows no secrets, and no unchanged lines, which may hold the secrets of others.

    Args:
        masked_parts: The new parts, generated with dots in place of the PIN.
    """
    own_files = {part.path: part for part in masked_parts if isinstance(part, OwnFile)}
    return {
        path: "\n".join(_describe_change(own_files.get(path, change), host_files.get(path, HostFile()).content))
        for path, change in changes.items()
    }


def edits_to_preserve(
    integration_name: str,
    new_parts: Sequence[FilePart],
    old_parts: Sequence[FilePart],
    before_restore: Mapping[str, HostFile],
    restored: Mapping[str, HostFile],
) -> FileChanges:
    """Return the writes that bring back other people's edits after a rollback has restored the backup.

    A file that was edited outside hsmctl's block keeps those edits and gets the old block back. If its markers are
    damaged, it keeps its whole text.

    Args:
        before_restore: The files as they were just before the rollback.
        restored: The files as the backup has them.
    """
    changes = {}
    for path in (part.path for part in new_parts if isinstance(part, MarkedBlock) and part.path in before_restore):
        text = before_restore[path].content
        try:
            other_text = remove_block(integration_name, path, text)
            if (
                other_text.strip()
                == remove_block(integration_name, path, restored.get(path, HostFile()).content).strip()
            ):
                continue
            blocks = (part for part in old_parts if isinstance(part, MarkedBlock) and part.path == path)
            changes[path] = EditedFile(
                next((insert_block(integration_name, block, text) for block in blocks), other_text)
            )
        except Conflict:
            changes[path] = EditedFile(text)
    return changes


def insert_block(integration_name: str, block: MarkedBlock, text: str, *, was_empty: bool = False) -> str:
    """Return the text with the block. An existing block of this integration is replaced where it is.

    Args:
        was_empty: Whether the file existed but was empty. The block then notes that, so that removal keeps the file.
    """
    note = _WAS_EMPTY if was_empty or _WAS_EMPTY in text else ""
    if block.disables:
        text = re.sub(f"^(?={block.disables})", _disabled_prefix(integration_name), text, flags=re.MULTILINE)
    position = _find_block(integration_name, block.path, text) or re.search(block.before, text, re.MULTILINE)
    if position is None:
        raise Conflict(f"cannot edit {block.path}", "hsmctl finds no place for its lines", "check the file's syntax")
    head = text[: position.start()]
    (begin, end) = _marker_lines(integration_name, block.path)
    line_end = "\n" if head and not head.endswith("\n") else ""
    return f"{head}{line_end}{begin}\n{note}{block.content}{end}\n{text[position.end() :]}"


def remove_block(integration_name: str, path: str, text: str) -> str:
    """Return the text without the integration's block, and with the lines that it disabled enabled again."""
    block = _find_block(integration_name, path, text)
    rest = text[: block.start()] + text[block.end() :] if block else text
    return rest.replace(_disabled_prefix(integration_name), "")


def blank_out_block(integration_name: str, path: str, text: str) -> str:
    """Return the text with empty lines in place of the integration's block, so that line numbers stay the same."""
    block = _find_block(integration_name, path, text)
    if block:
        return text[: block.start()] + "\n" * block[0].count("\n") + text[block.end() :]
    return text


def numbered_lines(integration_name: str, part: FilePart, text: str) -> dict[int, str]:
    """Return the lines that a file's text has in the place of a part, by number, each with its line end."""
    all_lines = dict(enumerate((f"{line}\n" for line in text.removesuffix("\n").split("\n")), 1))
    if isinstance(part, OwnFile):
        return all_lines
    block = _find_block(integration_name, part.path, text)
    if block is None:
        return {}
    begin = text.count("\n", 0, block.start()) + 1
    end = begin + block[0].rstrip().count("\n")
    return {number: line for number, line in all_lines.items() if begin < number < end and line != _WAS_EMPTY}


def _file_with_block(integration_name: str, block: MarkedBlock, file: HostFile | None) -> EditedFile:
    text = file.content if file else ""
    return EditedFile(insert_block(integration_name, block, text, was_empty=file is not None and not text))


def _file_without_block(integration_name: str, path: str, text: str) -> EditedFile | None:
    """Return the file without the block, or None to delete a file that was created only for the block."""
    rest = remove_block(integration_name, path, text)
    if rest or not text or _WAS_EMPTY in text:
        return EditedFile(rest)
    return None


def _is_up_to_date(change: OwnFile | EditedFile | None, file: HostFile | None) -> bool:
    if isinstance(change, OwnFile):
        return change.derived and file == HostFile(change.content, change.mode, change.owner)
    return change is not None and file is not None and change.content == file.content


def _find_block(integration_name: str, path: str, text: str) -> re.Match[str] | None:
    """Find the block with its markers; raise Conflict if a marker is missing or duplicated."""
    begin, end = _marker_lines(integration_name, path)
    block = re.search(rf"^[ \t]*{re.escape(begin)}.*?{re.escape(end)}\r?\n?", text, re.DOTALL | re.MULTILINE)
    # Each marker must occur exactly once if a block was found, and otherwise not at all.
    if {text.count(begin), text.count(end)} != {1 if block else 0}:
        hint = f"delete the lines from '{begin}' to '{end}' by hand"
        raise Conflict(f"cannot edit {path}", "an hsmctl marker line is missing or duplicated", hint)
    return block


def _marker_lines(integration_name: str, path: str) -> tuple[str, str]:
    comment = "<!-- {} -->" if path.endswith(".xml") else "# {}"
    return comment.format(f"hsmctl integration {integration_name}: begin"), comment.format(
        f"hsmctl integration {integration_name}: end"
    )


def _disabled_prefix(integration_name: str) -> str:
    return f"# hsmctl integration {integration_name}: disabled: "


def _describe_change(change: OwnFile | EditedFile | None, old_text: str) -> list[str]:
    """Return the lines that show one file's change in a plan. The old content of a secret file is never shown."""
    if change is None:
        return ["deleted"]
    if isinstance(change, EditedFile):
        return _diff_lines(old_text, change.content)
    heading = f"{change.topic}, owner {change.owner}, mode {change.mode:04o}"
    if change.copy_of:
        return [f"{heading}, a copy of {change.copy_of}"]
    if not change.derived or change.topic in (CERTIFICATE_TOPIC, KEY_REFERENCE_TOPIC):
        return [heading]
    return [heading, *_diff_lines("" if change.secret and not change.edited else old_text, change.content)]


def _diff_lines(old: str, new: str) -> list[str]:
    diff = list(unified_diff(old.splitlines(), new.splitlines(), n=0, lineterm=""))[2:]
    return [line for line in diff if not line.startswith("@@")]

"""Shows how a plan changes files. Neither secrets nor unchanged lines, which may hold secrets of others, are shown."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from difflib import unified_diff

from hsmctl.integration.rules.file_parts import EditedFile, FileChanges, FilePart, OwnFile
from hsmctl.integration.rules.host import HostFile


def differences(changes: FileChanges, shown: Sequence[FilePart], present: Mapping[str, HostFile]) -> dict[str, str]:
    """A text for each changed file; `shown` are the parts with dots instead of the PIN."""
    own = {part.path: part for part in shown if isinstance(part, OwnFile)}
    return {
        path: "\n".join(_lines(own.get(path, change), present.get(path, HostFile()).content))
        for path, change in changes.items()
    }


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

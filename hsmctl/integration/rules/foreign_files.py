"""Tells the files that hsmctl wrote from files of others at the same paths."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hsmctl.base.findings import Finding
from hsmctl.integration.rules.file_parts import FilePart, OwnFile
from hsmctl.integration.rules.files import parts_of, paths_of
from hsmctl.integration.rules.finding import bad, ok
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.integration import Integration

NO_FILE_REPLACED = "only files of hsmctl are replaced"


def foreign_files(
    one: Integration, parts: Sequence[FilePart], installed: Integration | None, present: Mapping[str, HostFile]
) -> list[str]:
    """The paths of these parts at which the host has a file that hsmctl did not write."""
    recorded = set(paths_of(installed))
    if installed is None and one.path("environment") in present.get(one.path("run"), HostFile()).content:
        # Only the record was deleted, which is the fix for a damaged one.
        recorded = {path for path in present if path.startswith(f"{one.path()}/")}
    own = (part for part in parts if isinstance(part, OwnFile) and part.path in present)
    return [part.path for part in own if not _is_own(part, present[part.path], recorded=part.path in recorded)]


def own_parts(one: Integration | None, present: Mapping[str, HostFile]) -> list[FilePart]:
    """The parts of an installed integration, except files that somebody has replaced with their own."""
    foreign = foreign_files(one, parts_of(one), one, present) if one else []
    return [part for part in parts_of(one) if part.path not in foreign]


def foreign_finding(one: Integration, paths: Sequence[str]) -> Finding:
    """Whether the integration can be written without replacing one of these files."""
    if not paths:
        return ok("other files", "no file of somebody else is in the way")
    return bad("other files", f"hsmctl did not write {', '.join(paths)}", f"rename or move that on {one.host}")


def _is_own(part: OwnFile, file: HostFile, *, recorded: bool) -> bool:
    return part.mark in file.content if part.mark and file.content.strip() else recorded

"""Stores each hold in a file, `holds/CLUSTER.json` in the state folder.

Format 1: {"v": 1, "cluster_id", "reason", "set_at" (RFC 3339), "set_by"}. A file that cannot be read counts as a hold.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import Conflict, explained
from hsmctl.base.private_files import write_private
from hsmctl.change.storage import Hold

VERSION = 1


class FileHolds:
    """The holds of this machine."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def all(self) -> tuple[Hold, ...]:
        """All holds, sorted by cluster.

        Raises:
            Conflict: a hold cannot be read; removals must then be refused.
        """
        try:
            paths = sorted(path for path in self._folder.iterdir() if path.suffix == ".json")
        except FileNotFoundError:
            _refuse_broken_link(self._folder)
            return ()
        except OSError as error:
            what = f"the holds in {self._folder} cannot be read"
            raise Conflict(what, str(error.strerror), Command("doctor", cluster=None)) from error
        try:
            return tuple(hold for path in paths if (hold := _read(path)))
        except Conflict as error:
            held = ", ".join(path.stem for path in paths)
            raise Conflict(error.what, f"{error.why}; on hold: {held}", error.hint) from error

    def of(self, cluster_id: str) -> Hold | None:
        """The hold on this cluster, or None.

        Raises:
            Conflict: the hold cannot be read; removals must then be refused.
        """
        return _read(self._path(cluster_id))

    def put(self, hold: Hold) -> None:
        """Set the hold; an earlier one is replaced."""
        path = self._path(hold.cluster_id)
        with explained(path, "written"):
            write_private(path, hold_text(hold).encode())

    def release(self, cluster_id: str) -> None:
        """Delete the hold, if there is one."""
        path = self._path(cluster_id)
        with explained(path, "deleted"):
            path.unlink(missing_ok=True)

    def _path(self, cluster_id: str) -> Path:
        return self._folder / f"{cluster_id}.json"


def hold_text(hold: Hold) -> str:
    """A hold in its stored form."""
    kept = {"cluster_id": hold.cluster_id, "reason": hold.reason, "set_at": hold.set_at.isoformat()}
    return json.dumps({"v": VERSION, **kept, "set_by": hold.set_by}) + "\n"


def parse_hold(text: str | bytes, name: str) -> Hold:
    """The hold in a stored text; `name` is its file in errors.

    Raises:
        Conflict: it is damaged, or a newer hsmctl wrote it.
    """
    try:
        kept = json_document(text)
        if kept["v"] > VERSION:
            raise Conflict(name, f"its format is {kept['v']}, this hsmctl reads up to {VERSION}", "update hsmctl")
        return Hold(
            cluster_id=str(kept["cluster_id"]),
            reason=str(kept["reason"]),
            set_at=datetime.fromisoformat(kept["set_at"]).astimezone(UTC),
            set_by=str(kept["set_by"]),
        )
    except (ValueError, KeyError, TypeError) as error:
        hint = "repair the file, or delete it to release the hold"
        raise Conflict(
            f"the hold in {name} cannot be read", f"the file is damaged: {reading_fault(error)}", hint
        ) from error


def _read(path: Path) -> Hold | None:
    """The hold in a file, or None if the file does not exist."""
    try:
        return parse_hold(path.read_bytes(), str(path))
    except FileNotFoundError:
        _refuse_broken_link(path)
        return None
    except OSError as error:
        raise Conflict(
            f"the hold in {path} cannot be read", str(error.strerror), Command("doctor", cluster=None)
        ) from error


def _refuse_broken_link(path: Path) -> None:
    """A link to a volume that is not mounted looks like a missing file, but holds may be behind it."""
    for link in (path, *path.parents):
        if link.is_symlink() and not link.exists():
            why = f"{link} is a link to {link.readlink()}, which does not exist"
            raise Conflict(f"the holds in {path} cannot be read", why, "restore its target, or delete the link")

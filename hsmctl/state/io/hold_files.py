"""Stores this machine's holds, each in a file `holds/CLUSTER.json` in the state folder.

A file that cannot be read is an error that blocks deletions, and never means "no hold". A team's shared state stores
holds as the same text.

Format 1: {"v": 1, "cluster_id", "reason", "set_at" (RFC 3339), "set_by"}.
"""

import json
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, file_errors
from hsmctl.base.private_files import write_private
from hsmctl.base.typed_json import read_as, read_member
from hsmctl.change.storage import Hold

VERSION = 1


class FileHolds:
    """The holds of this machine."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def all(self) -> tuple[Hold, ...]:
        """Return all holds, sorted by cluster.

        Raises Conflict if a hold cannot be read; removals must then be refused.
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
            return tuple(hold for path in paths if (hold := _read_hold(path)))
        except Conflict as error:
            held_clusters = ", ".join(path.stem for path in paths)
            raise Conflict(error.what, f"{error.why}; on hold: {held_clusters}", error.hint) from error

    def of(self, cluster_id: str) -> Hold | None:
        """Return the hold on this cluster, or None.

        Raises Conflict if the hold cannot be read; removals must then be refused.
        """
        return _read_hold(self._path(cluster_id))

    def put(self, hold: Hold) -> None:
        """Set the hold; an earlier one is replaced."""
        path = self._path(hold.cluster_id)
        with file_errors(path, "written"):
            write_private(path, hold_text(hold).encode())

    def release(self, cluster_id: str) -> None:
        """Delete the hold, if there is one."""
        path = self._path(cluster_id)
        with file_errors(path, "deleted"):
            path.unlink(missing_ok=True)

    def _path(self, cluster_id: str) -> Path:
        return self._folder / f"{cluster_id}.json"


def hold_text(hold: Hold) -> str:
    """Return a hold as the line of JSON that is stored."""
    fields = {"cluster_id": hold.cluster_id, "reason": hold.reason, "set_at": hold.set_at.isoformat()}
    return json.dumps({"v": VERSION, **fields, "set_by": hold.set_by}) + "\n"


def parse_hold(text: str | bytes, name: str) -> Hold:
    """Parse a stored hold. `name` says in error messages where the text came from.

    Raises Conflict if the text is damaged, or a newer hsmctl wrote it.
    """
    try:
        document = json_document(text)
        if read_member(document, "v", int) > VERSION:
            raise Conflict(name, f"its format is {document['v']}, this hsmctl reads up to {VERSION}", "update hsmctl")
        return read_as(Hold, document)
    except ValueError as error:
        hint = "repair the file, or delete it to release the hold"
        raise Conflict(f"the hold in {name} cannot be read", f"the file is damaged: {error}", hint) from error


def _read_hold(path: Path) -> Hold | None:
    """Return the hold in a file, or None if the file does not exist."""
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
    """Raise Conflict if the path or one of its parents is a dangling symbolic link.

    A link to a volume that is not mounted looks like a missing file, although the volume may have holds.
    """
    for link in (path, *path.parents):
        if link.is_symlink() and not link.exists():
            why = f"{link} is a link to {link.readlink()}, which does not exist"
            raise Conflict(f"the holds in {path} cannot be read", why, "restore its target, or delete the link")

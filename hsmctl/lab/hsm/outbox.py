"""Stores the changes of one emulated HSM until they are replicated to all other HSMs.

An *entry* is a `ChangeReport` about one call that may create or delete such objects. It is stored as a JSON file in the
folder `outbox`, named by its rising number.

`Node` calls `begin` before such a call, and `finish` afterwards with the names of the affected files. If the process is
killed in between, `unsettled` works out these names at its next start. An entry is "settled", and deleted, when all
HSMs have the change. Like those of SoftHSM, the files are not fsynced.
"""

import json
from dataclasses import dataclass
from pathlib import Path

from hsmctl.lab.hsm.softhsm import is_complete, object_files


@dataclass(frozen=True, slots=True)
class ChangeReport:
    """One report: its number, the owner of the token, and the object files that were created or deleted."""

    number: int
    user: str
    names: tuple[str, ...] | None = None
    """The names of the created or deleted object files; None while the call is running."""
    interrupted: bool = False
    """Whether the process was killed during a call that creates objects. `names` are then the objects created since the
    call began, and `Node` must still check them for half a key pair."""
    destroys: bool = False
    """Whether the call deletes objects."""
    before: tuple[str, ...] = ()
    """The object files before a call that deletes; those missing afterwards were deleted by it."""


class Outbox:
    """The pending reports of one HSM."""

    def __init__(self, folder: Path, tokens: Path) -> None:
        self._folder = folder
        self._tokens = tokens
        folder.mkdir(mode=0o700, exist_ok=True)
        self._last_number = max((int(path.name) for path in self._entries()), default=0)

    def unsettled(self) -> tuple[ChangeReport, ...]:
        """The reports left by an earlier process, oldest first."""
        return tuple(self._read(path) for path in sorted(self._entries(), key=_number))

    def next_number(self) -> int:
        """Return the number for a new report."""
        self._last_number += 1
        return self._last_number

    def begin(self, user: str, *, destroys: bool = False) -> ChangeReport:
        """Write an entry before a call that may create or delete objects of a user; calls run one at a time."""
        before = tuple(sorted(object_files(self._tokens / user))) if destroys else ()
        return self._write(ChangeReport(self.next_number(), user, destroys=destroys, before=before))

    def finish(self, entry: ChangeReport, names: tuple[str, ...]) -> ChangeReport:
        """Complete an entry after the call; an entry without changes is deleted."""
        finished = ChangeReport(entry.number, entry.user, names, destroys=entry.destroys)
        if names:
            return self._write(finished)
        self._path(entry.number).unlink()
        return finished

    def settle(self, number: int) -> None:
        """Delete all entries up to this number."""
        for path in list(self._entries()):
            if _number(path) <= number:
                path.unlink(missing_ok=True)

    def _read(self, path: Path) -> ChangeReport:
        """Read an entry. For an unfinished one, work out from the token what the call changed.

        A call that deletes has deleted the files that were there before it and are now missing. Any other call is taken
        to have created the files that are at least as new as the entry, and is marked `interrupted`.
        """
        document = json.loads(path.read_text())
        user = document["user"]
        names = document["names"]
        destroys = bool(document.get("destroys"))
        if names is not None:
            return ChangeReport(_number(path), user, tuple(names), destroys=destroys)
        if destroys:
            deleted_files = tuple(sorted(set(document["before"]) - set(object_files(self._tokens / user))))
            return ChangeReport(_number(path), user, deleted_files, destroys=True)
        return ChangeReport(_number(path), user, self._created_since(path, user), interrupted=True)

    def _created_since(self, path: Path, user: str) -> tuple[str, ...]:
        """The complete objects created after an entry was written; replicated ones among them do no harm."""
        began = path.stat().st_mtime_ns
        token = self._tokens / user
        return tuple(
            name
            for name in sorted(object_files(token))
            if (token / name).stat().st_mtime_ns >= began and is_complete(token, name)
        )

    def _write(self, entry: ChangeReport) -> ChangeReport:
        path = self._path(entry.number)
        temporary = path.with_suffix(".new")
        document = {"user": entry.user, "names": entry.names, "destroys": entry.destroys, "before": entry.before}
        temporary.write_text(json.dumps(document))
        temporary.replace(path)
        return entry

    def _entries(self) -> list[Path]:
        return [path for path in self._folder.iterdir() if path.name.isdecimal()]

    def _path(self, number: int) -> Path:
        return self._folder / str(number)


def _number(path: Path) -> int:
    return int(path.name)

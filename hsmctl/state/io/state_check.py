"""Checks the files of this machine's state folder for `hsmctl doctor`.

This module finds a full disk, wrong owners and modes, damaged files and files of a newer release. Each problem has a
next step for the operator. If it can be fixed without losing anything, it also has a function that `doctor --repair`
calls.
"""

import os
import sqlite3
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from glob import glob
from pathlib import Path
from tempfile import TemporaryFile

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import HsmctlError, reason
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import list_numbers
from hsmctl.base.typed_json import read_member
from hsmctl.state.io.journal_file import FileJournal

JOURNAL = "journal.jsonl"
_FILES = (
    JOURNAL,
    "history.sqlite",
    "breaker.json",
    "breaker.key",
    "ui.json",
    "holds/*.json",
    "ceremony/*/*",
    "team/*.sqlite",
)
_FOLDERS = ("locks", "holds", "ceremony", "ceremony/*", "team")
_LEAST_FREE = 1 << 20
"""Bytes that must be free on the disk, so that changes can be recorded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateProblem:
    """Something that is wrong with the files of the state folder, and the function that repairs it, if any."""

    says: str
    """What is wrong, as a sentence for the operator."""
    next_step: str
    repair: Callable[[], None] | None = None
    """Repairs it without losing anything; None if the operator has to decide."""


def state_problems(folder: Path, clock: Clock, read: Callable[[Path], object]) -> Iterator[StateProblem]:
    """Yield every problem of a state folder.

    A folder that does not exist yet is no problem as long as it could be created, so only its closest existing parent
    is tested. Otherwise the disk, the permissions of folders and files, and the content of each readable file are
    checked.

    Args:
        read: Reads a file as the commands do, and raises their error if it is damaged.
    """
    nearest = next(path for path in (folder, *folder.parents) if os.path.lexists(path))
    if nearest != folder or not folder.is_dir():
        yield from _check_writable(folder, nearest)
        return
    # A write is tried only if neither the disk nor the permissions show a problem.
    yield from [*_check_disk(folder), *_check_permissions(folder, 0o700)] or _check_writable(folder, folder)
    for path in _matching_paths(folder, _FOLDERS):
        yield from _check_permissions(path, 0o700)
    for path in _matching_paths(folder, ("locks/*",)):
        yield from _check_permissions(path, 0o600)
    for path in _matching_paths(folder, _FILES):
        yield from _check_permissions(path, 0o600)
        if os.access(path, os.R_OK):
            yield from (
                _check_journal(FileJournal(path, clock), path) if path.name == JOURNAL else _check_content(path, read)
            )


def _matching_paths(folder: Path, patterns: Iterable[str]) -> list[Path]:
    """Return the accessible paths that match the patterns, without hidden files and those renamed to `.damaged`."""
    names = (name for pattern in patterns for name in sorted(glob(pattern, root_dir=folder)))  # noqa: PTH207
    return [folder / name for name in names if ".damaged" not in name and os.access(folder / name, os.F_OK)]


def _check_writable(folder: Path, nearest: Path) -> Iterator[StateProblem]:
    """Yield a problem if no temporary file can be created in `nearest`, the folder or its closest existing parent.

    A real attempt is needed, because file modes do not show every reason for a refusal.
    """
    try:
        with TemporaryFile(dir=nearest):
            pass
    except OSError as error:
        says = f"{folder} cannot be written ({nearest}: {error.strerror})"
        yield StateProblem(says=says, next_step="set HSMCTL_STATE_HOME to a folder that you can write")


def _check_disk(folder: Path) -> Iterator[StateProblem]:
    """Yield a problem if the file system is read-only or full."""
    disk = os.statvfs(folder)
    if disk.f_flag & os.ST_RDONLY:
        yield StateProblem(says=f"{folder} is on a read-only file system", next_step="set HSMCTL_STATE_HOME")
    elif disk.f_bavail * disk.f_frsize < _LEAST_FREE:
        yield StateProblem(says=f"the disk of {folder} is full", next_step=shell_line(t"df -h {folder}"))


def _check_permissions(path: Path, mode: int) -> Iterator[StateProblem]:
    """Yield a problem unless the path belongs to this user, who has the permissions `mode`, and nobody else has any."""
    status = path.stat()
    chmod = shell_line(t"chmod {mode:o} {path}")
    if status.st_uid != os.geteuid():
        yield StateProblem(
            says=f"{path} belongs to user id {status.st_uid}", next_step=shell_line(t"chown -R {os.geteuid()} {path}")
        )
    elif stat.S_IMODE(status.st_mode) & 0o077:
        yield StateProblem(says=f"other users can open {path}", next_step=chmod, repair=partial(path.chmod, mode))
    elif status.st_mode & mode != mode:
        yield StateProblem(says=f"{path} is not writable", next_step=chmod, repair=partial(path.chmod, mode))


def _check_journal(journal: FileJournal, path: Path) -> Iterator[StateProblem]:
    """Yield a problem if lines of the journal are unreadable or were changed.

    Each line stores the hash of the line before it. `journal.broken` has the numbers of the lines where that does not
    match, so the change lies before them. Unreadable lines are reported first, because they may hide an unfinished
    operation.

    The repair restores nothing. `journal.accept` appends a record that these lines are known, so that they are not
    reported again.
    """
    try:
        damaged = journal.unreadable()
        changed = journal.broken()
    except HsmctlError as error:
        yield StateProblem(says=str(error), next_step=error.hint)
        return
    if damaged:
        yield StateProblem(
            says=f"{list_numbers('line', damaged)} of {path} cannot be read: an open operation may be missing",
            next_step="check the last change with "
            + Command("hsm list", cluster=SAME_CLUSTER)
            + ", then run "
            + Command("doctor", cluster=None, options={"--repair": True}),
            repair=partial(journal.accept, (*damaged, *changed)),
        )
    elif changed:
        yield StateProblem(
            says=f"{path} was changed before {list_numbers('line', changed)}",
            next_step="compare open operations with "
            + Command("operation show", Blank("ID"), cluster=None)
            + ", then "
            + Command("doctor", cluster=None, options={"--repair": True}),
            repair=partial(journal.accept, changed),
        )


def _check_content(path: Path, read: Callable[[Path], object]) -> Iterator[StateProblem]:
    """Yield a problem if the file is empty, damaged, or in a format that this version does not write."""
    try:
        if not path.stat().st_size:
            yield _damage_problem(path, "is empty")
        elif path.suffix in _VERSION_READERS and (version := _VERSION_READERS[path.suffix](path)) != _VERSION:
            yield StateProblem(says=f"{path} has format {version}", next_step="update hsmctl")
        else:
            read(path)
    except HsmctlError as error:
        yield _damage_problem(path, f"is damaged: {error.why.removeprefix('the file is damaged: ')}")
    except (OSError, sqlite3.Error) as error:
        yield _damage_problem(path, f"is damaged: {reason(error)}")
    except (TypeError, ValueError) as error:  # SQLite allows any type in any column
        yield _damage_problem(path, f"is damaged: {error}")


def _damage_problem(path: Path, says: str) -> StateProblem:
    """Return the problem of a damaged file, with the advice to move it aside. `says` follows the path."""
    # Moving a hold's file releases the hold, so the operator should check the cluster first.
    precaution = (
        Command("sync check", cluster=SAME_CLUSTER) + "; if the HSMs agree: " if path.parent.name == "holds" else ""
    )
    new_path = f"{path}.damaged"
    return StateProblem(says=f"{path} {says}", next_step=precaution + shell_line(t"mv {path} {new_path}"))


def _version_of_document(path: Path) -> object:
    return read_member(json_document(path.read_bytes()), "v", object)


def _version_of_database(path: Path) -> object:
    """Return the format version of an SQLite file; raise ValueError if it fails SQLite's integrity check."""
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True, timeout=1)) as database:
        (result,) = database.execute("PRAGMA quick_check(1)").fetchone()
        if result != "ok":
            raise ValueError(result)
        return database.execute("PRAGMA user_version").fetchone()[0]


_VERSION = 1
"""The format of every file of the state folder that this version writes."""
_VERSION_READERS: Mapping[str, Callable[[Path], object]] = {
    ".json": _version_of_document,
    ".sqlite": _version_of_database,
}

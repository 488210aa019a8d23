"""This machine's copy of a shared state, in SQLite: the objects it has read, and what it has not sent yet."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable, reason
from hsmctl.base.private_files import private_folder
from hsmctl.state.io.s3_bucket import BucketObject

VERSION = 1
_PAGE = 500
_WAIT_SECONDS = 10.0
_TABLES = """
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS objects (key TEXT PRIMARY KEY, version TEXT NOT NULL, body BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS unsent (id INTEGER PRIMARY KEY AUTOINCREMENT, folder TEXT NOT NULL, body BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, value TEXT NOT NULL);
    PRAGMA user_version = 1;
    COMMIT;
"""


class StateCopy:
    """One file, which all processes of this machine may use at once."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def bodies(self, pattern: str, after: str = "") -> dict[str, bytes]:
        """The content of the objects whose keys match a pattern with `*` and sort after `after`."""
        with self._opened() as database:
            return dict(
                database.execute("SELECT key, body FROM objects WHERE key GLOB ? AND key > ?", (pattern, after))
            )

    def pages(self, after: str, last: str) -> Iterator[dict[str, bytes]]:
        """The content of the objects whose keys sort after `after` and up to `last`, in order and a few at a time."""
        query = "SELECT key, body FROM objects WHERE key > ? AND key <= ? ORDER BY key LIMIT ?"
        while True:
            with self._opened() as database:
                page = dict(database.execute(query, (after, last, _PAGE)))
            if page:
                yield page
            if len(page) < _PAGE:
                return
            after = max(page)

    def versions(self, pattern: str) -> dict[str, str]:
        """The versions of the objects whose keys match a pattern with `*`."""
        with self._opened() as database:
            return dict(database.execute("SELECT key, version FROM objects WHERE key GLOB ?", (pattern,)))

    def keep(
        self, objects: Mapping[str, BucketObject], instead_of: str = "", notes: Mapping[str, str] | None = None
    ) -> None:
        """Store objects together with notes, and forget all other objects whose keys match the pattern `instead_of`."""
        rows = [(key, each.version, each.body) for key, each in objects.items()]
        with self._opened() as database:
            if instead_of:
                database.execute("DELETE FROM objects WHERE key GLOB ?", (instead_of,))
            database.executemany("INSERT OR REPLACE INTO objects VALUES (?, ?, ?)", rows)
            database.executemany("INSERT OR REPLACE INTO notes VALUES (?, ?)", (notes or {}).items())

    def queue(self, folder: str, bodies: Iterable[bytes]) -> None:
        """Store what is to be sent to a folder of the bucket."""
        with self._opened() as database:
            database.executemany("INSERT INTO unsent (folder, body) VALUES (?, ?)", [(folder, each) for each in bodies])

    def unsent(self, folder: str) -> dict[int, bytes]:
        """What is still to be sent, by its place in the queue, oldest first."""
        with self._opened() as database:
            return dict(database.execute("SELECT id, body FROM unsent WHERE folder = ? ORDER BY id", (folder,)))

    def mark_sent(self, places: Iterable[int]) -> None:
        """Take these places out of the queue."""
        with self._opened() as database:
            database.executemany("DELETE FROM unsent WHERE id = ?", [(place,) for place in places])

    def note(self, name: str) -> str:
        """A stored text; empty if there is none."""
        with self._opened() as database:
            return "".join(value for (value,) in database.execute("SELECT value FROM notes WHERE name = ?", (name,)))

    def set_note(self, name: str, value: str) -> None:
        """Store a text."""
        with self._opened() as database:
            database.execute("INSERT OR REPLACE INTO notes VALUES (?, ?)", (name, value))

    def first_note(self, name: str, value: str) -> str:
        """Store a text unless there is one of this name; returns the stored one."""
        with self._opened() as database:
            database.execute("INSERT OR IGNORE INTO notes VALUES (?, ?)", (name, value))
        return self.note(name)

    @contextmanager
    def _opened(self) -> Iterator[sqlite3.Connection]:
        """The database, in one transaction."""
        try:
            # Closing a descriptor of an existing file would release the locks that other threads have on it.
            if not self._path.exists():
                private_folder(self._path.parent)
                os.close(os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
            with closing(sqlite3.connect(self._path, timeout=_WAIT_SECONDS)) as database, database:
                self._prepare(database)
                yield database
        except (sqlite3.Error, OSError) as error:
            raise Unreachable(str(self._path), reason(error), Command("doctor", cluster=None)) from error

    def _prepare(self, database: sqlite3.Connection) -> None:
        (version,) = database.execute("PRAGMA user_version").fetchone()
        if version > VERSION:
            why = f"its format is {version}, this hsmctl reads up to {VERSION}"
            raise Conflict(str(self._path), why, "update hsmctl")
        if not version:
            database.executescript(_TABLES)

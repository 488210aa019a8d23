"""Keeps this machine's copy of a team's shared state in an SQLite file.

The shared state (journal, holds and checks) lives in an S3 bucket. The copy saves downloads, and lets commands go on
while S3 fails. It has three tables: `objects` has what was read from the bucket, by key; `unsent` is a queue of what
still has to be written there; and `notes` has small named values of this machine, such as its id.
"""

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
_PAGE_SIZE = 500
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
    """The SQLite file of the copy, which all processes of this machine may use at once."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def bodies(self, pattern: str, after: str = "") -> dict[str, bytes]:
        """Return the content, by key, of the objects whose keys match a glob pattern and sort after `after`."""
        with self._transaction() as database:
            return dict(
                database.execute("SELECT key, body FROM objects WHERE key GLOB ? AND key > ?", (pattern, after))
            )

    def pages(self, after: str, last: str) -> Iterator[dict[str, bytes]]:
        """Yield in pages the content, by key, of the objects whose keys sort after `after` and up to `last`."""
        query = "SELECT key, body FROM objects WHERE key > ? AND key <= ? ORDER BY key LIMIT ?"
        while True:
            with self._transaction() as database:
                page = dict(database.execute(query, (after, last, _PAGE_SIZE)))
            if page:
                yield page
            if len(page) < _PAGE_SIZE:
                return
            after = max(page)

    def versions(self, pattern: str) -> dict[str, str]:
        """Return the version, by key, of the objects whose keys match a glob pattern."""
        with self._transaction() as database:
            return dict(database.execute("SELECT key, version FROM objects WHERE key GLOB ?", (pattern,)))

    def keep(
        self, objects: Mapping[str, BucketObject], instead_of: str = "", notes: Mapping[str, str] | None = None
    ) -> None:
        """Store objects and notes in one transaction.

        Args:
            instead_of: A glob pattern; the objects that match it are deleted first. Empty deletes nothing.
        """
        rows = [(key, stored.version, stored.body) for key, stored in objects.items()]
        with self._transaction() as database:
            if instead_of:
                database.execute("DELETE FROM objects WHERE key GLOB ?", (instead_of,))
            database.executemany("INSERT OR REPLACE INTO objects VALUES (?, ?, ?)", rows)
            database.executemany("INSERT OR REPLACE INTO notes VALUES (?, ?)", (notes or {}).items())

    def queue(self, folder: str, bodies: Iterable[bytes]) -> None:
        """Add contents to the queue of what is to be sent to a folder of the bucket."""
        with self._transaction() as database:
            database.executemany("INSERT INTO unsent (folder, body) VALUES (?, ?)", [(folder, body) for body in bodies])

    def unsent(self, folder: str) -> dict[int, bytes]:
        """Return the queued contents for a folder by their ids in the queue, oldest first."""
        with self._transaction() as database:
            return dict(database.execute("SELECT id, body FROM unsent WHERE folder = ? ORDER BY id", (folder,)))

    def mark_sent(self, places: Iterable[int]) -> None:
        """Remove items from the queue, by the ids that `unsent` returned."""
        with self._transaction() as database:
            database.executemany("DELETE FROM unsent WHERE id = ?", [(queue_id,) for queue_id in places])

    def note(self, name: str) -> str:
        """Return the note with this name; empty if there is none."""
        with self._transaction() as database:
            return "".join(value for (value,) in database.execute("SELECT value FROM notes WHERE name = ?", (name,)))

    def set_note(self, name: str, value: str) -> None:
        """Store a note, replacing any with this name."""
        with self._transaction() as database:
            database.execute("INSERT OR REPLACE INTO notes VALUES (?, ?)", (name, value))

    def set_note_if_absent(self, name: str, value: str) -> str:
        """Store a note unless one with this name exists, and return the value that is then stored."""
        with self._transaction() as database:
            database.execute("INSERT OR IGNORE INTO notes VALUES (?, ?)", (name, value))
        return self.note(name)

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        """Open the database for one transaction, and create it if necessary. Failures raise `Unreachable`."""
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
        """Create the tables in a new file, and refuse a file of a newer hsmctl."""
        (version,) = database.execute("PRAGMA user_version").fetchone()
        if version > VERSION:
            why = f"its format is {version}, this hsmctl reads up to {VERSION}"
            raise Conflict(str(self._path), why, "update hsmctl")
        if not version:
            database.executescript(_TABLES)

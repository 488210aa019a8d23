"""The history of checks: an SQLite file in the state folder, readable only by its owner.

`PRAGMA user_version` is the version of the format. Older files are upgraded step by step, newer ones are refused. Old
checks are deleted. The file contains labels, ids and counts, no secret.
"""

from __future__ import annotations

import json
import os
import sqlite3
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Protocol

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable, reason
from hsmctl.base.private_files import private_folder
from hsmctl.state.rules.earlier_releases import ProblemRow
from hsmctl.state.rules.memory_file import pack_memory, unpack_memory
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import Cell, PastCheck, PastProblem, PastReplica
from hsmctl.token.rules.key import Identity, ObjectClass

MEMORY = timedelta(days=400)
"""How long checks are kept."""
_WAIT_SECONDS = 1.0
"""How long to wait for another process that is writing."""
_STEPS = (
    """
    CREATE TABLE checks (
        id INTEGER PRIMARY KEY, at TEXT NOT NULL, scope TEXT NOT NULL, verdict TEXT NOT NULL, says TEXT NOT NULL,
        exit INTEGER NOT NULL, keys INTEGER NOT NULL
    );
    CREATE INDEX checks_by_scope ON checks (scope, at);
    CREATE TABLE replicas (
        check_id INTEGER NOT NULL REFERENCES checks ON DELETE CASCADE, name TEXT NOT NULL, keys INTEGER,
        wrong INTEGER NOT NULL
    );
    CREATE INDEX replicas_by_check ON replicas (check_id);
    CREATE TABLE troubles (
        check_id INTEGER NOT NULL REFERENCES checks ON DELETE CASCADE, class TEXT NOT NULL, key_id BLOB NOT NULL,
        label BLOB NOT NULL, replica TEXT NOT NULL, cell TEXT NOT NULL
    );
    CREATE INDEX troubles_by_check ON troubles (check_id);
    CREATE TABLE sightings (
        scope TEXT NOT NULL, class TEXT NOT NULL, key_id BLOB NOT NULL, label BLOB NOT NULL, first_seen TEXT NOT NULL,
        appeared INTEGER NOT NULL, PRIMARY KEY (scope, class, key_id, label)
    ) WITHOUT ROWID;
    """,
)
"""What each version adds to the one before."""
VERSION = len(_STEPS)
_OBSERVATIONS = "CREATE TABLE IF NOT EXISTS observations (cluster TEXT PRIMARY KEY, body BLOB NOT NULL)"
"""Created by the first observation. A version ignores the tables that it does not know, so they need no new format."""


class SqliteHistory:
    """The history in a file, which is created by the first record."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._turn = threading.RLock()
        """Threads that check several clusters wait here, because SQLite would give up after a second."""

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Record a check and the keys that it found. A check without replicas did not list the keys."""
        with self._transaction() as database:
            compared = "SELECT 1 FROM checks JOIN replicas ON check_id = id WHERE scope = ? LIMIT 1"
            known = check.replicas and database.execute(compared, (check.scope,)).fetchone()
            _insert(database, check)
            if check.replicas:
                _sight(database, check, keys, appeared=bool(known))
            # Two at a time: a clock that is years ahead for a moment must not delete the history.
            database.execute(
                "DELETE FROM checks WHERE id IN"
                " (SELECT id FROM (SELECT id, at FROM checks ORDER BY id LIMIT 1000) WHERE at < ? ORDER BY id LIMIT 2)",
                (_text(check.at - MEMORY),),
            )

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """Return the checks of one or all scopes in the order in which they were made, whatever the clock said."""
        query = "SELECT id, at, scope, verdict, says, exit, keys FROM checks WHERE at >= :since"
        if scope is not None:
            query += " AND scope = :scope"
        with self._reading() as database:
            rows = database.execute(query, {"since": _text(since), "scope": scope})
            return tuple(_past(database, row) for row in sorted(rows))

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        """Return the problems that releases up to ee147d6c have stored."""
        with self._reading() as database:
            tables = _tables(database)
            queries = {
                "problems": "SELECT subject, at, says, 'null' FROM problems WHERE scope = ?",
                "detailed_problems": "SELECT subject, at, says, details FROM detailed_problems WHERE scope = ?",
            }
            return tuple(
                ProblemRow(subject, datetime.fromisoformat(at), says, json.loads(details))
                for table, query in queries.items()
                if table in tables
                for subject, at, says, details in database.execute(query, (cluster_id,))
            )

    def memory(self, cluster_id: str) -> Memory:
        """Return the observations of a cluster."""
        with self._reading() as database:
            return _memory(database, cluster_id)

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        """Change them in one transaction."""
        with self._transaction() as database:
            database.execute(_OBSERVATIONS)
            memory = change(_memory(database, cluster_id))
            database.execute("INSERT OR REPLACE INTO observations VALUES (?, ?)", (cluster_id, pack_memory(memory)))
            return memory

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """Return when the keys that still exist in this scope were first found."""
        with self._reading() as database:
            rows = database.execute("SELECT class, key_id, label, first_seen FROM sightings WHERE scope = ?", (scope,))
            return {_identity(*row[:3]): datetime.fromisoformat(row[3]) for row in rows}

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        """Open the database in one transaction, upgraded to this version."""
        with self._turn, self._errors_translated():
            # Closing a descriptor of an existing file would release the locks that other threads have on it.
            if not self._path.exists():
                private_folder(self._path.parent)
                os.close(os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
            with closing(sqlite3.connect(self._path, timeout=_WAIT_SECONDS, isolation_level=None)) as database:
                database.execute("PRAGMA foreign_keys = ON")
                database.execute("BEGIN IMMEDIATE")
                _bring_forward(database, self._path)
                yield database
                database.execute("COMMIT")

    @contextmanager
    def _reading(self) -> Iterator[sqlite3.Connection]:
        """Open the database without a write lock, which a read-only folder does not give; empty if there is none."""
        with self._turn, self._errors_translated():
            name = self._path if self._path.exists() and self._path.stat().st_size else ":memory:"
            with closing(sqlite3.connect(name, timeout=_WAIT_SECONDS, isolation_level=None)) as database:
                database.execute("BEGIN")
                _bring_forward(database, self._path)
                yield database

    @contextmanager
    def _errors_translated(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError, ValueError) as error:
            raise Unreachable(str(self._path), reason(error), Command("doctor", cluster=None)) from error


def _bring_forward(database: sqlite3.Connection, path: Path) -> None:
    """Upgrade the database to the format of this version.

    Raises:
        Conflict: its format is newer.
    """
    (version,) = database.execute("PRAGMA user_version").fetchone()
    if version > VERSION:
        raise Conflict(str(path), f"its format is {version}; this hsmctl reads up to {VERSION}", "update hsmctl")
    for step in _STEPS[version:]:
        for statement in filter(str.strip, step.split(";")):
            database.execute(statement)
    if version < VERSION:
        database.execute(f"PRAGMA user_version = {VERSION}")


def _tables(database: sqlite3.Connection) -> set[str]:
    return {name for (name,) in database.execute("SELECT name FROM sqlite_master")}


def _memory(database: sqlite3.Connection, cluster_id: str) -> Memory:
    if "observations" in _tables(database):
        for (body,) in database.execute("SELECT body FROM observations WHERE cluster = ?", (cluster_id,)).fetchall():
            return unpack_memory(body)
    return Memory()


def _insert(database: sqlite3.Connection, check: PastCheck) -> None:
    row = (_text(check.at), check.scope, check.verdict, check.says, check.exit, check.keys)
    number = database.execute(
        "INSERT INTO checks (at, scope, verdict, says, exit, keys) VALUES (?, ?, ?, ?, ?, ?)", row
    ).lastrowid
    database.executemany(
        "INSERT INTO replicas VALUES (?, ?, ?, ?)", [(number, one.name, one.keys, one.wrong) for one in check.replicas]
    )
    database.executemany(
        "INSERT INTO troubles VALUES (?, ?, ?, ?, ?, ?)",
        [(number, *_columns(one.identity), one.replica, one.cell.value) for one in check.troubles],
    )


def _sight(database: sqlite3.Connection, check: PastCheck, keys: frozenset[Identity], *, appeared: bool) -> None:
    """Record keys that are new in the scope, and remove missing ones unless an unreadable replica may hold them.

    Only older versions read `appeared`: whether an earlier check listed the scope without these keys.
    """
    known = {
        _identity(*row)
        for row in database.execute("SELECT class, key_id, label FROM sightings WHERE scope = ?", (check.scope,))
    }
    database.executemany(
        "INSERT INTO sightings VALUES (?, ?, ?, ?, ?, ?)",
        [(check.scope, *_columns(name), _text(check.at), appeared) for name in keys - known],
    )
    if all(one.keys is not None for one in check.replicas):
        database.executemany(
            "DELETE FROM sightings WHERE scope = ? AND class = ? AND key_id = ? AND label = ?",
            [(check.scope, *_columns(name)) for name in known - keys],
        )


def _past(database: sqlite3.Connection, row: tuple[int, str, str, str, str, int, int]) -> PastCheck:
    number, at, scope, verdict, says, code, keys = row
    replicas = database.execute("SELECT name, keys, wrong FROM replicas WHERE check_id = ?", (number,))
    troubles = database.execute(
        "SELECT class, key_id, label, replica, cell FROM troubles WHERE check_id = ?", (number,)
    )
    return PastCheck(
        at=datetime.fromisoformat(at),
        scope=scope,
        verdict=verdict,
        says=says,
        exit=code,
        keys=keys,
        replicas=tuple(PastReplica(name=name, keys=held, wrong=wrong) for name, held, wrong in replicas),
        troubles=tuple(
            PastProblem(identity=_identity(*each[:3]), replica=each[3], cell=Cell(each[4])) for each in troubles
        ),
    )


def _columns(name: Identity) -> tuple[str, bytes, bytes]:
    return name.object_class.value, name.key_id, name.label


def _identity(object_class: str, key_id: bytes, label: bytes) -> Identity:
    return Identity(ObjectClass(object_class), key_id, label)


def _text(moment: datetime) -> str:
    """Format a time as text, in a form that sorts correctly."""
    return moment.isoformat(timespec="microseconds")


class History(Protocol):
    """The checks made on this machine."""

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Record a check and the keys that it found.

        Raises:
            Unreachable: the history cannot be written now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """Return the checks of a scope, or of all scopes, oldest first.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        """Return the problems that earlier releases have stored on this machine; raises the errors of `checks`."""
        ...

    def memory(self, cluster_id: str) -> Memory:
        """Return the observations of a cluster; raises the errors of `checks`."""
        ...

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        """Change them, losing nothing that another process stores, and return them; raises the errors of `record`."""
        ...

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """Return when the keys that still exist in this scope were first found. They can be older than that.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

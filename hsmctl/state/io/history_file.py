"""Stores the history of checks in an SQLite file in the state folder, readable only by its owner.

It contains labels, ids and counts, but no secret. Its tables are:

`checks`: a row for each sync check. `scope` names what was compared, usually a cluster id. `says` is the result as a
sentence, `exit` the exit code and `keys` the number of keys. Old rows are deleted.

`replicas`: a row for each HSM or token that a check read separately. `keys` is its key count, or NULL if it could not
be read. `wrong` counts its keys that differed.

`troubles`: a row for each key that differed on a replica. `cell` says how, such as missing.

`outcomes`: for each check, whether a problem was open after it. The checks of earlier releases have no row.

`sightings`: when each key of a scope was first seen. A key is identified by its class, id and label.

`observations`: each cluster's `Memory` as one blob. These are the stored findings of earlier commands, from which
`status` derives unresolved problems.

`PRAGMA user_version` is the version of the format. Older files are upgraded step by step, and newer ones are refused.
"""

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
from hsmctl.base.private_files import is_present, private_folder
from hsmctl.state.rules.earlier_releases import ProblemRow
from hsmctl.state.rules.memory_file import pack_memory, unpack_memory
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import Cell, PastCheck, PastDifference, PastReplica
from hsmctl.token.rules.key import Identity, ObjectClass

MEMORY = timedelta(days=400)
"""How long rows of `checks` are kept. It has nothing to do with the class `Memory`."""
_WAIT_SECONDS = 1.0
"""How long to wait for another process that is writing."""
_MIGRATIONS = (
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
"""For each version of the format, the SQL that upgrades the version before it."""
VERSION = len(_MIGRATIONS)
_CREATE_OBSERVATIONS = "CREATE TABLE IF NOT EXISTS observations (cluster TEXT PRIMARY KEY, body BLOB NOT NULL)"
"""Creates the table for the first observation. Releases ignore unknown tables, so this needs no new format."""
_CREATE_OUTCOMES = """
    CREATE TABLE IF NOT EXISTS outcomes (
        check_id INTEGER PRIMARY KEY REFERENCES checks ON DELETE CASCADE, leaves_problem INTEGER NOT NULL
    )
"""


class SqliteHistory:
    """The `History` of this machine. Its file is created by the first write."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread_lock = threading.RLock()
        """Threads that check several clusters wait here, because SQLite would give up after a second."""

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Store a check, note which of its keys are new, and delete up to two expired checks.

        Only the 1,000 oldest checks are searched for expired ones, so that the cost does not grow with the history.

        Args:
            keys: All keys that the check found. They are ignored if it read no replica separately.
        """
        with self._transaction() as database:
            _insert_check(database, check)
            if check.replicas:
                _update_first_seen(database, check, keys)
            # Two at a time: a clock that is years ahead for a moment must not delete the history.
            database.execute(
                "DELETE FROM checks WHERE id IN"
                " (SELECT id FROM (SELECT id, at FROM checks ORDER BY id LIMIT 1000) WHERE at < ? ORDER BY id LIMIT 2)",
                (_time_text(check.at - MEMORY),),
            )

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """Return the checks of one scope, or of all for None, in the order of storage, even if the clock jumped."""
        query = "SELECT id, at, scope, verdict, says, exit, keys FROM checks WHERE at >= :since"
        if scope is not None:
            query += " AND scope = :scope"
        with self._open_for_reading() as database:
            rows = database.execute(query, {"since": _time_text(since), "scope": scope})
            has_outcomes = "outcomes" in _tables(database)
            return tuple(_load_check(database, row, has_outcomes=has_outcomes) for row in sorted(rows))

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        """Return the problems that releases up to 0.1.0 stored, before there were observations."""
        with self._open_for_reading() as database:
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
        with self._open_for_reading() as database:
            return _load_memory(database, cluster_id)

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        """Apply `change` to a cluster's observations in one transaction, and return the stored result."""
        with self._transaction() as database:
            database.execute(_CREATE_OBSERVATIONS)
            memory = change(_load_memory(database, cluster_id))
            database.execute("INSERT OR REPLACE INTO observations VALUES (?, ?)", (cluster_id, pack_memory(memory)))
            return memory

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """Return, for each key that still exists in this scope, when a check first found it."""
        with self._open_for_reading() as database:
            rows = database.execute("SELECT class, key_id, label, first_seen FROM sightings WHERE scope = ?", (scope,))
            return {_identity(*row[:3]): datetime.fromisoformat(row[3]) for row in rows}

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        """Open the database in one transaction, upgraded to this version."""
        with self._thread_lock, self._translate_errors():
            # Closing a descriptor of an existing file would release the locks that other threads have on it.
            if not self._path.exists():
                private_folder(self._path.parent)
                os.close(os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
            with closing(sqlite3.connect(self._path, timeout=_WAIT_SECONDS, isolation_level=None)) as database:
                database.execute("PRAGMA foreign_keys = ON")
                database.execute("BEGIN IMMEDIATE")
                _upgrade_format(database, self._path)
                yield database
                database.execute("COMMIT")

    @contextmanager
    def _open_for_reading(self) -> Iterator[sqlite3.Connection]:
        """Open the database without a write lock, so that a read-only folder works too.

        If the file does not exist or has no content, an empty database in memory stands in for it.
        """
        with self._thread_lock, self._translate_errors():
            name = self._path if is_present(self._path) and self._path.stat().st_size else ":memory:"
            with closing(sqlite3.connect(name, timeout=_WAIT_SECONDS, isolation_level=None)) as database:
                database.execute("BEGIN")
                _upgrade_format(database, self._path)
                yield database

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Raise errors of SQLite, of the file system and of damaged content as `Unreachable`."""
        try:
            yield
        except (sqlite3.Error, OSError, ValueError) as error:
            raise Unreachable(str(self._path), reason(error), Command("doctor", cluster=None)) from error


def _upgrade_format(database: sqlite3.Connection, path: Path) -> None:
    """Upgrade the database to the format of this version.

    Raises:
        Conflict: its format is newer.
    """
    (version,) = database.execute("PRAGMA user_version").fetchone()
    if version > VERSION:
        raise Conflict(str(path), f"its format is {version}; this hsmctl reads up to {VERSION}", "update hsmctl")
    for step in _MIGRATIONS[version:]:
        for statement in filter(str.strip, step.split(";")):
            database.execute(statement)
    if version < VERSION:
        database.execute(f"PRAGMA user_version = {VERSION}")


def _tables(database: sqlite3.Connection) -> set[str]:
    return {name for (name,) in database.execute("SELECT name FROM sqlite_master")}


def _load_memory(database: sqlite3.Connection, cluster_id: str) -> Memory:
    if "observations" in _tables(database):
        for (body,) in database.execute("SELECT body FROM observations WHERE cluster = ?", (cluster_id,)).fetchall():
            return unpack_memory(body)
    return Memory()


def _insert_check(database: sqlite3.Connection, check: PastCheck) -> None:
    row = (_time_text(check.at), check.scope, check.verdict, check.says, check.exit, check.keys)
    check_id = database.execute(
        "INSERT INTO checks (at, scope, verdict, says, exit, keys) VALUES (?, ?, ?, ?, ?, ?)", row
    ).lastrowid
    if check.leaves_problem is not None:
        database.execute(_CREATE_OUTCOMES)
        database.execute("INSERT INTO outcomes VALUES (?, ?)", (check_id, check.leaves_problem))
    database.executemany(
        "INSERT INTO replicas VALUES (?, ?, ?, ?)",
        [(check_id, replica.name, replica.keys, replica.wrong) for replica in check.replicas],
    )
    database.executemany(
        "INSERT INTO troubles VALUES (?, ?, ?, ?, ?, ?)",
        [
            (check_id, *_identity_columns(difference.identity), difference.replica, difference.cell.value)
            for difference in check.troubles
        ],
    )


def _update_first_seen(database: sqlite3.Connection, check: PastCheck, keys: frozenset[Identity]) -> None:
    """Store the time for keys that are new in the scope, and forget keys that are gone.

    No key is forgotten if a replica could not be read, because the key may still be there.
    """
    stored_keys = {
        _identity(*row)
        for row in database.execute("SELECT class, key_id, label FROM sightings WHERE scope = ?", (check.scope,))
    }
    database.executemany(
        "INSERT INTO sightings VALUES (?, ?, ?, ?, ?, 0)",  # nothing reads the last column
        [(check.scope, *_identity_columns(name), _time_text(check.at)) for name in keys - stored_keys],
    )
    if all(replica.keys is not None for replica in check.replicas):
        database.executemany(
            "DELETE FROM sightings WHERE scope = ? AND class = ? AND key_id = ? AND label = ?",
            [(check.scope, *_identity_columns(name)) for name in stored_keys - keys],
        )


def _load_check(
    database: sqlite3.Connection, row: tuple[int, str, str, str, str, int, int], *, has_outcomes: bool
) -> PastCheck:
    """Build a check from its row in `checks` and its rows in the other tables."""
    check_id, checked_at, scope, verdict, says, exit_code, keys = row
    replicas = database.execute("SELECT name, keys, wrong FROM replicas WHERE check_id = ?", (check_id,))
    troubles = database.execute(
        "SELECT class, key_id, label, replica, cell FROM troubles WHERE check_id = ?", (check_id,)
    )
    outcome = None
    if has_outcomes:
        outcome = database.execute("SELECT leaves_problem FROM outcomes WHERE check_id = ?", (check_id,)).fetchone()
    return PastCheck(
        at=datetime.fromisoformat(checked_at),
        scope=scope,
        verdict=verdict,
        says=says,
        exit=exit_code,
        keys=keys,
        leaves_problem=bool(outcome[0]) if outcome else None,
        replicas=tuple(PastReplica(name=name, keys=key_count, wrong=wrong) for name, key_count, wrong in replicas),
        troubles=tuple(
            PastDifference(
                identity=_identity(*difference_row[:3]), replica=difference_row[3], cell=Cell(difference_row[4])
            )
            for difference_row in troubles
        ),
    )


def _identity_columns(identity: Identity) -> tuple[str, bytes, bytes]:
    return identity.object_class.value, identity.key_id, identity.label


def _identity(object_class: str, key_id: bytes, label: bytes) -> Identity:
    return Identity(ObjectClass(object_class), key_id, label)


def _time_text(moment: datetime) -> str:
    """Format a time as text, in a form that sorts correctly."""
    return moment.isoformat(timespec="microseconds")


class History(Protocol):
    """The stored checks and observations: `SqliteHistory` for one machine, `SharedHistory` for a team."""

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
        """Apply `change` to a cluster's observations, and return the stored result.

        Nothing is lost that another process stores at the same time. The errors are those of `record`.
        """
        ...

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """Return when the keys that still exist in this scope were first found. They can be older than that.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

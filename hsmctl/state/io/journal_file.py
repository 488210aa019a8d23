"""Stores this machine's journal: a JSON Lines file that records each change with its time, user and source address.

The journal is both the audit trail and the only record from which an interrupted operation can be resumed. Most
commands read only its *summary*, a cache of the records that still matter (`journal_summary_file.py`).

Lines are only added, never rewritten. Each record holds the hash of the line before it, so a deleted or changed line is
detected: if line 7 is edited, the hash in line 8 no longer fits. If a crash left an incomplete line, the next writer
ends it and adds a `recovered` record, so that it does not count as damage. A secret value is refused before anything is
written.
"""

import fcntl
import json
import os
import pwd
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import fields as fields_of
from dataclasses import is_dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

from hsmctl.base.clock import Clock
from hsmctl.base.errors import file_errors
from hsmctl.base.private_files import is_present, private_folder
from hsmctl.base.stored_commands import store_advice
from hsmctl.change.rules.summary import JournalSummary
from hsmctl.state.io.journal_lines import DAMAGE_ACCEPTED, VERSION, line_digest, open_journal, parse_line
from hsmctl.state.io.journal_summary_file import JournalSummaryFile

type _Line = bytes


class FileJournal:
    """The journal of this machine."""

    def __init__(self, path: Path, clock: Clock) -> None:
        self.path = path
        self._clock = clock
        self._summary = JournalSummaryFile(path)

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record durably, chained to the last line of the file.

        If a crash has left that line incomplete, it is ended, and a `recovered` record with its length is written
        first. A complete last line is parsed only to refuse a journal in a newer format.

        Raises TypeError if a field holds a secret, or a type that the journal cannot store.

        Raises Conflict if the journal was written by a newer hsmctl.

        Args:
            kind: The type of the record.
        """
        encoded = {name: to_json_value(value) for name, value in fields.items()}
        with self._open_locked() as descriptor:
            last_line = _last_line(descriptor)
            if last_line and not last_line.endswith(b"\n"):
                last_line = self._write(
                    descriptor, b"\n", last_line + b"\n", "recovered", {"torn_bytes": len(last_line)}
                )
            elif last_line:
                parse_line(last_line, self.path)
            self._write(descriptor, b"", last_line, kind, encoded)
            os.fsync(descriptor)

    def summary(self) -> JournalSummary:
        """Return the journal's summary: its open operations, and the other records that still matter.

        Raises Conflict if a record was written by a newer hsmctl.
        """
        summary, _ = self._summary.read()
        return summary

    def discard_summary(self) -> None:
        """Make the next read rebuild the summary, and search for damage, from all records."""
        self._summary.discard()

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """Yield the records, oldest first, without incomplete and damaged lines.

        Raises Conflict if a record was written by a newer hsmctl.

        Args:
            since: The time from which records are needed; None yields all. This only chooses where reading starts,
                early enough to include the starts of their operations, so older records can be yielded too.
        """
        offset = self._summary.first_offset(since) if since else 0
        with open_journal(self.path) as stream:
            stream.seek(offset)
            yield from filter(None, (parse_line(line, self.path) for line in stream))

    def size(self) -> int:
        """Return the size of the file in bytes; 0 if it does not exist."""
        with file_errors(self.path, "read"):
            if is_present(self.path):
                return self.path.stat().st_size
            return 0

    def accept(self, lines: Collection[int]) -> None:
        """Record that these damaged or changed lines are known, so that they are not reported any more."""
        self.append(DAMAGE_ACCEPTED, {"lines": list(lines)})

    def damaged(self) -> tuple[int, ...]:
        """Return the numbers, from 1, of lines that cannot be read or were changed.

        A hash that does not match is blamed on the line before the one that stores it.
        """
        _, damage = self._summary.read()
        return tuple(sorted({*damage.unreadable, *(max(1, number - 1) for number in damage.broken)}))

    def unreadable(self) -> tuple[int, ...]:
        """Return the numbers, from 1, of unreadable lines that the operator has not accepted.

        An incomplete last line counts until the next record is written, because the file may have been cut off there. A
        file that exists but is empty is reported as having lost line 1.
        """
        _, damage = self._summary.read()
        return tuple(damage.unreadable)

    def broken(self) -> tuple[int, ...]:
        """Return the numbers, from 1, of lines whose stored hash does not match the line before them."""
        _, damage = self._summary.read()
        return tuple(damage.broken)

    @contextmanager
    def _open_locked(self) -> Iterator[int]:
        """Open the file for appending, and yield its descriptor under an exclusive lock."""
        with file_errors(self.path, "written"):
            private_folder(self.path.parent)
            descriptor = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX)
                yield descriptor
            finally:
                os.close(descriptor)

    def _write(self, descriptor: int, before: bytes, previous: _Line, kind: str, fields: Mapping[str, object]) -> _Line:
        """Append one record, and return its line.

        Args:
            before: Bytes to write first: the newline that an incomplete last line lacks, or nothing.
            previous: The line whose hash the record stores; empty for the first record.
        """
        record = new_record(kind, fields, self._clock, previous=line_digest(previous))
        line = json.dumps(record, separators=(",", ":")).encode() + b"\n"
        unwritten = memoryview(before + line)
        while unwritten:
            unwritten = unwritten[os.write(descriptor, unwritten) :]
        return line


def new_record(kind: str, fields: Mapping[str, object], clock: Clock, **links: object) -> dict[str, object]:
    """Build a record from `fields` and a stamp: the format version `v`, the kind, the time and the author.

    The stamp is merged in twice, so that its keys come first and no item of `fields` can overwrite them. If a text in
    `fields` holds a suggested command, `store_advice` adds a field `advice` with the parts of that text.

    Raises TypeError if a field holds a secret, or a type that the journal cannot store.

    Args:
        links: Further fields of the stamp, such as `previous`, the hash of the line before.
    """
    stamp = {"v": VERSION, "kind": kind, "at": to_json_value(clock.now()), **_author_fields(), **links}
    return {**stamp, **store_advice({name: to_json_value(value) for name, value in fields.items()}), **stamp}


def operator_name() -> str:
    """Return the name of the user who runs hsmctl; under sudo, that of the user who called sudo."""
    return os.environ.get("SUDO_USER") or _user_name(os.getuid())


def _author_fields() -> dict[str, object]:
    """Return the fields that identify a record's author: local user, SSH client address and process.

    `os_user` is looked up by user id, because environment variables can be wrong.
    """
    source = os.environ.get("SSH_CONNECTION", "").split()
    return {
        "os_user": _user_name(os.getuid()),
        "sudo_user": os.environ.get("SUDO_USER"),
        "source": source[0] if source else None,
        "pid": os.getpid(),
    }


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def to_json_value(value: object) -> object:
    """Convert a value, with all that it contains, to types that JSON can store.

    Only known types are converted, which is what keeps a secret out of the journal. A dataclass field with the metadata
    `stored as` is written under that name.

    Raises TypeError if the value is a secret, or has an unknown type.
    """
    match value:
        case None | bool() | int() | float():
            return value
        case str():
            return str(value)
        case bytes():
            return value.hex()
        case datetime():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()
        case Path() | Decimal():
            return str(value)
        case Mapping():
            return {str(name): to_json_value(member) for name, member in value.items()}
        case frozenset() | set():
            return sorted(str(to_json_value(member)) for member in value)
        case list() | tuple():
            return [to_json_value(member) for member in value]
    if is_dataclass(value) and not isinstance(value, type):
        return {
            data_field.metadata.get("stored as", data_field.name): to_json_value(getattr(value, data_field.name))
            for data_field in fields_of(value)
        }
    raise TypeError(f"the journal cannot store a {type(value).__name__}")


def _last_line(descriptor: int) -> _Line:
    """Return the file's last line with its newline; an incomplete line has none.

    An ever larger tail is read until it has a newline before its last byte, which ends the line before, or is the whole
    file.
    """
    end = os.fstat(descriptor).st_size
    size = 65_536
    while b"\n" not in (tail := os.pread(descriptor, size, max(0, end - size)))[:-1] and size < end:
        size *= 2
    return tail[tail.rfind(b"\n", 0, -1) + 1 :]

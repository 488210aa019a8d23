"""The journal: a JSON Lines file that records each change with its time, user and source address.

Lines are only added, never rewritten. Each record holds the hash of the line before it, so a deleted or changed line
is detected. If a crash left an incomplete line, a `recovered` record follows it. A secret value is refused before
anything is written.
"""

from __future__ import annotations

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
from hsmctl.base.errors import explained
from hsmctl.base.private_files import private_folder
from hsmctl.base.stored_commands import store_advice
from hsmctl.change.rules.summary import Summary
from hsmctl.state.io.journal_lines import DAMAGE_ACCEPTED, VERSION, line_digest, open_journal, parse_line
from hsmctl.state.io.journal_summary_file import JournalSummaryFile

_Line = bytes


class FileJournal:
    """The journal of this machine."""

    def __init__(self, path: Path, clock: Clock) -> None:
        self.path = path
        self._clock = clock
        self._summary = JournalSummaryFile(path)

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record durably.

        Raises:
            TypeError: a field holds a secret, or a type that the journal cannot store.
            Conflict: the journal was written by a newer hsmctl.
        """
        encoded = {name: plain(value) for name, value in fields.items()}
        with self._locked() as descriptor:
            last = _last_line(descriptor)
            if last and not last.endswith(b"\n"):
                last = self._write(descriptor, b"\n", last + b"\n", "recovered", {"torn_bytes": len(last)})
            elif last:
                parse_line(last, self.path)
            self._write(descriptor, b"", last, kind, encoded)
            os.fsync(descriptor)

    def summary(self) -> Summary:
        """What the records say about the present.

        Raises:
            Conflict: a record was written by a newer hsmctl.
        """
        summary, _ = self._summary.read()
        return summary

    def discard_summary(self) -> None:
        """Have the summary and the damage found again in all records."""
        self._summary.discard()

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """The records that `Journal.records` describes; incomplete and damaged lines are left out.

        Raises:
            Conflict: a record was written by a newer hsmctl.
        """
        offset = self._summary.first_offset(since) if since else 0
        with open_journal(self.path) as stream:
            stream.seek(offset)
            yield from filter(None, (parse_line(line, self.path) for line in stream))

    def size(self) -> int:
        """The bytes written so far."""
        with explained(self.path, "read"):
            if self.path.exists():
                return self.path.stat().st_size
            return 0

    def accept(self, lines: Collection[int]) -> None:
        """Record that these damaged or changed lines are known, so that they are not reported any more."""
        self.append(DAMAGE_ACCEPTED, {"lines": list(lines)})

    def damaged(self) -> tuple[int, ...]:
        """The numbers, from 1, of lines that cannot be read or are not what was written."""
        _, damage = self._summary.read()
        return tuple(sorted({*damage.unreadable, *(max(1, number - 1) for number in damage.broken)}))

    def unreadable(self) -> tuple[int, ...]:
        """The numbers, from 1, of unreadable lines.

        An incomplete last line counts until the next record, because the file may have been cut off there. Accepted
        lines do not count. An empty file has lost its first.
        """
        _, damage = self._summary.read()
        return tuple(damage.unreadable)

    def broken(self) -> tuple[int, ...]:
        """The numbers, from 1, of lines whose stored hash does not match the line before them."""
        _, damage = self._summary.read()
        return tuple(damage.broken)

    @contextmanager
    def _locked(self) -> Iterator[int]:
        """The open file, locked until the context ends."""
        with explained(self.path, "written"):
            private_folder(self.path.parent)
            descriptor = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX)
                yield descriptor
            finally:
                os.close(descriptor)

    def _write(self, descriptor: int, before: bytes, previous: _Line, kind: str, fields: Mapping[str, object]) -> _Line:
        """Append `before` and one record; returns the record's line."""
        record = new_record(kind, fields, self._clock, previous=line_digest(previous))
        line = json.dumps(record, separators=(",", ":")).encode() + b"\n"
        left = memoryview(before + line)
        while left:
            left = left[os.write(descriptor, left) :]
        return line


def new_record(kind: str, fields: Mapping[str, object], clock: Clock, **links: object) -> dict[str, object]:
    """A record with its time and author, which no field can replace.

    Raises:
        TypeError: a field holds a secret, or a type that the journal cannot store.
    """
    stamp = {"v": VERSION, "kind": kind, "at": plain(clock.now()), **_who(), **links}
    return {**stamp, **store_advice({name: plain(value) for name, value in fields.items()}), **stamp}


def operator_name() -> str:
    """The user who runs hsmctl, also through sudo."""
    return os.environ.get("SUDO_USER") or _user_name(os.getuid())


def _who() -> dict[str, object]:
    """The local user, by user id because environment variables can be wrong, and the SSH client's address, if any."""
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


def plain(value: object) -> object:
    """The value in a form that JSON can store.

    Raises:
        TypeError: the value is a secret, or has an unknown type.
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
            return {str(name): plain(each) for name, each in value.items()}
        case frozenset() | set():
            return sorted(str(plain(each)) for each in value)
        case list() | tuple():
            return [plain(each) for each in value]
    if is_dataclass(value) and not isinstance(value, type):
        return {
            each.metadata.get("stored as", each.name): plain(getattr(value, each.name)) for each in fields_of(value)
        }
    raise TypeError(f"the journal cannot store a {type(value).__name__}")


def _last_line(descriptor: int) -> _Line:
    """The file's last line with its newline; an incomplete line has none."""
    end = os.fstat(descriptor).st_size
    size = 65_536
    while b"\n" not in (tail := os.pread(descriptor, size, max(0, end - size)))[:-1] and size < end:
        size *= 2
    return tail[tail.rfind(b"\n", 0, -1) + 1 :]

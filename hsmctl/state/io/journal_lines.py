"""Opens and parses this machine's journal file, and tracks which of its lines are damaged.

The journal has one JSON object on each line, which stores in `previous` the SHA-256 of the line before it.
`FileJournal` and its summary cache both read it through this module.

Two kinds of record excuse earlier damage. `recovered` follows a line that a crash left incomplete. `damage-accepted`
lists the lines that an operator has acknowledged with `doctor --repair`.
"""

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import BinaryIO

from hsmctl.base.errors import Conflict, file_errors
from hsmctl.base.text_file import MIB

VERSION = 1
"""The format that this version writes; it also reads all older ones."""
DAMAGE_ACCEPTED = "damage-accepted"
_MAX_FILE_BYTES = 256 * MIB
"""The largest journal that is read, in bytes: room for about 50,000 operations."""


@contextmanager
def open_journal(path: Path) -> Iterator[BinaryIO]:
    """Open the file for reading; one that does not exist is empty.

    Raises:
        HsmctlError: it cannot be read, or is too large.
    """
    with file_errors(path, "read"):
        try:
            stream = path.open("rb")
        except FileNotFoundError:
            yield BytesIO()
            return
        with stream:
            if os.fstat(stream.fileno()).st_size > _MAX_FILE_BYTES:
                hint = "archive it: move it out of the state folder; its open operations can then no longer be resumed"
                raise Conflict(str(path), f"larger than {_MAX_FILE_BYTES // MIB} MiB", hint)
            yield stream


def parse_line(line: bytes, path: Path) -> dict[str, object] | None:
    """Return the record of a line, or None if the line is incomplete or damaged.

    Every record needs `v`, its format version, `at`, a time with a time zone, and a `kind`. Only `v` is checked in a
    record of a newer format, whose other members may differ.

    Raises Conflict if a newer hsmctl wrote the line.
    """
    try:
        record: dict[str, object] = json.loads(line)
        version = int(str(record["v"]))
        if version <= VERSION and not (datetime.fromisoformat(str(record["at"])).tzinfo and record["kind"]):
            return None
    except ValueError, TypeError, KeyError, RecursionError:
        return None
    if version > VERSION:
        raise Conflict(str(path), f"its format is {version}, this hsmctl reads up to {VERSION}", "update hsmctl")
    return record


def line_digest(line: bytes) -> str | None:
    """Return the SHA-256 of a line with its newline; None for the empty line before the first."""
    if line:
        return sha256(line).hexdigest()
    return None


@dataclass(kw_only=True)
class LineDamage:
    """The damaged lines among those read so far, by their numbers from 1, without those that were accepted."""

    line_count: int = 0
    last_digest: str | None = None
    """The SHA-256 of the last line read, which the next record must have in `previous`."""
    unreadable: list[int] = field(default_factory=list)
    """The lines that cannot be parsed."""
    broken: list[int] = field(default_factory=list)
    """The lines whose stored hash does not match the line before them."""

    def add(self, line: bytes, record: Mapping[str, object] | None) -> None:
        """Check the next line of the file. `record` is its parsed content, or None if it cannot be parsed."""
        self.line_count += 1
        if record is None:
            self.unreadable.append(self.line_count)
        else:
            self._add_record(record)
        self.last_digest = line_digest(line)

    def _add_record(self, record: Mapping[str, object]) -> None:
        """Check the record's link to the line before it, and drop the damage that the record excuses.

        A `recovered` record excuses only an unreadable line directly before it. A `damage-accepted` record excuses the
        unreadable lines whose numbers are in its `lines`. It excuses broken links only if its own link is intact;
        otherwise the record may itself have been inserted or moved.
        """
        is_linked = record.get("previous") == self.last_digest
        if not is_linked:
            self.broken.append(self.line_count)
        if record["kind"] == "recovered" and self.unreadable[-1:] == [self.line_count - 1]:
            self.unreadable.pop()
        accepted = record.get("lines")
        if record["kind"] == DAMAGE_ACCEPTED and isinstance(accepted, list):
            self.unreadable = [number for number in self.unreadable if number not in accepted]
            if is_linked:
                self.broken = [number for number in self.broken if number not in accepted]

"""Caches the summary of this machine's journal in a file beside it, so that a command reads only new lines.

`FileJournal` gets the summary and the list of damaged lines from here.

The cache has the checksum of the journal's bytes that it covers. Whenever the journal's size or times have changed, the
checksum is compared again. If lines were only appended, they are added to the summary; a journal that was edited,
truncated or replaced gets a new summary.
"""

import time
import zlib
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from threading import Lock
from typing import Any, BinaryIO

from hsmctl.base.private_files import write_private
from hsmctl.base.text_file import MIB
from hsmctl.change.rules.summary import JournalSummary, Summarizer
from hsmctl.state.io.journal_lines import LineDamage, open_journal, parse_line
from hsmctl.state.rules.summary_file import pack_summary, unpack_summary

_MIN_BYTES_TO_CACHE = 64 << 10
"""The least number of journal bytes that is worth caching; fewer are parsed as fast as the cache."""
_STORED_EVERY = 8 * MIB
"""The cache is written after this many bytes, so that a command that times out saves its progress."""
_SETTLED_SECONDS = 2.0
"""Two writes that are at most this far apart may get the same time from the file system."""


@dataclass(kw_only=True)
class _Progress:
    """The result of reading the first `size` bytes of the journal, which end with a complete line."""

    size: int = 0
    checksum: int = 0
    stamp: str = ""
    """The inode, size and times that the file had when `checksum` was last compared with it."""
    damage: LineDamage = field(default_factory=LineDamage)
    """The numbers of the lines that cannot be parsed, or whose hash of the line before them does not match."""
    summarizer: Summarizer = field(default_factory=Summarizer)

    @classmethod
    def restore(cls, stored: Mapping[str, Any]) -> _Progress:
        return cls(
            size=stored["size"],
            checksum=stored["checksum"],
            stamp=stored["stamp"],
            damage=LineDamage(**stored["damage"]),
            summarizer=Summarizer.restore(stored["summarizer"]),
        )

    def stored(self) -> dict[str, Any]:
        return {**vars(self), "damage": vars(self.damage), "summarizer": self.summarizer.stored()}


class JournalSummaryFile:
    """The summary of one journal; any thread and process may use it."""

    def __init__(self, journal: Path) -> None:
        self._journal = journal
        self._path = journal.with_name(f"{journal.name}.summary")
        self._lock = Lock()
        self._progress: _Progress | None = None

    def read(self) -> tuple[JournalSummary, LineDamage]:
        """Return the summary of the journal as it is now, and its damage."""
        with self._lock:
            progress, incomplete_line = self._catch_up()
            damage = deepcopy(progress.damage)
            last_records = []
            if incomplete_line:
                record = parse_line(incomplete_line, self._journal)
                damage.add(incomplete_line, record)
                if record is not None:
                    last_records.append(record)
            # A journal that exists but is empty has lost its content; that is reported as line 1.
            elif not progress.size and self._journal.exists():
                damage.unreadable.append(1)
            return progress.summarizer.summary_with(last_records), damage

    def first_offset(self, since: datetime) -> int:
        """Return the byte offset from which to read the records since a time, with the starts of their operations."""
        with self._lock:
            progress, _ = self._catch_up()
            offset = progress.summarizer.first_position(since)
            return progress.size if offset is None else offset

    def discard(self) -> None:
        """Make the next read rebuild the summary from all records."""
        with self._lock:
            self._progress = _Progress()

    def _catch_up(self) -> tuple[_Progress, bytes]:
        """Read the new lines. Return the progress, and the last line if it has no newline yet, or else b"".

        Reading continues from the progress in memory, or at first from the cache file. That progress is trusted if the
        journal still has the same stamp, or else if the bytes that it covers still have the same checksum. If neither
        holds, reading starts again from the beginning.

        The cache file is written after every `_STORED_EVERY` bytes, and at the end in two cases. One is that many bytes
        are not stored yet. The other is that the journal has a new stamp, and so has been quiet for two seconds;
        storing the stamp saves later commands the checksum.

        An incomplete last line is not added to the progress, so that it is read again once it is complete.
        """
        progress = self._progress or self._load()
        stamp = _file_stamp(self._journal)
        incomplete_line = b""
        with open_journal(self._journal) as stream:
            is_untouched = bool(stamp) and stamp == progress.stamp
            if not is_untouched and _checksum(stream, progress.size) != progress.checksum:
                progress = _Progress()
            self._progress = progress
            # The file has changed since the last stamp, but not within the last two seconds.
            has_settled = bool(stamp) and stamp != progress.stamp
            progress.stamp = stamp
            stored_size = progress.size
            stream.seek(progress.size)
            for line in stream:
                if not line.endswith(b"\n"):
                    incomplete_line = line
                    break
                self._add_line(progress, line)
                if progress.size - stored_size >= _STORED_EVERY:
                    self._store(progress)
                    stored_size = progress.size
        # While an operation writes, storing each of its steps would cost more than reading them again.
        if has_settled or progress.size - stored_size >= _MIN_BYTES_TO_CACHE:
            self._store(progress)
        return progress, incomplete_line

    def _add_line(self, progress: _Progress, line: bytes) -> None:
        record = parse_line(line, self._journal)
        if record is not None:
            progress.summarizer.add(progress.size, record)
        progress.damage.add(line, record)
        progress.size += len(line)
        progress.checksum = zlib.crc32(line, progress.checksum)

    def _load(self) -> _Progress:
        try:
            return unpack_summary(self._path.read_bytes(), _Progress.restore) or _Progress()
        except OSError:
            return _Progress()

    def _store(self, progress: _Progress) -> None:
        if progress.size >= _MIN_BYTES_TO_CACHE:
            with suppress(OSError):  # a full disk or a read-only folder only costs time
                write_private(self._path, pack_summary(progress.stored()))


def _file_stamp(path: Path) -> str:
    """Return a text that changes with every write of the file, so that an unchanged file needs no checksum.

    It is empty if the file cannot be examined, or was written so recently that another write could get the same times.
    """
    with suppress(OSError):
        status = path.stat()
        if abs(time.time() - status.st_ctime) > _SETTLED_SECONDS:
            return f"{status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"
    return ""


def _checksum(stream: BinaryIO, size: int) -> int | None:
    """Return the CRC-32 of the first bytes of a file; None if it has fewer."""
    checksum = 0
    while size:
        block = stream.read(min(size, MIB))
        if not block:
            return None
        checksum = zlib.crc32(block, checksum)
        size -= len(block)
    return checksum

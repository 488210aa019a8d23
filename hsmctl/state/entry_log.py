"""Reads and adds the numbered entries of the shared journal.

An entry is written only if its number is still free. So all machines see the same order whatever their clocks say, and
a writer has read every entry before its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import timedelta
from hashlib import sha256
from threading import RLock
from typing import Any

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.chain import (
    ENTRIES,
    Chain,
    MachineChain,
    SharedEntry,
    entry_key,
    entry_number,
    parse_entry,
    stamped,
)

_TRIES = 50
_EVERY_ENTRY = f"{ENTRIES}*"


class EntryLog:
    """The entries in the bucket, this machine's copy of them, and those it has not sent; any thread may use it."""

    def __init__(self, bucket: BucketAccess, copy: StateCopy) -> None:
        self._bucket = bucket
        self._copy = copy
        self._lock = RLock()
        self._loaded: Chain | None = None
        self._last_version = ""
        self._pulls_begun = self._pulls_done = 0

    def records(self) -> list[Mapping[str, Any]]:
        """The records as last read, then the unsent ones."""
        with self._lock:
            return [*self._chain.records, *(record for entry in self.unsent() for record in stamped(entry))]

    def documents(self) -> dict[str, str]:
        """The documents as last read, with the unsent changes."""
        with self._lock:
            changes = {name: text for entry in self.unsent() for name, text in entry.documents.items()}
            return {name: text for name, text in (self._chain.documents | changes).items() if text is not None}

    def machines(self) -> tuple[MachineChain, ...]:
        """The machines that have written entries."""
        with self._lock:
            return tuple(self._chain.machines.values())

    def unsent(self) -> list[SharedEntry]:
        """The entries that only this machine has."""
        with self._lock:
            queued = map(parse_entry, self._copy.unsent(ENTRIES).values())
            return [entry for entry in queued if entry and entry.entry_id not in self._chain.ids]

    def pull(self) -> None:
        """Read the new entries. Threads that wait for each other share a read that began after they asked.

        Raises:
            Conflict: the journal is damaged.
        """
        asked = self._pulls_begun
        with self._lock:
            if self._pulls_done <= asked:
                self._pulls_begun += 1
                try:
                    self._read_new()
                except BucketFailed:
                    self._follow_copy()
                    raise
                self._pulls_done = self._pulls_begun
            if problems := self._chain.problems:
                raise self._damaged(problems[min(problems)])

    def queue(self, entries: Iterable[SharedEntry]) -> None:
        """Store entries on this machine until `flush` has sent them."""
        self._copy.queue(ENTRIES, [entry.encoded() for entry in entries])

    def flush(self) -> None:
        """Send the queued entries, in order."""
        with self._lock:
            for place, body in self._copy.unsent(ENTRIES).items():
                if entry := parse_entry(body):
                    self.send(entry)
                self._copy.mark_sent([place])

    def send(self, entry: SharedEntry) -> None:
        """Add an entry under the next free number, unless the journal has it already."""
        with self._lock:
            for _ in range(_TRIES):
                if entry.entry_id in self._chain.ids or self._put(entry):
                    return
                self._read_new()
        raise Unreachable(f"shared state {self._bucket.url}", "too many machines are writing to it", "try again")

    def verify(self) -> Chain:
        """All entries, read again from the bucket; differences from this machine's copy are problems too."""
        with self._lock:
            copied = self._chain
            found = _chain_of(self._read_all())
            found.problems = copied.lost_in(found) | found.problems
            return found

    def replace_copy(self) -> dict[str, str]:
        """Make the copy equal to the bucket; returns the documents that only the old copy had."""
        with self._lock:
            before = self._chain.documents
            self._copy.keep(self._read_all(), instead_of=_EVERY_ENTRY)
            self._loaded = None
            now = self._chain.documents
            return {name: text for name, text in before.items() if text is not None and now.get(name) is None}

    @property
    def _chain(self) -> Chain:
        if self._loaded is None:
            self._loaded = Chain({entry_number(key): body for key, body in self._copy.bodies(_EVERY_ENTRY).items()})
            last = entry_key(self._loaded.last)
            self._last_version = self._copy.versions(last).get(last, "")
        return self._loaded

    def _follow_copy(self) -> None:
        """Take in what other processes of this machine have read or written; damage that was seen is not forgotten."""
        if not self._chain.problems and self._copy.versions(entry_key(self._chain.last + 1)):
            self._loaded = None

    def _put(self, entry: SharedEntry) -> bool:
        key = entry_key(self._chain.last + 1)
        body = self._chain.linked(entry).encoded()
        version = self._bucket.put(key, body, None)
        if version:
            self._keep({key: BucketObject(body, version, timedelta())})
        return version is not None

    def _read_new(self) -> None:
        if self._chain.problems:
            self._read_damaged()
        last = self._chain.last
        listed = self._bucket.versions(ENTRIES, entry_key(max(0, last - 1)))
        if last and listed.get(entry_key(last)) != self._last_version:
            self._check_last()
        for batch in self._bucket.batches(sorted(key for key in listed if entry_number(key) > last)):
            self._keep(batch)

    def _read_damaged(self) -> None:
        """Read damaged and missing entries again: they may have been restored."""
        sound = {0, *self._chain.digests} - self._chain.problems.keys()
        listed = self._bucket.versions(ENTRIES, entry_key(min(self._chain.problems) - 1))
        for batch in self._bucket.batches(sorted(key for key in listed if entry_number(key) not in sound)):
            self._copy.keep(batch)
        self._loaded = None

    def _check_last(self) -> None:
        """Refuse a bucket that has lost the newest entry of the copy. A restored object can have another version."""
        chain = self._chain
        found = self._bucket.get(entry_key(chain.last))
        if found is None or sha256(found.body).hexdigest() != chain.digests[chain.last]:
            self._loaded = None  # another process may replace the copy
            raise self._damaged(f"entry {chain.last} was {'changed' if found else 'deleted'}")
        self._last_version = found.version

    def _read_all(self) -> dict[str, BucketObject]:
        keys = sorted(filter(entry_number, self._bucket.versions(ENTRIES)))
        return {key: found for batch in self._bucket.batches(keys) for key, found in batch.items()}

    def _keep(self, objects: Mapping[str, BucketObject]) -> None:
        if objects:
            self._chain.extend({entry_number(key): found.body for key, found in objects.items()})
            self._last_version = objects[max(objects)].version
            self._copy.keep(objects)

    def _damaged(self, why: str) -> Conflict:
        return Conflict(f"the journal in {self._bucket.url} is damaged", why, Command("journal verify", cluster=None))


def _chain_of(objects: Mapping[str, BucketObject]) -> Chain:
    return Chain({entry_number(key): found.body for key, found in objects.items()})

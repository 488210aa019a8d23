"""The entries of the shared journal in this machine's copy."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from hsmctl.change.rules.summary import Record
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.chain import (
    ENTRIES,
    digest,
    entry_key,
    entry_number,
    missing_text,
    parse_entry,
    stamped,
)

_EVERY_ENTRY = f"{ENTRIES}*"
_HIGHEST_NUMBER = 10**10 - 1
_FIRST = "first copied entry"


class EntryCopy:
    """Reads the copied entries a few at a time, and knows where a copy begins that began with a summary."""

    def __init__(self, copy: StateCopy) -> None:
        self._copy = copy

    @property
    def first(self) -> int:
        """Return the number of the oldest entry that was asked for."""
        return int(self._copy.note(_FIRST) or 1)

    def numbers(self) -> set[int]:
        """Return the numbers of the copied entries."""
        return set(map(entry_number, self._copy.versions(_EVERY_ENTRY)))

    def pages(self, first: int, last: int = _HIGHEST_NUMBER) -> Iterator[dict[int, bytes]]:
        """Yield the contents of the entries from `first` to `last`, by number."""
        for page in self._copy.pages(entry_key(first - 1), entry_key(last)):
            yield {entry_number(key): body for key, body in page.items()}

    def records(self, first: int, last: int) -> Iterator[Record]:
        """Yield the records of the entries from `first` to `last`."""
        for page in self.pages(first, last):
            for entry in filter(None, map(parse_entry, page.values())):
                yield from stamped(entry)

    def last_digest_of(self, machine: str) -> str | None:
        """Return the hash of a machine's newest entry; None if the copy has none."""
        quoted_name = json.dumps(machine).encode()
        last_digest = None
        for page in self.pages(1):
            for body in page.values():
                if quoted_name in body and (entry := parse_entry(body)) and entry.machine == machine:
                    last_digest = digest(body)
        return last_digest

    def lost_in(self, bodies: Mapping[int, bytes]) -> dict[int, str]:
        """Return the copied entries that these others lack at their end, or have with other content."""
        problems = {}
        other_last = max(bodies, default=0)
        for page in self.pages(1):
            for number, body in page.items():
                if number > other_last:
                    problems[other_last + 1] = missing_text(other_last + 1, number)
                elif bodies.get(number, body) != body:
                    problems[number] = f"entry {number} differs from this machine's copy"
        return problems

    def extend_back(self, first: int, objects: Mapping[str, BucketObject]) -> None:
        """Add older entries, after which the copy begins with the entry `first`."""
        self._copy.keep(objects, notes={_FIRST: str(first)})

    def complete(self, objects: Mapping[str, BucketObject]) -> None:
        """Of all entries of the bucket, add those that the copy lacks."""
        copied_keys = self._copy.versions(_EVERY_ENTRY)
        self.extend_back(1, {key: stored for key, stored in objects.items() if key not in copied_keys})

    def replace(self, objects: Mapping[str, BucketObject]) -> None:
        """Keep all entries of the bucket instead of the copied ones."""
        self._copy.keep(objects, instead_of=_EVERY_ENTRY, notes={_FIRST: "1"})

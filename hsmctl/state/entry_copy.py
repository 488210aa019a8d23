"""Reads and stores this machine's copy of the entries of a team's shared journal.

`EntryLog` copies the entries into a local SQLite file (`StateCopy`), so that it downloads each only once, can read them
during an outage, and notices if the bucket loses one.

The copy need not begin with entry 1. A new machine starts from the bucket's summary of, say, 900 entries, and copies
only entry 900 and later ones. Older entries are added when a command needs them.
"""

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
    records_with_machine,
)

_EVERY_ENTRY = f"{ENTRIES}*"
_HIGHEST_NUMBER = 10**10 - 1
_FIRST_ENTRY_NOTE = "first copied entry"
"""The name of the note that stores the number at which the copy begins."""


class EntryCopy:
    """The copied entries. They are read in pages, so that a long journal need not fit in memory."""

    def __init__(self, copy: StateCopy) -> None:
        self._copy = copy

    @property
    def first(self) -> int:
        """The number of the entry at which the copy begins; older entries have not been downloaded."""
        return int(self._copy.note(_FIRST_ENTRY_NOTE) or 1)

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
                yield from records_with_machine(entry)

    def last_digest_of(self, machine: str) -> str | None:
        """Return the hash of a machine's newest entry; None if the copy has none."""
        quoted_name = json.dumps(machine).encode()
        last_digest = None
        for page in self.pages(1):
            for body in page.values():
                if quoted_name in body and (entry := parse_entry(body)) and entry.machine == machine:
                    last_digest = digest(body)
        return last_digest

    def find_lost_entries(self, bodies: Mapping[int, bytes]) -> dict[int, str]:
        """Compare the bucket's entries with the copy, and return a message by number for each loss.

        An entry is reported if its content differs, or if the bucket's journal ends before the copy does. The hashes in
        the bucket cannot reveal that its newest entries were deleted; only a copy can.

        Args:
            bodies: The contents of all entries in the bucket, by number.
        """
        problems = {}
        last_in_bucket = max(bodies, default=0)
        for page in self.pages(1):
            for number, body in page.items():
                if number > last_in_bucket:
                    problems[last_in_bucket + 1] = missing_text(last_in_bucket + 1, number)
                elif bodies.get(number, body) != body:
                    problems[number] = f"entry {number} differs from this machine's copy"
        return problems

    def extend_back(self, first: int, objects: Mapping[str, BucketObject]) -> None:
        """Add older entries, after which the copy begins with the entry `first`.

        Args:
            objects: The downloaded entries, by their object keys in the bucket.
        """
        self._copy.keep(objects, notes={_FIRST_ENTRY_NOTE: str(first)})

    def complete(self, objects: Mapping[str, BucketObject]) -> None:
        """Add the entries that the copy lacks, and keep those it has. `objects` are all entries of the bucket."""
        copied_keys = self._copy.versions(_EVERY_ENTRY)
        self.extend_back(1, {key: stored for key, stored in objects.items() if key not in copied_keys})

    def replace(self, objects: Mapping[str, BucketObject]) -> None:
        """Replace the copied entries with `objects`, which are all entries of the bucket."""
        self._copy.keep(objects, instead_of=_EVERY_ENTRY, notes={_FIRST_ENTRY_NOTE: "1"})

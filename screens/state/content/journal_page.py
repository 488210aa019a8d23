"""Reads the part of the journal that the Journal and Operations screens list.

A short journal is read whole. Of a long one only the last days are read, and its `JournalSummary` supplies the older
operations that still matter.
"""

from dataclasses import dataclass
from datetime import datetime

from hsmctl.change.rules.operation import Operation, operations
from hsmctl.change.rules.summary import JournalSummary, Record
from hsmctl.change.storage import Journal

_MAX_RECORDS_READ_WHOLE = 5000
"""A journal with up to this many records is read whole."""
_DAYS = 30
"""The number of days that are read of a longer journal. Only days with records count."""


@dataclass(frozen=True, slots=True)
class JournalPage:
    """The newest records of a journal, oldest first."""

    summary: JournalSummary
    records: tuple[Record, ...]

    @property
    def left_out(self) -> int:
        """Return how many older records the journal has."""
        return max(0, self.summary.record_count - len(self.records))

    def operations(self) -> tuple[Operation, ...]:
        """Return the operations of these records, after the older ones that are open or still matter."""
        listed = operations(self.records)
        listed_ids = {operation.operation_id for operation in listed}
        older = (operation for operation in self.summary.operations if operation.operation_id not in listed_ids)
        return (*older, *listed)


def read_page(journal: Journal, last_page: JournalPage | None) -> JournalPage:
    """Read the newest records, on a thread; `last_page` is returned if the journal has not changed since."""
    summary = journal.summary()
    if last_page and last_page.summary == summary:
        return last_page
    since = None
    if summary.record_count > _MAX_RECORDS_READ_WHOLE:
        since = datetime.fromisoformat(summary.days[-_DAYS:][0])
    return JournalPage(summary, tuple(journal.records(since)))

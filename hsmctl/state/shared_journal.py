"""The journal of a team: a change begins only after its record is in the bucket, and no result is lost."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from secrets import token_hex

from hsmctl.base.clock import Clock
from hsmctl.change.rules.summary import Summary
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.entry_log import EntryLog
from hsmctl.state.io.journal_file import new_record
from hsmctl.state.rules.chain import ACCEPTED, SharedEntry

OUT_OF_DATE = "using this machine's copy of the shared state, which may be out of date"
NOT_SENT = "stored on this machine only, until the shared state can be written"
_OLDER_UNREAD = "older records are missing: this machine has only a summary of the shared journal"

_RESULTS = frozenset(
    {
        *("step-done", "step-failed", "step-hindered", "operation-finished", "operation-refused"),
        *("key-generated", "key-imported", "key-deleted", "key-disabled", "key-enabled", "key-renamed"),
        *("key-not-generated", "key-generate-unknown", "canary-gone", "transport-gone", "transport-left"),
        *("key-imported-into-kms", "key-store-error", "backup-drill"),
        *("integration-applied", "integration-removed", "master-key-seen"),
    }
)
"""Records of what has already happened. Refusing them would prevent nothing, so they wait on this machine."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedJournal:
    """The journal of all machines; it also carries documents, such as holds."""

    clock: Clock
    bucket: BucketAccess
    log: EntryLog
    machine: Callable[[], str]
    join: Callable[[], None]
    """Queues what this machine has stored without the shared state."""

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record durably.

        Raises:
            HsmctlError: the record announces a change, and the bucket fails or the journal is damaged.
        """
        if kind in _RESULTS:
            self.append_later(kind, fields)
        else:
            self._send(self._entry({}, new_record(kind, fields, self.clock)))

    def append_later(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record on this machine, and to the bucket as soon as that is possible."""
        self.log.queue([self._entry({}, new_record(kind, fields, self.clock))])
        with self.bucket.optional(NOT_SENT):
            self.synchronize()

    def summary(self) -> Summary:
        """What the records of all machines say about the present; from the copy if the bucket fails."""
        self.refresh()
        return self.log.summary()

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """The records of all machines in the order in which they arrived; from the copy if the bucket fails."""
        self.refresh()
        try:
            return self.log.records(since)
        except BucketFailed as error:
            self.bucket.warn(_OLDER_UNREAD, error)
        return iter(self.log.summary_records())

    def damaged(self) -> tuple[int, ...]:
        """None: damage is a warning of `records`, and refuses every change."""
        return ()

    def store(self, documents: Mapping[str, str | None]) -> None:
        """Write documents by name; None removes one."""
        self._send(self._entry(documents))

    def documents(self) -> Mapping[str, str]:
        """The documents by name; from the copy if the bucket fails."""
        self.refresh()
        return self.log.documents()

    def current_documents(self) -> Mapping[str, str]:
        """The documents for a decision; from the copy only if the operator has allowed to work offline."""
        with self.bucket.unless_offline():
            self.log.pull()
        return self.log.documents()

    def synchronize(self) -> None:
        """Read what the other machines wrote, and send what only this one has."""
        self.log.pull()
        self._push()

    def refresh(self) -> None:
        """Synchronize as far as possible; what fails is a warning."""
        with self.bucket.optional(OUT_OF_DATE):
            self.read()

    def read(self) -> None:
        """Read what the other machines wrote; what cannot be sent to them is only a warning."""
        self.log.pull()
        with self.bucket.optional(NOT_SENT):
            self._push()

    def accept(self, problems: tuple[str, ...], reason: str) -> None:
        """Go on with the entries that the bucket has; holds that only this machine still knows are kept."""
        record = new_record(ACCEPTED, {"problems": problems, "reason": reason}, self.clock)
        self.bucket.encryption_key()
        self.log.send(self._entry(self.log.replace_copy(), record))

    def _push(self) -> None:
        self.join()
        self.log.flush()

    def _send(self, entry: SharedEntry) -> None:
        sent = False
        with self.bucket.unless_offline():
            self.synchronize()
            self.log.send(entry)
            sent = True
        if not sent:
            self.log.queue([entry])

    def _entry(self, documents: Mapping[str, str | None], *records: Mapping[str, object]) -> SharedEntry:
        return SharedEntry(entry_id=token_hex(16), machine=self.machine(), records=records, documents=documents)

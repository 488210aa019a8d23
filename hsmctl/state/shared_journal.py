"""Implements the journal for a team that shares an S3 bucket.

`EntryLog` moves the data; this module decides what happens when the bucket fails. A record that announces a change,
such as `step-started`, must reach the bucket first, or the change is refused (unless the operator has run `team
offline`). A record of a result, such as `step-done`, is queued on this machine and sent later, so it is never lost.
Reads fall back to this machine's copy, with a warning.

The journal also carries *documents*: named texts, such as holds, of which the latest counts.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from secrets import token_hex

from hsmctl.base.clock import Clock
from hsmctl.change.rules.summary import JournalSummary
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.entry_log import EntryLog
from hsmctl.state.io.journal_file import new_record
from hsmctl.state.rules.chain import ACCEPTED, SharedEntry

OUT_OF_DATE = "using this machine's copy of the shared state, which may be out of date"
NOT_SENT = "stored on this machine only, until the shared state can be written"
_OLDER_UNREAD = "older records are missing: this machine has only a summary of the shared journal"

_RESULT_KINDS = frozenset(
    {
        *("step-done", "step-failed", "step-hindered", "operation-finished", "operation-refused"),
        "operation-fell-short",
        *("key-generated", "key-imported", "key-deleted", "key-disabled", "key-enabled", "key-renamed"),
        *("key-not-generated", "key-generate-unknown", "canary-gone", "transport-gone", "transport-left"),
        *("key-imported-into-kms", "key-store-error", "backup-drill"),
        *("integration-applied", "integration-removed", "master-key-seen"),
    }
)
"""The kinds of records about what has already happened. Refusing them would prevent nothing, so they are queued."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedJournal:
    """The journal of all machines; it also carries documents, such as holds."""

    clock: Clock
    bucket: BucketAccess
    log: EntryLog
    machine: Callable[[], str]
    """Returns the name of this machine."""
    join: Callable[[], None]
    """Queues for upload what this machine has stored locally, while it did not use the bucket."""

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record durably.

        Raises:
            HsmctlError: the record announces a change, and the bucket fails or the journal is damaged.
        """
        if kind in _RESULT_KINDS:
            self.append_later(kind, fields)
        else:
            self._send(self._new_entry({}, new_record(kind, fields, self.clock)))

    def append_later(self, kind: str, fields: Mapping[str, object]) -> None:
        """Write one record on this machine, and to the bucket as soon as that is possible."""
        self.log.queue([self._new_entry({}, new_record(kind, fields, self.clock))])
        with self.bucket.optional(NOT_SENT):
            self.synchronize()

    def summary(self) -> JournalSummary:
        """Return the summary of all machines' records; from the local copy if the bucket fails."""
        self.refresh()
        return self.log.summary()

    def records(self, since: datetime | None = None) -> Iterator[Mapping[str, object]]:
        """Return all machines' records in the order of their arrival; from the local copy if the bucket fails."""
        self.refresh()
        try:
            return self.log.records(since)
        except BucketFailed as error:
            self.bucket.warn(_OLDER_UNREAD, error)
        return iter(self.log.summary_records())

    def damaged(self) -> tuple[int, ...]:
        """Return no line numbers. Damage to a shared journal instead makes reads warn and changes fail."""
        return ()

    def store(self, documents: Mapping[str, str | None]) -> None:
        """Write documents by name; None removes one."""
        self._send(self._new_entry(documents))

    def documents(self) -> Mapping[str, str]:
        """Return the documents by name, for display; from the local copy if the bucket fails."""
        self.refresh()
        return self.log.documents()

    def current_documents(self) -> Mapping[str, str]:
        """Return the documents by name, for a decision. A failing bucket is an error, except in offline mode."""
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
        """Download what the other machines wrote, or raise an error. A failure to upload is only a warning."""
        self.log.pull()
        with self.bucket.optional(NOT_SENT):
            self._push()

    def accept(self, problems: tuple[str, ...], reason: str) -> None:
        """Record that the operator accepts the damage in `problems`, and go on with the entries that the bucket has.

        Documents that only this machine's copy still has, such as holds, are written again.
        """
        record = new_record(ACCEPTED, {"problems": problems, "reason": reason}, self.clock)
        self.bucket.encryption_key()
        self.log.send(self._new_entry(self.log.replace_copy(), record))

    def _push(self) -> None:
        self.join()
        self.log.flush()

    def _send(self, entry: SharedEntry) -> None:
        """Write an entry to the bucket now. If that fails, raise the error, or queue the entry in offline mode."""
        sent = False
        with self.bucket.unless_offline():
            self.synchronize()
            self.log.send(entry)
            sent = True
        if not sent:
            self.log.queue([entry])

    def _new_entry(self, documents: Mapping[str, str | None], *records: Mapping[str, object]) -> SharedEntry:
        return SharedEntry(entry_id=token_hex(16), machine=self.machine(), records=records, documents=documents)

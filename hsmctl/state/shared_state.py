"""Assembles the state that a team shares in an S3 bucket: journal, locks, holds, history, logins and initializations.

The connection uses `SharedState` instead of `LocalState` if the context has the setting `state`. Each machine keeps a
copy of the bucket's content in an SQLite file in its state folder.

A machine may have worked alone before. Its local records, holds, checks and initializations then *join* the team: those
that belong to this context are queued for upload when the journal is next synchronized. So a hold that was set before
the bucket existed protects the cluster from colleagues too.
"""

import os
import socket
from collections.abc import Callable
from functools import cached_property
from hashlib import sha256
from secrets import token_hex
from threading import Lock

from hsmctl.aws.session import Aws
from hsmctl.base.settings import Context
from hsmctl.change.rules.operation import OperationState
from hsmctl.change.storage import lock_account
from hsmctl.state.bucket_access import BucketAccess
from hsmctl.state.entry_log import EntryLog
from hsmctl.state.io.history_file import MEMORY
from hsmctl.state.io.journal_file import operator_name
from hsmctl.state.io.s3_bucket import Bucket
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.local_state import LocalState
from hsmctl.state.rules.belonging import MOVED_TO, ContextNames, records_to_upload
from hsmctl.state.rules.chain import SharedEntry
from hsmctl.state.shared_history import JOINED_AT, SharedHistory
from hsmctl.state.shared_holds import SharedHolds
from hsmctl.state.shared_initializations import SharedInitializations
from hsmctl.state.shared_journal import SharedJournal
from hsmctl.state.shared_locks import SharedLocks
from hsmctl.state.shared_logins import SharedLogins

_RECORDS_IN_AN_ENTRY = 200


class SharedState:
    """The state of a team as one machine sees it; has the same parts as LocalState."""

    def __init__(self, context: Context, local: LocalState, bucket: Bucket, aws: Callable[[], Aws]) -> None:
        """Create the parts without reading anything. `aws` is called only to decide which local records to upload."""
        self._context = context
        self._local = local
        self._aws = aws
        self._join_lock = Lock()
        url = str(context.state)
        clock = local.clock
        # Every lab has a bucket of the same name, and an access key of its own.
        self.copy = StateCopy(local.folder / "team" / f"{_short_hash(url, context.access_key_id)}.sqlite")
        self.bucket = BucketAccess(url, bucket, self.copy, clock)
        self.log = EntryLog(self.bucket, self.copy)
        self.journal = SharedJournal(
            clock=clock, bucket=self.bucket, log=self.log, machine=lambda: self.machine, join=self._join
        )
        self.locks = SharedLocks(
            clock=clock, bucket=self.bucket, journal=self.journal, local=local.locks, user=operator_name
        )
        self.holds = SharedHolds(self.journal, local.holds)
        self.history = SharedHistory(self.journal, self.copy, local.history, lambda: self.machine)
        self.logins = SharedLogins(self.bucket, self.copy, clock)
        self.initializations = SharedInitializations(local.folder / "ceremony", self.journal)

    @cached_property
    def machine(self) -> str:
        """This machine's name in the team: its host name and an id of the state folder.

        The id depends on the folder's inode, so a copy of the folder counts as another machine.
        """
        unused_id = token_hex(16)
        random = self.copy.set_note_if_absent("machine", unused_id)
        if random == unused_id:
            self.copy.set_note(JOINED_AT, self._local.clock.now().isoformat())
        return f"{socket.gethostname()}/{_short_hash(random, self._local.folder.stat().st_ino)[:6]}"

    def _join(self) -> None:
        """Queue the local state for upload: the first time, and again whenever the local journal's size has changed.

        The journal grows if this machine has also worked without the bucket since. Its size at the last upload is kept
        in a note, a named value in the SQLite copy that is not shared. Results of checks are queued only the first
        time.
        """
        note = f"joined {self._context.name} {self._context.region}"
        with self._join_lock:
            uploaded_size = self.copy.note(note)
            size = str(self._local.journal.size())
            if uploaded_size != size:
                self._queue_local_state(with_checks=not uploaded_size)
                self.copy.set_note(note, size)

    def _queue_local_state(self, *, with_checks: bool) -> None:
        """Queue the local records and documents of this context, and close the operations that move with them.

        AWS is not asked if there is nothing to upload.

        Args:
            with_checks: Whether to queue the stored results of checks too, of the last `MEMORY` (400 days).
        """
        local = self._local
        checks = local.history.checks(None, local.clock.now() - MEMORY) if with_checks else ()
        if checks or local.journal.size() or local.holds.all():
            names = self._read_context_names()
            self.history.queue(check for check in checks if names.has_scope(check.scope))
            self.log.queue(self._entries_to_upload(names))
            self._close_moved_operations(names)

    def _entries_to_upload(self, context: ContextNames) -> list[SharedEntry]:
        """Return journal entries with the local records and documents that the team lacks.

        All documents go into the first entry.

        The entries' ids are hashes of their content, so two processes that upload at the same time add them only once.
        """
        records = records_to_upload([*self._local.journal.records()], self.log.records, context)
        parts = [
            records[start : start + _RECORDS_IN_AN_ENTRY] for start in range(0, len(records), _RECORDS_IN_AN_ENTRY)
        ]
        entries = [SharedEntry(entry_id=_short_hash(part), machine=self.machine, records=(*part,)) for part in parts]
        team_documents = self.log.documents()
        if new_documents := self.holds.documents_to_upload(
            context.names, team_documents
        ) | self.initializations.documents_to_upload(context.names, team_documents):
            entries.insert(
                0, SharedEntry(entry_id=_short_hash(new_documents), machine=self.machine, documents=new_documents)
            )
        return entries

    def _close_moved_operations(self, context: ContextNames) -> None:
        """Close uploaded open operations in the local journal, so that they cannot be resumed in both journals.

        An operation stays open if another local process holds the lock of its target, and so may be running it.
        """
        closing_fields = {"reason": f"it continues in {self.bucket.url}", MOVED_TO: self.bucket.url}
        for operation in self._local.journal.summary().operations:
            holder = self._local.locks.holder(operation.plan.target, lock_account(operation.plan))
            is_running = holder not in (None, os.getpid())
            if operation.state is OperationState.OPEN and context.has_operation(operation) and not is_running:
                self._local.journal.append(
                    "operation-abandoned", {"operation": operation.operation_id, **closing_fields}
                )

    def _read_context_names(self) -> ContextNames:
        """Return the account, clusters, HSMs and tokens by which this context's local records are recognized."""
        context = self._context
        aws = self._aws()
        names = {*context.clusters, *(name for token in context.tokens for name in (token.name, token.cluster) if name)}
        # AWS is asked for clusters unless the context has tokens, and names no account or cluster.
        if context.account_id or context.clusters or not context.tokens:
            for cluster in aws.plane.clusters(context.clusters):
                names |= {cluster.cluster_id, *(hsm.hsm_id for hsm in cluster.hsms)}
        return ContextNames(aws.identity(context.account_id).caller().account, frozenset(names))


def _short_hash(*values: object) -> str:
    return sha256(ascii(values).encode()).hexdigest()[:32]

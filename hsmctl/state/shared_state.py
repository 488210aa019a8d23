"""What a context with `state` stores, and how the state that a machine had before joins it."""

from __future__ import annotations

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
from hsmctl.state.bucket_access import BucketAccess
from hsmctl.state.entry_log import EntryLog
from hsmctl.state.io.history_file import MEMORY
from hsmctl.state.io.journal_file import operator_name
from hsmctl.state.io.s3_bucket import Bucket
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.local_state import LocalState
from hsmctl.state.rules.belonging import MOVED_TO, ContextNames, joining_records
from hsmctl.state.rules.chain import SharedEntry
from hsmctl.state.shared_history import SharedHistory
from hsmctl.state.shared_holds import SharedHolds
from hsmctl.state.shared_initializations import SharedInitializations
from hsmctl.state.shared_journal import SharedJournal
from hsmctl.state.shared_locks import SharedLocks
from hsmctl.state.shared_logins import SharedLogins

_RECORDS_IN_AN_ENTRY = 200


class SharedState:
    """The state of a team as one machine sees it; has the same parts as LocalState."""

    def __init__(self, context: Context, local: LocalState, bucket: Bucket, aws: Callable[[], Aws]) -> None:
        """Nothing is read yet. `aws` is asked only to find out which of this machine's records join."""
        self._context = context
        self._local = local
        self._aws = aws
        self._joining = Lock()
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
        self.history = SharedHistory(self.journal, self.copy, local.history)
        self.logins = SharedLogins(self.bucket, self.copy, clock)
        self.initializations = SharedInitializations(local.folder / "ceremony", self.journal)

    @cached_property
    def machine(self) -> str:
        """The host name and an id of the state folder; a copy of the folder gets another id."""
        random = self.copy.first_note("machine", token_hex(16))
        return f"{socket.gethostname()}/{_short_hash(random, self._local.folder.stat().st_ino)[:6]}"

    def _join(self) -> None:
        """Queue what this machine has stored alone; again whenever its own journal has grown."""
        note = f"joined {self._context.name} {self._context.region}"
        with self._joining:
            before = self.copy.note(note)
            size = str(self._local.journal.size())
            if before != size:
                self._queue_own(with_checks=not before)
                self.copy.set_note(note, size)

    def _queue_own(self, *, with_checks: bool) -> None:
        local = self._local
        checks = local.history.checks(None, local.clock.now() - MEMORY) if with_checks else ()
        if checks or local.journal.size() or local.holds.all():
            names = self._names()
            self.history.queue(check for check in checks if names.has_scope(check.scope))
            self.log.queue(self._own_entries(names))
            self._close_moved_operations(names)

    def _own_entries(self, context: ContextNames) -> list[SharedEntry]:
        """Their ids follow from their content, so two processes that join at once add them once."""
        records = joining_records([*self._local.journal.records()], self.log.records, context)
        parts = [records[at : at + _RECORDS_IN_AN_ENTRY] for at in range(0, len(records), _RECORDS_IN_AN_ENTRY)]
        entries = [SharedEntry(entry_id=_short_hash(part), machine=self.machine, records=(*part,)) for part in parts]
        known = self.log.documents()
        if added := self.holds.joining(context.names, known) | self.initializations.joining(context.names, known):
            entries.insert(0, SharedEntry(entry_id=_short_hash(added), machine=self.machine, documents=added))
        return entries

    def _close_moved_operations(self, context: ContextNames) -> None:
        """Close joined operations in this machine's own journal, where they could otherwise be resumed again."""
        moved = {"reason": f"it continues in {self.bucket.url}", MOVED_TO: self.bucket.url}
        for each in self._local.journal.summary().operations:
            running = self._local.locks.holder(each.plan.target) not in (None, os.getpid())
            if each.state is OperationState.OPEN and context.has_operation(each) and not running:
                self._local.journal.append("operation-abandoned", {"operation": each.operation_id, **moved})

    def _names(self) -> ContextNames:
        context = self._context
        aws = self._aws()
        names = {*context.clusters, *(name for token in context.tokens for name in (token.name, token.cluster) if name)}
        if context.account_id or context.clusters or not context.tokens:
            for cluster in aws.plane.clusters(context.clusters):
                names |= {cluster.cluster_id, *(hsm.hsm_id for hsm in cluster.hsms)}
        return ContextNames(aws.identity(context.account_id).caller().account, frozenset(names))


def _short_hash(*values: object) -> str:
    return sha256(ascii(values).encode()).hexdigest()[:32]

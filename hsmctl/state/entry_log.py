"""Reads and appends the numbered entries of a team's shared journal in S3, for `SharedJournal`.

An *entry* is one object. It has journal records, or *documents*: named texts such as a hold. An entry is written only
if its number is still free: if two machines both try number 42, one fails, reads the other's entry and tries 43. So all
machines see the same order whatever their clocks say, and a writer has read every entry before its own.

Each machine keeps a *copy* of the entries in its state folder, and a queue of those that it could not send yet. A
`Chain` is the result of reading the entries in order and checking their hashes; its stored form is the *summary*. A
machine without a copy begins with the bucket's summary, and downloads older entries only when a command asks for their
records.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime, timedelta
from threading import RLock

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.change.rules.summary import JournalSummary, Record
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.entry_copy import EntryCopy
from hsmctl.state.hold_documents import HOLDS, merge_holds
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.chain import (
    ENTRIES,
    Chain,
    MachineChain,
    SharedEntry,
    are_linked,
    entry_key,
    entry_number,
    missing_text,
    parse_entry,
    records_with_machine,
)
from hsmctl.state.shared_summary import SharedSummary

_TRIES = 50
_OLDER_AT_ONCE = 200
_STORED_EVERY = 5000
"""The summary is stored after this many entries, so that a command that times out saves its progress."""


class EntryLog:
    """The entries in the bucket, this machine's copy of them, and its unsent entries. It is thread-safe.

    `pull` downloads new entries; the methods that read, such as `records`, answer as of the last download. To write,
    call `send`, or `queue` and later `flush`.

    `_copy` is the local SQLite file with the objects and the queue, and `_entries` reads it as numbered entries.
    `_summary` saves the chain in that file (`store`) and in the bucket (`share`). The chain is built on first use from
    the stored summary and the later entries. Setting `_loaded_chain` to None has it rebuilt in that way;
    `_discard_summary` has it rebuilt from the copied entries alone.
    """

    def __init__(self, bucket: BucketAccess, copy: StateCopy) -> None:
        self._bucket = bucket
        self._copy = copy
        self._entries = EntryCopy(copy)
        self._summary = SharedSummary(bucket, copy)
        self._lock = RLock()
        self._loaded_chain: Chain | None = None
        self._last_version = ""
        self._pulls_begun = 0
        self._pulls_done = 0
        self._running_changes = 0
        self._has_sought_summary = False

    def summary(self) -> JournalSummary:
        """Return what the journal's records add up to as last read, including the unsent ones.

        The chain's `summarizer` keeps this `JournalSummary` up to date; it is not the stored form of the whole chain.
        """
        with self._lock:
            return self._chain.summarizer.summary_with(self._unsent_records())

    def records(self, since: datetime | None = None) -> Iterator[Record]:
        """Return the records as last read, followed by the unsent ones.

        Raises BucketFailed if the copy lacks older entries and they cannot be downloaded.

        Args:
            since: Lets the result leave out older records, as in `Journal.records`; None returns all.
        """
        with self._lock:
            first = self._chain.summarizer.first_position(since) if since else 1
            sent_records: Iterable[Record] = ()
            if first is not None:
                self._read_older(first)
                sent_records = self._entries.records(first, self._chain.last)
            return itertools.chain(sent_records, self._unsent_records())

    def summary_records(self) -> list[Record]:
        """Return the records of the summary's operations, then the unsent ones, without asking the bucket."""
        with self._lock:
            return [*self._chain.summarizer.operation_records(), *self._unsent_records()]

    def documents(self) -> dict[str, str]:
        """Return the text of each document by name, as last read and with the unsent changes applied."""
        with self._lock:
            documents: dict[str, str | None] = {**self._chain.documents}
            for entry in self.unsent():
                documents |= merge_holds(entry.documents, documents)
            return {name: text for name, text in documents.items() if text is not None}

    def machines(self) -> tuple[MachineChain, ...]:
        """Return the machines that have written entries. If the summary lacks some, all entries are read."""
        with self._lock:
            if not self._chain.has_all_machines:
                with self._bucket.optional("only the machines that wrote last are listed"):
                    self._read_older(1)
                    self._discard_summary()
                    self._store_summary()
            return tuple(self._chain.machines.values())

    def unsent(self) -> list[SharedEntry]:
        """Return the queued entries that are not known to have reached the bucket."""
        with self._lock:
            queued = map(parse_entry, self._copy.unsent(ENTRIES).values())
            return [entry for entry in queued if entry and entry.entry_id not in self._chain.ids]

    def pull(self) -> None:
        """Download the new entries.

        Threads share the work: one that had to wait for the lock skips its own read if another read began after its
        call and has succeeded. An earlier read does not count, because it may have missed an entry.

        Raises Conflict if the journal is damaged.
        """
        # Reads are numbered as they begin, and `_pulls_done` is the number of the last one that succeeded.
        pulls_before_call = self._pulls_begun
        with self._lock:
            if self._pulls_done <= pulls_before_call:
                self._pulls_begun += 1
                try:
                    self._read_new()
                except BucketFailed:
                    self._reload_if_copy_grew()
                    raise
                self._pulls_done = self._pulls_begun
            if problems := self._chain.problems:
                raise self._damage_error(problems[min(problems)])
            self._store_summary()

    @contextmanager
    def running_change(self) -> Iterator[None]:
        """Store the summary once, when the `with` block ends, instead of after each entry that is sent in it."""
        with self._lock:
            self._running_changes += 1
        try:
            yield
        finally:
            with self._lock, suppress(HsmctlError):  # the next command stores it
                self._running_changes -= 1
                self._store_summary()

    def queue(self, entries: Iterable[SharedEntry]) -> None:
        """Store entries on this machine until `flush` has sent them."""
        self._copy.queue(ENTRIES, [entry.encoded() for entry in entries])

    def flush(self) -> None:
        """Send the queued entries, in order."""
        with self._lock:
            for queue_id, body in self._copy.unsent(ENTRIES).items():
                if entry := parse_entry(body):
                    self.send(entry)
                self._copy.mark_sent([queue_id])

    def send(self, entry: SharedEntry) -> None:
        """Add an entry under the next free number, unless the journal has it already."""
        with self._lock:
            for _ in range(_TRIES):
                if entry.entry_id in self._chain.ids or self._put(entry):
                    self._store_summary()
                    return
                self._read_new()
        raise Unreachable(f"shared state {self._bucket.url}", "too many machines are writing to it", "try again")

    def verify(self) -> tuple[Chain, list[Record]]:
        """Download all entries again, check their hashes, and rebuild the local and the shared summary.

        Returns the verified chain and all records. Differences from this machine's copy are among the chain's
        `problems`.
        """
        with self._lock:
            objects = self._read_all()
            bodies = {entry_number(key): stored.body for key, stored in objects.items()}
            verified = Chain()
            verified.extend(bodies)
            verified.problems = self._entries.find_lost_entries(bodies) | verified.problems
            self._entries.complete(objects)
            self._discard_summary()
            self._summary.store(verified)
            self._summary.share(verified, is_verified=True)
            entries = filter(None, map(parse_entry, bodies.values()))
            return verified, [record for entry in entries for record in records_with_machine(entry)]

    def replace_copy(self) -> dict[str, str]:
        """Make the copy equal to the bucket, and return the lost documents that the old copy or the summary had.

        A hold is also lost if the bucket has only an earlier hold on its cluster.
        """
        with self._lock:
            old_documents = list(self._chain.documents.items())
            if downloaded := self._summary.download():
                summarized, _ = downloaded
                old_documents = [*summarized.documents.items(), *old_documents]
            self._entries.replace(self._read_all())
            self._discard_summary()
            documents = self._chain.documents
            return {
                name: text
                for name, text in old_documents
                if name not in documents or (name.startswith(HOLDS) and text != documents[name])
            }

    @property
    def _chain(self) -> Chain:
        """The result of reading the copied entries, loaded on first use.

        `_last_version` is the ETag of the newest entry, by which a change to it is noticed.
        """
        if self._loaded_chain is None:
            self._loaded_chain = self._load()
            last = entry_key(self._loaded_chain.last)
            self._last_version = self._copy.versions(last).get(last, "")
        return self._loaded_chain

    def _load(self) -> Chain:
        """Build the chain from this machine's stored summary and the later entries of its copy.

        A copy that does not begin with entry 1 depends on its summary. If that is gone, the older entries are noted as
        missing, which makes the next read download them.
        """
        stored_chain = self._summary.load()
        chain = stored_chain or Chain()
        first_copied = self._entries.first
        lacks_older = stored_chain is None and first_copied > 1
        stored_up_to = chain.last
        for bodies in self._entries.pages(chain.last + 1):
            chain.extend(bodies)
            if chain.last - stored_up_to >= _STORED_EVERY and not lacks_older:
                self._summary.store(chain)
                stored_up_to = chain.last
        if lacks_older:  # also if a later entry accepts all damage before it
            chain.problems[1] = missing_text(1, first_copied - 1)
        return chain

    def _store_summary(self) -> None:
        if not self._running_changes:
            self._summary.store(self._chain)
            self._summary.share(self._chain)

    def _discard_summary(self) -> None:
        self._summary.discard()
        self._loaded_chain = None

    def _unsent_records(self) -> list[Record]:
        return [record for entry in self.unsent() for record in records_with_machine(entry)]

    def _reload_if_copy_grew(self) -> None:
        """Reload the chain if another process of this machine has added entries to the copy.

        A chain with damage is not reloaded, so that the damage is not forgotten.
        """
        if not self._chain.problems and self._copy.versions(entry_key(self._chain.last + 1)):
            self._loaded_chain = None

    def _put(self, entry: SharedEntry) -> bool:
        """Write an entry under the next number. Return False if another writer has taken that number.

        The write is conditional: None demands that the object does not exist yet. It returns the new ETag, or None if
        the object exists.
        """
        key = entry_key(self._chain.last + 1)
        entry = replace(entry, documents=merge_holds(entry.documents, self._chain.documents))
        # `previous` is the hash of this machine's last entry, and `after` that of the journal's last.
        body = replace(entry, previous=self._last_digest_of(entry.machine), after=self._chain.last_digest).encoded()
        version = self._bucket.put(key, body, None)
        if version:
            self._add_entries({key: BucketObject(body, version, timedelta())})
        return version is not None

    def _last_digest_of(self, own_machine: str) -> str | None:
        """Return the hash of this machine's newest entry, or None if it has written none.

        A summary lists only the most recent machines. If it has left this one out, the copy is searched.
        """
        chain = self._chain
        if own_machine in chain.machines:
            return chain.machines[own_machine].sha256
        if chain.has_all_machines:
            return None
        return self._entries.last_digest_of(own_machine)

    def _read_new(self) -> None:
        """Download the entries after the last known one, and check that the bucket still has that one."""
        if self._chain.problems:
            self._read_damaged()
        elif not self._chain.last and not self._has_sought_summary:
            self._begin_with_summary()
        last = self._chain.last
        # The listing starts after this key, so it includes the last known entry.
        bucket_versions = self._bucket.versions(ENTRIES, entry_key(max(0, last - 1)))
        if last and bucket_versions.get(entry_key(last)) != self._last_version:
            self._check_last()
        for batch in self._bucket.batches(sorted(key for key in bucket_versions if entry_number(key) > last)):
            self._add_entries(batch)

    def _begin_with_summary(self) -> None:
        """Start an empty copy from the bucket's summary, if that has a usable one."""
        downloaded = self._summary.download()
        self._has_sought_summary = True
        if downloaded:
            chain, last_entry = downloaded
            self._summary.store(chain)
            self._entries.extend_back(chain.last, {entry_key(chain.last): last_entry})
            self._loaded_chain = chain
            self._last_version = last_entry.version

    def _read_older(self, first: int) -> None:
        """Download older entries until the copy begins with number `first`.

        If their hashes do not lead to the copied entries, the summary is discarded and the whole journal is read.
        """
        while (first_copied := self._entries.first) > first:
            keys = [entry_key(number) for number in range(max(first, first_copied - _OLDER_AT_ONCE), first_copied + 1)]
            # The last key is the copy's first entry: it is not downloaded, but must link to the others.
            objects = {key: stored for batch in self._bucket.batches(keys[:-1]) for key, stored in batch.items()}
            bodies = {key: stored.body for key, stored in objects.items()} | self._copy.bodies(keys[-1])
            if not are_linked([bodies.get(key, b"") for key in keys]):
                self._discard_summary()
                self._read_damaged()
                return
            self._entries.extend_back(entry_number(keys[0]), objects)

    def _read_damaged(self) -> None:
        """Download damaged and missing entries again, because they may have been restored.

        This fetches every entry from the first problem on that the copy lacks or has damaged; without a known problem
        it starts at entry 1. The chain is rebuilt on its next use.
        """
        problems = self._chain.problems
        first = min(problems, default=1)
        # Number 0 stands for objects in the folder that are not entries.
        intact = {0, *self._entries.numbers()} - problems.keys()
        bucket_versions = self._bucket.versions(ENTRIES, entry_key(first - 1))
        for batch in self._bucket.batches(sorted(key for key in bucket_versions if entry_number(key) not in intact)):
            self._copy.keep(batch)
        # Note that the copy now begins with entry 1.
        if first == 1:
            self._entries.extend_back(1, {})
        self._loaded_chain = None

    def _check_last(self) -> None:
        """Raise Conflict if the bucket has lost or changed the newest entry of the copy.

        The content is compared, because an object that was restored can have another version.
        """
        chain = self._chain
        last_entry = self._bucket.get(entry_key(chain.last))
        if last_entry is None or not chain.ends_with(last_entry.body):
            self._loaded_chain = None  # another process may replace the copy
            raise self._damage_error(f"entry {chain.last} was {'changed' if last_entry else 'deleted'}")
        self._last_version = last_entry.version

    def _read_all(self) -> dict[str, BucketObject]:
        keys = sorted(filter(entry_number, self._bucket.versions(ENTRIES)))
        return {key: stored for batch in self._bucket.batches(keys) for key, stored in batch.items()}

    def _add_entries(self, objects: Mapping[str, BucketObject]) -> None:
        """Add new entries to the chain and to the copy."""
        if objects:
            self._chain.extend({entry_number(key): stored.body for key, stored in objects.items()})
            self._last_version = objects[max(objects)].version
            self._copy.keep(objects)

    def _damage_error(self, why: str) -> Conflict:
        return Conflict(f"the journal in {self._bucket.url} is damaged", why, Command("journal verify", cluster=None))

"""Caches the summary of a team's journal in this machine's copy, and in the bucket for machines that have none.

A `Chain` is the result of reading the entries, and the *summary* is its stored form. With it, `EntryLog` on a new CI
runner downloads a few objects instead of the whole journal.

A summary names the last entry that it covers by number and hash. It is used only if the journal has that entry, and the
later entries are always read. So an outdated summary is harmless, and versions of hsmctl that write none can share the
bucket.
"""

import logging
from contextlib import suppress
from datetime import timedelta

from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.change.rules.summary import FORMAT
from hsmctl.state.bucket_access import BucketAccess
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.chain import ENTRIES, Chain, entry_key, parse_entry
from hsmctl.state.rules.lease import LOCKS
from hsmctl.state.rules.summary_file import pack_summary, unpack_summary

SUMMARY_KEY = f"{LOCKS}summary-{FORMAT}.gz"
"""The summary's key in the bucket. It contains holds and operations, so it is below `locks/`, which `iam policy` makes
writable only for roles that may add entries."""
_MOST_BEHIND = 2
"""The entries that the bucket's summary may lack before it is written again."""
_SHARED_UP_TO = "summary shared up to"
"""The name of the local note with the last entry that the bucket's summary is taken to cover."""

_logger = logging.getLogger("hsmctl.team")


class SharedSummary:
    """Loads and stores a `Chain` as a summary, locally and in the bucket.

    `load` and `store` use `copy`, this machine's database with copies of the bucket's objects and named values
    ("notes"). `download` and `share` use the bucket. `chain.last` is the number of a chain's last entry, and
    `_stored_up_to` is that number for the local summary, or 0 if there is none. A chain with `problems` comes from a
    damaged journal and is never written.
    """

    def __init__(self, bucket: BucketAccess, copy: StateCopy) -> None:
        self._bucket = bucket
        self._copy = copy
        self._stored_up_to = 0

    def load(self) -> Chain | None:
        """Return the chain in this machine's summary; None if there is none, or it does not fit the copied entries."""
        self._stored_up_to = 0
        chain = unpack_summary(self._copy.bodies(SUMMARY_KEY).get(SUMMARY_KEY, b""), Chain.restore)
        if chain is None:
            return None
        last_key = entry_key(chain.last)
        if not chain.ends_with(self._copy.bodies(last_key).get(last_key, b"")):
            return None
        self._stored_up_to = chain.last
        return chain

    def store(self, chain: Chain) -> None:
        """Store the summary on this machine, unless it has that already or the journal is damaged.

        A summary drops the ids of old entries. Those of entries that are still in this machine's upload queue
        (`awaited_ids`) are kept, so that such an entry is not sent twice.
        """
        if chain.problems or chain.last == self._stored_up_to:
            return
        with suppress(Unreachable):  # a full disk only costs time
            queued_entries = filter(None, map(parse_entry, self._copy.unsent(ENTRIES).values()))
            body = pack_summary(chain.stored(awaited_ids={entry.entry_id for entry in queued_entries}))
            self._copy.keep({SUMMARY_KEY: BucketObject(body, "", timedelta())})
            self._stored_up_to = chain.last

    def discard(self) -> None:
        """Forget this machine's summary, and what it knows of the bucket's."""
        self._copy.keep({}, instead_of=SUMMARY_KEY, notes={_SHARED_UP_TO: ""})
        self._stored_up_to = 0

    def download(self) -> tuple[Chain, BucketObject] | None:
        """Return the bucket's summary with the last entry that it covers; None unless the journal has that entry."""
        chain = _parse(self._bucket.get(SUMMARY_KEY))
        if chain is None or (last_entry := self._last_entry(chain)) is None:
            return None
        self._copy.set_note(_SHARED_UP_TO, str(chain.last))
        return chain, last_entry

    def share(self, chain: Chain, *, is_verified: bool = False) -> None:
        """Write the summary to the bucket, unless that has one which is nearly as new.

        S3 is not asked at all while the local note says that the bucket's summary lacks at most `_MOST_BEHIND` entries.
        Otherwise the summary is downloaded, because another machine may have renewed it. If it is new enough and the
        journal has its last entry, only the note is updated. If not, it is replaced, provided that its version is still
        the one that was read.

        A failure is only logged, because a role without permission to write it loses nothing.

        Args:
            is_verified: Whether the chain was just built from all entries, so that it replaces any other summary.
        """
        if chain.problems or 0 <= chain.last - int(self._copy.note(_SHARED_UP_TO) or 0) <= _MOST_BEHIND:
            return
        try:
            stored = self._bucket.get(SUMMARY_KEY)
            shared_chain = None if is_verified else _parse(stored)
            if shared_chain and chain.last - shared_chain.last <= _MOST_BEHIND and self._last_entry(shared_chain):
                self._copy.set_note(_SHARED_UP_TO, str(min(chain.last, shared_chain.last)))
                return
            self._copy.set_note(_SHARED_UP_TO, str(chain.last))  # first, so that a role that is denied asks once
            body = pack_summary(chain.stored())
            if stored is None or stored.body != body:
                self._bucket.put(SUMMARY_KEY, body, stored.version if stored else None)
        except HsmctlError as error:
            _logger.info("the summary of the journal was not shared: %s", error)

    def _last_entry(self, chain: Chain) -> BucketObject | None:
        """Return the entry with which a chain ends, if the bucket's journal has it."""
        entry = self._bucket.get(entry_key(chain.last))
        return entry if entry and chain.ends_with(entry.body) else None


def _parse(stored: BucketObject | None) -> Chain | None:
    return unpack_summary(stored.body, Chain.restore) if stored else None

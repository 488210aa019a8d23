"""Reads the HSMs' audit logs from CloudWatch Logs, newest entries first, at a bounded cost.

A caller describes the period and what it is looking for in a `LogRequest`. It gets one `HsmLog` for each log stream
(each HSM has one), which also records what was left out.

A small log is read whole. Of a large one, only three parts are fetched: the newest entries, those that the caller
searches for, and all entries of the opcodes that are rare in it. What has arrived by the deadline is kept.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.text_format import instant
from hsmctl.cluster.io.audit_log import PAGE, AuditLogEntries, AwsAuditLog
from hsmctl.cluster.rules.audit_actors import application_id, login_searches, with_actors
from hsmctl.cluster.rules.audit_log import ALARMING, LOGIN, ROUTINE, TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import EVERYTHING, LogSearch
from hsmctl.connection import Service

SMALL_LOG = 1_000
MEDIUM_LOG = 20_000
LARGE_LOG = 250_000
"""Numbers of entries up to which a log can be read whole. A thousand entries are about 0.4 MB."""
_LARGEST_PAGE = 10_000
_FREQUENT_ROUTINE = 25
_FREQUENT_OTHER = 1_000
"""After this many entries of an opcode, its older ones are left out. Opcodes that applications log with every request
have the lower limit `_FREQUENT_ROUTINE`."""
_FILTERED_PAGES = 16
_LOGIN_SEARCHES = 10
_LOGINS_PER_SEARCH = 50
_RESERVED_TIME_FRACTION = 0.1
"""The fraction of the remaining time that `reading_deadline` reserves for the caller."""
_LONGEST_SESSION = timedelta(hours=24)
"""How long before a command its login is looked for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRequest:
    """What to read of a cluster's audit logs."""

    cluster_id: str
    since: datetime
    until: datetime
    whole_up_to: int = SMALL_LOG
    """A log with at most so many entries in the period is read whole."""
    searches: Sequence[LogSearch] = ()
    """Searches for entries that the caller needs from a large log even if their opcode is frequent."""
    names_actors: bool = False
    """Whether to find the user behind each command."""


class AuditLogs(Service):
    """Reads the audit log streams of a cluster in parallel."""

    def read(self, request: LogRequest, streams: Sequence[str], deadline: float | None = None) -> dict[str, HsmLog]:
        """Return the log of each stream, by stream name. A failure is stored in that log's `error`.

        Args:
            deadline: When to stop waiting, on the monotonic clock; None sets no deadline of its own.
        """
        readers = {stream: _StreamReader(self.use(AwsAuditLog), request, stream) for stream in sorted(streams)}
        outcomes = fan_out(tuple(readers), lambda stream: readers[stream].read(), clock=self.clock, deadline=deadline)
        errors = {stream: outcome.error for stream, outcome in outcomes if isinstance(outcome, Failed)}
        logs = {}
        for stream, reader in readers.items():
            reader.is_abandoned = True
            logs[stream] = reader.log
            if not reader.has_read_period:
                logs[stream] = replace(reader.log, error=errors.get(stream))
        return logs


def reading_deadline(deadline: float, clock: Clock) -> float:
    """Return when to stop reading, so that a caller with this monotonic deadline still gets what has arrived."""
    return deadline - _RESERVED_TIME_FRACTION * max(0.0, deadline - clock.monotonic())


class _StreamReader:
    """Reads one log stream into `log`, which another thread may take at any time.

    Reading goes from the newest entries back in time, usually in pages of `PAGE` entries, but `log.entries` is sorted
    oldest first. A `cut_at` is the time at which a fetch stopped at its limit, so that older entries may be unread; it
    is None if the fetch reached the start of the period. `log.filtered_before` is the `cut_at` of the unfiltered
    reading: of older entries, only those that match a filter are fetched.

    `has_read_period` becomes true once the entries are fetched, even if the search for actors fails afterwards. The
    caller sets `is_abandoned` to prevent further requests.
    """

    def __init__(self, aws: AwsAuditLog, request: LogRequest, stream: str) -> None:
        self._aws = aws
        self._request = request
        self._stream = stream
        self.log = HsmLog()
        self.has_read_period = False
        self.is_abandoned = False

    def read(self) -> None:
        """Fill `log`.

        Raises:
            HsmctlError: CloudWatch Logs refused or did not answer.
        """
        cut_at = self._read_unfiltered()
        if cut_at:
            self._read_matches(cut_at)
            self._read_rare_opcodes(cut_at)
        self.has_read_period = True
        if self._request.names_actors:
            self._name_actors()

    def _read_unfiltered(self) -> datetime | None:
        """Read the newest entries, and all older ones too if there are few.

        An HSM numbers its entries consecutively, so the sequence numbers of the newest and the oldest entry give the
        size of the log without reading it. If the log is too large, the oldest entry of the part that was read is
        marked `follows_unread`, so that the entries before it do not count as lost.

        Returns the time before which entries are still unread, or None if the whole period was read.
        """
        request = self._request
        cut_at = self._read_page(request.until, PAGE)
        if cut_at is None:
            return None
        oldest = self._aws.oldest_entry(request.cluster_id, self._stream, request.since, request.until)
        entries = self.log.entries
        if oldest and entries and entries[-1].sequence - oldest.sequence < request.whole_up_to:
            for _ in range(request.whole_up_to // _LARGEST_PAGE + 1):
                cut_at = self._read_page(cut_at, min(_LARGEST_PAGE, request.whole_up_to))
                if cut_at is None:
                    return None
        if entries := self.log.entries:
            self.log = replace(self.log, entries=[replace(entries[0], follows_unread=True), *entries[1:]])
        if oldest:  # the oldest entry shows since when the HSM exists
            self._add([oldest])
        return cut_at

    def _read_page(self, until: datetime, max_entries: int) -> datetime | None:
        """Read about `max_entries` entries back from `until`; return where that stopped, or None at the end."""
        page = self._fetch(self._request.since, until, EVERYTHING, max_entries)
        self._add(page.entries, page.unreadable)
        self.log = replace(self.log, filtered_before=page.cut_at)
        return page.cut_at

    def _read_matches(self, cut_at: datetime) -> None:
        """Run the caller's searches on the unread part of the log, before `cut_at`."""
        for search in self._request.searches:
            matches = self._fetch(self._request.since, cut_at, search, PAGE)
            self._add_filtered(matches)
            if matches.cut_at:
                self.log = replace(self.log, has_too_many_matches=True)

    def _read_rare_opcodes(self, cut_at: datetime) -> None:
        """Go back page by page, and let CloudWatch Logs leave out each opcode that has turned out to be frequent.

        `log.left_out` maps each such opcode to the time before which it was left out; an opcode keeps the time at which
        it was first added. Raises Unreachable if `_FILTERED_PAGES` pages do not reach the start of the period.
        """
        for _ in range(_FILTERED_PAGES):
            left_out = {**dict.fromkeys(self._frequent_opcodes(), cut_at), **self.log.left_out}
            self.log = replace(self.log, left_out=left_out)
            page = self._fetch(self._request.since, cut_at, LogSearch(none_of=tuple(sorted(left_out))), PAGE)
            self._add_filtered(page)
            if page.cut_at is None:
                return
            cut_at = page.cut_at
        raise Unreachable(f"audit log of {self._stream}", f"too many entries to read back beyond {instant(cut_at)}")

    def _frequent_opcodes(self) -> Iterator[str]:
        for opcode, count in Counter(entry.opcode for entry in self.log.entries).items():
            if count >= (_FREQUENT_ROUTINE if opcode in ROUTINE else _FREQUENT_OTHER):
                yield opcode

    def _name_actors(self) -> None:
        """Fill in the actors from the logins that were read, and search for more logins where needed.

        Only the actors of the newest entries with an `ALARMING` opcode, such as a deletion of a user, are searched for.
        """
        # If older logins were left out as too frequent, the entries of that time cannot be matched to them.
        logins_since = self.log.left_out.get(LOGIN, self._request.since)
        self._copy_actors(with_actors(entry for entry in self.log.entries if entry.at >= logins_since))
        if self.log.entries and self.log.entries[0].sequence == 0 and not self.log.filtered_before:
            return  # the whole log was read
        unnamed = [
            entry for entry in self.log.entries if entry.opcode in ALARMING and entry.session and not entry.actor
        ]
        # The last entry is searched for first: the newest key deletion (TOMBSTONE), or else the newest entry.
        unnamed.sort(key=lambda entry: (entry.opcode == TOMBSTONE, entry.at))
        for _ in range(_LOGIN_SEARCHES):
            if not unnamed:
                return
            named = self._search_logins(unnamed[-1], unnamed)
            self._copy_actors(named)
            unnamed = [entry for entry in unnamed if entry not in named]

    def _search_logins(self, wanted: AuditEntry, unnamed: Sequence[AuditEntry]) -> set[AuditEntry]:
        """Fetch the logins before the `wanted` entry, and return the entries that they cover, with any actors found.

        An application is a group of sessions whose handles share their upper bits; it may log in with one session and
        work with others. So the logins of the whole application are fetched first. If there are too many (`cut_at` is
        set) and none of those fetched is of the wanted session, only that session's logins are fetched.

        The result always has `wanted`, even without an actor, so that the caller does not search for it again. It also
        has those `unnamed` entries (entries without an actor) that are of the same application or session, and lie in
        the period whose logins were fetched.
        """
        since = wanted.at - _LONGEST_SESSION
        of_application, of_session = login_searches(wanted)
        related = [entry for entry in unnamed if application_id(entry) == application_id(wanted)]
        logins = self._fetch(since, wanted.at + timedelta(milliseconds=1), of_application, _LOGINS_PER_SEARCH)
        if logins.cut_at and all(login.session != wanted.session for login in logins.entries):
            related = [entry for entry in related if entry.session == wanted.session]
            logins = self._fetch(since, wanted.at + timedelta(milliseconds=1), of_session, _LOGINS_PER_SEARCH)
        covered = {wanted, *(entry for entry in related if (logins.cut_at or since) <= entry.at <= wanted.at)}
        in_order = sorted({*covered, *logins.entries}, key=_position)
        return {entry for entry in with_actors(in_order) if entry in covered}

    def _fetch(self, since: datetime, until: datetime, search: LogSearch, max_entries: int) -> AuditLogEntries:
        if self.is_abandoned:
            raise Unreachable(f"audit log of {self._stream}", "nobody waits for it any longer")
        return self._aws.entries(self._request.cluster_id, self._stream, since, until, search=search, most=max_entries)

    def _add(self, entries: Iterable[AuditEntry], unreadable: int = 0) -> None:
        """Add entries to `log`. Pages overlap at their ends; an entry that was read before stays as it is."""
        in_order = sorted(dict.fromkeys((*self.log.entries, *entries)), key=_position)
        self.log = replace(self.log, entries=in_order, unreadable=self.log.unreadable + unreadable)

    def _add_filtered(self, page: AuditLogEntries) -> None:
        """Add the matches of a search, marked so that the entries between them do not count as lost."""
        self._add((replace(entry, follows_unread=True) for entry in page.entries), page.unreadable)

    def _copy_actors(self, entries: Iterable[AuditEntry]) -> None:
        """Copy the actors of these entries to the same entries in `log`."""
        named = {entry: entry for entry in entries if entry.actor}
        self.log = replace(self.log, entries=[named.get(entry, entry) for entry in self.log.entries])


def _position(entry: AuditEntry) -> tuple[datetime, int]:
    return entry.at, entry.sequence

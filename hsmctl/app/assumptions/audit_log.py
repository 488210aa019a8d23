"""Tests hsmctl's assumptions about the HSMs' audit logs in CloudWatch Logs, for `hsmctl doctor`.

It samples the last week of up to two HSMs, and checks the format of the entries, the searches that hsmctl relies on,
and how fast a new key reaches another HSM. The sampled entries are kept, so that `report.py` can list the names of
their fields in a bug report.
"""

from collections.abc import Callable, Mapping
from datetime import timedelta

from hsmctl.app.assumptions.result import Tested, holds, join_matching, not_tested, wrong
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import elapsed_text, pluralize
from hsmctl.cluster.io.audit_log import PAGE, AuditLogEntries, AwsAuditLog
from hsmctl.cluster.rules.audit_log import CREATES, INSERT, OPCODES, SUCCESS, AuditEntry
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.cluster.rules.log_search import EVERYTHING, FAILURES, LogSearch, key_and_user_searches
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import BUG_REPORT

OPCODE = r"CN_[A-Z0-9_]{1,40}"
_NEW_PAIR = "CN_GENERATE_KEY_PAIR"
_PERIOD = timedelta(days=7)
_MOST_HSMS = 2
_MOST_SEARCHES = 4
"""The number of searches for each HSM. Each search excludes the opcodes that were already seen, so that a busy log
shows its rare opcodes too."""
_MOST_LEFT_OUT = 24
"""The number of excluded opcodes that fit into one filter pattern."""
_NO_ENTRIES = not_tested("no entries were read; see audit-log")


class AuditLogAssumptions:
    """The tests of the audit logs. They must run in order: the first reads the entries for the others."""

    def __init__(self, connection: Connection, cluster: Cluster) -> None:
        self._log = connection.use(AwsAuditLog)
        self._cluster = cluster
        self._until = connection.clock.now()
        self._since = self._until - _PERIOD
        self._entries_by_hsm: dict[str, list[AuditEntry]] = {}
        self.unreadable_texts: list[str] = []
        """Some of the events that are no audit entries for hsmctl. They can have the names of users."""

    @property
    def entries(self) -> list[AuditEntry]:
        """Return the entries that were read."""
        return [entry for entries in self._entries_by_hsm.values() for entry in entries]

    def tests(self) -> Mapping[str, Callable[[], Tested]]:
        """Return each test by the name of its assumption."""
        return {
            "audit-log": self._test_format,
            "audit-search": self._test_searches,
            "key-sync-time": self._test_key_sync_time,
        }

    def _test_format(self) -> Tested:
        """Read sample entries, and test that they have the fields that hsmctl parses."""
        cluster_id = self._cluster.cluster_id
        # The stream that is named after the cluster logs its certificates, and belongs to no HSM.
        streams = [name for name in self._log.streams(cluster_id, self._since) if name != cluster_id]
        if other_streams := [name for name in streams if not name.startswith("hsm-")]:
            return wrong(f"{len(other_streams)} of {len(streams)} log streams are not named after an HSM")
        hsm_ids = [hsm.hsm_id for hsm in self._cluster.active_hsms if hsm.hsm_id in streams]
        unreadable = sum(self._read_samples(hsm_id) for hsm_id in hsm_ids[:_MOST_HSMS])
        entries = self.entries
        differences = sorted({_describe_missing_fields(entry) for entry in entries if entry.lacks})
        pairs = [entry for entry in entries if entry.opcode == _NEW_PAIR and entry.code == SUCCESS]
        if any(len(entry.handles) == 1 for entry in pairs):
            differences.append(f"entries of {_NEW_PAIR} have only one readable key handle")
        if unreadable:
            differences.append(f"{unreadable:,} of {len(entries) + unreadable:,} entries have an unknown format")
        if differences:
            return wrong("; ".join(differences))
        if not entries:
            fix = "after a login, run it again: " + Command("doctor", cluster=None)
            return not_tested(f"no HSM has logged anything for {elapsed_text(_PERIOD)}", fix)
        says = f"read {pluralize(len(entries), 'event')} in the expected format"
        if silent_hsms := len(self._cluster.active_hsms) - len(hsm_ids):
            says += f", but found no log stream for {silent_hsms} of {len(self._cluster.active_hsms)} HSMs"
            return not_tested(says, "some minutes after a login, run it again: " + Command("doctor", cluster=None))
        if new_opcodes := join_matching(OPCODE, {entry.opcode for entry in entries} - OPCODES.keys()):
            says += f"; not decoded, shown by name only: {new_opcodes}"
        return holds(says)

    def _read_samples(self, hsm_id: str) -> int:
        """Read the newest entries of an HSM, with as many opcodes as possible; return how many were unreadable.

        Each search reads one page and excludes the opcodes seen so far. The searches end when a page has unreadable
        events, or covers the whole period (`cut_at` is None), or adds no opcode to exclude.
        """
        entries = self._entries_by_hsm.setdefault(hsm_id, [])
        left_out: tuple[str, ...] = ()
        for _ in range(_MOST_SEARCHES):
            page = self._read(hsm_id, LogSearch(none_of=left_out))
            entries += page.entries
            self.unreadable_texts += page.unreadable_texts
            # The space keeps CN_GENERATE_KEY from matching CN_GENERATE_KEY_PAIR.
            seen_opcodes = tuple(dict.fromkeys(f"{entry.opcode} " for entry in entries))[:_MOST_LEFT_OUT]
            if page.unreadable or page.cut_at is None or seen_opcodes == left_out:
                return page.unreadable
            left_out = seen_opcodes
        return 0

    def _test_searches(self) -> Tested:
        """Test the searches by which hsmctl avoids reading whole logs.

        On the HSM with the most samples, a read of one entry must return the newest, the filter for failures must
        return no success, and the filters for a sampled key handle must find that key. The last is judged only if the
        search covered the whole period (`cut_at` is None).
        """
        hsm_id, entries = max(self._entries_by_hsm.items(), key=lambda item: len(item[1]), default=("", []))
        if not entries:
            return _NO_ENTRIES
        first_entries = self._read(hsm_id, most=1).entries
        newest_at = max(entry.at for entry in entries)
        if first_entries and first_entries[-1].at < newest_at - timedelta(minutes=1):
            return wrong("CloudWatch Logs does not return the newest entries first")
        if any(entry.code == SUCCESS for entry in self._read(hsm_id, FAILURES, most=20).entries):
            return wrong("a search for failures returns successful entries")
        handles = next((entry.handles[:1] for entry in reversed(entries) if entry.handles), ())
        for search in key_and_user_searches(handles):
            page = self._read(hsm_id, search)
            if page.cut_at is None and not any(handles[0] in entry.handles for entry in page.entries):
                return wrong("a search for the handle of a key does not find its entries")
        return holds("CloudWatch Logs filters the entries, and returns the newest first")

    def _test_key_sync_time(self) -> Tested:
        """Look for a new key that reached another HSM later than `SETTLED` (15 minutes).

        One HSM logs the creation of a key, and another logs an `INSERT` with the same handle when it receives its copy.
        That copy is the client's. AWS's own copies are not logged, so a quick one confirms nothing.
        """
        entries = [entry for entry in self.entries if entry.code == SUCCESS]
        if not entries:
            return _NO_ENTRIES
        creations = sorted((entry for entry in entries if entry.opcode in CREATES), key=lambda entry: entry.at)
        created_at = {handle: entry.at for entry in creations for handle in entry.handles}
        copies = [(handle, entry.at) for entry in entries if entry.opcode == INSERT for handle in entry.handles]
        delays = [copied_at - created_at[handle] for handle, copied_at in copies if handle in created_at]
        if not delays:
            return not_tested("the logs show no new key with its copy")
        longest = max(*delays, timedelta())
        says = f"the slowest of {pluralize(len(delays), 'new key')} reached another HSM after {elapsed_text(longest)}"
        if longest > SETTLED:
            return Tested(FindingLevel.WARN, says, BUG_REPORT)
        return not_tested(f"the logs show only the copies of clients, not those of AWS; {says}")

    def _read(self, hsm_id: str, search: LogSearch = EVERYTHING, most: int = PAGE) -> AuditLogEntries:
        return self._log.entries(self._cluster.cluster_id, hsm_id, self._since, self._until, search=search, most=most)


def _describe_missing_fields(entry: AuditEntry) -> str:
    opcode = join_matching(OPCODE, [entry.opcode]) or "an unknown opcode"
    return f"entries of {opcode} have no readable {' or '.join(entry.lacks)}"

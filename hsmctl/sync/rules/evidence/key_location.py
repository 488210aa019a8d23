"""Infers which HSM lacks a key, from three sources that each know a part.

cloudhsm-cli's *listing* names the keys that are not on every HSM, but not the HSMs. CloudWatch counts the keys of each
HSM; an HSM's *gap* is the highest count in the cluster minus its own count of the same minute. Each HSM's audit log has
the keys that it created or deleted. For example, if one key is missing and the counts are 40, 40 and 39, the third HSM
has a gap of 1 and probably lacks that key.

Counts and logs arrive minutes late, gaps can cancel, and copies that AWS makes are not logged. So an HSM is certain
only after a gap was steady for 15 minutes (`SETTLED`) and has no other explanation. A gap that is too large, or older
than a key, says nothing about that key.

`KeyLocator.locate` names the HSMs that lack the key, *candidates* that may lack it, and *holders* that have it. There
are only candidates if no gap is large enough, if counts and logs disagree, or if an HSM is joining, degraded or
disconnected.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.audit_log import OPCODES, find_missing_entries
from hsmctl.cluster.rules.count_gaps import FRESH, SETTLED, CountGaps, describe_counts
from hsmctl.cluster.rules.lasting_gaps import LastingGap
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.rules.observation import NEVER
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    Certainty,
    Clue,
    ClueSource,
    ClusterEvidence,
    KeyPast,
    format_minute,
)
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_events import LoggedKey, handle_of, logged_keys, without_session_keys

MISSING = "missing"
LOST = "lost"
HALF_DELETED = "half deleted"
_SAME_TIME = timedelta(minutes=5)
"""How far the minute of a count can be from the time of the log entry about the same change."""
_COUNTED_WITHIN = timedelta(minutes=3)
"""A count can include a key that was made this long after the count's time, because both times are rounded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLocation:
    """Where one key is missing."""

    hsms: tuple[str, ...]
    """The HSMs that lack it; empty if they cannot be named."""
    candidates: tuple[str, ...]
    """Other HSMs that may lack it."""
    holders: tuple[str, ...]
    """The HSMs that are known to have it."""
    certainty: Certainty
    cause: str
    """`lost` if the HSMs had it, `half deleted` if some logged its deletion, and else `missing`."""
    since: datetime | None
    """When it began to be missing, if that is known."""
    settled: bool
    """Whether it has lasted too long for a copy in progress."""
    clues: tuple[Clue, ...]


class KeyLocator:
    """Locates the keys that are not on every HSM, from one check's evidence and the last hour of key counts."""

    def __init__(self, evidence: ClusterEvidence, history: CountHistory) -> None:
        """Prepare what all missing keys have in common.

        `_missing_count` is the number of missing keys that can cause the gaps: all on a quiet cluster, and on a busy
        one only those that are not new (`overdue_keys`). `_whole_logs` are the audit logs without any known omission,
        in which the absence of an entry means something. `_deletions_fit` says that every missing key has a logged
        deletion, and that each HSM's gap equals the number of deletions that it logged.
        """
        self._evidence = evidence
        self._history = history
        self._now = evidence.at or NEVER  # evidence without a time has no counts, and nothing in it has lasted
        self._counts = history.persistent_gaps()
        # The counts of a busy cluster are reduced to the gaps that stay, which new keys do not cause.
        counted_keys = evidence.missing_keys if history.is_quiet else evidence.overdue_keys
        self._counted_references = {key.reference for key in counted_keys}
        self._missing_count = len(counted_keys)
        self._has_new_keys = len(evidence.overdue_keys) < len(evidence.missing_keys)
        self._whole_logs = evidence.whole_logs
        unbroken_logs = {hsm_id: log for hsm_id, log in evidence.logs.items() if not any(find_missing_entries(log))}
        made_after = {reference: age.made_after for reference, age in evidence.ages.items() if age.made_after}
        self._logged = logged_keys(evidence.missing_keys, unbroken_logs, made_after)
        deletions = Counter(hsm_id for logged in self._logged.values() for hsm_id in logged.deleted)
        self._deletions_fit = (
            self._counts is not None
            and all(logged.deleted for logged in self._logged.values())
            and all(gap == deletions[hsm_id] for hsm_id, gap in self._counts.gaps.items())
        )

    def explains(self, gap: LastingGap) -> bool:
        """Return whether the missing keys that were listed are enough to explain a gap.

        A key that is newer than the gap counts only if all keys were listed. The gap is then that of a series of new
        keys, each of which is still being copied when the next is made.
        """
        evidence = self._evidence
        explaining_keys = 0
        for key in evidence.missing_keys:
            earliest = evidence.ages.get(key.reference, KeyPast()).earliest
            if evidence.sees_every_key or not is_newer_than_gap(earliest, gap.since):
                explaining_keys += 1
        return gap.size <= explaining_keys

    def locate(self, key: ReportedKey) -> KeyLocation:
        """Return what the evidence says about a key that is not on every HSM.

        It gathers three values, which the helper methods take under the same names. `logged` is what the audit logs
        say: the HSMs whose last entry about the key is its creation or a copy (`holders`) or its deletion (`deleted`),
        and those on which a copy `failed`. `age` has when the key was created (`made_at`), or else the start of a check
        that did not list it yet (`made_after`); `earliest` is the first of these two that is known. `counts` has the
        `gaps` by HSM id and the minute `since` which they exist, or is None if they cannot be those of this key.
        """
        logged = self._logged[key.reference]
        age = self._evidence.ages.get(key.reference, KeyPast())
        counts = self._counts_about(key, logged)
        hsms, candidates, certain = self._suspects(key, logged, counts)
        cause = MISSING
        losing_ids: set[str] = set()
        if logged.deleted:
            cause = HALF_DELETED
        elif hsms and all(self._has_lost(hsm_id, key, age, counts) for hsm_id in hsms):
            cause = LOST
            losing_ids = hsms
        if counts:
            gap_since = counts.since
            settled = not self._is_new(counts.since)
        else:
            gap_since = None
            settled = self._listed_long_ago()
        return KeyLocation(
            hsms=tuple(sorted(hsms)),
            candidates=tuple(sorted(candidates - hsms)),
            holders=tuple(sorted(self._holders(counts) - hsms)),
            certainty=_certainty(hsms, candidates, certain=certain),
            cause=cause,
            since=min(logged.deleted.values(), default=_not_before_creation(gap_since, logged, age)),
            settled=settled,
            clues=(self._count_clue(counts), *self._log_clues(logged, losing_ids)),
        )

    def _counts_about(self, key: ReportedKey, logged: LoggedKey) -> CountGaps | None:
        """Return the counts if their gaps can be those of this key: not too large, and not older than the key."""
        counts = self._counts
        if (
            counts is None
            or key.reference not in self._counted_references
            or not 0 < max(counts.gaps.values()) <= self._missing_count
        ):
            return None
        earliest = logged.created_at or self._evidence.ages.get(key.reference, KeyPast()).earliest
        if earliest and earliest > counts.since + _SAME_TIME:
            return None
        return counts

    def _suspects(
        self, key: ReportedKey, logged: LoggedKey, counts: CountGaps | None
    ) -> tuple[set[str], set[str], bool]:
        """Return the HSMs that lack the key, the candidates, and whether the HSMs that lack it are certain.

        The counts name an HSM that is behind by as many keys as are missing. The logs name an HSM that deleted the key,
        or the one HSM that got no copy. Every HSM that is behind at all is a candidate.

        Certainty needs gaps that were steady for 15 minutes and have no other explanation: all keys were listed, or the
        logged deletions match the gaps exactly.
        """
        evidence = self._evidence
        deleted = set(logged.deleted)
        key_gaps = counts.gaps if counts else {}
        behind = {hsm_id for hsm_id, gap in key_gaps.items() if gap}
        # Once a check has seen the key on every HSM, the way it came there says nothing about who has lost it.
        was_everywhere = evidence.ages.get(key.reference, KeyPast()).was_everywhere
        failed = frozenset() if was_everywhere else logged.failed
        if not evidence.counts_fit_listing:
            return deleted, behind | failed, False
        named_by_counts = self._lacking_every_key(counts) if counts else set()
        counts_are_certain = evidence.sees_every_key and self._is_steady()
        if deleted:
            deletions_are_certain = self._deletions_fit and self._is_steady()
            if deleted <= named_by_counts:
                return named_by_counts, behind, counts_are_certain or deletions_are_certain
            return deleted, behind, deletions_are_certain
        named_by_logs = set() if was_everywhere else self._left_out_of_copy(key, logged)
        if named_by_counts and (evidence.sees_every_key or named_by_logs <= named_by_counts):
            return named_by_counts, behind, counts_are_certain
        counts_agree = not behind or (named_by_logs <= behind and not named_by_counts)
        if named_by_logs and counts_agree:
            return named_by_logs, behind, False
        return set(), behind | named_by_logs | failed, False

    def _lacking_every_key(self, counts: CountGaps) -> set[str]:
        """Return the HSMs that are behind by the number of missing keys, and so lack each of them.

        Several such HSMs are believed only if every crypto user's keys were listed, or if their gaps appeared in one
        step (`at_once`). Otherwise some gaps may belong to keys that the listing does not show.
        """
        hsm_ids = {hsm_id for hsm_id, gap in counts.gaps.items() if gap == self._missing_count}
        if len(hsm_ids) > 1 and not (self._evidence.sees_every_key or counts.at_once):
            return set()  # gaps that appeared one after the other are likely to be those of several keys
        return hsm_ids

    def _left_out_of_copy(self, key: ReportedKey, logged: LoggedKey) -> set[str]:
        """Return the one HSM that got no copy of the key, if the logs show one.

        The client that makes a key copies it to the other HSMs, which log that.

        AWS copies keys too, without an entry. So if only the HSM that made an older key has an entry, that shows
        nothing. Neither does the lack of an entry in a log that has omissions, or that began (with sequence number 0)
        more than 15 minutes after the key was made.
        """
        without_entry = {*self._evidence.compared} - logged.holders
        if not logged.holders or len(without_entry) != 1:
            return set()
        (hsm_id,) = without_entry
        if hsm_id in logged.failed or self._evidence.is_young(key):
            return without_entry
        if len(logged.holders) == 1 or hsm_id not in self._whole_logs:
            return set()
        first_entry = next((entry for entry in self._whole_logs[hsm_id] if entry.sequence == 0), None)
        if first_entry and logged.created_at and first_entry.at > logged.created_at + SETTLED:
            return set()  # it joined later, and got its keys from a backup
        return without_entry

    def _holders(self, counts: CountGaps | None) -> set[str]:
        """Return the HSMs with the highest count, if recent and exact counts show that they have every missing key.

        They have every missing key if another HSM is behind by all of them. On a quiet cluster it is also enough that
        they count as many keys as were listed, and that the gaps add up to at least the number of missing keys.
        """
        evidence = self._evidence
        if counts is None or self._now - counts.at > FRESH:
            return set()
        if not (evidence.sees_every_hsm and evidence.sees_every_key) or self._history.trend.smallest > 1:
            return set()
        counts_every_key = max(counts.counts.values()) == sum(key.token for key in evidence.keys or ())
        gaps_show_every_key = self._history.is_quiet and sum(counts.gaps.values()) >= self._missing_count
        if max(counts.gaps.values()) == self._missing_count or (counts_every_key and gaps_show_every_key):
            return {hsm_id for hsm_id, gap in counts.gaps.items() if not gap}
        return set()

    def _has_lost(self, hsm_id: str, key: ReportedKey, age: KeyPast, counts: CountGaps | None) -> bool:
        """Return whether an HSM that lacks the key once had it: its count fell, or its log shows the key.

        The fall counts only if the HSM is behind by all missing keys and the key is not newer than the gap. Nor does it
        count for a young key: that may still be on its way, while another key's deletion is not in the logs yet. In
        either case the HSM's log must have no omissions, because it could otherwise hide a deletion.
        """
        logged = self._logged[key.reference]
        count_fell = counts is not None and counts.count_fell(hsm_id) and self._missing_count == counts.gaps[hsm_id]
        count_fell &= not self._evidence.is_young(key)
        earliest = logged.created_at or age.earliest
        if counts and earliest and earliest >= counts.since:
            if self._other_keys_changed(counts.since - _SAME_TIME):
                return False  # the gap is older than the key, and can be that of the others
            count_fell = False  # the count before the fall did not include this key
        return hsm_id in self._whole_logs and (count_fell or hsm_id in logged.holders)

    def _other_keys_changed(self, since: datetime) -> bool:
        """Return whether the logs have recent entries about keys that are not missing."""
        missing_handles = {handle_of(key.reference) for key in self._evidence.missing_keys}
        return any(
            entry.at >= since and missing_handles.isdisjoint(entry.handles)
            for log in without_session_keys(self._evidence.logs).values()
            for entry in log
            if entry.handles
        )

    def _is_new(self, since: datetime) -> bool:
        """Return whether a difference that began at this time can still be a copy in progress."""
        return self._now - since < SETTLED

    def _listed_long_ago(self) -> bool:
        """Return whether a check of 15 minutes ago or more listed the same missing keys."""
        return any(not self._is_new(at) for at in self._evidence.listed_at)

    def _is_steady(self) -> bool:
        """Return whether a check at least 15 minutes ago listed the same keys, and the gaps have not changed since.

        It is False if the counts cannot be relied on: they are older than 5 minutes, they fluctuate too much to show
        the loss of one key (`trend.smallest` is above 1), or several HSMs are behind while new keys are being copied.
        """
        counts = self._counts
        if counts is None or self._now - counts.at > FRESH:
            return False
        if self._history.trend.smallest > 1 or (self._has_new_keys and sum(map(bool, counts.gaps.values())) > 1):
            return False  # a gap may be that of keys on their way
        return any(counts.steady_since < at and not self._is_new(at) for at in self._evidence.listed_at)

    def _count_clue(self, key_counts: CountGaps | None) -> Clue:
        """Say what the counts show. `key_counts` is None if their gaps cannot be those of the key."""
        counts = self._counts
        source = ClueSource.CLOUDWATCH
        if counts is None:
            says = "Not every HSM has a recent key count."
            last_counts = self._evidence.counts.get(KEY_METRIC, {})
            if len(set(last_counts.values())) > 1:
                says += f" Token keys last counted: {describe_counts(last_counts)}."
            return Clue("The counts are incomplete", says, source)
        behind = [gap for gap in counts.gaps.values() if gap]
        if not self._history.is_quiet:
            return _busy_count_clue(counts, is_about_key=key_counts is not None)
        if not behind:
            says = f"Each HSM had {pluralize(max(counts.counts.values()), 'key')} at {format_minute(counts.at)}."
            return Clue(
                "The counts are equal",
                f"{says} Metrics lag by minutes, and HSMs that lack different keys can have equal counts.",
                source,
            )
        says = f"Token keys: {describe_counts(counts.counts)}."
        if counts.before is not None:
            were = "were equal" if counts.at_once else "differed in another way"
            says += f" They {were} before {format_minute(counts.since)}."
        if key_counts is None:
            return Clue("The counts point to other keys", f"{says} This key does not explain that.", source)
        verb = "has" if len(behind) == 1 else "have"
        return Clue(f"{pluralize(len(behind), 'HSM')} {verb} fewer keys", says, source)

    def _log_clues(self, logged: LoggedKey, losing_ids: set[str]) -> Iterator[Clue]:
        """Say what the audit logs show about the key, or why they cannot. `losing_ids` are HSMs that lost it."""
        source = ClueSource.AUDIT_LOG
        if logged.deleted:
            when = format_minute(min(logged.deleted.values()))
            says = f"{', '.join(sorted(logged.deleted))} logged its deletion at {when}. Other HSMs still have it."
            yield Clue("The key was deleted on some HSMs", says, source)
        elif losing_ids:
            says = f"{', '.join(sorted(losing_ids))} seems to have had the key, and has logged no deletion."
            yield Clue("The key was probably lost", says, source)
        elif logged.holders or logged.failed:
            sentences = []
            if logged.created:
                hsm_id, entry = logged.created
                operation = OPCODES[entry.opcode].partition(":")[0].capitalize()
                sentences.append(f"{operation} on {hsm_id} at {format_minute(entry.at)}.")
            sentences.append(f"Logged on {len(logged.holders)} of {len(self._evidence.active)} HSMs.")
            if logged.failed:
                sentences.append(f"The copy failed on {', '.join(sorted(logged.failed))}.")
            sentences.append("Copies that AWS makes are not logged.")
            yield Clue("Audit log entries for the key", " ".join(sentences), source)
        elif self._evidence.doubtful_logs or not self._evidence.logs:
            says = "The key may have been deleted on some HSMs only."
            yield Clue(f"The audit logs {self._evidence.log_shortcoming or 'were not read'}", says, source)


def is_newer_than_gap(made_after: datetime | None, gap_since: datetime) -> bool:
    """Return whether a key is known to have been made after a gap in the counts began."""
    return made_after is not None and made_after > gap_since + _COUNTED_WITHIN


def _busy_count_clue(counts: CountGaps, *, is_about_key: bool) -> Clue:
    source = ClueSource.CLOUDWATCH
    gap_texts = [f"{pluralize(gap, 'key')} on {hsm_id}" for hsm_id, gap in sorted(counts.gaps.items()) if gap]
    if not gap_texts:
        return Clue("No count stays behind", "The key counts keep changing, and no HSM stays behind.", source)
    says = (
        f"The key counts keep changing, but a gap has stayed since {format_minute(counts.since)}: "
        f"{'; '.join(gap_texts)}."
    )
    if is_about_key:
        return Clue("A count stays behind", says, source)
    return Clue("The counts point to other keys", f"{says} This key does not explain that.", source)


def _not_before_creation(gap_since: datetime | None, logged: LoggedKey, age: KeyPast) -> datetime | None:
    """Return since when a key is missing: since the gap began or the key was made, whichever is later.

    It is None without a gap. It is also None if only a lower bound of the key's creation is known (`made_after`),
    because the key may then be newer than the gap. If nothing is known of its age, the gap's beginning counts.
    """
    if gap_since is None:
        return None
    if made_at := logged.created_at or age.made_at:
        return max(gap_since, made_at)
    if age.made_after:
        return None
    return gap_since


def _certainty(hsms: set[str], candidates: set[str], *, certain: bool) -> Certainty:
    if hsms:
        return Certainty.CERTAIN if certain else Certainty.PROBABLE
    if candidates:
        return Certainty.CANDIDATES
    return Certainty.UNKNOWN

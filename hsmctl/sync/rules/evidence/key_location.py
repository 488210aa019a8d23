"""Which HSM lacks a key, inferred from three sources that each know a part.

cloudhsm-cli names the keys that are not on every HSM, CloudWatch counts the keys of each HSM, and each HSM logs the
keys that it created or deleted. Counts and logs arrive minutes late, gaps in counts can cancel, and copies that AWS
makes are not logged. So an HSM is certain only if nothing has changed for 15 minutes and no other reading is possible.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hsmctl.base.text_format import counted
from hsmctl.cluster.rules.audit_log import OPCODES, SUCCESS, AuditEntry, gaps
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, Certainty, Clue, ClusterEvidence, minute
from hsmctl.sync.rules.evidence.count_gaps import SETTLED, CountGaps, count_gaps, odd_ones

MISSING = "missing"
LOST = "lost"
HALF_DELETED = "half deleted"
_CREATES = frozenset({"CN_GENERATE_KEY", "CN_GENERATE_KEY_PAIR", "CN_UNWRAP_KEY", "CN_CREATE_OBJECT", "CN_DERIVE_KEY"})
_INSERT = "CN_INSERT_MASKED_OBJECT_USER"
_TOMBSTONE = "CN_TOMBSTONE_OBJECT"
_FRESH = timedelta(minutes=5)
"""The age up to which counts describe the present."""
_SAME_TIME = timedelta(minutes=5)
"""How far the minute of a count can be from the time of the log entry about the same change."""

_Events = Sequence[tuple[str, AuditEntry]]
"""Entries about one key with the HSMs that logged them, oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLocation:
    """Where one key is missing."""

    hsms: tuple[str, ...]
    """The HSMs that lack it; empty if they cannot be named."""
    candidates: tuple[str, ...]
    """Other HSMs that may lack it."""
    certainty: Certainty
    cause: str
    """missing, lost or half deleted."""
    since: datetime | None
    settled: bool
    """Whether it has lasted too long for a copy in progress."""
    clues: tuple[Clue, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Logged:
    """What the audit logs show about one key since its handle was last given to a key."""

    created: tuple[str, AuditEntry] | None = None
    holders: frozenset[str] = frozenset()
    deleted: Mapping[str, datetime] = field(default_factory=dict)
    failed: frozenset[str] = frozenset()
    """The HSMs on which a copy failed."""


class KeyLocator:
    """Joins the evidence about the keys that are not on every HSM."""

    def __init__(self, evidence: ClusterEvidence) -> None:
        self._evidence = evidence
        self._missing = len(evidence.missing_keys)
        self._counts = _recent_counts(evidence)
        self._whole_logs = {name: log for name, log in evidence.logs.items() if not any(gaps(log))}
        events = _events(self._whole_logs)
        self._logged = {key.reference: _replayed(events.get(_handle(key), ())) for key in evidence.missing_keys}
        deletions = Counter(hsm_id for logged in self._logged.values() for hsm_id in logged.deleted)
        self._deletions_fit = (
            self._counts is not None
            and all(logged.deleted for logged in self._logged.values())
            and all(gap == deletions[hsm_id] for hsm_id, gap in self._counts.gaps.items())
        )

    @property
    def explains_counts(self) -> bool:
        """Whether the listed keys are enough to explain every difference in the latest counts."""
        counts = self._evidence.counts.get(KEY_METRIC, {}).values()
        return max(counts, default=0) - min(counts, default=0) <= self._missing

    def locate(self, key: ReportedKey) -> KeyLocation:
        """What the evidence says about a key that is not on every HSM."""
        logged = self._logged[key.reference]
        counts = self._counts_about(logged)
        hsms, candidates, certain = self._suspects(logged, counts)
        cause = MISSING
        losers: set[str] = set()
        if logged.deleted:
            cause = HALF_DELETED
        elif hsms and all(self._has_lost(hsm_id, logged, counts) for hsm_id in hsms):
            cause = LOST
            losers = hsms
        if counts:
            gap_since = counts.since
            settled = not self._is_new(counts.since)
        else:
            gap_since = None
            settled = self._listed_long_ago()
        return KeyLocation(
            hsms=tuple(sorted(hsms)),
            candidates=tuple(sorted(candidates - hsms)),
            certainty=_certainty(hsms, candidates, certain=certain),
            cause=cause,
            since=min(logged.deleted.values(), default=gap_since),
            settled=settled,
            clues=(self._count_clue(counts), *self._log_clues(logged, losers)),
        )

    def _counts_about(self, logged: _Logged) -> CountGaps | None:
        """The counts, if their gaps can be those of this key: not too large, and not older than the key."""
        counts = self._counts
        if counts is None or not 0 < max(counts.gaps.values()) <= self._missing:
            return None
        if logged.created:
            _, creation = logged.created
            if creation.at > counts.since + _SAME_TIME:
                return None
        return counts

    def _suspects(self, logged: _Logged, counts: CountGaps | None) -> tuple[set[str], set[str], bool]:
        """The HSMs that lack the key, the candidates, and whether the first are certain."""
        evidence = self._evidence
        deleted = set(logged.deleted)
        key_gaps = counts.gaps if counts else {}
        behind = {hsm_id for hsm_id, gap in key_gaps.items() if gap}
        if not evidence.sees_every_hsm:
            return deleted, behind | logged.failed, False
        # An HSM that is behind by the number of missing keys lacks each of them.
        by_counts = {hsm_id for hsm_id in behind if key_gaps[hsm_id] == self._missing}
        if counts and len(by_counts) > 1 and not (evidence.sees_every_key or counts.at_once):
            by_counts = set()  # gaps that appeared one after the other are likely to be those of several keys
        counts_are_certain = evidence.sees_every_key and self._is_steady()
        if deleted:
            deletions_are_certain = self._deletions_fit and self._is_steady()
            if deleted <= by_counts:
                return by_counts, behind, counts_are_certain or deletions_are_certain
            return deleted, behind, deletions_are_certain
        without_entry = {*evidence.active} - logged.holders
        by_logs = set()
        if logged.holders and len(without_entry) == 1:
            by_logs = without_entry
        if by_counts and (evidence.sees_every_key or by_logs <= by_counts):
            return by_counts, behind, counts_are_certain
        counts_agree = not behind or (by_logs <= behind and not by_counts)
        if by_logs and counts_agree:
            return by_logs, behind, False
        return set(), behind | by_logs | logged.failed, False

    def _has_lost(self, hsm_id: str, logged: _Logged, counts: CountGaps | None) -> bool:
        """Whether the HSM had the key and logged no deletion."""
        fell = counts is not None and counts.fell(hsm_id) and self._missing == counts.gaps[hsm_id]
        return not logged.deleted and hsm_id in self._whole_logs and (fell or hsm_id in logged.holders)

    def _is_new(self, since: datetime) -> bool:
        return self._evidence.at is None or self._evidence.at - since < SETTLED

    def _listed_long_ago(self) -> bool:
        return any(not self._is_new(at) for at in self._evidence.listed_at)

    def _is_steady(self) -> bool:
        """Whether a check of 15 minutes ago or more listed the same keys, and no count has changed since."""
        counts = self._counts
        now = self._evidence.at
        if counts is None or now is None or now - counts.at > _FRESH:
            return False
        return any(counts.steady_since < at and not self._is_new(at) for at in self._evidence.listed_at)

    def _count_clue(self, key_counts: CountGaps | None) -> Clue:
        counts = self._counts
        source = "CloudWatch"
        if counts is None:
            return Clue("The counts are incomplete", "Not every HSM has a recent key count.", source)
        behind = [gap for gap in counts.gaps.values() if gap]
        if not behind:
            says = f"Each HSM had {counted(max(counts.counts.values()), 'key')} at {minute(counts.at)}."
            return Clue(
                "The counts are equal",
                f"{says} Metrics lag by minutes, and HSMs that lack different keys can have equal counts.",
                source,
            )
        says = f"Token keys: {odd_ones(counts.counts)}."
        if counts.before is not None:
            were = "were equal" if counts.at_once else "differed in another way"
            says += f" They {were} before {minute(counts.since)}."
        if key_counts is None:
            return Clue("The counts point to other keys", f"{says} This key does not explain that.", source)
        verb = "has" if len(behind) == 1 else "have"
        return Clue(f"{counted(len(behind), 'HSM')} {verb} fewer keys", says, source)

    def _log_clues(self, logged: _Logged, losers: set[str]) -> Iterator[Clue]:
        source = "audit log"
        if logged.deleted:
            when = minute(min(logged.deleted.values()))
            says = f"{', '.join(sorted(logged.deleted))} logged its deletion at {when}. Other HSMs still have it."
            yield Clue("The key was deleted on some HSMs", says, source)
        elif losers:
            says = f"{', '.join(sorted(losers))} had the key and has logged no deletion."
            yield Clue("The key was lost", says, source)
        elif logged.holders or logged.failed:
            sentences = []
            if logged.created:
                hsm_id, entry = logged.created
                operation = OPCODES[entry.opcode].partition(":")[0].capitalize()
                sentences.append(f"{operation} on {hsm_id} at {minute(entry.at)}.")
            sentences.append(f"Logged on {len(logged.holders)} of {len(self._evidence.active)} HSMs.")
            if logged.failed:
                sentences.append(f"The copy failed on {', '.join(sorted(logged.failed))}.")
            sentences.append("Copies that AWS makes are not logged.")
            yield Clue("Audit log entries for the key", " ".join(sentences), source)
        elif not self._evidence.logs:
            yield Clue("The audit logs were not read", "The key may have been deleted on some HSMs only.", source)


def _recent_counts(evidence: ClusterEvidence) -> CountGaps | None:
    counts = count_gaps(evidence.series.get(KEY_METRIC, {}), evidence.active)
    if counts and evidence.at and evidence.at - counts.at <= SETTLED:
        return counts
    return None


def _certainty(hsms: set[str], candidates: set[str], *, certain: bool) -> Certainty:
    if hsms:
        return Certainty.CERTAIN if certain else Certainty.PROBABLE
    if candidates:
        return Certainty.CANDIDATES
    return Certainty.UNKNOWN


def _handle(key: ReportedKey) -> int:
    """The audit log's handle is the key reference in decimal."""
    try:
        return int(key.reference, 16)
    except ValueError:
        return 0


def _events(logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[int, _Events]:
    """The creations, copies and deletions, by handle."""
    events: dict[int, list[tuple[str, AuditEntry]]] = {}
    wanted = {*_CREATES, _INSERT, _TOMBSTONE}
    entries = [(hsm_id, entry) for hsm_id, log in logs.items() for entry in log if entry.opcode in wanted]
    for hsm_id, entry in sorted(entries, key=_in_time_order):
        for handle in entry.handles:
            events.setdefault(handle, []).append((hsm_id, entry))
    return events


def _in_time_order(event: tuple[str, AuditEntry]) -> tuple[datetime, int]:
    _, entry = event
    return entry.at, entry.sequence


def _replayed(events: _Events) -> _Logged:
    created = None
    last_entries = dict[str, AuditEntry]()
    failed = set[str]()
    for hsm_id, entry in events:
        if entry.code != SUCCESS:
            if entry.opcode == _INSERT:
                failed.add(hsm_id)
            continue
        if entry.opcode in _CREATES:  # handles are used again
            created = (hsm_id, entry)
            last_entries = {}
            failed = set()
        last_entries[hsm_id] = entry
    deleted = {hsm_id: entry.at for hsm_id, entry in last_entries.items() if entry.opcode == _TOMBSTONE}
    holders = frozenset(last_entries.keys() - deleted.keys())
    return _Logged(created=created, holders=holders, deleted=deleted, failed=frozenset(failed - holders))

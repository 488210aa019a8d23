"""Finds the keys and users that were reported earlier in a new listing, or their deletion in the audit logs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import CREATES, INSERT, SUCCESS, TOMBSTONE, AuditEntry, gaps
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.state.rules.observation import Finding, Observation, SeenKey, Sighting, Subject, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED
from hsmctl.token.rules.key import ObjectClass, text

CLOCKS_APART = timedelta(minutes=10)
"""How far before and after a look the logs are searched, because it may have been made by another clock."""
LOG_DELAY = timedelta(minutes=15)
"""After this time a deletion is expected in the audit logs."""
_CREATES = {*CREATES, "CN_CREATE_USER", "CN_CREATE_CO"}
_DELETES = {TOMBSTONE, "CN_DELETE_USER"}


def seen_key(key: ReportedKey) -> SeenKey:
    """A key of cloudhsm-cli, without the values about which HSMs disagree."""

    def agreed(value: str) -> str:
        return "" if value == INCONSISTENT else value

    return SeenKey(
        label=text(agreed(key.label).encode(errors="replace")),
        reference=key.reference,
        object_class=agreed(key.object_class),
        check_value=agreed(key.check_value),
        owner=next(iter(key.owners), "").lower(),
    )


class KeyIndex:
    """Finds a key again. References are used again, labels change and repeat, and PKCS#11 shows no reference."""

    def __init__(self, keys: Iterable[SeenKey]) -> None:
        self._by_reference = defaultdict(list)
        self._by_label = defaultdict(list)
        for key in keys:
            self._by_label[key.label].append(key)
            if key.reference:
                self._by_reference[key.reference].append(key)

    def same_as(self, key: SeenKey) -> list[SeenKey]:
        """The keys that can be this one."""
        candidates = dict.fromkeys((*self._by_reference[key.reference], *self._by_label[key.label]))
        return [candidate for candidate in candidates if _is_same(key, candidate)]

    def copies_of(self, key: SeenKey) -> list[SeenKey]:
        """The keys with its label and value, as one that was imported again."""
        if not key.check_value:
            return []
        return [copy for copy in self._by_label[key.label] if replace(copy, reference=key.reference) == key]


def _is_same(first: SeenKey, second: SeenKey) -> bool:
    if first.object_class and second.object_class and first.object_class != second.object_class:
        return False
    if not (first.reference and second.reference):
        return first.label == second.label
    if first.reference != second.reference:
        return False
    if first.check_value and second.check_value:
        return first.check_value == second.check_value
    return first.label == second.label or not (first.label and second.label)


def with_problem_ids(findings: Iterable[Finding], problems: Sequence[OpenProblem]) -> Iterator[Finding]:
    """The findings, in which a key that was reported before continues its problem."""
    unused_ids = defaultdict(list)  # machines that did not share their state may each have given it one
    for problem in problems:
        if problem.finding.key:
            unused_ids[problem.finding.key].append(problem.finding.problem_id)
    reported = KeyIndex(unused_ids)
    for finding in findings:
        key = finding.key
        if key is None:
            yield finding
            continue
        problem_ids = [problem_id for earlier in reported.same_as(key) for problem_id in unused_ids.pop(earlier, [])]
        for problem_id in problem_ids or [f"key {key.reference} {key.object_class} {key.check_value} {key.label}"]:
            yield replace(finding, problem_id=problem_id)


def key_sightings(
    problems: Sequence[OpenProblem], in_order: Mapping[SeenKey, bool], subjects: Collection[Subject]
) -> dict[str, Sighting]:
    """What a listing of every HSM shows of the reported keys; it can miss none of these subjects."""
    listed = KeyIndex(in_order)
    sightings = {}
    for problem in problems:
        finding = problem.finding
        if finding.key is None:
            continue
        keys = listed.same_as(finding.key) or listed.copies_of(finding.key)
        is_listed_by_owner = bool(finding.key.owner) and keys_of(finding.key.owner) in subjects
        if keys and all(in_order[key] for key in keys):
            sightings[finding.problem_id] = Sighting.IN_ORDER
        elif not keys and (finding.subject in subjects or is_listed_by_owner):
            sightings[finding.problem_id] = Sighting.ABSENT
    return sightings


def logged_sighting(problem: OpenProblem, logs: Mapping[str, HsmLog], look: Observation) -> Sighting | None:
    """What the logs say about a key or user that a look no longer lists. Those of HSMs that are gone count too."""
    key = problem.finding.key
    hsms_then = {*problem.found_in.scope.hsms}
    if _has_deletion(problem, {hsm_id: log.entries for hsm_id, log in logs.items()}):
        return Sighting.DELETED
    if key and key.owner and key.object_class != ObjectClass.PUBLIC and keys_of(key.owner) not in look.scope.subjects:
        # Its owner may only have stopped sharing it.
        return None if hsms_then.issubset(look.scope.hsms) else Sighting.ABSENT
    whole_logs = {hsm_id for hsm_id, log in logs.items() if not log.doubt and not any(gaps(log.entries))}
    are_read = whole_logs >= {*hsms_then, *look.scope.hsms}
    are_due = problem.vanished_in is not None and look.at - problem.vanished_in.at >= LOG_DELAY
    if are_read and are_due and (key is None or (key.reference and not _are_late(logs, problem))):
        return Sighting.NO_DELETION
    return Sighting.ABSENT


def _are_late(logs: Mapping[str, HsmLog], problem: OpenProblem) -> bool:
    """Whether an HSM's log has entries, but not yet the login of the look that missed the key."""
    missed_in = problem.vanished_in or problem.found_in
    asked = (logs[hsm_id] for hsm_id in missed_in.scope.hsms if hsm_id in logs)
    return any(log.entries and not log.reaches(missed_in.at - CLOCKS_APART) for log in asked)


def _has_deletion(problem: OpenProblem, logs: Mapping[str, Sequence[AuditEntry]]) -> bool:
    """Whether an HSM deleted it or its owner."""
    finding = problem.finding
    last_seen = problem.found_in.at
    handle = handle_of(finding.key.reference) if finding.key else 0
    reuses = [
        entry.at
        for log in logs.values()
        for entry in log
        if entry.opcode in CREATES and handle in entry.handles and entry.at > last_seen + CLOCK_DIFFERENCE
    ]
    for hsm_id, log in logs.items():
        entries = [entry for entry in log if entry.code == SUCCESS and entry.at >= last_seen - CLOCKS_APART]
        about_key = [entry for entry in entries if handle and handle in entry.handles]
        about_owner = [entry for entry in entries if not entry.handles and entry.user.lower() == finding.owner]
        if reuses:  # copies from then on are those of another key
            reused_at = min(reuses) - CLOCK_DIFFERENCE
            about_key = [entry for entry in about_key if entry.opcode != INSERT or entry.at < reused_at]
        if finding.cause == HALF_DELETED and hsm_id in finding.hsms:
            about_key = _since_return(about_key, last_seen)
            about_owner = []
        owner_seen = last_seen
        if finding.key is None and about_owner:
            owner_seen = about_owner[-1].at  # a user is repaired by creating it again
        if _ends_deleted(about_key, last_seen) or _ends_deleted(about_owner, owner_seen):
            return True
    return False


def _since_return(entries: Sequence[AuditEntry], last_seen: datetime) -> list[AuditEntry]:
    """The entries since a half deleted key was copied back to an HSM that had deleted it."""
    was_deleted = False
    for index, entry in enumerate(entries):
        if entry.opcode == INSERT and (was_deleted or entry.at > last_seen):
            return list(entries[index:])
        was_deleted = entry.opcode == TOMBSTONE or was_deleted
    return []


def _ends_deleted(entries: Sequence[AuditEntry], last_seen: datetime) -> bool:
    """Whether they delete what was seen then, and not an earlier or later holder of its handle or name."""
    is_deleted = False
    for entry in entries:
        if entry.opcode in _CREATES and entry.at > last_seen + CLOCK_DIFFERENCE:
            break
        if entry.opcode in _CREATES or entry.opcode == INSERT:
            is_deleted = False
        elif entry.opcode in _DELETES:
            is_deleted = True
    return is_deleted

"""Decides what became of a key or user about which an earlier sync check stored a problem.

The result is a `Sighting`, which the new check stores in its observation. `key_sightings` first looks at the new
listing of keys: a key is `IN_ORDER` (consistent, which closes the problem) or `ABSENT`. For an absent key or user,
`logged_sighting` then searches the HSMs' audit logs: it is `DELETED`, which also closes the problem, or there is
`NO_DELETION`, which means that it is lost.

For example, a key is reported at 10:00 to be on one HSM only, and no HSM lists it at 11:00. It is `ABSENT`. If the
complete logs still have no deletion at 11:15, it becomes `NO_DELETION`.

The hard part is to recognize the same key, because labels repeat and key references (handles, in the logs) are reused.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import CREATES, INSERT, SUCCESS, AuditEntry, find_missing_entries
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.state.rules.observation import CLOCKS_APART, Observation, SeenKey, Sighting, StoredFinding, Subject, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.deletion_count import deletes_key
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED
from hsmctl.token.rules.key import ObjectClass, text

LOG_DELAY = timedelta(minutes=15)
"""After this time a deletion is expected in the audit logs."""
_CREATES = {*CREATES, "CN_CREATE_USER", "CN_CREATE_CO"}
_DELETE_USER = "CN_DELETE_USER"


def seen_key(key: ReportedKey) -> SeenKey:
    """Return what identifies a key that cloudhsm-cli listed, without the values about which HSMs disagree."""

    def unless_inconsistent(value: str) -> str:
        return "" if value == INCONSISTENT else value

    return SeenKey(
        label=text(unless_inconsistent(key.label).encode(errors="replace")),
        reference=key.reference,
        object_class=unless_inconsistent(key.object_class),
        check_value=unless_inconsistent(key.check_value),
        owner=next(iter(key.owners), "").lower(),
    )


class KeyIndex:
    """Finds a key of one check among the keys of another.

    No single value identifies a key: references are reused, labels change and repeat, and PKCS#11 shows no reference.
    """

    def __init__(self, keys: Iterable[SeenKey]) -> None:
        self._by_reference = defaultdict(list)
        self._by_label = defaultdict(list)
        for key in keys:
            self._by_label[key.label].append(key)
            if key.reference:
                self._by_reference[key.reference].append(key)

    def same_as(self, key: SeenKey) -> list[SeenKey]:
        """Return the indexed keys that can be the same object as this key."""
        candidates = dict.fromkeys((*self._by_reference[key.reference], *self._by_label[key.label]))
        return [candidate for candidate in candidates if _is_same(key, candidate)]

    def copies_of(self, key: SeenKey) -> list[SeenKey]:
        """Return the keys that equal this one in all but the reference, as after it was imported again."""
        if not key.check_value:
            return []
        return [copy for copy in self._by_label[key.label] if replace(copy, reference=key.reference) == key]


def _is_same(first: SeenKey, second: SeenKey) -> bool:
    """Return whether two descriptions can be of the same key. An empty value is unknown.

    Without both references the label decides. With equal references the check value decides, or else the label.
    """
    if first.object_class and second.object_class and first.object_class != second.object_class:
        return False
    if not (first.reference and second.reference):
        return first.label == second.label
    if first.reference != second.reference:
        return False
    if first.check_value and second.check_value:
        return first.check_value == second.check_value
    return first.label == second.label or not (first.label and second.label)


def with_problem_ids(findings: Iterable[StoredFinding], problems: Sequence[OpenProblem]) -> Iterator[StoredFinding]:
    """Yield the findings, giving each finding about a key the id of the open problem that it continues.

    A key without an open problem gets a new id. A key with several open problems is yielded once for each.
    """
    unused_ids = defaultdict(list)  # machines that did not share their state may each have given it one
    for problem in problems:
        if problem.finding.key:
            unused_ids[problem.finding.key].append(problem.finding.problem_id)
    reported_index = KeyIndex(unused_ids)
    for finding in findings:
        key = finding.key
        if key is None:
            yield finding
            continue
        problem_ids = [
            problem_id for earlier_key in reported_index.same_as(key) for problem_id in unused_ids.pop(earlier_key, [])
        ]
        for problem_id in problem_ids or [f"key {key.reference} {key.object_class} {key.check_value} {key.label}"]:
            yield replace(finding, problem_id=problem_id)


def key_sightings(
    problems: Sequence[OpenProblem],
    in_order: Mapping[SeenKey, bool],
    subjects: Collection[Subject],
    hsm_ids: Collection[str],
) -> dict[str, Sighting]:
    """Return what a listing of every HSM shows about the keys of open problems, by problem id.

    A key is `IN_ORDER` if it is listed and consistent, also if it was imported again under another reference. It is
    `ABSENT` if it is not listed although the listing would have shown it. For that, the listing must cover the subject
    under which the key was reported, or the keys of its owner. It is `ABSENT` too if the HSMs agree only after all that
    had its right value have left.

    Args:
        in_order: Each listed key, and whether it is consistent on all HSMs.
        subjects: The subjects for which the listing is complete.
    """
    listed_index = KeyIndex(in_order)
    sightings = {}
    for problem in problems:
        finding = problem.finding
        if finding.key is None:
            continue
        matching_keys = listed_index.same_as(finding.key) or listed_index.copies_of(finding.key)
        is_listed_by_owner = bool(finding.key.owner) and keys_of(finding.key.owner) in subjects
        if matching_keys and all(in_order[key] for key in matching_keys):
            is_gone = gone_value_holders(problem, hsm_ids)
            sightings[finding.problem_id] = Sighting.ABSENT if is_gone else Sighting.IN_ORDER
        elif not matching_keys and (finding.subject in subjects or is_listed_by_owner):
            sightings[finding.problem_id] = Sighting.ABSENT
    return sightings


def gone_value_holders(problem: OpenProblem, hsm_ids: Collection[str]) -> tuple[str, ...]:
    """Return the HSMs on which a differing key was read with its right value, if all of them have left."""
    reading = problem.reading
    if reading is None or reading.is_partial or not {*reading.holders}.isdisjoint((*hsm_ids, *reading.hsms)):
        return ()
    return reading.holders


def logged_sighting(problem: OpenProblem, logs: Mapping[str, HsmLog], observation: Observation) -> Sighting | None:
    """Return what the audit logs show about a key or user that a check no longer lists.

    1. If any HSM logged its deletion, even one that has left since, it is `DELETED`.

    2. If it is a private or secret key whose owner's keys were not listed, the owner may only have stopped sharing it.
    The result is None, which leaves the problem as it is. But if an HSM has left since the report, the key may have
    gone with it, and is `ABSENT`.

    3. It is `NO_DELETION`, so lost, only if a deletion could not have been overlooked. The logs of all HSMs of then and
    now must have no gaps, and no reading or parsing fault (`doubt`). It must have been absent for 15 minutes
    (`vanished_in` is the check that first missed it). A key must also have a reference to search for, and the logs must
    not be late.

    4. Otherwise it stays `ABSENT`.

    Args:
        problem: The open problem. `found_in` is the observation that last reported it.
        logs: The audit logs by HSM id.
        observation: The observation of the check that is running.
    """
    key = problem.finding.key
    hsms_then = {*problem.found_in.scope.hsms}
    if _has_deletion(problem, {hsm_id: log.entries for hsm_id, log in logs.items()}):
        return Sighting.DELETED
    if (
        key
        and key.owner
        and key.object_class != ObjectClass.PUBLIC
        and keys_of(key.owner) not in observation.scope.subjects
    ):
        # Its owner may only have stopped sharing it.
        return None if hsms_then.issubset(observation.scope.hsms) else Sighting.ABSENT
    complete_log_ids = {
        hsm_id for hsm_id, log in logs.items() if not log.doubt and not any(find_missing_entries(log.entries))
    }
    are_all_logs_complete = complete_log_ids >= {*hsms_then, *observation.scope.hsms}
    is_deletion_overdue = problem.vanished_in is not None and observation.at - problem.vanished_in.at >= LOG_DELAY
    if (
        are_all_logs_complete
        and is_deletion_overdue
        and (key is None or (key.reference and not _are_logs_late(logs, problem)))
    ):
        return Sighting.NO_DELETION
    return Sighting.ABSENT


def _are_logs_late(logs: Mapping[str, HsmLog], problem: OpenProblem) -> bool:
    """Return whether an HSM's log has entries, but not yet the login of the check that missed the key."""
    missed_in = problem.vanished_in or problem.found_in
    relevant_logs = (logs[hsm_id] for hsm_id in missed_in.scope.hsms if hsm_id in logs)
    return any(log.entries and not log.reaches(missed_in.at - CLOCKS_APART) for log in relevant_logs)


def _has_deletion(problem: OpenProblem, logs: Mapping[str, Sequence[AuditEntry]]) -> bool:
    """Return whether an HSM logged the deletion of the problem's key or user, or of the key's owner.

    Each HSM's log is judged alone, from `CLOCKS_APART` before the last report on. Two series of its successful entries
    are replayed: those with the key's handle, and those about the user `finding.owner`. That is the key's owner, whose
    deletion removes the key too, or the user whom the problem is about. Three cases need care:

    1. The handle was given to a new key after the last report. Copies from then on are of the new key, and are ignored
    so that they do not undo the deletion. `CLOCK_DIFFERENCE`, one minute, allows for the HSM's clock.

    2. The problem is `HALF_DELETED`: some HSMs logged the key's deletion and others kept it, as one does that was away.
    That deletion explains the key's end too.

    3. The problem is about a user. Deleting and creating a user again is how it is repaired, so a later creation is of
    the same user. The replay therefore runs to the user's last entry, and only the final state counts.
    """
    finding = problem.finding
    last_seen = problem.found_in.at
    handle = handle_of(finding.key.reference) if finding.key else 0
    if finding.cause == HALF_DELETED:
        return True
    reuse_times = [
        entry.at
        for log in logs.values()
        for entry in log
        if entry.opcode in CREATES and handle in entry.handles and entry.at > last_seen + CLOCK_DIFFERENCE
    ]
    for log in logs.values():
        entries = [entry for entry in log if entry.code == SUCCESS and entry.at >= last_seen - CLOCKS_APART]
        key_entries = [entry for entry in entries if handle and handle in entry.handles]
        owner_entries = [entry for entry in entries if not entry.handles and entry.user.lower() == finding.owner]
        if reuse_times:  # copies from then on are those of another key
            reused_at = min(reuse_times) - CLOCK_DIFFERENCE
            key_entries = [entry for entry in key_entries if entry.opcode != INSERT or entry.at < reused_at]
        owner_seen = last_seen
        if finding.key is None and owner_entries:
            owner_seen = owner_entries[-1].at  # a user is repaired by creating it again
        if _ends_deleted(key_entries, last_seen) or _ends_deleted(owner_entries, owner_seen):
            return True
    return False


def _ends_deleted(entries: Sequence[AuditEntry], last_seen: datetime) -> bool:
    """Return whether the entries leave the key or user that existed at `last_seen` deleted.

    A creation up to then, or a copy, undoes an earlier deletion. A creation after it is of another key or user with the
    same handle or name, so the entries from there on are ignored.
    """
    is_deleted = False
    for entry in entries:
        if entry.opcode in _CREATES and entry.at > last_seen + CLOCK_DIFFERENCE:
            break
        if entry.opcode in _CREATES or entry.opcode == INSERT:
            is_deleted = False
        elif entry.opcode == _DELETE_USER or deletes_key(entry):
            is_deleted = True
    return is_deleted

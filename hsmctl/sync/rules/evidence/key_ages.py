"""Works out how old a key is that some HSM lacks, to tell a new key that is being copied from a lost one.

AWS reports no age, and audit logs arrive minutes late. So each sync check stores short digests of the keys that it
listed (`with_listing`), and the next check compares its own keys with them (`key_ages`).

For example, a check at 10:00 lists the key A on every HSM and does not list B. At 10:05 both are missing on one HSM. B
was created after 10:00, so AWS may still be copying it. A had been everywhere, so it cannot be a copy in progress.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.state.rules.note_values import MissingTimes, StoredKeyDigests
from hsmctl.state.rules.notes import KEY_DIGESTS, MISSING_TIMES, WORKING_KEY_DIGESTS, Note, Unreadable
from hsmctl.state.rules.observation import Memory, Observation, StoredFinding, keys_of
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, KeyPast
from hsmctl.sync.rules.evidence.key_events import handle_of, logged_keys
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.sightings import KeyIndex, seen_key
from hsmctl.sync.rules.evidence.stored_findings import from_details

_MIN_TIME_BETWEEN_LISTINGS = timedelta(minutes=5)
"""The shortest distance between two of the `MissingTimes`."""
_MAX_LISTING_TIMES = 13
"""How many times are kept: an hour's worth, which is as far back as counts are read."""


def tells_age_of(listing: StoredKeyDigests, key: ReportedKey, now: datetime) -> bool:
    """Return whether a listing has the key, or is so recent that a key which it lacks is new.

    A key counts as new for 15 minutes (`SETTLED`).
    """
    digest = _digest(key)
    return digest in listing.complete or digest in listing.others or now - listing.at < SETTLED


def key_digests(evidence: ClusterEvidence, began: datetime) -> StoredKeyDigests | None:
    """Return the digests of the keys that a check has listed; None if it may have missed keys of its users.

    An incomplete listing must not be stored: the next check would take the keys that it missed for new ones. It may be
    incomplete if the query of the client host failed (`EvidenceLevel.HOST`), if cloudhsm-cli announced more keys
    (`total`) than it returned, or if the host may have missed an HSM that works.

    A key is stored as `complete` if it is on every HSM (its `coverage` is FULL), or was so earlier. Any other token key
    is stored with the time after which it was made, so that later checks still know that time.

    Args:
        began: When the check began to read.
    """
    if evidence.keys is None or EvidenceLevel.HOST in evidence.failures:
        return None
    if (evidence.total or 0) > len(evidence.keys):
        return None
    if (evidence.connected or 0) < len({*evidence.active, *evidence.degraded} - {*evidence.silent}):
        return None
    complete_keys = set()
    other_keys = {}
    for key in evidence.keys:
        age = evidence.ages.get(key.reference, KeyPast())
        if key.coverage == FULL or age.was_everywhere:
            complete_keys.add(_digest(key))
        elif key.token:
            other_keys[_digest(key)] = age.made_after
    same_keys = (key for key in evidence.keys if key.coverage == FULL and not key.differing)
    return StoredKeyDigests(
        at=began,
        users=frozenset(evidence.as_users),
        hsms=frozenset(evidence.compared),
        complete=frozenset(complete_keys),
        others=other_keys,
        members=frozenset(evidence.answering_ids),
        handles=frozenset(handle_of(key.reference) for key in same_keys),
        user_names=frozenset(user.name for user in evidence.users or () if not user.troubles),
    )


def with_listing(observation: Observation, evidence: ClusterEvidence, began: datetime, now: datetime) -> Observation:
    """Add the notes from which the next check tells a key's age and how long it has been missing.

    `evidence.listed_at` has the times at which earlier checks found the same keys overdue, as returned by
    `earlier_listing_times`. `now` is added if there are overdue keys, unless the last time is under five minutes old.
    """
    if evidence.keys is None:
        return observation
    times = evidence.listed_at
    if evidence.overdue_keys and (not times or now - times[-1] >= _MIN_TIME_BETWEEN_LISTINGS):
        times = (*times, now)[-_MAX_LISTING_TIMES:]
    observation = MISSING_TIMES.added_to(observation, MissingTimes(keys=_missing_digest(evidence), times=times))
    listing = key_digests(evidence, began)
    note = WORKING_KEY_DIGESTS if evidence.silent else KEY_DIGESTS
    return note.added_to(observation, listing) if listing else observation


def earlier_listing_times(evidence: ClusterEvidence, memory: Memory) -> tuple[datetime, ...]:
    """Return the times at which earlier checks found exactly these keys missing, with no other result between."""
    missing = _last_note(memory, MISSING_TIMES, evidence)
    return missing.times if missing and missing.keys == _missing_digest(evidence) else ()


def key_ages(
    evidence: ClusterEvidence, memory: Memory, logs: Mapping[str, Sequence[AuditEntry]]
) -> Mapping[str, KeyPast]:
    """Return what is known about the age of each key that is not on every HSM, by key reference.

    Each `KeyPast` is filled from three sources:

    1. The previous check's listing gives `was_everywhere` or `made_after`; see `_age_from_previous_listing`.

    2. The audit logs give the creation time, `made_at`. A log with gaps is still used, because it can show a creation.

    3. The unresolved problems of earlier checks give `was_reported`: the key has a problem other than being copied. If
    that problem is at least 15 minutes old, longer than a copy takes, the key `is_overdue`.

    The first source drops `was_everywhere` if an HSM has joined since, which may not have received the key yet. A key
    that was already reported keeps it, so that adding an HSM does not hide a known loss.

    Args:
        logs: The entries of each HSM's audit log, by HSM id.
    """
    previous_listing = newest_key_digests(evidence, memory)
    ages = {key.reference: _age_from_previous_listing(key, evidence, previous_listing) for key in evidence.missing_keys}
    made_after = {reference: age.made_after for reference, age in ages.items() if age.made_after}
    log_by_reference = logged_keys(evidence.missing_keys, logs, made_after)
    findings = (problem.finding for problem in unclosed_problems(memory.observations))
    findings_by_key = {finding.key: finding for finding in findings if finding.key and not finding.is_new}
    reported_index = KeyIndex(findings_by_key)
    for key in evidence.missing_keys:
        made_at = log_by_reference[key.reference].created_at
        reported_keys = reported_index.same_as(seen_key(key))
        was_reported = bool(reported_keys)
        is_overdue = any(_has_lasted(findings_by_key[reported_key], evidence.at) for reported_key in reported_keys)
        if (
            was_reported and previous_listing and _digest(key) in previous_listing.complete
        ):  # also if an HSM has joined since
            ages[key.reference] = KeyPast(was_everywhere=True)
        ages[key.reference] = replace(
            ages[key.reference], made_at=made_at, was_reported=was_reported, is_overdue=is_overdue
        )
    return ages


def last_key_digests(evidence: ClusterEvidence, memory: Memory) -> StoredKeyDigests | None:
    """Return the keys of the last check that reached all HSMs, if that is known."""
    return _last_note(memory, KEY_DIGESTS, evidence)


def newest_key_digests(evidence: ClusterEvidence, memory: Memory) -> StoredKeyDigests | None:
    """Return the keys of the previous check, also if it has reached only the working HSMs."""
    of_all = last_key_digests(evidence, memory)
    of_working = _last_note(memory, WORKING_KEY_DIGESTS, evidence)
    if of_all and of_working:
        is_better = of_working.at > of_all.at and of_working.users >= of_all.users.intersection(evidence.as_users)
        return of_working if is_better else of_all
    return of_all or of_working


def _has_lasted(finding: StoredFinding, now: datetime | None) -> bool:
    """Return whether a stored finding has existed for 15 minutes or more."""
    stored = from_details(finding.details)
    return bool(now and stored and stored.since and now - stored.since >= SETTLED)


def _last_note[T](memory: Memory, note: Note[T], evidence: ClusterEvidence) -> T | None:
    """Return the newest value; None if there is none or it cannot be read, which leaves the ages of keys unknown.

    An observation that covers the same crypto users is preferred, because a colleague may check as other users.
    """
    observations = list(filter(note.is_in, memory.observations))
    wanted_subjects = set(map(keys_of, evidence.as_users))
    by_same_users = [observation for observation in observations if wanted_subjects <= observation.scope.subjects]
    value = note.newest(by_same_users or observations)
    return None if isinstance(value, Unreadable) else value


def _missing_digest(evidence: ClusterEvidence) -> str:
    """Return a digest of the overdue keys, the HSMs and the users, to recognize the same result later."""
    names = (*sorted(key.reference for key in evidence.overdue_keys), *sorted(evidence.active), *evidence.as_users)
    return hashlib.sha256(" ".join(names).encode(errors="replace")).hexdigest()


def _age_from_previous_listing(
    key: ReportedKey, evidence: ClusterEvidence, previous_listing: StoredKeyDigests | None
) -> KeyPast:
    """Return what the previous listing alone tells about a key's age; an empty `KeyPast` if nothing.

    A key that was on all HSMs then `was_everywhere`, unless an HSM has joined since. A key that was already missing
    somewhere keeps the time that was stored with it.

    A key that the listing lacks was made after it, provided that the listing would have shown the key. So the user who
    lists the key now must have listed keys then, too. And the key must not be merely `shared` with that user, because
    an old key may have been shared since.

    `unavailable_keys` are the keys because of which cloudhsm-cli refused a whole listing. If such a key's check value
    is unknown, its digest cannot be computed, and nothing is known.
    """
    if previous_listing is None or (key in evidence.unavailable_keys and not key.check_value):  # its digest is unknown
        return KeyPast()
    digest = _digest(key)
    if digest in previous_listing.complete:
        return KeyPast(was_everywhere=previous_listing.hsms >= {*evidence.compared})
    if digest in previous_listing.others:
        return KeyPast(made_after=previous_listing.others[digest])
    user = evidence.listed_by.get(key.reference, evidence.as_user)
    if user not in previous_listing.users or user in key.shared:  # an old key may just have been shared
        return KeyPast()
    return KeyPast(made_after=previous_listing.at)


def _digest(key: ReportedKey) -> str:
    """Return a short digest that identifies a key. It includes the check value, because references are reused."""
    return hashlib.sha256(f"{key.reference} {key.check_value}".encode(errors="replace")).hexdigest()[:12]

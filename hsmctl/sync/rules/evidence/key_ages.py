"""How old a key is. AWS reports no age, and audit logs arrive minutes late, so each check notes what it has listed.

A key that the last listing lacked was made after it. One that it showed on every HSM is no longer being copied.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.base.json_encoding import encoded
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.state.rules.observation import Finding, Memory, keys_of
from hsmctl.state.rules.open_problems import unclosed
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceLevel, KeyAge
from hsmctl.sync.rules.evidence.key_events import logged_keys
from hsmctl.sync.rules.evidence.stored_findings import from_details
from hsmctl.sync.rules.sightings import KeyIndex, seen_key

_INVENTORY = "inventory"
_LISTING = "listing"
"""The details of an observation: the listed keys, and when the same keys were listed as missing."""
_BETWEEN_LISTINGS = timedelta(minutes=5)
_LISTINGS = 13
"""The times of an hour of listings are kept, as far back as counts are read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredKeyDigests:
    """Stores the token keys that one check listed on all HSMs, each by its digest."""

    at: datetime
    """When the check began."""
    users: frozenset[str]
    hsms: frozenset[str]
    complete: frozenset[str]
    """The keys that all of these HSMs have or had."""
    others: Mapping[str, datetime | None]
    """The other keys, with the time after which they were made, if it is known."""

    def tells_age_of(self, key: ReportedKey, now: datetime) -> bool:
        """Return whether it has the key, or is so recent that a key which it lacks is new."""
        digest = _digest(key)
        return digest in self.complete or digest in self.others or now - self.at < SETTLED

    def to_details(self) -> object:
        """Return the JSON values that are stored."""
        return encoded(
            {
                "at": self.at,
                "users": sorted(self.users),
                "hsms": sorted(self.hsms),
                "complete": " ".join(sorted(self.complete)),
                "others": self.others,
            }
        )

    @classmethod
    def from_details(cls, details: object) -> StoredKeyDigests | None:
        """Return the listing that was stored; None if the details are no listing."""
        match details:
            case {"at": str(at), "users": [*users], "hsms": [*hsms], "complete": str(complete), "others": dict(others)}:
                return cls(
                    at=datetime.fromisoformat(at),
                    users=frozenset(users),
                    hsms=frozenset(hsms),
                    complete=frozenset(complete.split()),
                    others={digest: time and datetime.fromisoformat(time) for digest, time in others.items()},
                )
        return None


def key_digests(evidence: ClusterEvidence, began: datetime) -> StoredKeyDigests | None:
    """Return what a check has listed; None if it can have missed keys of its users."""
    if evidence.keys is None or EvidenceLevel.HOST in evidence.failures:
        return None
    if (evidence.total or 0) > len(evidence.keys):
        return None
    if (evidence.connected or 0) < len(evidence.active) + len(evidence.degraded):
        return None
    complete = set()
    others = {}
    for key in evidence.keys:
        age = evidence.ages.get(key.reference, KeyAge())
        if key.coverage == FULL or age.was_everywhere:
            complete.add(_digest(key))
        elif key.token:
            others[_digest(key)] = age.made_after
    return StoredKeyDigests(
        at=began,
        users=frozenset(evidence.as_users),
        hsms=frozenset(evidence.active),
        complete=frozenset(complete),
        others=others,
    )


def listing_details(evidence: ClusterEvidence, began: datetime, now: datetime) -> dict[str, object]:
    """Return what the next check needs of this one to tell how old a key is, and for how long it has been missing."""
    if evidence.keys is None:
        return {}
    times = evidence.listed_at
    if evidence.overdue_keys and (not times or now - times[-1] >= _BETWEEN_LISTINGS):
        times = (*times, now)[-_LISTINGS:]
    details = {_LISTING: encoded({"keys": _missing_digest(evidence), "times": times})}
    if listing := key_digests(evidence, began):
        details[_INVENTORY] = listing.to_details()
    return details


def listed_at(evidence: ClusterEvidence, memory: Memory) -> tuple[datetime, ...]:
    """Return when earlier checks listed exactly these missing keys, with no other result in between."""
    match _last_details(memory, _LISTING, evidence):
        case {"keys": digest, "times": [*times]} if digest == _missing_digest(evidence):
            return tuple(map(datetime.fromisoformat, times))
    return ()


def key_ages(
    evidence: ClusterEvidence, memory: Memory, logs: Mapping[str, Sequence[AuditEntry]]
) -> Mapping[str, KeyAge]:
    """Return the age of each key that is not on every HSM, by reference. A log need not be whole to show a creation."""
    earlier = last_key_digests(evidence, memory)
    ages = {key.reference: _by_listing(key, evidence, earlier) for key in evidence.missing_keys}
    made_after = {reference: age.made_after for reference, age in ages.items() if age.made_after}
    logged = logged_keys(evidence.missing_keys, logs, made_after)
    findings = (problem.finding for problem in unclosed(memory.observations))
    findings_by_key = {finding.key: finding for finding in findings if finding.key and not finding.is_new}
    reported = KeyIndex(findings_by_key)
    for key in evidence.missing_keys:
        made_at = logged[key.reference].created_at
        reported_keys = reported.same_as(seen_key(key))
        was_reported = bool(reported_keys)
        is_overdue = any(_has_lasted(findings_by_key[reported_key], evidence.at) for reported_key in reported_keys)
        if was_reported and earlier and _digest(key) in earlier.complete:  # also if an HSM has joined since
            ages[key.reference] = KeyAge(was_everywhere=True)
        ages[key.reference] = replace(
            ages[key.reference], made_at=made_at, was_reported=was_reported, is_overdue=is_overdue
        )
    return ages


def last_key_digests(evidence: ClusterEvidence, memory: Memory) -> StoredKeyDigests | None:
    """Return the keys that the previous check listed, if that is known."""
    return StoredKeyDigests.from_details(_last_details(memory, _INVENTORY, evidence))


def _has_lasted(finding: Finding, now: datetime | None) -> bool:
    stored = from_details(finding.details)
    return bool(now and stored and stored.since and now - stored.since >= SETTLED)


def _last_details(memory: Memory, name: str, evidence: ClusterEvidence) -> object:
    """Return the details of the newest listing, if possible by the same users: a colleague may check as others."""
    looks = [look for look in reversed(memory.observations) if name in look.details]
    subjects = set(map(keys_of, evidence.as_users))
    by_same_users = [look for look in looks if subjects <= look.scope.subjects]
    return next((look.details[name] for look in by_same_users or looks), None)


def _missing_digest(evidence: ClusterEvidence) -> str:
    names = (*sorted(key.reference for key in evidence.overdue_keys), *sorted(evidence.active), *evidence.as_users)
    return hashlib.sha256(" ".join(names).encode(errors="replace")).hexdigest()


def _by_listing(key: ReportedKey, evidence: ClusterEvidence, earlier: StoredKeyDigests | None) -> KeyAge:
    if earlier is None or (key in evidence.unavailable_keys and not key.check_value):  # its digest is unknown
        return KeyAge()
    digest = _digest(key)
    if digest in earlier.complete:
        return KeyAge(was_everywhere=earlier.hsms >= {*evidence.active})
    if digest in earlier.others:
        return KeyAge(made_after=earlier.others[digest])
    user = evidence.listed_by.get(key.reference, evidence.as_user)
    if user not in earlier.users or user in key.shared:  # an old key may just have been shared
        return KeyAge()
    return KeyAge(made_after=earlier.at)


def _digest(key: ReportedKey) -> str:
    """Identify a key by a digest. References are used again, so the check value is part of it."""
    return hashlib.sha256(f"{key.reference} {key.check_value}".encode(errors="replace")).hexdigest()[:12]

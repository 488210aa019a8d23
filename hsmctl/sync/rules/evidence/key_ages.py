"""How old a key is. AWS reports no age, and audit logs arrive minutes late, so each check notes what it has listed.

A key that the last listing lacked was made after it. One that it showed on every HSM is no longer being copied.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from hsmctl.base.json_encoding import encoded
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceLevel, KeyAge
from hsmctl.sync.rules.evidence.key_events import logged_keys


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyListing:
    """The token keys that one check listed on all HSMs, each by its digest."""

    at: datetime
    """When the check began."""
    users: frozenset[str]
    hsms: frozenset[str]
    complete: frozenset[str]
    """The keys that all of these HSMs have or had."""
    others: Mapping[str, datetime | None]
    """The other keys, with the time after which they were made, if it is known."""

    def to_details(self) -> object:
        """The JSON values that are stored."""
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
    def from_details(cls, details: object) -> KeyListing | None:
        """The listing that was stored; None if the details are no listing."""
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


def key_listing(evidence: ClusterEvidence, began: datetime) -> KeyListing | None:
    """What a check has listed; None if it can have missed keys of its users."""
    if evidence.keys is None or evidence.failures.keys() - {EvidenceLevel.CONTROL}:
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
    return KeyListing(
        at=began,
        users=frozenset(evidence.as_users),
        hsms=frozenset(evidence.active),
        complete=frozenset(complete),
        others=others,
    )


def key_ages(
    evidence: ClusterEvidence, earlier: KeyListing | None, logs: Mapping[str, Sequence[AuditEntry]]
) -> Mapping[str, KeyAge]:
    """The age of each key that is not on every HSM, by reference. A log need not be whole to show a creation."""
    ages = {key.reference: _by_listing(key, evidence, earlier) for key in evidence.missing_keys}
    made_after = {reference: age.made_after for reference, age in ages.items() if age.made_after}
    logged = logged_keys(evidence.missing_keys, logs, made_after)
    return {reference: replace(age, made_at=logged[reference].created_at) for reference, age in ages.items()}


def _by_listing(key: ReportedKey, evidence: ClusterEvidence, earlier: KeyListing | None) -> KeyAge:
    if earlier is None:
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
    """References are used again, so the check value is part of it."""
    return hashlib.sha256(f"{key.reference} {key.check_value}".encode(errors="replace")).hexdigest()[:12]

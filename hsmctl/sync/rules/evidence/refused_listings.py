"""What it shows if the key availability check refuses a whole listing: a key is on only one of the connected HSMs."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.state.rules.observation import Memory, SeenKey, keys_of
from hsmctl.state.rules.open_problems import unclosed
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.token.rules.key_availability import NEEDED_HSMS


def with_unavailable_keys(evidence: ClusterEvidence, memory: Memory) -> ClusterEvidence:
    """Add the keys that caused the refusals to the evidence. An HSM that comes, goes or fails can cause them too."""
    if (evidence.connected or 0) < NEEDED_HSMS or evidence.moving or evidence.degraded or evidence.unhealthy:
        return evidence
    keys = []
    listed_by = dict(evidence.listed_by)
    for user, refusal in evidence.refused_listings.items():
        for key in _causes(user, refusal.reference, memory):
            if key.reference not in listed_by:
                listed_by[key.reference] = user
                keys.append(_as_missing(key))
    return replace(evidence, unavailable_keys=tuple(keys), listed_by=listed_by)


def _causes(user: str, reference: str, memory: Memory) -> list[SeenKey]:
    """Return the keys that a reading found on one HSM, unless the refusal names another; a key may have no name."""
    read_keys = []
    named_key = SeenKey(label="", reference=reference)
    for problem in unclosed(memory.observations):
        key = problem.finding.key
        if key is None or not key.reference or problem.vanished_in:
            continue
        if key.reference == reference:
            named_key = key
        if problem.reading and len(problem.reading.holders) == 1 and problem.finding.subject == keys_of(user):
            read_keys.append(key)
    if read_keys and (not reference or named_key in read_keys):
        return read_keys
    return [named_key]


def _as_missing(key: SeenKey) -> ReportedKey:
    return ReportedKey(
        reference=key.reference,
        label=key.label,
        object_class=key.object_class,
        check_value=key.check_value,
        coverage=INCONSISTENT,
        owners={key.owner: INCONSISTENT} if key.owner else {},
    )

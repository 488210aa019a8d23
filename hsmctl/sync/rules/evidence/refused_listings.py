"""Infers a missing key from a key listing that was refused.

The Client SDK's key availability check refuses to use a key that is on fewer than two HSMs, and one such key can make a
whole listing fail. If the client host is connected to two or more HSMs and none is failing or changing, the refusal
itself shows that a key is on only one of them. That key is added to the evidence as `inconsistent`, so that the check
reports "not in sync" and not just "incomplete". Its name comes from the error or from stored problems, and may stay
unknown.
"""

from dataclasses import replace

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.state.rules.observation import Memory, SeenKey, keys_of
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.token.rules.key_availability import NEEDED_HSMS


def with_unavailable_keys(evidence: ClusterEvidence, memory: Memory) -> ClusterEvidence:
    """Return the evidence with the keys that caused its refused listings, as its `unavailable_keys`.

    Add nothing while an HSM is joining or leaving (`moving`), degraded or unhealthy, because that can cause refusals
    too.

    Args:
        evidence: What this check has read. `refused_listings` has the refusals by crypto user, and `listed_by` has, by
            key reference, the first user who listed each key.
        memory: The stored results of earlier checks of the cluster, which may know the keys.
    """
    if (evidence.connected or 0) < NEEDED_HSMS or evidence.moving or evidence.degraded or evidence.unhealthy:
        return evidence
    keys = []
    listed_by = dict(evidence.listed_by)
    for user, refusal in evidence.refused_listings.items():
        for key in _keys_behind_refusal(user, refusal.reference, memory):
            if key.reference not in listed_by:
                listed_by[key.reference] = user
                keys.append(_to_inconsistent_key(key))
    return replace(evidence, unavailable_keys=tuple(keys), listed_by=listed_by)


def _keys_behind_refusal(user: str, reference: str, memory: Memory) -> list[SeenKey]:
    """Return the keys that probably caused the refusal of this user's listing.

    These are the user's keys that an earlier `--via each-hsm` found on one HSM only, unless the error names another
    key. Otherwise it is the key that the error names, or one without a name.

    The earlier results are the problems that are still open. A problem with `vanished_in` is skipped, because a later
    check no longer listed its key at all.

    Args:
        reference: The key reference in the error; empty if it has none.
    """
    single_copy_keys = []
    named_key = SeenKey(label="", reference=reference)
    for problem in unclosed_problems(memory.observations):
        key = problem.finding.key
        if key is None or not key.reference or problem.vanished_in:
            continue
        if key.reference == reference:
            named_key = key
        if problem.reading and len(problem.reading.holders) == 1 and problem.finding.subject == keys_of(user):
            single_copy_keys.append(key)
    if single_copy_keys and (not reference or named_key in single_copy_keys):
        return single_copy_keys
    return [named_key]


def _to_inconsistent_key(key: SeenKey) -> ReportedKey:
    """Return a stored key as cloudhsm-cli would list it if an HSM lacked it."""
    return ReportedKey(
        reference=key.reference,
        label=key.label,
        object_class=key.object_class,
        check_value=key.check_value,
        coverage=INCONSISTENT,
        owners={key.owner: INCONSISTENT} if key.owner else {},
    )

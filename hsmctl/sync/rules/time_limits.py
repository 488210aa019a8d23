"""How long checks may take unless --timeout is given. They suffice for 32 HSMs."""

from __future__ import annotations

EVIDENCE_SECONDS = 180.0
"""For AWS and a client host that lists many keys."""
SHORTEST_SECONDS = 10.0
_SECONDS_PER_REPLICA = 2.0
_DEEP_SECONDS_PER_REPLICA = 10.0
_SECONDS_PER_SINGLE_HSM = 20.0
COMPARISON_HELP = "2s per HSM or token, at least 10s"
DEEP_HELP = "with --deep 10s each, at least 3m"


def comparison_seconds(replicas: int, *, deep: bool) -> float:
    """For reading so many HSMs or tokens over PKCS#11; with `deep` every key is used."""
    if deep:
        return max(EVIDENCE_SECONDS, replicas * _DEEP_SECONDS_PER_REPLICA)
    return max(SHORTEST_SECONDS, replicas * _SECONDS_PER_REPLICA)


def each_hsm_seconds(hsms: int) -> float:
    """For logging in to so many HSMs one after the other through a client host."""
    return max(EVIDENCE_SECONDS, hsms * _SECONDS_PER_SINGLE_HSM)

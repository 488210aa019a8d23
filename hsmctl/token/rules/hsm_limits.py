"""Capacity limits of CloudHSM by HSM type (user guide, AWS CloudHSM quotas); none can be raised.

The limits of a cluster and of each of its HSMs are the same, because all HSMs hold the same keys and users.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

NEARLY = 80
"""The percentage of a limit from which its use causes a warning (user guide, hsm-metrics-cw)."""
FULL = 95
"""The percentage of a limit from which its use is critical."""

HSMS = 28
"""Maximum HSMs in a cluster."""

SESSIONS = 2_048
"""Maximum open sessions of an HSM (user guide, hsm-metrics-cw)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Capacity of an HSM."""

    keys: int
    asymmetric: int
    """Maximum asymmetric keys, which also count as keys."""
    users: int


_LIMITS: Mapping[str, Limits] = {
    "hsm1.medium": Limits(keys=3_300, asymmetric=3_300, users=250),
    "hsm2m.medium": Limits(keys=16_666, asymmetric=3_333, users=1_024),
}


def limits(hsm_type: str) -> Limits:
    """Return the limits of an HSM type. An unknown type gets those of the newest."""
    return _LIMITS.get(hsm_type, _LIMITS["hsm2m.medium"])


def is_nearly_full(used: int, limit: int) -> bool:
    """Return whether so much of a limit is used that it causes a warning."""
    return 100 * used >= NEARLY * limit

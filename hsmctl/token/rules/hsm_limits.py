"""Capacity limits of CloudHSM (user guide, AWS CloudHSM quotas); none can be raised.

The limits of a cluster and of each of its HSMs are the same, because all HSMs hold the same keys and users.
"""

from hsmctl.token.rules.hsm_types import Limits, type_named

NEARLY = 80
"""The percentage of a limit from which its use causes a warning (user guide, hsm-metrics-cw)."""
FULL = 95
"""The percentage of a limit from which its use is critical."""

HSMS = 28
"""Maximum HSMs in a cluster."""

SESSIONS = 2_048
"""Maximum open sessions of an HSM (user guide, hsm-metrics-cw)."""


def limits(hsm_type: str) -> Limits:
    """Return the limits of an HSM type. An unknown type gets those of the newest."""
    return type_named(hsm_type).limits


def is_nearly_full(used: int, limit: int) -> bool:
    """Return whether so much of a limit is used that it causes a warning."""
    return 100 * used >= NEARLY * limit

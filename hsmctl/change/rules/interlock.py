"""The names of the safety checks, which preconditions, options and plans share."""

from __future__ import annotations

from enum import StrEnum

LAST_COPY_WAIVER = "--allow-last-copy"
UNCHECKED_WAIVER = "--allow-unequal"

AWAITS_COUNTS = "awaits_counts"
"""The input of a check that waits for new counts; its value is the operator's reason for going on without them."""
REASON_INPUTS = (AWAITS_COUNTS, "unchecked_reason")
"""The inputs in which a check keeps the operator's reason for deleting an HSM whose keys cannot be checked then."""


class SafetyCheck(StrEnum):
    """The safety checks; the value is the key of the precondition."""

    SETTLED = "settled"
    HOLD = "hold"
    KEY_STORE = "key-store"
    COUNTS = "counts"
    MOST_KEYS = "richest"
    LAST_COPY = "last-copy"
    REACH = "reach"
    SIZE = "size"
    ZONES = "zones"
    BACKUP = "backup"
    CUSTOMER_CA = "customer-ca"
    HEALTHY = "healthy"
    RESTORABLE = "restorable"
    CLIENT_VERSIONS = "client-versions"

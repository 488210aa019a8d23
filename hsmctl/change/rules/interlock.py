"""The names of the safety checks on a cluster's changes, and of the options that override two of them.

A safety check is a precondition of a plan, such as "no last copy of a key is lost". The checks are implemented in
several areas that may not import each other, so their names are here. The names are stored with each plan in the
journal, and must not change.
"""

from __future__ import annotations

from enum import StrEnum

LAST_COPY_WAIVER = "--allow-last-copy"
"""The option that allows deleting an HSM although it may have the only copy of a key or user."""
UNCHECKED_WAIVER = "--allow-unequal"
"""The option that allows a change although the HSMs hold different or unknown numbers of keys."""

AWAITS_COUNTS = "awaits_counts"
"""The name of an input that marks a check as waiting for new key counts. Its value is the operator's reason for going
on without them, if any."""
REASON_INPUTS = (AWAITS_COUNTS, "unchecked_reason")
"""The inputs in which a check stores the operator's reason for going on if keys cannot be checked later."""


class SafetyCheck(StrEnum):
    """The safety checks. Each value is a `Precondition.key`, which selects the function that repeats the check."""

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

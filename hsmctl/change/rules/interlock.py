"""The names of the safety checks, which preconditions, options and plans share."""

from __future__ import annotations

from enum import StrEnum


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

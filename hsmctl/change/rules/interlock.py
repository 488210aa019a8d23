"""The names of the safety checks on a cluster's changes, and of the options that override some of them.

The checks are implemented in several areas that may not import each other, so their names are here. The names are
stored with each plan in the journal, and must not change.
"""

from enum import StrEnum

LAST_COPY_WAIVER = "--allow-last-copy"
"""The option that allows deleting an HSM although it may have the only copy of a key or user."""
UNCHECKED_WAIVER = "--allow-unequal"
"""The option that allows a change although the HSMs hold different or unknown numbers of keys."""
DISCONNECTED_WAIVER = "--allow-disconnected"
"""The option that allows a change on only those HSMs that the client host is connected to."""
BREAK_WAIVER = "--allow-break"
"""The option that allows a change although it is known to lose, expose or break something that was not asked for."""


class SafetyCheck(StrEnum):
    """The safety checks. Each value is a `Precondition.key`, which selects the function that repeats the check."""

    SETTLED = "settled"
    """No HSM is being added or removed."""
    HOLD = "hold"
    """The cluster has no hold."""
    CONNECTED = "every-hsm-connected"
    """The client host is connected to every HSM."""
    KEY_STORE = "key-store"
    """No KMS key store depends on the HSMs."""
    COUNTS = "counts"
    """All ACTIVE HSMs hold the same number of token keys."""
    MOST_KEYS = "richest"
    """The remaining HSMs hold at least as many token keys. Plans show it, and `LAST_COPY` repeats it."""
    LAST_COPY = "last-copy"
    """No key or user is known to be only on the HSMs to be removed."""
    FAULTY = "faulty"
    """The HSM that a repair replaces has failed, or certainly lacks a key."""
    REACH = "reach"
    """Each client keeps two HSMs that it reaches, or one if that is all that it has or needs."""
    SIZE = "size"
    """At least two HSMs remain."""
    ZONES = "zones"
    """The cluster spans at least two Availability Zones."""
    BACKUP = "backup"
    """There is a recent READY backup."""
    CUSTOMER_CA = "customer-ca"
    """The customer CA's certificate is available, which clients of a restored cluster need."""
    HEALTHY = "healthy"
    """No HSM is degraded or unhealthy."""
    RESTORABLE = "restorable"
    """There is a READY backup, however old."""
    CLIENT_VERSIONS = "client-versions"
    """The clients' SDK versions suit the HSM type to which the cluster migrates."""

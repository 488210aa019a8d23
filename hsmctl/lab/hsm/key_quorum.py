"""The quorum values of a key, which are set when it is created (user guide, key-quorum-auth-chsm-cli)."""

from __future__ import annotations

from typing import NamedTuple

CKA_QUORUM = 0x110
"""CKA_START_DATE, which CloudHSM's keys do not have. Unlike a vendor's attribute, SoftHSM shows it to the library."""
MANAGEMENT = "key-management"
USAGE = "key-usage"


class KeyQuorum(NamedTuple):
    """The approvals that managing and using a key need; 0 for none."""

    manage: int = 0
    use: int = 0

    @classmethod
    def of(cls, stored: bytes | None) -> KeyQuorum:
        """The values in the attribute; a real date is none."""
        if stored and stored.startswith(b"quorum"):
            return cls(*stored[-2:])
        return cls()

    @property
    def stored(self) -> bytes:
        """The value of the attribute, as long as a date."""
        return b"quorum" + bytes(self)

    def needed(self, service: str) -> int:
        """The approvals for an operation of a key service."""
        return self.use if service == USAGE else self.manage

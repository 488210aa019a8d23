"""Stores how many approvals managing and using a key require, in the emulated HSMs.

The two values are set when the key is created (user guide, key-quorum-auth-chsm-cli). SoftHSM has no such attribute, so
they are encoded in CKA_START_DATE. `MANAGEMENT` and `USAGE` are cloudhsm-cli's names for the two key services.
"""

from typing import NamedTuple

CKA_QUORUM = 0x110
"""CKA_START_DATE, which CloudHSM's keys lack. SoftHSM would hide a vendor attribute from the library."""
MANAGEMENT = "key-management"
USAGE = "key-usage"


class KeyQuorum(NamedTuple):
    """The approvals that managing and using a key need; 0 for none."""

    manage: int = 0
    use: int = 0

    @classmethod
    def from_attribute(cls, stored: bytes | None) -> KeyQuorum:
        """Decode the value of CKA_QUORUM. A missing value or a real date means that no approval is needed."""
        if stored and stored.startswith(b"quorum"):
            return cls(*stored[-2:])
        return cls()

    @property
    def stored(self) -> bytes:
        """The encoded value for CKA_QUORUM, which has the eight bytes of a CK_DATE."""
        return b"quorum" + bytes(self)

    def needed(self, service: str) -> int:
        """Return the number of approvals that the service MANAGEMENT or USAGE requires."""
        return self.use if service == USAGE else self.manage

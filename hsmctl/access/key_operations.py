"""Says whether a client host can do key operations."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyOperations:
    """Whether a client host has what key operations need: a PKCS#11 library, Python and python-pkcs11."""

    host: str
    possible: bool | None
    """Null if the host could not be read."""
    says: str
    fix: str | None = None

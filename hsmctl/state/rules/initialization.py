"""How far the initialization of a cluster has come, as it is stored."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class Initialization:
    """The stored progress of one cluster's initialization."""

    cluster_id: str
    csr_sha256: str = ""
    """SHA-256 of the CSR that was fetched."""
    verified_sha256: str = ""
    """SHA-256 of the CSR whose hardware was verified, or accepted without verification."""
    statements: tuple[str, ...] = ()
    """What was verified, one sentence each."""
    unverified: str = ""
    """Why the hardware was not verified; the cluster stays marked UNVERIFIED."""
    signed_csr_sha256: str = ""
    """SHA-256 of the CSR that was signed."""
    signed_sha256: str = ""
    """SHA-256 of the signed cluster certificate."""
    anchor_sha256: str = ""
    """SHA-256 of the trust anchor, the customer CA's certificate."""
    signed_by: str = ""
    """Description of the CA that signed it."""
    submitted_at: datetime | None = None

"""Defines the stored progress of a cluster's initialization.

A new cluster is initialized in stages: fetch its CSR, verify that the CSR comes from genuine HSM hardware, have the
customer's CA sign it, and submit the certificate. The stages can be separate commands, days apart. Each stores the
SHA-256 of what it worked on, so that the next can tell that it has the same CSR. `io/initialization_files.py` stores
these values.
"""

from dataclasses import dataclass
from datetime import datetime
from typing import Self

from hsmctl.base.marks import Mark

ANCHOR = "anchor.pem"
"""The file name of the stored certificate of the CA that signed the cluster's CSR."""
_WARNING_TAG = "warning: "
_FINGERPRINT_TAG = ", SHA-256 "


class HardwareStatement(str):
    """One result of verifying the hardware, as a string whose parts are also attributes.

    The string is `[warning: ]SENTENCE[, SHA-256 FINGERPRINT]`. It is the stored format, so the two tags must never
    change.
    """

    __slots__ = ("mark", "says", "sha256")
    mark: Mark
    says: str
    """The text without the fingerprint."""
    sha256: str

    def __new__(cls, says: str, *, sha256: str = "", is_warning: bool = False) -> Self:
        """Build a statement from a sentence; `sha256` is the fingerprint of the certificate that it is about."""
        if is_warning:
            says = _WARNING_TAG + says
        statement = super().__new__(cls, says + _FINGERPRINT_TAG + sha256 if sha256 else says)
        statement.mark = Mark.ATTENTION if is_warning else Mark.PROVED
        statement.says = says
        statement.sha256 = sha256
        return statement

    @classmethod
    def from_stored(cls, text: str) -> Self:
        """Parse a statement from its stored text."""
        says, _, sha256 = text.partition(_FINGERPRINT_TAG)
        return cls(says.removeprefix(_WARNING_TAG), sha256=sha256, is_warning=says.startswith(_WARNING_TAG))


@dataclass(frozen=True, slots=True, kw_only=True)
class Initialization:
    """The stored progress of one cluster's initialization. The fields of stages not yet reached are empty."""

    cluster_id: str
    csr_sha256: str = ""
    """SHA-256 of the CSR that was fetched."""
    verified_sha256: str = ""
    """SHA-256 of the CSR whose hardware was verified, or accepted without verification."""
    statements: tuple[HardwareStatement, ...] = ()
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
    """When the signed certificate was submitted to AWS; None if it was not."""

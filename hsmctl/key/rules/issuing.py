"""What an issued certificate is for, and how long it is valid."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.token.rules.key_data import CertificateFacts


class CertificateProfile(StrEnum):
    """What a certificate permits."""

    SERVER = "server"
    CLIENT = "client"
    CODE_SIGNING = "code-signing"
    CA = "ca"


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateOrder:
    """What the CA decides. A request gives only its public key, its subject and its alternative names."""

    purposes: tuple[CertificateProfile, ...] = (CertificateProfile.SERVER,)
    days: int | None = None
    subject: str = ""
    """Replaces the subject of the request."""
    hosts: tuple[str, ...] = ()
    """Replace the alternative names of the request."""
    path_length: int = 0
    """How many levels of CAs may follow a new CA."""
    hash: str = ""
    """Empty for the hash that fits the CA's key."""

    def __post_init__(self) -> None:
        if self.path_length and not self.is_for_ca:
            raise UsageError("--path-length", "it is only for CA certificates", "omit it, or add --for ca")
        if self.is_for_ca and len(self.purposes) > 1:
            raise UsageError("--for ca", "a CA certificate has no other purpose", "omit the other --for")

    @property
    def is_for_ca(self) -> bool:
        """Whether the new certificate may issue certificates."""
        return CertificateProfile.CA in self.purposes

    @property
    def is_for_server(self) -> bool:
        """Whether the new certificate is a TLS server's, which needs a host name."""
        return CertificateProfile.SERVER in self.purposes

    def expiry(self, now: datetime, ca_expiry: datetime) -> datetime:
        """The end of the certificate, which is never after that of its CA.

        Raises:
            Conflict: More days were asked for than the CA has left.
        """
        default_days = 1_825 if self.is_for_ca else 365
        end = now + timedelta(days=self.days or default_days)
        if self.days and end.date() > ca_expiry.date():
            why = f"the CA certificate expires on {ca_expiry:%Y-%m-%d}"
            raise Conflict(
                f"cannot issue a certificate for {self.days:,} days", why, "give fewer --days, or renew the CA"
            )
        return min(end, ca_expiry)


@dataclass(frozen=True, slots=True, kw_only=True)
class IssuedCertificate:
    """A new certificate."""

    pem: bytes
    chain: bytes
    """The certificate, followed by those of its CAs without the root: what a TLS server sends."""
    facts: CertificateFacts
    names: tuple[str, ...]
    """The subject's alternative names."""
    warnings: tuple[str, ...]
    missing_issuer: str = ""
    """The issuer at which the chain breaks off; empty if it was verified up to a root."""

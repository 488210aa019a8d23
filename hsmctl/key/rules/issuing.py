"""The input and the result of `key issue`, which issues a certificate for a signing request.

The command turns its options into a `CertificateOrder`, which rejects contradictory options and computes the expiry.
`CertificateIssuer` returns an `IssuedCertificate`.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, UsageError

if TYPE_CHECKING:
    from hsmctl.token.rules.key_data import CertificateFacts

LONGEST_PATH = 255
"""The highest path length that can be given to a CA."""


class CertificateProfile(StrEnum):
    """A purpose of a certificate, as given with --for; it decides the key usages."""

    SERVER = "server"
    CLIENT = "client"
    CODE_SIGNING = "code-signing"
    CA = "ca"


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateOrder:
    """The CA operator's choices for a certificate. The request supplies only its public key and names."""

    purposes: tuple[CertificateProfile, ...] = (CertificateProfile.SERVER,)
    """Beside CA, the others limit what the new CA may issue."""
    is_purpose_assumed: bool = False
    """Whether the operator named no purpose. A request that excludes a server is then refused."""
    days: int | None = None
    """The validity in days; None for 365, or 1,825 for a CA."""
    subject: str = ""
    """Replaces the subject of the request."""
    hosts: tuple[str, ...] = ()
    """Replace the alternative names of the request."""
    path_length: int = 0
    """How many levels of CAs may follow a new CA."""
    hash: str = ""
    """Empty for the hash that fits the CA's key."""
    policies: tuple[str, ...] = ()
    """Each is an OID, or `OID=URL` with the address of the policy's text."""
    crl_urls: tuple[str, ...] = ()
    ocsp_urls: tuple[str, ...] = ()
    issuer_urls: tuple[str, ...] = ()
    """Where clients can fetch the certificate of the CA that signs."""

    def __post_init__(self) -> None:
        if self.path_length and not self.is_for_ca:
            raise UsageError("--path-length", "it is only for CA certificates", "omit it, or add --for ca")

    @property
    def is_for_ca(self) -> bool:
        """Whether the new certificate may issue certificates."""
        return CertificateProfile.CA in self.purposes

    @property
    def is_for_server(self) -> bool:
        """Whether the new certificate is a TLS server's, which needs a host name."""
        return CertificateProfile.SERVER in self.purposes and not self.is_for_ca

    def expiry(self, now: datetime, ca_expiry: datetime) -> datetime:
        """Return when the certificate expires, which is never later than its CA.

        Raises Conflict if more days were explicitly requested than the CA has left.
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

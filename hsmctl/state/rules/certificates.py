"""Stores the certificates that commands have come across, so that `status` can warn before they expire.

Reading them needs a login or a client host, which `status` usually does without. So each service that reads
certificates stores a `CertificateReading`, and `certificate_list.py` judges them later. The certificates that AWS
reports with the cluster are not stored.

The newest reading of a kind and host replaces the one before; `certificate_readings.py` stores and reads them. The
field names of `SeenCertificate` are a stored format.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum

OWN_CERTIFICATES = "cluster-certificates"
"""The name by which an operator dismisses the expiry of the certificates that AWS reports with the cluster."""
_REFRESH_AFTER = timedelta(hours=12)
"""After this time, unchanged certificates are stored again, so that their age is right."""


class CertificateKind(StrEnum):
    """Where a certificate is kept.

    `CLUSTER` is one that AWS reports with the cluster, `ANCHOR` a trust anchor for mutual TLS, `CLIENT` a host's client
    certificate, `STORED` an object in the HSMs, and `INTEGRATION` that of a server which uses a key in the HSMs.
    """

    CLUSTER = "cluster"
    ANCHOR = "anchor"
    CLIENT = "client"
    STORED = "stored"
    INTEGRATION = "integration"


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenCertificate:
    """One certificate at one place."""

    name: str
    """The reference of a trust anchor, the path of a client's file, a label, or the name of an integration."""
    part: str = ""
    """What tells apart the certificates within one reading, depending on its kind. That is the SDK component of a
    client certificate, the crypto user who listed a stored one, or the product of an integration."""
    subject: str
    issuer: str
    not_before: datetime
    not_after: datetime
    sha256: str
    key_algorithm: str
    key_sha256: str
    is_authority: bool
    is_self_signed: bool | None = None
    """None in a reading of a release up to 0.10.0, which also lacks the next three fields."""
    has_key_usage: bool = False
    key_identifier: str = ""
    """The subject key identifier in hex; empty if it has none."""
    issuer_identifier: str = ""
    """The key identifier by which it names its issuer, in hex; empty if it names none."""
    key_id: str = ""
    """The id of a stored certificate in hex, which joins it to its key."""
    has_key: bool | None = None
    """For a stored certificate of a CA or without an id, whether its key is in the cluster; None if nobody looked."""
    is_dismissed: bool = False
    """Whether an operator has said that its expiry does not matter."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateReading:
    """The known certificates of one kind, on one client host or in the cluster."""

    kind: CertificateKind
    host: str = ""
    at: datetime
    certificates: tuple[SeenCertificate, ...]
    is_complete: bool = True
    """False if some of a host's certificates have never been read."""

    def with_dismissed(self, digests: Collection[str]) -> CertificateReading:
        """Return the reading in which the certificates with these SHA-256 digests raise no alarm."""
        certificates = tuple(
            replace(certificate, is_dismissed=certificate.is_dismissed or certificate.sha256 in digests)
            for certificate in self.certificates
        )
        return replace(self, certificates=certificates)

    def adds_to(self, earlier: CertificateReading | None) -> bool:
        """Return whether this reading is worth storing after the `earlier` one of its kind and host.

        It is if there is none, or if they differ. An unchanged reading is stored again after 12 hours so that its age
        is right, unless it has no certificates.
        """
        if earlier is None or (earlier.certificates, earlier.is_complete) != (self.certificates, self.is_complete):
            return True
        return bool(self.certificates) and self.at - earlier.at > _REFRESH_AFTER


def merged_certificates(
    earlier: CertificateReading | None, seen: Sequence[SeenCertificate], read_parts: Collection[str]
) -> tuple[SeenCertificate, ...]:
    """Merge newly read certificates into an earlier reading, and keep their dismissals.

    For example, a listing as the user `web` replaces the certificates of `web`, but keeps those that `billing` listed
    earlier.

    Args:
        seen: The certificates that were just read.
        read_parts: The SDK components or crypto users whose certificates were read completely.
    """
    earlier_certificates = earlier.certificates if earlier else ()
    dismissed = {certificate.sha256 for certificate in earlier_certificates if certificate.is_dismissed}
    replaced = {(certificate.part, certificate.sha256) for certificate in seen}
    unread_certificates = [
        old for old in earlier_certificates if old.part not in read_parts and (old.part, old.sha256) not in replaced
    ]
    renewed = [replace(certificate, is_dismissed=certificate.sha256 in dismissed) for certificate in seen]
    return tuple(sorted((*unread_certificates, *renewed), key=lambda merged: (merged.part, merged.name, merged.sha256)))

"""The certificates that hsmctl has read for a cluster, apart from those that AWS reports with it.

Each `CertificateReading` is stored as the details of one observation, which earlier releases ignore. The newest reading
of a kind and host replaces the one before. The field names of both classes are a stored format.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from hsmctl.state.rules.observation import Observation, Scope

_DETAIL = "certificates of "
_REFRESH_AFTER = timedelta(hours=12)
"""After this time, unchanged certificates are stored again, so that their age is right."""


class CertificateKind(StrEnum):
    """Where a certificate is kept."""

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
    """The client's component, the crypto user who listed it, or the integration's product."""
    subject: str
    issuer: str
    not_before: datetime
    not_after: datetime
    sha256: str
    key_algorithm: str
    key_sha256: str
    is_authority: bool
    key_id: str = ""
    """The id of a stored certificate in hex, which joins it to its key."""
    is_dismissed: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateReading:
    """The known certificates of one kind, on one client host or in the cluster."""

    kind: CertificateKind
    host: str = ""
    at: datetime
    certificates: tuple[SeenCertificate, ...]
    is_complete: bool = True
    """False if some of a host's certificates have never been read."""

    def as_observation(self, *, is_private: bool = False) -> Observation:
        """Return the observation that stores this reading."""
        fields = {
            "kind": self.kind,
            "host": self.host,
            "complete": self.is_complete,
            "certificates": [_certificate_fields(certificate) for certificate in self.certificates],
        }
        details = {f"{_DETAIL}{self.kind} {self.host}": fields}
        return Observation(at=self.at, scope=Scope(), details=details, is_private=is_private)

    def with_dismissed(self, digests: Collection[str]) -> CertificateReading:
        """Return the reading in which the certificates with these SHA-256 digests raise no alarm."""
        certificates = tuple(
            replace(certificate, is_dismissed=certificate.is_dismissed or certificate.sha256 in digests)
            for certificate in self.certificates
        )
        return replace(self, certificates=certificates)

    def adds_to(self, earlier: CertificateReading | None) -> bool:
        """Return whether storing this reading would change an answer."""
        if earlier is None or (earlier.certificates, earlier.is_complete) != (self.certificates, self.is_complete):
            return True
        return bool(self.certificates) and self.at - earlier.at > _REFRESH_AFTER


def has_certificates(observation: Observation) -> bool:
    """Return whether an observation stores a reading. Such a one is kept until the next, however old it gets."""
    return any(name.startswith(_DETAIL) for name in observation.details)


def certificate_readings(observations: Iterable[Observation]) -> dict[tuple[CertificateKind, str], CertificateReading]:
    """Return the newest reading of each kind and host; the observations are in the order of their positions."""
    readings = {}
    for observation in filter(has_certificates, observations):
        for fields in observation.details.values():
            if reading := _reading(observation.at, fields):
                readings[reading.kind, reading.host] = reading
    return readings


def merged_certificates(
    earlier: CertificateReading | None, seen: Sequence[SeenCertificate], read_parts: Collection[str]
) -> tuple[SeenCertificate, ...]:
    """Return what is known after a reading that has completely seen only these components or crypto users."""
    known = earlier.certificates if earlier else ()
    dismissed = {certificate.sha256 for certificate in known if certificate.is_dismissed}
    replaced = {(certificate.part, certificate.sha256) for certificate in seen}
    kept = [old for old in known if old.part not in read_parts and (old.part, old.sha256) not in replaced]
    renewed = [replace(certificate, is_dismissed=certificate.sha256 in dismissed) for certificate in seen]
    return tuple(sorted((*kept, *renewed), key=lambda merged: (merged.part, merged.name, merged.sha256)))


def _certificate_fields(certificate: SeenCertificate) -> dict[str, object]:
    times = {"not_before": certificate.not_before.isoformat(), "not_after": certificate.not_after.isoformat()}
    return {**asdict(certificate), **times}


def _reading(at: datetime, fields: Any) -> CertificateReading | None:  # noqa: ANN401 - stored JSON
    """Return a stored reading; None if it is damaged, so that its kind counts as never read."""
    try:
        return CertificateReading(
            kind=CertificateKind(fields["kind"]),
            host=fields["host"],
            at=at,
            certificates=tuple(map(_certificate, fields["certificates"])),
            is_complete=fields["complete"],
        )
    except (KeyError, TypeError, ValueError):
        return None


def _certificate(fields: Mapping[str, Any]) -> SeenCertificate:
    known_fields = {name: fields[name] for name in SeenCertificate.__slots__ if name in fields}
    for name in ("not_before", "not_after"):
        known_fields[name] = datetime.fromisoformat(fields[name])
    return SeenCertificate(**known_fields)

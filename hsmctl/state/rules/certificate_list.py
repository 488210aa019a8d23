"""Judges a cluster's certificates: when each expires, what depends on it, and whether that needs an alarm.

The input is a list of *readings*. A reading holds the certificates of one kind that hsmctl last saw on one host or in
the cluster. The kinds are the trust anchors for mutual TLS, the hosts' client certificates, the certificates that are
*stored* in the HSMs, and those of *integrations* (servers such as nginx that use a key in the HSM). `status` and the
metrics use the resulting list, so they agree.

Not every expiry matters. After a renewal the old certificate often stays in the HSM; it is then *superseded* and raises
no alarm, unless it still has its successor's id. `succession.py` says what a renewal is. An operator can also
*dismiss* a certificate.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.base.text_format import printable
from hsmctl.state.rules.certificates import CertificateKind, CertificateReading, SeenCertificate
from hsmctl.state.rules.succession import has_issued, may_be_key_change, renews, successor_with_same_id

EXPIRES_SOON = timedelta(days=30)


class CertificateStanding(StrEnum):
    """Whether a certificate needs attention."""

    VALID = "valid"
    EXPIRING = "expiring"
    EXPIRED = "expired"
    SUPERSEDED = "superseded"
    """A newer stored certificate has taken its place."""
    DISMISSED = "dismissed"


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedCertificate:
    """One certificate, with its expiry and the judgement of it."""

    kind: CertificateKind
    name: str
    """A trust anchor's reference, a client's file, a label, or an integration's name. For a certificate that AWS
    reports with the cluster, it is what the certificate certifies, such as `hsm`."""
    host: str = ""
    subject: str = ""
    sha256: str = ""
    key_id: str = ""
    """The CKA_ID of a stored certificate in hex, which joins it to its key; empty if it has none."""
    expires: datetime
    standing: CertificateStanding
    needed_by: str
    """What fails when it expires."""
    read_at: datetime | None = None
    """When it was last read; None for those that AWS reports with the cluster, which are always current."""
    shares_id_with: SeenCertificate | None = None
    """The successor of a stored certificate, if programs can take this one for it."""
    later_of_other_key: SeenCertificate | None = None
    """A later stored certificate with the same subject, which may or may not have taken this one's place."""

    @property
    def about(self) -> str:
        """Return its short name in metrics and alerts, which stays the same after a renewal."""
        match self.kind:
            case CertificateKind.CLUSTER:
                return self.name
            case CertificateKind.CLIENT:
                return f"client {self.host}"
            case CertificateKind.INTEGRATION:
                return f"integration {self.name} on {self.host}"
            case _:
                return f"{self.kind} {self.name}"

    @property
    def title(self) -> str:
        """Return its name in a sentence."""
        match self.kind:
            case CertificateKind.CLUSTER:
                return f"the {self.name} certificate"
            case CertificateKind.ANCHOR:
                return f"the trust anchor {self.name} ({self.subject})"
            case CertificateKind.CLIENT:
                return f"the client certificate of {self.host} ({self.subject})"
            case CertificateKind.STORED:
                return f"the stored certificate {self.name} ({self.subject})"
            case CertificateKind.INTEGRATION:
                return f"the certificate of the integration {self.name} on {self.host} ({self.subject})"

    @property
    def is_in_use(self) -> bool:
        """Return whether its expiry matters."""
        return self.standing not in (CertificateStanding.SUPERSEDED, CertificateStanding.DISMISSED)

    @property
    def needs_renewal(self) -> bool:
        """Return whether it raises an alarm."""
        is_due = self.standing in (CertificateStanding.EXPIRING, CertificateStanding.EXPIRED)
        return is_due or self.shares_id_with is not None

    @property
    def may_be_dismissed(self) -> bool:
        """Return whether it raises an alarm, or will after a change of key."""
        return self.needs_renewal or (self.is_in_use and self.later_of_other_key is not None)


def standing_at(now: datetime, expires: datetime, notice: timedelta = EXPIRES_SOON) -> CertificateStanding:
    """Return whether a certificate is valid, expiring or expired. It is expiring within `notice` of its expiry."""
    if expires <= now:
        return CertificateStanding.EXPIRED
    if expires - now <= notice:
        return CertificateStanding.EXPIRING
    return CertificateStanding.VALID


def renewal_notice(not_before: datetime, not_after: datetime) -> timedelta:
    """Return how long before its expiry a certificate is reported.

    That is a third of its lifetime, and at most 30 days. Short-lived certificates are renewed after two thirds, so one
    for 6 days is reported only in its last 2.
    """
    return min(EXPIRES_SOON, (not_after - not_before) / 3)


def list_certificates(readings: Iterable[CertificateReading], now: datetime) -> Iterator[ListedCertificate]:
    """Yield the certificates of these readings, each once for its reading.

    A reading can have one certificate several times, for example once for each SDK component of a host. Such copies,
    known by their SHA-256, give one entry. Only integrations keep an entry each, even if they share a certificate.

    A certificate that is stored in the HSM and used by an integration is listed only for the integration.
    """
    readings = list(readings)
    integrations = (reading for reading in readings if reading.kind is CertificateKind.INTEGRATION)
    served = {certificate.sha256 for reading in integrations for certificate in reading.certificates}
    for reading in readings:
        copies_by_name: dict[tuple[str, str], list[SeenCertificate]] = {}
        for certificate in reading.certificates:
            if reading.kind is not CertificateKind.STORED or certificate.sha256 not in served:
                name = certificate.name if reading.kind is CertificateKind.INTEGRATION else ""
                copies_by_name.setdefault((name, certificate.sha256), []).append(certificate)
        for copies in copies_by_name.values():
            yield _list_entry(reading, copies, now)


def _list_entry(reading: CertificateReading, copies: Sequence[SeenCertificate], now: datetime) -> ListedCertificate:
    """Build the entry for one certificate from its copies, such as one for each SDK component of a host."""
    certificate = copies[0]
    parts = tuple(dict.fromkeys(copy.part for copy in copies))
    stored = reading.certificates if reading.kind is CertificateKind.STORED else ()
    successor = None if certificate.is_dismissed else successor_with_same_id(certificate, stored, now)
    return ListedCertificate(
        kind=reading.kind,
        name=printable(certificate.name),
        host=reading.host,
        subject=printable(certificate.subject),
        sha256=certificate.sha256,
        key_id=certificate.key_id,
        expires=certificate.not_after,
        standing=_judge_certificate(reading, certificate, now),
        needed_by=printable(_describe_dependents(reading, certificate, parts)),
        read_at=reading.at,
        shares_id_with=successor,
        later_of_other_key=_later_of_other_key(certificate, stored, now),
    )


def _later_of_other_key(
    old: SeenCertificate, stored: Iterable[SeenCertificate], now: datetime
) -> SeenCertificate | None:
    later = (new for new in stored if may_be_key_change(new, old, now))
    return max(later, key=lambda new: new.not_after, default=None)


def _judge_certificate(reading: CertificateReading, certificate: SeenCertificate, now: datetime) -> CertificateStanding:
    if certificate.is_dismissed:
        return CertificateStanding.DISMISSED
    if reading.kind is CertificateKind.STORED and _is_superseded(certificate, reading.certificates, now):
        return CertificateStanding.SUPERSEDED
    if reading.kind in (CertificateKind.INTEGRATION, CertificateKind.STORED):
        return standing_at(now, certificate.not_after, renewal_notice(certificate.not_before, certificate.not_after))
    return standing_at(now, certificate.not_after)


def _is_superseded(certificate: SeenCertificate, stored: Sequence[SeenCertificate], now: datetime) -> bool:
    """Return whether a stored certificate is no longer needed.

    That is so if it is renewed, or has expired after a change of key, unless programs still find it by its successor's
    id.

    A CA certificate without a key id belongs to no key, and is stored only to complete the chains of others. It is
    superseded too once it has issued at least one stored certificate, and all of those are superseded or dismissed.
    """
    if successor_with_same_id(certificate, stored, now):
        return False
    if any(renews(other, certificate, now) for other in stored):
        return True
    if certificate.not_after <= now and _later_of_other_key(certificate, stored, now):
        return True
    others = [other for other in stored if other.sha256 != certificate.sha256]
    issued = [other for other in others if has_issued(certificate, other)]
    if certificate.key_id or not issued:
        return False
    return all(other.is_dismissed or _is_superseded(other, others, now) for other in issued)


def _describe_dependents(reading: CertificateReading, certificate: SeenCertificate, parts: Sequence[str]) -> str:
    """Describe what fails when the certificate expires. `parts` are the components or products that use it."""
    match reading.kind:
        case CertificateKind.ANCHOR:
            return "the clients whose certificates it issued"
        case CertificateKind.CLIENT | CertificateKind.INTEGRATION:
            return f"{', '.join(parts)} on {reading.host}"
        case _:
            issued = dict.fromkeys(other.name for other in reading.certificates if has_issued(certificate, other))
            return f"the chain of {', '.join(issued)}" if issued else "the programs that use its key"

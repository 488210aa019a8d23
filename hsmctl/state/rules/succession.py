"""Says which stored certificate renews which, for `status`, `key cert list` and imports.

Neither the same key nor the same name makes a renewal: a cross-certificate has the key of its root, and the
certificates of two products can have one subject.

Two questions can have opposite answers. Take a certificate for 2025 to 2030, and one of the same key for 2027 to 2028.
The second `is_issued_later`, so it is the one to use. But only the first `renews` the other: it outlasts it, and so
ends its alarm.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from hsmctl.state.rules.certificates import SeenCertificate

_BACKDATING = timedelta(days=2)


class Issuance(NamedTuple):
    """What orders the certificates of one key."""

    not_before: datetime
    not_after: datetime
    is_self_signed: bool


def is_issued_later(first: Issuance, other: Issuance) -> bool:
    """Return whether a certificate succeeds another of the same key, whose life may be longer.

    A CA backdates what it signs. So a self-signed certificate of the same day, such as keytool's, is never the later.
    """
    lead = first.not_before - other.not_before
    if abs(lead) <= _BACKDATING and first.is_self_signed != other.is_self_signed:
        return other.is_self_signed and first.not_after > other.not_after
    return (lead, first.not_after) > (timedelta(), other.not_after)


def renews(new: SeenCertificate, old: SeenCertificate, now: datetime) -> bool:
    """Return whether `new` serves wherever `old` did.

    It is a later certificate of the same key. That of a CA must also come from the same issuer, and keep the subject
    and key identifier by which other certificates name the CA.
    """
    if new.key_sha256 != old.key_sha256 or not _is_later(new, old, now):
        return False
    if not old.is_authority:
        return True
    if not new.is_authority:
        return _may_be_placeholder(old)
    keeps_identity = new.subject == old.subject and not _differ(new.key_identifier, old.key_identifier)
    return keeps_identity and have_same_issuer(new, old)


def have_same_issuer(first: SeenCertificate, second: SeenCertificate) -> bool:
    """Return whether one CA has signed both. The name decides, unless they show that two of its keys have signed."""
    if first.issuer != second.issuer or {first.is_self_signed, second.is_self_signed} == {True, False}:
        return False
    return bool(first.is_self_signed) or not _differ(first.issuer_identifier, second.issuer_identifier)


def are_cross_certified(first: SeenCertificate, second: SeenCertificate) -> bool:
    """Return whether both are a CA's, for one key, from different issuers. Each then serves other clients."""
    is_one_ca = first.is_authority and second.is_authority and first.key_sha256 == second.key_sha256
    are_self_signed = first.is_self_signed and second.is_self_signed
    return is_one_ca and not are_self_signed and not have_same_issuer(first, second)


def has_issued(issuer: SeenCertificate, other: SeenCertificate) -> bool:
    """Return whether a certificate of another name refers to this CA as its issuer."""
    is_named = other.issuer == issuer.subject and not _differ(other.issuer_identifier, issuer.key_identifier)
    return issuer.is_authority and is_named and other.subject != issuer.subject


def serves_as_ca(certificate: SeenCertificate, stored: Iterable[SeenCertificate]) -> bool:
    """Return whether it is a CA's certificate, and no placeholder that has issued nothing."""
    has_issued_any = any(has_issued(certificate, other) for other in stored)
    return has_issued_any or (certificate.is_authority and not _may_be_placeholder(certificate))


def successor_with_same_id(
    old: SeenCertificate, stored: Iterable[SeenCertificate], now: datetime
) -> SeenCertificate | None:
    """Return the last later certificate that programs confuse with `old`, since it has its id and its key or subject.

    An empty id joins nothing, so it is not shared.
    """
    successors = (
        new
        for new in stored
        if old.key_id
        and new.key_id == old.key_id
        and _is_later(new, old, now)
        and (new.key_sha256 == old.key_sha256 or may_be_key_change(new, old, now))
        and not are_cross_certified(new, old)
    )
    return max(successors, key=lambda new: new.not_after, default=None)


def may_be_key_change(new: SeenCertificate, old: SeenCertificate, now: datetime) -> bool:
    """Return whether `new` is a later certificate with the subject of `old`, for another key.

    Only the operator knows whether the old key is still in use. A server can offer RSA and EC side by side, and the old
    certificate of a CA is still needed for what it has signed, so neither counts.
    """
    if old.is_authority or not old.subject or new.key_sha256 == old.key_sha256:
        return False
    is_alike = (new.subject, new.key_algorithm) == (old.subject, old.key_algorithm)
    return is_alike and _is_later(new, old, now) and new.not_before >= old.not_before


def _is_later(new: SeenCertificate, old: SeenCertificate, now: datetime) -> bool:
    return new.not_before <= now and new.not_after > old.not_after


def _may_be_placeholder(certificate: SeenCertificate) -> bool:
    """OpenSSL marks every self-signed certificate as a CA's, but gives it no key usage."""
    return certificate.subject == certificate.issuer and not certificate.has_key_usage


def _differ(first_identifier: str, second_identifier: str) -> bool:
    """Verifiers do not compare a missing key identifier."""
    return len({first_identifier, second_identifier} - {""}) > 1

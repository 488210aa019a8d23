"""Parses an X.509 certificate into a `SeenCertificate`, the summary that hsmctl stores of it.

The summary has names, dates and digests, from which `status` later reports expiry without reading the certificate
again. The caller supplies two labels: `name` says where the certificate is, such as a path, and `part` whose it is,
such as an SDK component or a crypto user.
"""

from contextlib import suppress
from datetime import datetime
from hashlib import sha256

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.certificate_signatures import extensions_fault, is_authority, is_issued_by, issuer_of, subject_of
from hsmctl.state.rules.certificates import SeenCertificate
from hsmctl.state.rules.succession import are_cross_certified, renews

_PARSE_ERRORS = (KeyError, TypeError, ValueError, x509.InvalidVersion)
"""The exceptions that cryptography raises for a malformed certificate."""


def summarize_pem_chain(text: str, name: str, part: str = "") -> SeenCertificate | None:
    """Summarize the certificate in a PEM text that expires first, because that one ends the chain.

    Returns None if the text has no readable certificate.
    """
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        return _summarize(min(chain, key=lambda member: member.not_valid_after_utc), name, part)
    except _PARSE_ERRORS:
        return None


def summarize_der_certificate(der: bytes, name: str, part: str = "") -> SeenCertificate | None:
    """Summarize a DER certificate; return None if it is damaged."""
    try:
        return _summarize(x509.load_der_x509_certificate(der), name, part)
    except _PARSE_ERRORS:
        return None


def is_renewal(new_der: bytes, old_der: bytes, now: datetime) -> bool:
    """Return whether one certificate renews another."""
    new = summarize_der_certificate(new_der, "")
    old = summarize_der_certificate(old_der, "")
    return new is not None and old is not None and renews(new, old, now)


def are_cross_certificates(first_der: bytes, second_der: bytes) -> bool:
    """Return whether two certificates are a CA's, for one key, from different issuers."""
    first = summarize_der_certificate(first_der, "")
    second = summarize_der_certificate(second_der, "")
    return first is not None and second is not None and are_cross_certified(first, second)


def _summarize(certificate: x509.Certificate, name: str, part: str) -> SeenCertificate:
    digest = sha256(certificate.public_bytes(Encoding.DER)).hexdigest()
    key_digest = digest  # a key that cannot be read equals no other
    with suppress(UnsupportedAlgorithm, ValueError):
        public_key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        key_digest = sha256(public_key).hexdigest()
    extensions = () if extensions_fault(certificate) else certificate.extensions
    values = {type(extension.value): extension.value for extension in extensions}
    return SeenCertificate(
        name=name,
        part=part,
        subject=subject_of(certificate).rfc4514_string(),
        issuer=issuer_of(certificate).rfc4514_string(),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
        sha256=digest,
        key_algorithm=certificate.public_key_algorithm_oid.dotted_string,
        key_sha256=key_digest,
        is_authority=is_authority(certificate),
        is_self_signed=is_issued_by(certificate, certificate),
        has_key_usage=x509.KeyUsage in values,
        key_identifier=_identifier(values.get(x509.SubjectKeyIdentifier)),
        issuer_identifier=_identifier(values.get(x509.AuthorityKeyIdentifier)),
    )


def _identifier(value: x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier | None) -> str:
    return value.key_identifier.hex() if value and value.key_identifier else ""

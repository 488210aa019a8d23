"""Parses an X.509 certificate into a `SeenCertificate`, the summary that hsmctl stores of it.

The summary has names, dates and digests, from which `status` later reports expiry without reading the certificate
again. The caller supplies two labels: `name` says where the certificate is, such as a path, and `part` whose it is,
such as an SDK component or a crypto user.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.certificate_signatures import issuer_of, subject_of
from hsmctl.state.rules.certificates import SeenCertificate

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


def _summarize(certificate: x509.Certificate, name: str, part: str) -> SeenCertificate:
    digest = sha256(certificate.public_bytes(Encoding.DER)).hexdigest()
    key_digest = digest  # a key that cannot be read equals no other
    with suppress(UnsupportedAlgorithm, ValueError):
        public_key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        key_digest = sha256(public_key).hexdigest()
    is_authority = False
    with suppress(ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        is_authority = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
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
        is_authority=is_authority,
    )

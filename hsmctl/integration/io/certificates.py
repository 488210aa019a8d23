"""Reads the certificates of services, and puts them in the order in which a TLS server sends them."""

from __future__ import annotations

from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.key_checks import ServiceCertificate
from hsmctl.key.io.certificates import extension


def read_certificates(pem: str, what: str) -> list[ServiceCertificate]:
    """The certificates in a text; raises Conflict if there is none or one is damaged."""
    try:
        return [_certificate(each) for each in x509.load_pem_x509_certificates(pem.encode())]
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise Conflict(what, "it holds no valid certificate", "give the certificate with --cert") from error


def chain_for(public_key: str, certificates: Sequence[ServiceCertificate]) -> str:
    """The last certificate to expire of a key, and its issuers without the root, PEM; empty if the key has none."""
    own = (each for each in certificates if each.public_key == public_key)
    chain = sorted(own, key=lambda each: each.not_after)[-1:]
    issuers = {each.subject: each for each in certificates if each.subject != each.issuer}
    while chain and chain[-1].issuer in issuers:
        chain.append(issuers.pop(chain[-1].issuer))
    return "".join(each.pem for each in chain)


def _certificate(certificate: x509.Certificate) -> ServiceCertificate:
    return ServiceCertificate(
        pem=certificate.public_bytes(Encoding.PEM).decode(),
        subject=certificate.subject.rfc4514_string(),
        issuer=certificate.issuer.rfc4514_string(),
        public_key=certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
        names=tuple(str(name.value) for name in extension(certificate, x509.SubjectAlternativeName) or ()),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )

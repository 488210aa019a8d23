"""X.509 requests and certificates, built with `cryptography` and signed by a token."""

from __future__ import annotations

from datetime import timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.ports import Clock
from hsmctl.key.io.certificate_fields import alternative_names, is_authority, key_usage, new_certificate, parse_subject
from hsmctl.key.io.public_operations import signed_by
from hsmctl.key.io.token_keys import key_on_token, signature_hash
from hsmctl.token.ports import Sign
from hsmctl.token.rules.key_data import CertificateFacts, Subject


def certified_key(der: bytes) -> bytes:
    """The public key in a certificate, DER; empty if it cannot be read."""
    try:
        public = x509.load_der_x509_certificate(der).public_key()
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        return b""
    return public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def certificate_facts(der: bytes) -> CertificateFacts:
    """Read the fields of a certificate.

    Raises:
        UsageError: The data is not a certificate.
    """
    try:
        read = x509.load_der_x509_certificate(der)
        subject, issuer = read.subject.rfc4514_string(), read.issuer.rfc4514_string()
    except (KeyError, TypeError, ValueError, x509.InvalidVersion) as error:
        raise UsageError("cannot read the certificate", str(error), "hsmctl key show") from error
    return CertificateFacts(
        subject=subject,
        issuer=issuer,
        serial=f"{read.serial_number:x}",
        not_before=read.not_valid_before_utc.isoformat(),
        not_after=read.not_valid_after_utc.isoformat(),
        authority=is_authority(read),
        sha256=read.fingerprint(hashes.SHA256()).hex(),
    )


class CryptographyCertificates:
    """Makes certificate requests and certificates for a token's keys."""

    public_key = staticmethod(certified_key)
    facts = staticmethod(certificate_facts)

    def __init__(self, clock: Clock) -> None:
        self._clock = clock

    def request(self, public: bytes, subject: Subject, sign: Sign, hash_name: str) -> bytes:
        """A certificate signing request, PEM."""
        key = key_on_token(public, sign)
        builder = x509.CertificateSigningRequestBuilder().subject_name(parse_subject(subject.name))
        if subject.hosts:
            builder = builder.add_extension(alternative_names(subject.hosts), critical=False)
        request = builder.sign(key, signature_hash(key, hash_name))
        return request.public_bytes(serialization.Encoding.PEM)

    def self_signed(self, public: bytes, subject: Subject, sign: Sign, hash_name: str, days: int, *, ca: bool) -> bytes:
        """A self-signed certificate, PEM."""
        key, name, now = key_on_token(public, sign), parse_subject(subject.name), self._clock.now()
        builder = (
            new_certificate(name, key.public_key(), now, now + timedelta(days=days))
            .issuer_name(name)
            .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
            .add_extension(key_usage(ca=ca), critical=True)
        )
        if subject.hosts:
            builder = builder.add_extension(alternative_names(subject.hosts), critical=False)
        return builder.sign(key, signature_hash(key, hash_name)).public_bytes(serialization.Encoding.PEM)

    def issued(self, public: bytes, csr: str, anchor: str, sign: Sign) -> str:
        """The certificate for a CSR, PEM, under CloudHSM's rules for the CA of a cluster.

        Raises:
            Conflict: The CA certificate breaks a rule or belongs to another key, or the CSR's signature is invalid;
                the key was not used.
        """
        from hsmctl.cluster.io.ca_signing import issued, requested
        from hsmctl.cluster.io.certificate_rules import check_anchor

        now, key = self._clock.now(), key_on_token(public, sign)
        issuer, request = check_anchor(anchor, now), requested(csr)
        if key.public_key() != issuer.public_key():
            what = f"the CA certificate {issuer.subject.rfc4514_string()}"
            raise Conflict(what, "it is not the certificate of the token's key", "give the certificate of this key")
        return issued(request, issuer, key, signature_hash(key), now)

    def signed_by(self, public: bytes, data: bytes, signature: bytes) -> bool:
        """Whether a signature with SHA-256, as `Sign` makes it, is valid for a public key, DER."""
        return signed_by(serialization.load_der_public_key(public), data, signature, "sha256")

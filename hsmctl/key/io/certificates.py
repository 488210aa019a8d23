"""Builds and reads X.509 certificates with `cryptography`; a token makes the signatures.

`KeyCertificates` passes `public`, the DER public key of a key on a token, and `sign`, a function that signs with that
key. The private key is never seen here. An *anchor* is the PEM certificate or chain of the CA that signs a cluster's
certificate.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import issuer_of, subject_of
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.cluster.io.ca_signing import check_issuer_name, issue_certificate, parse_csr
from hsmctl.cluster.io.certificate_rules import check_anchor
from hsmctl.key.io.token_keys import key_on_token, signature_hash
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_data import CertificateFacts, Imported, Sign

_CLOCK_SKEW = timedelta(minutes=5)
"""A new certificate is backdated by this much, for verifiers whose clocks are behind."""


def new_certificate(
    subject: x509.Name,
    public: CertificatePublicKeyTypes,
    now: datetime,
    end: datetime,
    identifier: x509.SubjectKeyIdentifier | None,
) -> x509.CertificateBuilder:
    """Return a certificate builder with the fields that every certificate has, except its issuer.

    Without `identifier`, the key identifier is computed as OpenSSL does.
    """
    builder = x509.CertificateBuilder().subject_name(subject).public_key(public)
    builder = (
        builder.serial_number(x509.random_serial_number()).not_valid_before(now - _CLOCK_SKEW).not_valid_after(end)
    )
    return builder.add_extension(identifier or x509.SubjectKeyIdentifier.from_public_key(public), critical=False)


def key_usage(*, ca: bool, encrypts: bool = False) -> x509.KeyUsage:
    """Return the key usage extension of a CA, or of a key that signs and, with `encrypts`, also encrypts keys."""
    return x509.KeyUsage(
        digital_signature=not ca,
        content_commitment=False,
        key_encipherment=encrypts,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=ca,
        crl_sign=ca,
        encipher_only=False,
        decipher_only=False,
    )


def extension[E: x509.ExtensionType](
    signed: x509.Certificate | x509.CertificateSigningRequest, kind: type[E]
) -> E | None:
    """Return the extension of type `kind`; None if it is missing or the extensions cannot be read."""
    return next((found.value for found in readable_extensions(signed) if isinstance(found.value, kind)), None)


def readable_extensions(
    signed: x509.Certificate | x509.CertificateSigningRequest,
) -> Iterable[x509.Extension[x509.ExtensionType]]:
    """Return all extensions; none if they cannot be read."""
    try:
        return signed.extensions
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return ()


def is_authority(signed: x509.Certificate | x509.CertificateSigningRequest) -> bool:
    """Return whether the basic constraints mark a CA."""
    constraints = extension(signed, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def certified_key(der: bytes) -> bytes:
    """Return the public key of a certificate as DER; empty if it cannot be read."""
    try:
        public = x509.load_der_x509_certificate(der).public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return b""
    return public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def validity_period(der: bytes) -> tuple[datetime, datetime]:
    """Return the start and end of a certificate's validity, even if its names cannot be read.

    The certificate must be one whose public key `certified_key` can read.
    """
    certificate = x509.load_der_x509_certificate(der)
    return certificate.not_valid_before_utc, certificate.not_valid_after_utc


def certificate_facts(der: bytes) -> CertificateFacts:
    """Read the fields of a certificate.

    Raises:
        UsageError: The data is not a certificate.
    """
    try:
        certificate = x509.load_der_x509_certificate(der)
        subject = subject_of(certificate).rfc4514_string()
        issuer = issuer_of(certificate).rfc4514_string()
    except (KeyError, TypeError, ValueError, x509.InvalidVersion) as error:
        refuse_loose_encoding(error, "the certificate", der)
        raise UsageError(
            "cannot read the certificate", str(error), Command("key cert list", cluster=SAME_CLUSTER)
        ) from error
    return CertificateFacts(
        subject=subject,
        issuer=issuer,
        serial=f"{certificate.serial_number:x}",
        not_before=certificate.not_valid_before_utc.isoformat(),
        not_after=certificate.not_valid_after_utc.isoformat(),
        authority=is_authority(certificate),
        sha256=certificate.fingerprint(hashes.SHA256()).hex(),
    )


def validity_warnings(imported: Imported, now: datetime) -> tuple[str, ...]:
    """Return a warning for each certificate of an import that has expired or is not valid yet."""
    certificates = imported.certificates
    if imported.object_class is ObjectClass.CERTIFICATE:
        certificates = certificates or (imported,)
    warnings = []
    for certificate in certificates:
        start, end = validity_period(bytes(certificate.template["value"]))
        if end < now:
            warnings.append(f"the certificate {certificate.says} expired on {end:%Y-%m-%d}")
        elif start > now:
            warnings.append(f"the certificate {certificate.says} is not valid before {start:%Y-%m-%d %H:%M} UTC")
    return tuple(warnings)


def is_signed_with_eddsa(pem: bytes) -> bool:
    """Return whether a request or certificate that hsmctl has signed has a signature without a separate hash."""
    if b"CERTIFICATE REQUEST" in pem:
        return x509.load_pem_x509_csr(pem).signature_hash_algorithm is None
    return x509.load_pem_x509_certificate(pem).signature_hash_algorithm is None


def cluster_certificate(public: bytes, csr: str, anchor: str, sign: Sign, now: datetime) -> str:
    """Issue the certificate for a cluster's CSR under CloudHSM's rules for a CA, and return it as PEM.

    Raises Conflict if the CA certificate breaks a rule or belongs to another key, or the CSR's signature is invalid.
    The key was not used then.
    """
    key = key_on_token(public, sign)
    issuer = load_cluster_ca(public, anchor, now)
    return issue_certificate(parse_csr(csr), issuer, key, signature_hash(key), now)


def load_cluster_ca(public: bytes, anchor: str, now: datetime) -> x509.Certificate:
    """Parse and check the certificate of a cluster's CA, and return it.

    Raises Conflict if the certificate breaks a rule of CloudHSM, or belongs to another key.

    Args:
        public: The public key of the CA's key on the token, as DER; empty if it is unknown.
    """
    issuer = check_anchor(anchor, now)
    check_issuer_name(issuer)
    if public and serialization.load_der_public_key(public) != issuer.public_key():
        what = f"the CA certificate {subject_of(issuer).rfc4514_string()}"
        raise Conflict(what, "it does not match the CA's key", "give the certificate of this key")
    return issuer

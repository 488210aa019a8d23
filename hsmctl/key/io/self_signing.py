"""Builds what a key signs for itself: a certificate signing request, or a self-signed certificate.

`public` is the DER public key of a key on a token, and `sign` a function that signs with that key. `stored` are
certificates of the token, DER; if one of them makes the key a CA, the result continues it.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from hsmctl.base.errors import UsageError
from hsmctl.key.io.alternative_names import alternative_names
from hsmctl.key.io.ca_identity import CaIdentity
from hsmctl.key.io.certificates import key_usage, new_certificate
from hsmctl.key.io.subjects import parse_subject
from hsmctl.key.io.token_keys import key_on_token, own_signature_hash
from hsmctl.token.rules.key_data import CertificateSubject, Sign


class SelfSigned(NamedTuple):
    """A request or certificate."""

    pem: bytes
    warnings: tuple[str, ...]


def signing_request(
    public: bytes, subject: CertificateSubject, sign: Sign, hash_name: str, stored: Sequence[bytes]
) -> SelfSigned:
    """Create a certificate signing request. That of a CA asks for its key identifier and its limits."""
    key = key_on_token(public, sign)
    identity = CaIdentity.of(public, parse_subject(subject.name), stored, ca=False)
    builder = x509.CertificateSigningRequestBuilder().subject_name(identity.subject)
    if names := alternative_names(subject.hosts, subject.uris, subject.emails):
        builder = builder.add_extension(names, critical=False)
    elif not subject.name:
        raise UsageError("the subject is empty", "the request would have no name at all", "--subject CN=NAME")
    if identity.identifier:
        builder = builder.add_extension(identity.identifier, critical=False)
    for limit, critical in identity.limits.values():
        builder = builder.add_extension(limit, critical)
    request = builder.sign(key, own_signature_hash(key, hash_name))
    return SelfSigned(request.public_bytes(Encoding.PEM), identity.warnings)


def self_signed_certificate(
    public: bytes,
    subject: CertificateSubject,
    sign: Sign,
    hash_name: str,
    now: datetime,
    days: int,
    *,
    ca: bool,
    path_length: int | None,
    stored: Sequence[bytes],
) -> SelfSigned:
    """Create a self-signed certificate that is valid for `days`."""
    key = key_on_token(public, sign)
    name = parse_subject(subject.name)
    if not name:
        raise UsageError("the subject is empty", "it is also the issuer, which needs a name", "--subject CN=NAME")
    identity = CaIdentity.of(public, name, stored, ca=ca)
    builder = (
        new_certificate(identity.subject, key.public_key(), now, now + timedelta(days=days), identity.identifier)
        .issuer_name(identity.subject)
        .add_extension(x509.BasicConstraints(ca=ca, path_length=path_length), critical=True)
        .add_extension(key_usage(ca=ca), critical=True)
    )
    if names := alternative_names(subject.hosts, subject.uris, subject.emails):
        builder = builder.add_extension(names, critical=False)
    for limit, critical in identity.limits.values() if ca else ():
        builder = builder.add_extension(limit, critical)
    certificate = builder.sign(key, own_signature_hash(key, hash_name))
    return SelfSigned(certificate.public_bytes(Encoding.PEM), identity.warnings)

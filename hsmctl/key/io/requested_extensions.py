"""Compares the extensions that a certificate signing request asks for with those that `key issue` grants.

hsmctl does not copy a request's extensions: the operator's --for options, called *purposes*, decide what a certificate
permits. `issuing.py` uses this file to warn about what was left out, and to suggest the matching options.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from hsmctl.key.io.certificates import extension, is_authority
from hsmctl.key.rules.issuing import CertificateProfile

PURPOSE_OIDS = {
    CertificateProfile.SERVER: ExtendedKeyUsageOID.SERVER_AUTH,
    CertificateProfile.CLIENT: ExtendedKeyUsageOID.CLIENT_AUTH,
    CertificateProfile.CODE_SIGNING: ExtendedKeyUsageOID.CODE_SIGNING,
}
_KEY_USAGES = {
    "digital_signature": "digitalSignature",
    "content_commitment": "nonRepudiation",
    "key_encipherment": "keyEncipherment",
    "data_encipherment": "dataEncipherment",
    "key_agreement": "keyAgreement",
    "key_cert_sign": "keyCertSign",
    "crl_sign": "cRLSign",
}
"""OpenSSL's names, by the attributes of `x509.KeyUsage`."""
_OID_NAMES = {
    ExtendedKeyUsageOID.EMAIL_PROTECTION: "emailProtection",
    ExtendedKeyUsageOID.TIME_STAMPING: "timeStamping",
    ExtendedKeyUsageOID.OCSP_SIGNING: "OCSPSigning",
    ExtendedKeyUsageOID.SMARTCARD_LOGON: "msSmartcardLogin",
    ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE: "anyExtendedKeyUsage",
    ExtensionOID.CERTIFICATE_POLICIES: "certificatePolicies",
    ExtensionOID.CRL_DISTRIBUTION_POINTS: "crlDistributionPoints",
    ExtensionOID.AUTHORITY_INFORMATION_ACCESS: "authorityInfoAccess",
    ExtensionOID.NAME_CONSTRAINTS: "nameConstraints",
    ExtensionOID.TLS_FEATURE: "tlsfeature",
}


def requested_purposes(request: x509.CertificateSigningRequest) -> list[CertificateProfile]:
    """Return the purposes of a request that `--for` can give."""
    if is_authority(request):
        return [CertificateProfile.CA]
    requested_oids = extension(request, x509.ExtendedKeyUsage) or ()
    return [purpose for purpose, oid in PURPOSE_OIDS.items() if oid in requested_oids]


def purpose_options(purposes: Sequence[CertificateProfile]) -> str:
    """Return the options of `key issue` that give these purposes."""
    return " ".join(f"--for {purpose}" for purpose in purposes)


def omission_warnings(
    request: x509.CertificateSigningRequest, certificate: x509.Certificate, granted: Sequence[CertificateProfile]
) -> Iterator[str]:
    """Yield warnings about what a request asks for and its certificate lacks.

    Args:
        granted: The purposes with which the certificate was issued.
    """
    requested = requested_purposes(request)
    dropped = [purpose for purpose in requested if purpose not in granted]
    if dropped == [CertificateProfile.CA]:
        yield f"the request asks for a CA certificate, but this is a {granted[0]} certificate; --for ca issues a CA's"
    elif dropped:
        yield (
            f"the request asks for {' and '.join(dropped)} use, which was left out; "
            f"to allow that, issue it with {purpose_options(requested)}"
        )
    omitted = list(_dropped_extensions(request, certificate))
    if not dropped:  # key usages follow from the purposes
        omitted += _dropped_key_usages(request, certificate)
    if omitted:
        yield f"the request asks for {', '.join(omitted)}, which hsmctl does not issue and left out"


def _dropped_extensions(request: x509.CertificateSigningRequest, certificate: x509.Certificate) -> Iterator[str]:
    """Yield the names of the requested extensions and extended key usages that no option gives."""
    requested_oids = [
        *(extension(request, x509.ExtendedKeyUsage) or ()),
        *(requested.oid for requested in request.extensions),
    ]
    known_oids = {*PURPOSE_OIDS.values(), ExtensionOID.EXTENDED_KEY_USAGE}
    known_oids.update(issued.oid for issued in certificate.extensions)
    for oid in requested_oids:
        if oid not in known_oids:
            yield _OID_NAMES.get(oid, oid.dotted_string)


def _dropped_key_usages(request: x509.CertificateSigningRequest, certificate: x509.Certificate) -> Iterator[str]:
    requested = extension(request, x509.KeyUsage)
    issued = extension(certificate, x509.KeyUsage)
    for attribute, name in _KEY_USAGES.items():
        # Many templates ask for keyEncipherment whatever the key is, but only RSA can do that.
        is_possible = attribute != "key_encipherment" or isinstance(request.public_key(), rsa.RSAPublicKey)
        if is_possible and requested and getattr(requested, attribute) and not getattr(issued, attribute):
            yield name

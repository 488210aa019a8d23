"""Checks who signed an X.509 certificate, and whether the signature uses a weak hash.

The two questions are independent: a SHA-1 signature is verified like any other, and the caller decides whether to warn
about it. `cryptography` is imported inside the functions because it loads slowly.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cryptography import x509

_WEAK_HASHES = {"md5": "MD5", "sha1": "SHA-1"}


def parse_certificates(pem: str) -> list[x509.Certificate]:
    """Return the certificates of a PEM text; none if it is damaged."""
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificates(pem.encode())
    except ValueError:
        return []


def is_authority(certificate: x509.Certificate) -> bool:
    """Return whether the basic constraints of a certificate allow it to sign others."""
    from cryptography import x509

    if extensions_fault(certificate):
        return False
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False


def extensions_fault(certificate: x509.Certificate) -> str:
    """Return why a certificate's extensions cannot be read; empty if they can. They are parsed only on first use."""
    from cryptography import x509

    try:
        list(certificate.extensions)
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return f"{subject_of(certificate).rfc4514_string()} has a malformed extension, such as an empty list of names"
    return ""


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether the certificate names this issuer and was signed with the issuer's key.

    RSA and ECDSA signatures are verified here, because `verify_directly_issued_by` refuses two things that OpenSSL
    accepts: SHA-1, and an issuer name that is encoded with another ASN.1 string type.
    """
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa

    try:
        if issuer_of(certificate) != subject_of(issuer):
            return False
        key = issuer.public_key()
        signed = (certificate.signature, certificate.tbs_certificate_bytes)
        scheme = certificate.signature_algorithm_parameters
        digest = certificate.signature_hash_algorithm
        if isinstance(key, rsa.RSAPublicKey) and digest:
            key.verify(*signed, scheme if isinstance(scheme, padding.PSS) else padding.PKCS1v15(), digest)
        elif isinstance(key, ec.EllipticCurvePublicKey) and digest:
            key.verify(*signed, ec.ECDSA(digest))
        else:
            certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, ValueError, TypeError, UnsupportedAlgorithm:
        return False
    return True


def identifier_mismatch(certificate: x509.Certificate, issuer: x509.Certificate) -> str:
    """Return the field of `issuer` that contradicts the certificate's authority key identifier; empty if none does.

    OpenSSL passes over such an issuer, although its name and key are right.
    """
    from cryptography import x509

    if extensions_fault(certificate) or extensions_fault(issuer):
        return ""
    try:
        wanted = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except x509.ExtensionNotFound:
        return ""
    identifiers = [own.value.digest for own in issuer.extensions if isinstance(own.value, x509.SubjectKeyIdentifier)]
    if wanted.key_identifier and identifiers and wanted.key_identifier not in identifiers:
        return "key identifier"
    if wanted.authority_cert_serial_number not in (None, issuer.serial_number):
        return "serial number"
    return ""


def weak_hash(certificate: x509.Certificate) -> str:
    """Return the name of the signature's hash if it is known to be weak; otherwise empty."""
    from cryptography.exceptions import UnsupportedAlgorithm

    try:
        digest = certificate.signature_hash_algorithm
    except UnsupportedAlgorithm:
        return ""
    return _WEAK_HASHES.get(digest.name, "") if digest else ""


def subject_of(certificate: x509.Certificate) -> x509.Name:
    """Return the subject, also if it has Latin-1 in a T61String, as older CAs wrote it."""
    try:
        return certificate.subject
    except ValueError:
        return _legacy_name(certificate, "subject")


def issuer_of(certificate: x509.Certificate) -> x509.Name:
    """Return the issuer, like `subject_of`."""
    try:
        return certificate.issuer
    except ValueError:
        return _legacy_name(certificate, "issuer")


def _legacy_name(certificate: x509.Certificate, field: str) -> x509.Name:
    """Decode a name for showing and comparing. Encoding the result gives other bytes."""
    from asn1crypto.x509 import TbsCertificate
    from cryptography import x509

    return x509.Name(
        x509.RelativeDistinguishedName(
            x509.NameAttribute(x509.ObjectIdentifier(part["type"].dotted), part["value"].native) for part in parts
        )
        for parts in TbsCertificate.load(certificate.tbs_certificate_bytes)[field].chosen
    )

"""Verifies the certificate chains that prove that a new cluster's HSM is genuine hardware.

Before a cluster is initialized, its HSM's certificate must chain to AWS's root and to the manufacturer's root, and the
CSR must be for that HSM's key. The chains are verified one certificate at a time, so that an error names the wrong one.
A failure raises Denied. Each successful check returns a `HardwareStatement`, a sentence for the operator.
"""

import warnings
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.utils import CryptographyDeprecationWarning
from cryptography.x509.oid import NameOID

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import extensions_fault, is_issued_by, weak_hash
from hsmctl.base.errors import Denied, UsageError
from hsmctl.base.text_format import instant
from hsmctl.state.rules.initialization import HardwareStatement

_HINT = "do not initialize this cluster; contact AWS Support about its HSM"
_MISSING_ROOT = "get that root certificate from AWS or the manufacturer and give its file"

PUBLISHED_ROOTS = {
    "AWS CloudHSM Root G1": "9C:69:58:FC:AC:BB:6F:0E:36:54:6B:E1:F2:CE:59:AD:"
    "84:EE:20:68:35:E6:97:7F:69:7D:30:DC:E9:A7:B5:70"
}
"""SHA-256 of the root certificates that AWS prints in the user guide (root-certificate), by common name."""

EXPIRES_SOON = timedelta(days=365)
"""How long before its end the expiry of a root is reported: AWS's first root ends on 26 April 2027."""


@dataclass(frozen=True, slots=True)
class NamedCertificate:
    """A certificate and its name in messages."""

    name: str
    certificate: x509.Certificate

    @property
    def fingerprint(self) -> str:
        """Return the SHA-256 over the whole certificate, as openssl prints it."""
        return self.certificate.fingerprint(SHA256()).hex(":").upper()


def parse_certificate(name: str, pem: str | None) -> NamedCertificate:
    """Return the certificate in a PEM text.

    Raises:
        Denied: the text is missing or not a certificate.
    """
    if not pem:
        raise _verification_error(f"the {name} is missing: CloudHSM shows it only until the cluster is initialized")
    try:
        return NamedCertificate(name, x509.load_pem_x509_certificate(pem.encode()))
    except ValueError as error:
        raise _verification_error(f"the {name} is not a PEM certificate") from error


def parse_roots(name: str, files: Iterable[bytes]) -> list[NamedCertificate]:
    """Return the certificates of the files, PEM or DER; raises UsageError if they hold none."""
    roots = [NamedCertificate(name, certificate) for data in files for certificate in _parse_certificates(data)]
    if not roots:
        raise UsageError(f"the {name}", "the file holds no certificate", "give the root certificate as PEM or DER")
    return roots


def issuing_root(name: str, files: Iterable[bytes], issued: NamedCertificate) -> NamedCertificate:
    """Return the root certificate that issued a hardware certificate; the files can hold several, as PEM or DER.

    Raises:
        UsageError: the files hold no certificate.
        Denied: the files do not hold the root that is needed.
    """
    roots = parse_roots(name, files)
    issuer_name = issued.certificate.issuer
    candidates = [root for root in roots if root.certificate.subject == issuer_name]
    if not candidates:
        why = f"the {issued.name} is issued by {issuer_name.rfc4514_string()}, and that {name} was not given"
        raise Denied("hardware not verified", why, f"{_MISSING_ROOT}; without it, do not initialize this cluster")
    return next((root for root in candidates if _has_valid_signature(issued, root)), candidates[0])


def verify_chain(chain: Sequence[NamedCertificate], moment: datetime) -> tuple[HardwareStatement, ...]:
    """Verify a chain from its self-signed root down; return a statement for each certificate.

    An issuer may have expired after it issued: AWS's first root ends in April 2027, and its hardware stays genuine.
    Such an issuer only adds a warning to the statements.

    Raises Denied if the last certificate is not valid at `moment`, an intermediate issuer had expired when the last
    certificate began, or a certificate was not issued by the one before it.
    """
    root = chain[0]
    last = chain[-1]
    _check_dates(last, moment)
    for named in chain[1:-1]:
        _check_not_expired(named, min(moment, last.certificate.not_valid_before_utc))
    _check_issued(root, root)
    sentences = [
        HardwareStatement(f"the {root.name} is the one {_describe_root_origin(root)}", sha256=root.fingerprint)
    ]
    sentences += [warning for named in chain[:-1] for warning in _issuer_warnings(named, moment)]
    for issuer, issued in pairwise(chain):
        _check_authority(issuer)
        _check_issued(issued, issuer)
        sentences.append(
            HardwareStatement(f"the {issued.name} is issued by the {issuer.name}", sha256=issued.fingerprint)
        )
    return tuple(sentences)


def verify_csr(csr: str | None, owner: NamedCertificate) -> HardwareStatement:
    """Verify that a CSR is signed by its own key and that the certificate `owner` has the same key.

    Raises:
        Denied: one of the two is not true.
    """
    if not csr:
        raise _verification_error("the certificate signing request is missing")
    try:
        request = x509.load_pem_x509_csr(csr.encode())
    except ValueError as error:
        raise _verification_error("the certificate signing request is not PEM") from error
    if not request.is_signature_valid:
        raise _verification_error("the certificate signing request is not signed by its own key")
    key = request.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    if key != owner.certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo):
        raise _verification_error(f"the key of the certificate signing request does not match the {owner.name}")
    return HardwareStatement(f"the certificate signing request is for the key of the {owner.name} and signed by it")


def _parse_certificates(data: bytes) -> list[x509.Certificate]:
    """Return all certificates in a PEM or DER file; none if it holds something else."""
    try:
        # Marvell's roots of 2024 have the serial number 0, which RFC 5280 forbids.
        with warnings.catch_warnings(action="ignore", category=CryptographyDeprecationWarning):
            if b"-----BEGIN" in data:
                return x509.load_pem_x509_certificates(data)
            return [x509.load_der_x509_certificate(data)]
    except ValueError as error:
        refuse_loose_encoding(error, "the root certificate")
        return []


def _describe_root_origin(root: NamedCertificate) -> str:
    """Say whether the root is one that AWS publishes or only one that was given, to end a sentence.

    Raises Denied if it has the name of a published root, but another fingerprint.
    """
    names = [str(attribute.value) for attribute in root.certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    published = [PUBLISHED_ROOTS[name] for name in names if name in PUBLISHED_ROOTS]
    if published and root.fingerprint not in published:
        raise _verification_error(f"the {root.name} is not the certificate {names[0]} that AWS publishes")
    return "that AWS publishes" if published else "given"


def _issuer_warnings(issuer: NamedCertificate, moment: datetime) -> list[HardwareStatement]:
    """Report an issuer that has expired or soon will; its signatures on older certificates stay valid."""
    _check_already_valid(issuer, moment)
    end = issuer.certificate.not_valid_after_utc
    if moment > end:
        says = f"the {issuer.name} expired on {end:%Y-%m-%d}; its earlier signatures are accepted"
        return [HardwareStatement(says, is_warning=True)]
    if moment > end - EXPIRES_SOON:
        says = f"the {issuer.name} expires on {end:%Y-%m-%d}; new hardware needs its successor"
        return [HardwareStatement(says, is_warning=True)]
    return []


def _has_valid_signature(issued: NamedCertificate, issuer: NamedCertificate) -> bool:
    return is_issued_by(issued.certificate, issuer.certificate) and not weak_hash(issued.certificate)


def _check_issued(issued: NamedCertificate, issuer: NamedCertificate) -> None:
    """Refuse a certificate that names another issuer or was signed by another key, and a weak signature."""
    if hash_name := weak_hash(issued.certificate):
        raise _verification_error(f"the {issued.name} has a weak signature ({hash_name})")
    if not _has_valid_signature(issued, issuer):
        issuer_name = "itself" if issued is issuer else f"the {issuer.name}"
        raise _verification_error(f"the {issued.name} is not issued by {issuer_name}")


def _check_authority(issuer: NamedCertificate) -> None:
    """Refuse an issuer whose extensions forbid it to issue certificates (RFC 5280, 4.2.1.9)."""
    if fault := extensions_fault(issuer.certificate):
        raise _verification_error(fault)
    try:
        constraints = issuer.certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
    except x509.ExtensionNotFound:
        return
    if not constraints.ca:
        raise _verification_error(f"the {issuer.name} is not allowed to issue certificates")


def _check_dates(named: NamedCertificate, moment: datetime) -> None:
    """Refuse a certificate that is not valid at the moment."""
    _check_already_valid(named, moment)
    _check_not_expired(named, moment)


def _check_not_expired(named: NamedCertificate, moment: datetime) -> None:
    if moment > named.certificate.not_valid_after_utc:
        raise _verification_error(f"the {named.name} expired on {named.certificate.not_valid_after_utc:%Y-%m-%d}")


def _check_already_valid(named: NamedCertificate, moment: datetime) -> None:
    if moment < named.certificate.not_valid_before_utc:
        raise _verification_error(
            f"the {named.name} is valid only from {instant(named.certificate.not_valid_before_utc)}"
        )


def _verification_error(why: str) -> Denied:
    return Denied("hardware not verified", why, _HINT)

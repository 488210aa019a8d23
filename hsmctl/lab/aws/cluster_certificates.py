"""Creates the CSR and hardware certificates of an emulated cluster, and checks the input of InitializeCluster.

The lab has two root CAs, one standing in for AWS and one for the HSM's manufacturer. Both certify the same hardware
key, which certifies the HSM, so the HSM's certificate chain can be verified both ways (user guide,
verify-hsm-identity). `moment` is always the lab's current time. This module imports `cryptography`, which is slow, so
callers import it only when they need it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import NameOID

from hsmctl.base.errors import Conflict
from hsmctl.lab.folder import write_private

AWS_ROOT = "aws-root.pem"
MANUFACTURER_ROOT = "manufacturer-root.pem"

_VALIDITY = timedelta(days=3652)
_RSA_BITS = (2048, 3072, 4096)
_CURVES = ("secp256r1", "secp384r1", "secp521r1")
_DIGESTS = ("sha224", "sha256", "sha384", "sha512")
_MAX_CHAIN_LENGTH = 4
_MAX_CHAIN_BYTES = 16 * 1024

type _Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmCertificates:
    """The CSR and certificates of a cluster's first HSM (PEM)."""

    csr: str
    hsm_certificate: str
    aws_hardware_certificate: str
    manufacturer_hardware_certificate: str
    key: str
    """The HSM's private key, for its CSR and certificate."""


def create_roots(folder: Path, moment: datetime) -> None:
    """Create the root CAs that are missing in `folder`. As on AWS, they are available before any HSM exists."""
    for name in (AWS_ROOT, MANUFACTURER_ROOT):
        _load_or_create_root(folder / name, moment)


def create_certificates(folder: Path, hsm_id: str, mode: str, moment: datetime) -> HsmCertificates:
    """Create the certificates of a new HSM; the root CAs are in `folder` and are created if missing."""
    hardware_key = ec.generate_private_key(ec.SECP384R1())
    hsm_key = rsa.generate_private_key(65537, 2048)
    hardware_name = _build_subject(f"{hsm_id} hardware", "LiquidSecurity")
    subject = _build_subject(f"HSM:{hsm_id}:PARTN:1, for {mode.replace('_', '-')} mode", "N3FIPS")
    aws_root, manufacturer_root = (
        _load_or_create_root(folder / name, moment) for name in (AWS_ROOT, MANUFACTURER_ROOT)
    )
    csr = x509.CertificateSigningRequestBuilder(subject).sign(hsm_key, hashes.SHA256())
    certificate = _issue_certificate(subject, hsm_key.public_key(), hardware_name, hardware_key, moment, ca=False)
    return HsmCertificates(
        csr=csr.public_bytes(serialization.Encoding.PEM).decode(),
        hsm_certificate=_certificate_pem(certificate),
        aws_hardware_certificate=_certificate_pem(
            _issue_certificate(hardware_name, hardware_key.public_key(), *aws_root, moment, ca=True)
        ),
        manufacturer_hardware_certificate=_certificate_pem(
            _issue_certificate(hardware_name, hardware_key.public_key(), *manufacturer_root, moment, ca=True)
        ),
        key=_key_pem(hsm_key),
    )


def check_signed_certificate(csr: str, signed: str, anchor: str, moment: datetime) -> str:
    """Check the signed certificate for InitializeCluster; returns it as PEM without surrounding text.

    Rules (user guide, initialize-cluster): it has the key of the CSR and is signed by the first certificate of the
    trust anchor, a chain of at most four certificates and 16 KiB that ends in a self-signed root.
    """
    certificate = _parse_certificates("SignedCert", signed)[0]
    chain = _parse_certificates("TrustAnchor", anchor)
    if len(chain) > _MAX_CHAIN_LENGTH or len(anchor) > _MAX_CHAIN_BYTES:
        raise Conflict("TrustAnchor is too long", "it may have 4 certificates and 16 KB")
    if certificate.public_key() != x509.load_pem_x509_csr(csr.encode()).public_key():
        raise Conflict("SignedCert does not belong to this cluster", "its public key is not that of the ClusterCsr")
    for number, (issued, issuer) in enumerate(pairwise([certificate, *chain])):
        _check_link("SignedCert" if number == 0 else f"certificate {number} of the TrustAnchor", issued, issuer)
    _check_root(chain)
    for issuer in chain:
        _check_issuer(issuer)
    _check_dates([certificate, *chain], moment)
    return _certificate_pem(certificate)


def _parse_certificates(parameter_name: str, pem: str) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem.encode())
    except ValueError as error:
        raise Conflict(f"{parameter_name} is not a PEM certificate") from error


def _check_link(description: str, issued: x509.Certificate, issuer: x509.Certificate) -> None:
    """Check that a certificate was issued by the next one of the chain."""
    try:
        issued.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise Conflict(f"{description} was not issued by the certificate that follows it in the TrustAnchor") from error
    if issued.signature_hash_algorithm is None or issued.signature_hash_algorithm.name not in _DIGESTS:
        raise Conflict(f"{description} is signed with a digest that is not accepted", "SHA-224, 256, 384 and 512 are")


def _check_root(chain: Sequence[x509.Certificate]) -> None:
    """Check that the last certificate of the chain, and only that, is self-signed."""
    self_signed = [certificate.subject == certificate.issuer for certificate in chain]
    if not self_signed[-1] or any(self_signed[:-1]):
        raise Conflict("TrustAnchor does not end in a self-signed root", "only its last certificate is self-signed")
    _check_link("the root of the TrustAnchor", chain[-1], chain[-1])


def _check_issuer(issuer: x509.Certificate) -> None:
    """Check key and extensions of a CA certificate."""
    key = issuer.public_key()
    is_key_accepted = (isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS) or (
        isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES
    )
    if not is_key_accepted:
        raise Conflict("a key of the TrustAnchor is not accepted", "RSA 2048, 3072, 4096 and P-256, P-384, P-521 are")
    if not len(issuer.extensions):
        return
    try:
        is_ca = issuer.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        is_ca = False
    if not is_ca:
        raise Conflict("a certificate of the TrustAnchor is no authority", "its Basic Constraints do not say CA")


def _check_dates(certificates: Sequence[x509.Certificate], moment: datetime) -> None:
    for certificate in certificates:
        if not certificate.not_valid_before_utc <= moment <= certificate.not_valid_after_utc:
            raise Conflict(f"{certificate.subject.rfc4514_string()} is not valid now")


def _load_or_create_root(path: Path, moment: datetime) -> tuple[x509.Name, _Key]:
    """Return the name and private key of a root CA, which is created if it is missing."""
    key_path = path.with_suffix(".key")
    if path.exists():
        key = serialization.load_pem_private_key(key_path.read_bytes(), None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)  # noqa: S101 - we wrote it
        return x509.load_pem_x509_certificate(path.read_bytes()).subject, key
    key = ec.generate_private_key(ec.SECP384R1())
    name = _build_subject(f"hsmctl lab {path.stem}", "Root")
    write_private(key_path, _key_pem(key).encode())
    write_private(
        path, _certificate_pem(_issue_certificate(name, key.public_key(), name, key, moment, ca=True)).encode()
    )
    return name, key


def _build_subject(common_name: str, unit: str) -> x509.Name:
    """Return a subject name in the format of CloudHSM's certificates."""
    attributes = {
        NameOID.COUNTRY_NAME: "US",
        NameOID.STATE_OR_PROVINCE_NAME: "CA",
        NameOID.ORGANIZATION_NAME: "hsmctl lab",
        NameOID.ORGANIZATIONAL_UNIT_NAME: unit,
        NameOID.LOCALITY_NAME: "SanJose",
        NameOID.COMMON_NAME: common_name,
    }
    return x509.Name([x509.NameAttribute(oid, value) for oid, value in attributes.items()])


def _issue_certificate(
    subject: x509.Name,
    key: CertificatePublicKeyTypes,
    issuer: x509.Name,
    issuer_key: _Key,
    moment: datetime,
    *,
    ca: bool,
) -> x509.Certificate:
    """Issue a certificate, valid from one day ago to tolerate clock differences."""
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(moment - timedelta(days=1))
        .not_valid_after(moment + _VALIDITY)
        .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        .sign(issuer_key, hashes.SHA384())
    )


def _certificate_pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _key_pem(key: _Key) -> str:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()

"""Checks a cluster's certificate and its trust anchor (the customer CA) against CloudHSM's rules.

The initialization runs these checks before it calls InitializeCluster, and a broken rule raises Conflict. `cluster
show` uses the same class to describe certificates. The package cryptography is imported inside the functions because it
loads slowly.

The rules are those of the user guide (initialize-cluster). Keys are RSA of 2048, 3072 or 4096 bits, or EC on P-256,
P-384 or P-521. Signatures use SHA-2. The trust anchor is a chain of at most 4 certificates and 16 KB, from the CA that
signed up to a self-signed root; a single certificate has at most 8 KB. AWS KMS takes only 5000 characters as the trust
anchor of a key store, so a longer one gets a warning.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from itertools import pairwise
from typing import TYPE_CHECKING, Self

from hsmctl.agent.curves import CA_CURVE_NAMES, curve_named
from hsmctl.aws.cluster import Certificates
from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import (
    extensions_fault,
    is_issued_by,
    issuer_of,
    parse_certificates,
    subject_of,
    weak_hash,
)
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from cryptography import x509


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateSummary:
    """The main fields of a certificate."""

    subject: str
    issuer: str
    sha256: str
    expires: datetime


MAX_CHAIN_CERTIFICATES = 4
MAX_CHAIN_BYTES = 16 * 1024
MAX_CERTIFICATE_BYTES = 8 * 1024
KMS_LIMIT = 5000
_BITS = (2048, 3072, 4096)
_HASHES = ("sha224", "sha256", "sha384", "sha512")


class CertificateChecker:
    """Reads and checks certificates and CSRs in PEM."""

    @classmethod
    def of(cls, _: Connection) -> Self:
        """Create the checker for `Connection.use`; it needs nothing from the connection."""
        return cls()

    def fingerprint(self, document: str) -> str:
        """Return the SHA-256, in hex, of a CSR or a certificate as DER.

        Raises:
            Conflict: the text is neither.
        """
        from cryptography.hazmat.primitives.serialization import Encoding

        return sha256(_parse_pem(document).public_bytes(Encoding.DER)).hexdigest()

    def describe(self, certificate: str) -> CertificateSummary:
        """Return the main fields of a certificate.

        For a chain, the fields are those of its first certificate, but the expiry is the earliest in the chain.
        """
        from cryptography import x509

        document = _parse_pem(certificate)
        if not isinstance(document, x509.Certificate):
            raise _refusal("it is a CSR, not a certificate")
        return CertificateSummary(
            subject=subject_of(document).rfc4514_string(),
            issuer=issuer_of(document).rfc4514_string(),
            sha256=self.fingerprint(certificate),
            expires=min(_expiry_dates(x509.load_pem_x509_certificates(certificate.encode()))),
        )

    def weak_hash(self, certificate: str) -> str:
        """Return the weak hash with which a certificate is signed; empty if it is not weak, or the text is empty."""
        return weak_hash(_parse_anchor_chain(certificate)[0]) if certificate else ""

    def check_anchor(self, anchor: str, moment: datetime) -> None:
        """Raise Conflict if CloudHSM would refuse this CA as trust anchor."""
        check_anchor(anchor, moment)

    def check_signed(self, csr: str, signed: str, anchor: str, moment: datetime) -> tuple[str, ...]:
        """Check that the certificate has the CSR's key, that the anchor issued it, and CloudHSM's rules for both.

        The result is one sentence for each successful check.

        Raises:
            Conflict: a rule is broken; the error names the first.
        """
        from cryptography import x509

        request = _parse_pem(csr)
        certificate = _parse_pem(signed)
        if not isinstance(request, x509.CertificateSigningRequest) or not isinstance(certificate, x509.Certificate):
            raise _refusal("a CSR and a certificate are needed, and one of the files holds something else")
        if _public_key_der(request) != _public_key_der(certificate):
            raise _refusal("the key of the signed certificate does not match the CSR")
        chain = _parse_anchor_chain(anchor)
        if not any(is_issued_by(certificate, authority) for authority in chain):
            why = f"the signed certificate is not issued by {_subject_name(chain[0])} with the trust anchor's key"
            issuer = issuer_of(certificate).rfc4514_string()
            fix = f"give the certificate of {issuer} that signed it, with its whole chain"
            raise Conflict("wrong trust anchor", why, fix)
        _check_chain((certificate, *chain), moment)
        for authority in chain:
            _check_authority(authority)
        if len(signed) > MAX_CERTIFICATE_BYTES:
            raise _refusal(f"the signed certificate is longer than {MAX_CERTIFICATE_BYTES // 1024} KB")
        expires = min(_expiry_dates((certificate, *chain)))
        sentences = [
            f"the signed certificate has the CSR's key, SHA-256 {self.fingerprint(signed)}",
            f"it is issued by {_subject_name(chain[0])}, SHA-256 {self.fingerprint(anchor)}",
            f"the chain ends in a self-signed root and is valid until {expires:%Y-%m-%d}",
        ]
        if len(anchor) > KMS_LIMIT:
            sentences.append(f"warning: AWS KMS takes a trust anchor of at most {KMS_LIMIT} characters for a key store")
        return tuple(sentences)


def check_not_hardware(anchor: str, certificates: Certificates) -> None:
    """Raise Conflict if a trust anchor has a part of the HSM's hardware chains, which pass every other rule."""
    texts = (certificates.hsm, certificates.aws_hardware, certificates.manufacturer_hardware)
    hardware = [certificate for text in texts for certificate in parse_certificates(text or "")]
    for authority in parse_certificates(anchor):
        if authority in hardware or _issued_another(authority, hardware):
            raise Conflict(
                "the trust anchor is not your CA",
                f"{_subject_name(authority)} belongs to the HSM's hardware chain, and a cluster's CA is permanent",
                "have your own CA sign the CSR, or create one with --ca-key-out FILE",
            )


def in_issuing_order(certificates: str) -> str:
    """Return a CA's chain as CloudHSM takes it, from the CA that signs up to the root; any other text is unchanged."""
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding

    try:
        original_order = list(dict.fromkeys(x509.load_pem_x509_certificates(certificates.encode())))
    except ValueError:
        return certificates
    chain = list[x509.Certificate]()
    remaining = original_order
    while remaining:
        # The next in the chain is the only certificate that issued none of the others.
        issuers = [certificate for certificate in remaining if _issued_another(certificate, remaining)]
        lowest = [certificate for certificate in remaining if certificate not in issuers]
        if len(lowest) != 1:
            return certificates
        chain = [*chain, *lowest]
        remaining = issuers
    if chain == original_order:
        return certificates
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in chain)


def _issued_another(issuer: x509.Certificate, certificates: Sequence[x509.Certificate]) -> bool:
    return any(other != issuer and is_issued_by(other, issuer) for other in certificates)


def check_anchor(anchor: str, moment: datetime) -> x509.Certificate:
    """Check the chain of a CA against CloudHSM's rules and return the CA's certificate.

    Raises:
        Conflict: a rule is broken; the error names the first.
    """
    chain = _parse_anchor_chain(anchor)
    _check_chain(chain, moment)
    for authority in chain:
        _check_authority(authority)
    return chain[0]


def _parse_pem(document: str) -> x509.Certificate | x509.CertificateSigningRequest:
    from cryptography import x509

    try:
        if "CERTIFICATE REQUEST" in document:
            return x509.load_pem_x509_csr(document.encode())
        return x509.load_pem_x509_certificates(document.encode())[0]
    except (ValueError, IndexError) as error:
        refuse_loose_encoding(error, "the certificate or CSR", kind=Conflict)
        raise _refusal("a document is neither a PEM certificate nor a CSR") from error


def _parse_anchor_chain(anchor: str) -> list[x509.Certificate]:
    """Return the trust anchor's certificates, from the signing CA up to the root."""
    from cryptography import x509

    if len(anchor) > MAX_CHAIN_BYTES:
        raise _refusal(f"the trust anchor is longer than {MAX_CHAIN_BYTES // 1024} KB")
    try:
        chain = x509.load_pem_x509_certificates(anchor.encode())
    except ValueError as error:
        refuse_loose_encoding(error, "the trust anchor", anchor, Conflict)
        raise _refusal("the trust anchor is not PEM") from error
    if len(chain) == 1 and len(anchor) > MAX_CERTIFICATE_BYTES:
        raise _refusal(f"a single root certificate has at most {MAX_CERTIFICATE_BYTES // 1024} KB")
    if len(chain) > MAX_CHAIN_CERTIFICATES:
        raise _refusal(f"the trust anchor has {len(chain)} certificates, {MAX_CHAIN_CERTIFICATES} are allowed")
    return chain


def _check_chain(chain: Sequence[x509.Certificate], moment: datetime) -> None:
    """Refuse a chain with a wrong issuer, an expired certificate or a signature that is not SHA-2."""
    for issued, issuer in (*pairwise(chain), (chain[-1], chain[-1])):
        if not is_issued_by(issued, issuer):
            raise _wrong_issuer_error(issued, issuer, chain)
    for certificate in chain:
        if not certificate.not_valid_before_utc <= moment <= certificate.not_valid_after_utc:
            raise _refusal(f"{_subject_name(certificate)} is not valid today")
        algorithm = certificate.signature_hash_algorithm
        hash_name = algorithm.name if algorithm else "none"
        if hash_name not in _HASHES:
            raise _refusal(f"{_subject_name(certificate)} is signed with {hash_name}, CloudHSM needs SHA-2")


def _wrong_issuer_error(
    issued: x509.Certificate, issuer: x509.Certificate, chain: Sequence[x509.Certificate]
) -> Conflict:
    issuer_name = "itself" if issued is issuer else _subject_name(issuer)
    why = f"{_subject_name(issued)} is not issued by {issuer_name}"
    if any(subject_of(certificate) == issuer_of(issued) for certificate in chain):
        return _refusal(why)
    return Conflict(
        "certificate refused",
        f"{why}; the certificate of its issuer, {issuer_of(issued).rfc4514_string()}, is missing",
        "put the whole chain into the CA's file: the CA that signs, every intermediate CA, and the root",
    )


def _check_authority(authority: x509.Certificate) -> None:
    """Refuse a CA whose key CloudHSM does not accept, or whose extensions do not make it a CA."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    key = authority.public_key()
    is_accepted_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size in _BITS
    is_accepted_ec = isinstance(key, ec.EllipticCurvePublicKey) and curve_named(key.curve.name).suits_cloudhsm_ca
    if not is_accepted_rsa and not is_accepted_ec:
        raise _refusal(f"the key of {_subject_name(authority)} is neither RSA 2048, 3072, 4096 nor EC {CA_CURVE_NAMES}")
    if fault := extensions_fault(authority):
        raise _refusal(fault)
    try:
        constraints = authority.extensions.get_extension_for_class(x509.BasicConstraints).value
    except x509.ExtensionNotFound:
        if len(authority.extensions):
            raise _refusal(f"{_subject_name(authority)} has extensions and no Basic Constraints") from None
        return
    if not constraints.ca:
        raise _refusal(f"{_subject_name(authority)} is not a CA")


def _expiry_dates(chain: Sequence[x509.Certificate]) -> list[datetime]:
    return [certificate.not_valid_after_utc for certificate in chain]


def _public_key_der(document: x509.Certificate | x509.CertificateSigningRequest) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    return document.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _subject_name(certificate: x509.Certificate) -> str:
    return subject_of(certificate).rfc4514_string() or "a certificate without a name"


def _refusal(why: str) -> Conflict:
    return Conflict("certificate refused", why, Command("cluster init status", cluster=SAME_CLUSTER))

"""Faults of an HSM's certificate: issued by an unknown CA, or expired.

The false certificate is stored beside the right one, which is not changed. `cryptography` is imported on first use.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder, NodeFolder, write_private

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    _Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey

_DAY = timedelta(days=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFaults:
    """Handler of the family CERTIFICATE."""

    lab: LabFolder
    active: ActiveFaults
    certify: Callable[[str], None]
    """Makes an HSM reload its certificates."""

    def prepare(self, fault: Fault) -> Fault:
        """Create the false certificate and its key (PEM)."""
        folder = self.lab.node(str(fault.hsm))
        if not folder.certificate.exists():
            raise Conflict(f"{fault.hsm} has no certificate", "its cluster is not initialized", "hsmctl lab up")
        made = _unknown_issuer(folder) if fault.name == "certificate-wrong" else self._expired(folder)
        return replace(fault, detail={"pem": made})

    def apply(self, fault: Fault) -> None:
        """Make the HSM show the certificate of the newest active fault or, without one, the right certificate."""
        folder = self.lab.node(str(fault.hsm))
        faults = [each for each in self.active.family(Family.CERTIFICATE) if each.hsm == fault.hsm]
        if faults:
            write_private(folder.false_certificate, faults[-1].detail["pem"].encode())
        else:
            folder.false_certificate.unlink(missing_ok=True)
        self.certify(str(fault.hsm))

    def _expired(self, folder: NodeFolder) -> str:
        """The HSM's own key with a certificate of the customer CA that expired yesterday."""
        from cryptography import x509

        try:
            passphrase, key = ((self.lab.ca / name).read_bytes() for name in ("passphrase", "customer-ca.key"))
        except FileNotFoundError as error:
            why = "the lab does not have the key of this cluster's customer CA"
            raise Conflict("cannot create an expired certificate", why, "use certificate-wrong") from error
        shown = folder.certificate.read_bytes()
        right = x509.load_pem_x509_certificate(shown)
        return _issued(right, _key(shown), _key(key, passphrase), datetime.now(UTC) - _DAY)


def _unknown_issuer(folder: NodeFolder) -> str:
    """A new key with a certificate that has the same names but another issuer key."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec

    own, stranger = (ec.generate_private_key(ec.SECP384R1()) for _ in range(2))
    right = x509.load_pem_x509_certificate(folder.certificate.read_bytes())
    return _issued(right, own, stranger, datetime.now(UTC) + 3652 * _DAY)


def _issued(right: x509.Certificate, own: _Key, issuer: _Key, end: datetime) -> str:
    """A key and its certificate with the names of the right one, signed by `issuer` (PEM)."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    certificate = (
        x509.CertificateBuilder()
        .subject_name(right.subject)
        .issuer_name(right.issuer)
        .public_key(own.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(end - 3652 * _DAY)
        .not_valid_after(end)
        .sign(issuer, hashes.SHA384())
    )
    pem = serialization.Encoding.PEM
    pkcs8 = serialization.PrivateFormat.PKCS8
    private = own.private_bytes(pem, pkcs8, serialization.NoEncryption())
    return (private + certificate.public_bytes(pem)).decode()


def _key(pem: bytes, passphrase: bytes | None = None) -> _Key:
    """Load a private key; the lab's certificates have RSA or EC keys."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    key = load_pem_private_key(pem, passphrase)
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise Conflict("cannot create an expired certificate", "its key is neither RSA nor EC", "use certificate-wrong")
    return key

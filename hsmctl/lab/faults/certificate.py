"""The lab's injectable faults of an HSM's TLS certificate: `certificate-wrong` (unknown CA) and `certificate-expired`.

The invalid ("false") certificate is stored beside the real one, which is not changed. `cryptography` is imported on
first use.
"""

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
    """Injects and clears the faults of the family CERTIFICATE."""

    lab: LabFolder
    active: ActiveFaults
    certify: Callable[[str], None]
    """Makes the HSM with this id reload its certificates."""

    def prepare(self, fault: Fault) -> Fault:
        """Create the invalid certificate, and store it with its key in the fault's `detail`, as PEM."""
        folder = self.lab.node(str(fault.hsm))
        if not folder.certificate.exists():
            raise Conflict(f"{fault.hsm} has no certificate", "its cluster is not initialized", "hsmctl lab up")
        pem = (
            _create_untrusted_certificate(folder)
            if fault.name == "certificate-wrong"
            else self._create_expired_certificate(folder)
        )
        return replace(fault, detail={"pem": pem})

    def apply(self, fault: Fault) -> None:
        """Make the HSM present the certificate of its newest active fault or, without one, the real one."""
        folder = self.lab.node(str(fault.hsm))
        faults = [
            active_fault for active_fault in self.active.family(Family.CERTIFICATE) if active_fault.hsm == fault.hsm
        ]
        if faults:
            write_private(folder.false_certificate, faults[-1].detail["pem"].encode())
        else:
            folder.false_certificate.unlink(missing_ok=True)
        self.certify(str(fault.hsm))

    def _create_expired_certificate(self, folder: NodeFolder) -> str:
        """Return the HSM's own key with a certificate from the customer CA that expired yesterday (PEM)."""
        from cryptography import x509

        try:
            passphrase, ca_key_pem = ((self.lab.ca / name).read_bytes() for name in ("passphrase", "customer-ca.key"))
        except FileNotFoundError as error:
            why = "the lab does not have the key of this cluster's customer CA"
            raise Conflict("cannot create an expired certificate", why, "use certificate-wrong") from error
        hsm_pem = folder.certificate.read_bytes()
        real_certificate = x509.load_pem_x509_certificate(hsm_pem)
        return _issue_lookalike(
            real_certificate,
            _load_private_key(hsm_pem),
            _load_private_key(ca_key_pem, passphrase),
            datetime.now(UTC) - _DAY,
        )


def _create_untrusted_certificate(folder: NodeFolder) -> str:
    """Return a new key and a certificate with the real one's names, but signed by an unknown key (PEM)."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec

    subject_key, issuer_key = (ec.generate_private_key(ec.SECP384R1()) for _ in range(2))
    real_certificate = x509.load_pem_x509_certificate(folder.certificate.read_bytes())
    return _issue_lookalike(real_certificate, subject_key, issuer_key, datetime.now(UTC) + 3652 * _DAY)


def _issue_lookalike(
    real_certificate: x509.Certificate, subject_key: _Key, issuer_key: _Key, not_after: datetime
) -> str:
    """Return `subject_key` and a certificate for it with the real certificate's subject and issuer names (PEM)."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    certificate = (
        x509.CertificateBuilder()
        .subject_name(real_certificate.subject)
        .issuer_name(real_certificate.issuer)
        .public_key(subject_key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_after - 3652 * _DAY)
        .not_valid_after(not_after)
        .sign(issuer_key, hashes.SHA384())
    )
    pem = serialization.Encoding.PEM
    pkcs8 = serialization.PrivateFormat.PKCS8
    key_pem = subject_key.private_bytes(pem, pkcs8, serialization.NoEncryption())
    return (key_pem + certificate.public_bytes(pem)).decode()


def _load_private_key(pem: bytes, passphrase: bytes | None = None) -> _Key:
    """Load a private key; the lab's certificates have RSA or EC keys."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    key = load_pem_private_key(pem, passphrase)
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise Conflict("cannot create an expired certificate", "its key is neither RSA nor EC", "use certificate-wrong")
    return key

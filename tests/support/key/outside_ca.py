"""A CA outside the token, which signs public keys."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec


class OutsideCa:
    """A root, or with `parent` an intermediate CA. `chain` has its certificate and those above it."""

    def __init__(self, name: str, parent: OutsideCa | None = None, now: datetime | None = None) -> None:
        self._now = now
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name.from_rfc4514_string(f"CN={name}")
        self._parent = parent
        self.renew()

    def renew(self, days: int = 3000) -> None:
        """Get another certificate for the same key; with negative `days`, one that has expired."""
        own = (self._parent or self).certify(self._name, self._key.public_key(), days, ca=True)
        self.chain = [own, *(self._parent.chain if self._parent else ())]

    def issue(self, name: str, public_pem: str, days: int = 400, host: str = "") -> list[x509.Certificate]:
        """Return a new certificate, followed by its issuers."""
        public = serialization.load_pem_public_key(public_pem.encode())
        return [
            self.certify(x509.Name.from_rfc4514_string(f"CN={name}"), public, days, ca=False, host=host),
            *self.chain,
        ]

    def certify(self, subject: x509.Name, public, days: int, *, ca: bool, host: str = "") -> x509.Certificate:
        now = self._now or datetime.now(UTC)
        builder = x509.CertificateBuilder(self._name, subject, public, x509.random_serial_number())
        builder = builder.not_valid_before(now + timedelta(days=min(days, 0), minutes=-1))
        builder = builder.not_valid_after(now + timedelta(days=days))
        builder = builder.add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        if host:
            builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
        return builder.sign(self._key, hashes.SHA256())


def as_pem(certificates: list[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)

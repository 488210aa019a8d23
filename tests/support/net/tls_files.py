"""PEM files for TLS tests: a CA certificate, and keys with certificates that it issued."""

from datetime import UTC, datetime
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.initialization.certificates import root


class Authority:
    """A CA whose certificate is written to `path`."""

    def __init__(self, folder: Path, name: str) -> None:
        self.path = folder / f"{name}.pem"
        self._folder = folder
        self._issuer = root(name, datetime.now(UTC))
        self.path.write_text(self._issuer.pem)

    def issue(self, name: str) -> Path:
        """Write a new key and its certificate to a file."""
        issued = self._issuer.below(name, datetime.now(UTC), ca=False)
        key = issued.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        path = self._folder / f"{name}.pem"
        path.write_text(key.decode() + issued.pem)
        return path

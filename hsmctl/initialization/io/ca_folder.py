"""Implements a certificate authority (CA) whose encrypted key and certificate are files in one folder.

The lab uses it as the customer CA that signs its clusters' CSRs. `ca_signing`, which imports the slow `cryptography`,
is imported only when something is signed or created.
"""

import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Self

from hsmctl.base.clock import Clock, SystemClock
from hsmctl.base.errors import Conflict
from hsmctl.base.private_files import set_aside, write_private
from hsmctl.base.secret import Secret

CERTIFICATE = "customer-ca.pem"
KEY = "customer-ca.key"

_LAB_PASSPHRASE = "passphrase"  # noqa: S105 - a file's name


class SoftwareAuthority:
    """A CA whose key and certificate are files in a folder."""

    def __init__(self, folder: Path, passphrase: Callable[[], Secret], clock: Clock, new_name: str = "") -> None:
        """Set up the CA; nothing is read until it is used.

        Args:
            new_name: If not empty, a missing CA is created on first use, with this common name.
        """
        self._folder = folder
        self._passphrase = passphrase
        self._clock = clock
        self._new_name = new_name

    @classmethod
    def create(cls, folder: Path, passphrase: Secret, common_name: str, clock: Clock, *, rsa: bool = False) -> Self:
        """Create a CA with an EC P-384 or RSA 3072 key; the key is encrypted before it is written.

        Raises:
            Conflict: the folder already holds a CA.
        """
        if any((folder / name).exists() for name in (CERTIFICATE, KEY)):
            raise Conflict(f"{folder} already holds a CA", "hsmctl does not overwrite it", "choose another folder")
        from hsmctl.cluster.io.ca_signing import create_ca

        certificate, key = create_ca(common_name, passphrase, clock.now(), rsa_key=rsa)
        write_private(folder / KEY, key)
        write_private(folder / CERTIFICATE, certificate)
        return cls(folder, lambda: passphrase, clock)

    @classmethod
    def in_lab(cls, folder: Path) -> Self:
        """Return the lab's CA, which is created on first use; its passphrase is in a file in the same folder."""
        return cls(folder, lambda: _lab_passphrase(folder), SystemClock(), "hsmctl lab customer CA")

    def certificate(self) -> str:
        """Return the CA's certificate in PEM, which is the cluster's trust anchor.

        Raises Conflict if the folder holds no CA.
        """
        return self._read(CERTIFICATE).decode()

    def sign(self, csr: str) -> str:
        """Sign a CSR; the certificate (PEM) is valid as long as the CA itself.

        Raises:
            Conflict: the CSR is invalid, or the folder holds no CA.
            Denied: the passphrase is wrong.
        """
        from hsmctl.cluster.io.ca_signing import sign_csr

        certificate = self._read(CERTIFICATE)
        key = self._read(KEY)
        return sign_csr(csr, certificate, key, self._passphrase(), self._clock.now())

    def _read(self, name: str) -> bytes:
        """Read a file of the CA, after creating the CA if it is missing and `new_name` was given."""
        if self._new_name and not (self._folder / CERTIFICATE).exists():
            if (self._folder / KEY).exists():  # left from an interrupted run, or its certificate was moved
                set_aside(self._folder / KEY)
            self.create(self._folder, self._passphrase(), self._new_name, self._clock)
        try:
            return (self._folder / name).read_bytes()
        except FileNotFoundError as error:
            raise Conflict(f"no CA in {self._folder}", f"{name} is missing", "check the folder") from error


def _lab_passphrase(folder: Path) -> Secret:
    """Return the lab CA's passphrase, generating it on first use."""
    path = folder / _LAB_PASSPHRASE
    if not path.exists():
        write_private(path, secrets.token_hex(16).encode())
    return Secret(path.read_text())

"""What signs a cluster's CSR, and where a new password is kept."""

from __future__ import annotations

from typing import Protocol

from hsmctl.base.secret import Secret


class Authority(Protocol):
    """The customer CA, which signs the cluster's CSR."""

    def certificate(self) -> str:
        """The CA's certificate, PEM: the cluster's trust anchor."""
        ...

    def sign(self, csr: str) -> str:
        """Sign a CSR; returns the certificate, PEM.

        Raises:
            Conflict: the CSR's own signature is wrong.
        """
        ...


class PasswordStorage(Protocol):
    """A place that stores a new password, such as a file or a keyring."""

    @property
    def says(self) -> str:
        """The place, such as `file /media/a/admin.txt`."""
        ...

    @property
    def word(self) -> str:
        """The text that names the place in a plan; two texts for one place are equal."""
        ...

    def check_free(self) -> None:
        """Raise Conflict if the place already holds something."""
        ...

    def put(self, secret: Secret) -> None:
        """Store the secret durably.

        Raises:
            Conflict: the place already holds something; it is never overwritten.
            Denied: the place is not private or not writable.
        """
        ...

    def read(self) -> Secret | None:
        """The stored secret, or None if the place is empty."""
        ...

"""What signs a cluster's CSR."""

from __future__ import annotations

from typing import Protocol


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

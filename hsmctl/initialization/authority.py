"""Defines the interface of the customer CA, which signs a new cluster's certificate signing request (CSR).

Cluster initialization uses it without knowing where the CA's private key is kept. The CA's certificate becomes the
cluster's trust anchor.
"""

from typing import Protocol


class Authority(Protocol):
    """The customer CA, which signs the cluster's CSR."""

    def certificate(self) -> str:
        """Return the CA's certificate in PEM, which is the cluster's trust anchor."""
        ...

    def sign(self, csr: str) -> str:
        """Sign a CSR, and return the certificate in PEM.

        Raises Conflict if the CSR's own signature is wrong.
        """
        ...

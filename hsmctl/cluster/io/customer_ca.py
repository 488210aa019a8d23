"""Checks that the customer CA's certificate, which the context names, is at hand."""

from __future__ import annotations

from pathlib import Path
from typing import Self

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Connection


class FileCustomerCa:
    """The customer CA's certificate that the context names."""

    @classmethod
    def of(cls, connection: Connection) -> Self:
        """The adapter of a connection."""
        return cls(connection.context.customer_ca)

    def __init__(self, path: Path | None) -> None:
        """`path` is the context's customer_ca, or None; the file is read later."""
        self._path = path

    def located(self, cluster: Cluster) -> str:
        """The certificate's path and fingerprint.

        Raises:
            Conflict: there is no certificate, or it did not issue the cluster's certificate.
        """
        from hsmctl.cluster.io.cluster_ca import CustomerCas, fingerprint, issuing_ca

        certificate = CustomerCas(self._path).own()
        issuer = issuing_ca(certificate, cluster, "set customer_ca to the certificate of the CA that did")
        return f"{self._path}, SHA-256 {fingerprint(issuer)[:16]}…"

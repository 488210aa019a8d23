"""Checks that the customer CA's certificate, which the context names, is at hand."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Service


class FileCustomerCa(Service):
    """The customer CA's certificate that the context names."""

    def located(self, cluster: Cluster) -> str:
        """The certificate's path and fingerprint.

        Raises:
            Conflict: there is no certificate, or it did not issue the cluster's certificate.
        """
        from hsmctl.cluster.io.cluster_ca import CustomerCas, fingerprint, issuing_ca

        path = self.connection.context_of(cluster).customer_ca
        certificate = CustomerCas(path).own()
        issuer = issuing_ca(certificate, cluster, "set customer_ca to the certificate of the CA that did")
        return f"{path}, SHA-256 {fingerprint(issuer)[:16]}…"

"""Checks that this machine has the certificate of the CA that signed a cluster's certificate.

Clients need that certificate to connect, also to a cluster that is restored from a backup. Its file is named by the
setting `customer_ca`. The X.509 code is imported only when the check runs, because it loads slowly.
"""

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Service


class FileCustomerCa(Service):
    """Checks the file that the setting `customer_ca` names."""

    def verify_and_describe(self, cluster: Cluster) -> str:
        """Verify the cluster's customer CA, and return its path and fingerprint as a text for people.

        Raises Conflict if there is no certificate, or it did not issue the cluster's certificate.
        """
        from hsmctl.cluster.io.cluster_ca import CustomerCas, fingerprint, issuing_ca

        path = self.connection.context_of(cluster).customer_ca
        certificate = CustomerCas(path).read_local_ca()
        issuer = issuing_ca(certificate, cluster, "set customer_ca to the certificate of the CA that did")
        return f"{path}, SHA-256 {fingerprint(issuer)[:16]}…"

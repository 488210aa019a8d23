"""Reads the customer CA's certificate in the form that KMS takes as the trust anchor of a key store.

The customer CA is the one that signed the cluster's certificate at initialization. `kms store preflight` and `kms store
create` use this module to reject a wrong file before KMS sees it.
"""

from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import load_pem_x509_certificates

from hsmctl.aws.cluster import Cluster, next_command
from hsmctl.base.errors import Conflict
from hsmctl.cluster.io.certificate_rules import KMS_LIMIT
from hsmctl.cluster.io.cluster_ca import CustomerCas, issuing_ca

_FIX = "--ca FILE, with the certificate that the cluster was initialized with"


def read_trust_anchor(path: Path | None, cluster: Cluster) -> str:
    """Return the certificates in the file as PEM, without anything else in it, such as a private key.

    Raises Conflict if the cluster has no certificate yet, or if the file cannot be read, is not the cluster's CA, or is
    too long for KMS.
    """
    if not cluster.certificates.cluster:
        raise Conflict(cluster.cluster_id, "it has no certificate yet", next_command(cluster))
    text = CustomerCas(path).read_local_ca()
    issuing_ca(text, cluster, _FIX)
    anchor = "".join(
        certificate.public_bytes(Encoding.PEM).decode() for certificate in load_pem_x509_certificates(text.encode())
    )
    if len(anchor) > KMS_LIMIT:
        raise Conflict(str(path), f"it has {len(anchor)} characters, and KMS takes at most {KMS_LIMIT}", _FIX)
    return anchor

"""Reads the customer CA's certificate, and checks that it issued a cluster's certificate.

The file is given with `--ca` or by the setting `customer_ca`. The code that installs or checks a client's copy uses
this module to recognize a wrong or expiring CA.
"""

from datetime import datetime
from pathlib import Path
from typing import Self

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from hsmctl.aws.cluster import Cluster
from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import is_issued_by, parse_certificates
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, NoCustomerCa, OtherCa, reason
from hsmctl.base.pem import read_certificates
from hsmctl.base.settings.hints import CA_ON_HOSTS, SET_CUSTOMER_CA
from hsmctl.cluster.io.certificate_rules import in_issuing_order
from hsmctl.connection import Connection


class CustomerCas:
    """Reads and checks a customer CA; `path` is the file that the settings name, or None."""

    @classmethod
    def of(cls, _: Connection) -> Self:
        """Create an instance without a CA file, for `Connection.use`; the caller supplies the certificates."""
        return cls(None)

    @classmethod
    def for_cluster(cls, connection: Connection, cluster: Cluster | str | None) -> Self:
        """Create an instance with the CA file that the settings name for this cluster."""
        return cls(connection.context_of(cluster).customer_ca)

    def __init__(self, path: Path | None) -> None:
        self._path = path

    def expires_at(self, certificate: str, cluster: Cluster) -> datetime:
        """Return when the CA of a cluster expires, or a CA above it if that is earlier.

        Raises:
            Conflict: it is not a certificate, or not the cluster's CA.
        """
        chain = [issuing_ca(certificate, cluster, Command("client install-ca", Blank("HOST"), cluster=SAME_CLUSTER))]
        for issuer in parse_certificates(in_issuing_order(certificate)):
            if issuer.subject != chain[-1].subject and is_issued_by(chain[-1], issuer):
                chain.append(issuer)
        return min(link.not_valid_after_utc for link in chain)

    def read_local_ca(self, path: str = "") -> str:
        """Return in PEM the customer CA from the file `path` or, if that is empty, from the one that the settings name.

        Raises Conflict if no file is given or configured, or it cannot be read.
        """
        ca_file = self._path
        if path:
            ca_file = Path(path)
        if ca_file is None:
            raise NoCustomerCa(
                "no customer CA",
                "customer_ca is not set in the context",
                "give --ca FILE, or " + SET_CUSTOMER_CA,
            )
        try:
            return in_issuing_order(read_certificates(ca_file))
        except OSError as error:
            raise Conflict(
                f"customer CA {ca_file}", reason(error), f"check --ca, or customer_ca in the context; {CA_ON_HOSTS}"
            ) from error


def issuing_ca(certificate: str, cluster: Cluster, hint: str) -> x509.Certificate:
    """Return the CA certificate, which must have issued the cluster's certificate.

    A cluster that has no certificate yet accepts any CA.

    Raises Conflict if the text is not a certificate, or did not issue the cluster's.

    Args:
        certificate: The CA's certificate in PEM, alone or with its chain.
        hint: The next step that the error suggests.
    """
    issued = cluster.certificates.cluster
    try:
        issuer = x509.load_pem_x509_certificates(in_issuing_order(certificate).encode())[0]
        if not issued or is_issued_by(x509.load_pem_x509_certificate(issued.encode()), issuer):
            return issuer
    except (ValueError, IndexError) as error:
        refuse_loose_encoding(error, f"the CA's certificate or that of {cluster.cluster_id}", kind=Conflict)
    raise OtherCa("not the cluster's CA", f"it did not issue the certificate of {cluster.cluster_id}", hint)


def certificates_only(pem: str) -> str:
    """Return the certificates of a PEM text without anything else in it, such as a private key."""
    certificates = x509.load_pem_x509_certificates(pem.encode())
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the SHA-256 of a certificate, in hex."""
    return certificate.fingerprint(SHA256()).hex()

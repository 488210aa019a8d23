"""Checks that the CA certificate on a client host is the one that issued a cluster's certificate.

hsmctl tells by the configured HSM addresses which cluster a host talks to. But private addresses repeat between VPCs,
so a cluster in another account or region can have the same ones, and the CA exposes that. A matching CA proves nothing,
because a clone of the cluster has the same.
"""

from contextlib import suppress

from hsmctl.aws.cluster import Cluster
from hsmctl.base.certificate_signatures import is_issued_by
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.host.io.host_files import HostFiles
from hsmctl.host.rules.client_check import ClientConfiguration
from hsmctl.host.rules.skipped_hosts import WrongCa


def read_trusted_ca(files: HostFiles, configuration: ClientConfiguration, cluster_id: str) -> str:
    """Return the certificates in the CA file that is configured for a cluster; empty if missing or unreadable."""
    entry = configuration.entry_for(cluster_id)
    if entry is not None and entry.ca_file:
        with suppress(Conflict, Denied):
            return files.read_certificates(entry.ca_file)
    return ""


def check_trusted_ca(host: str, pem: str, cluster: Cluster) -> None:
    """Raise WrongCa if no certificate in the host's CA file, `pem`, issued the cluster's certificate.

    Such a host cannot connect to the cluster, so whatever answers it is another one. Missing or damaged certificates
    pass.
    """
    if not pem or not cluster.certificates.cluster:
        return
    from cryptography import x509

    try:
        authorities = x509.load_pem_x509_certificates(pem.encode())
        cluster_certificate = x509.load_pem_x509_certificate(cluster.certificates.cluster.encode())
    except ValueError:  # the client reports a damaged file itself
        return
    if not any(is_issued_by(cluster_certificate, authority) for authority in authorities):
        raise WrongCa(
            f"cannot read {cluster.cluster_id} through {host}",
            "its CA certificate is not the cluster's, so the file is wrong or the host serves another cluster",
            Command("client check", host, cluster=cluster.cluster_id),
        )

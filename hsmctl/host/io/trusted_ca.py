"""The CA that a client trusts. A clone has the same, so it can only disprove that the client serves a cluster.

Private addresses repeat between VPCs, so an HSM of a cluster in another account or region can have the same address.
"""

from __future__ import annotations

from contextlib import suppress

from hsmctl.aws.cluster import Cluster
from hsmctl.base.certificate_signatures import is_issued_by
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.host.io.host_files import HostFiles
from hsmctl.host.rules.client_check import ClientConfiguration
from hsmctl.host.rules.skipped_hosts import WrongCa


def read_trusted_ca(files: HostFiles, configuration: ClientConfiguration, cluster_id: str) -> str:
    """Return the CA file that a configuration names for a cluster; empty if there is none or it cannot be read."""
    entry = configuration.of(cluster_id)
    if entry is not None and entry.ca_file:
        with suppress(Conflict, Denied):
            return files.read(entry.ca_file)
    return ""


def check_trusted_ca(host: str, pem: str, cluster: Cluster) -> None:
    """Refuse a client whose CA file has only certificates that did not issue the cluster's.

    Raises:
        WrongCa: it cannot connect to the cluster, so whatever answers it is another one.
    """
    if not pem or not cluster.certificates.cluster:
        return
    from cryptography import x509

    try:
        authorities = x509.load_pem_x509_certificates(pem.encode())
        issued = x509.load_pem_x509_certificate(cluster.certificates.cluster.encode())
    except ValueError:  # the client reports a damaged file itself
        return
    if not any(is_issued_by(issued, authority) for authority in authorities):
        raise WrongCa(
            f"cannot read {cluster.cluster_id} through {host}",
            "its CA certificate is not the cluster's, so the file is wrong or the host serves another cluster",
            Command("client check", host, cluster=cluster.cluster_id),
        )

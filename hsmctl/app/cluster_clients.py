"""Checks the client hosts of a cluster on behalf of the package `status`.

The check itself is in the package `access`, which `status` may not import, so its commands pass this function on.
"""

from typing import TYPE_CHECKING

from hsmctl.base.evidence import Outcome, value_or

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.connection import Connection
    from hsmctl.host.rules.client_check import ClientFinding


def check_clients(
    connection: Connection, cluster: Cluster, seconds: float
) -> dict[str, Outcome[tuple[ClientFinding, ...]]]:
    """Check the client hosts of a cluster, and return the findings or the error of each by its name.

    A host that is configured for another cluster is left out, unless the settings of this cluster list it.
    """
    from hsmctl.access.client_checks import ClientChecks
    from hsmctl.host.rules.client_check import ClientAspect
    from hsmctl.net.expected_clients import ExpectedClients

    hosts = connection.host_names(cluster, connection.clients.names())
    outcomes = dict(connection.use(ClientChecks).check(cluster, hosts, seconds=seconds, connect=True))
    relevant_outcomes = {}
    for host in hosts:
        serves_another = any(finding.what == ClientAspect.OTHER_CLUSTER for finding in value_or(outcomes[host], ()))
        if not serves_another or connection.use(ExpectedClients).is_listed_for(cluster, host):
            relevant_outcomes[host] = outcomes[host]
    return relevant_outcomes

"""The check of a cluster's client hosts, for `status`, which cannot import `access`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hsmctl.base.evidence import Outcome, value_or

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.connection import Connection
    from hsmctl.host.rules.client_check import ClientFinding


def check_clients(
    connection: Connection, cluster: Cluster, seconds: float
) -> dict[str, Outcome[tuple[ClientFinding, ...]]]:
    """Check the hosts of a cluster, by name. One that serves another cluster counts only if this one lists it."""
    from hsmctl.access.client_checks import OTHER_CLUSTER, ClientChecks
    from hsmctl.net.expected_clients import ExpectedClients

    hosts = connection.host_names(cluster, connection.clients.names())
    outcomes = dict(connection.use(ClientChecks).check(cluster, hosts, seconds=seconds, connect=True))
    own_outcomes = {}
    for host in hosts:
        serves_another = any(finding.what == OTHER_CLUSTER for finding in value_or(outcomes[host], ()))
        if not serves_another or connection.use(ExpectedClients).is_listed_for(cluster, host):
            own_outcomes[host] = outcomes[host]
    return own_outcomes

"""Reads what the last tests of a cluster's client hosts have found, without a request to a host or CloudWatch."""

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.clients import client_host_names
from hsmctl.connection import Connection
from hsmctl.state.recall import recall_if_readable
from hsmctl.status.rules.client_faults import client_faults
from hsmctl.status.rules.client_findings import judge_addresses
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Problem
from hsmctl.status.rules.sync_findings import judge_client_setups


def stored_client_faults(connection: Connection, cluster: Cluster) -> dict[str, Problem]:
    """Return each host's worst stored problem, as `status` words it."""
    now = connection.clock.now()
    settings = connection.context_of(cluster)
    facts = Facts(
        cluster=cluster,
        at=now,
        context_name=connection.context.name,
        clients=frozenset(entry.name for entry in settings.clients),
        context_clients=frozenset(entry.name for entry in connection.context.clients),
        client_hosts=client_host_names(settings),
        memory=Ok(recall_if_readable(connection.history, cluster.cluster_id, now)),
        is_only_counted=True,  # no failed sync check is reported beside these, so none stands for a host's problem
    )
    return client_faults((*judge_client_setups(facts), *judge_addresses(facts)), cluster.cluster_id)

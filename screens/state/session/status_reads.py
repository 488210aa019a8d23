"""The blocking reads with which `ContextSession` gets the status of its clusters.

They wrap the services behind `hsmctl status`, which `connection.use` creates. Each runs on a thread and imports its
service only then, so that the UI's first frame does not wait for the imports.
"""

import os
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.settings.clients import client_host_names
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.change.rules.operation import Operation
    from hsmctl.cluster.rules.planned_change import PlannedChange
    from hsmctl.screens.state.facts.known_facts import HostChecks
    from hsmctl.state.rules.observation import Memory
    from hsmctl.status.rules.problem import Problem
    from hsmctl.status.rules.status import ClusterStatus
    from hsmctl.status.unfinished import UnfinishedReading

_JOURNAL_SECONDS = 3.0
"""How long a slow shared journal may delay the news that a cluster has lost HSMs."""


def read_status(connection: Connection, *, has_clusters: bool) -> tuple[ClusterStatus, ...]:
    """Read the status of all clusters, also of deleted ones that the settings name. The lab also asks a client host.

    Args:
        has_clusters: Whether the region has any. If not, those that the settings name may be in another.
    """
    from hsmctl.status.status import StatusChecks, StatusOptions

    context = connection.context
    asks_host = context.conveniences.free_reads and bool(context.clients)
    options = StatusOptions(host=asks_host, plots_sessions=True, reports_deleted=True, skips_missing=not has_clusters)
    return connection.use(StatusChecks).read_statuses(options)


def split_off_deleted(statuses: Sequence[ClusterStatus]) -> tuple[tuple[ClusterStatus, ...], tuple[Problem, ...]]:
    """Return the statuses of the existing clusters, and the problems of the deleted ones, which no screen can open."""
    from hsmctl.aws.cluster import ClusterState

    existing = tuple(status for status in statuses if status.cluster.state is not ClusterState.DELETED)
    problems = tuple(
        _without_cluster(problem, status.cluster.name or status.cluster.cluster_id)
        for status in statuses
        if status.cluster.state is ClusterState.DELETED
        for problem in status.problems
    )
    return existing, problems


def _without_cluster(problem: Problem, name: str) -> Problem:
    """Name the cluster in the sentence too, because such a problem is also listed on the screens of the others."""
    says = problem.says.replace("the cluster", f"the cluster {name}", 1)
    return replace(problem, cluster=None, location=name, about=name, says=says)


def read_metrics(connection: Connection, statuses: Sequence[ClusterStatus]) -> tuple[ClusterStatus, ...]:
    """Read the metrics of these clusters again, and keep their networks and backups."""
    from hsmctl.status.status import StatusChecks

    return connection.use(StatusChecks).refresh_statuses(statuses)


def read_planned_changes(
    connection: Connection, clusters: Sequence[Cluster], listed_at: datetime
) -> dict[str, PlannedChange | None]:
    """Return by cluster id the operation that ran during a listing, for the clusters that look incomplete in it."""
    from hsmctl.base.fanout import run_within
    from hsmctl.cluster.parked import intended_size
    from hsmctl.cluster.planned_changes import PlannedChanges

    incomplete = [
        cluster
        for cluster in clusters
        if cluster.state.awaits_activation or not intended_size(connection.context_of(cluster)).is_met_by(cluster)
    ]
    if not incomplete:
        return {}
    find = partial(connection.use(PlannedChanges).find_all, incomplete, listed_at)
    clock = connection.clock
    try:
        return run_within(find, "the journal", clock=clock, deadline=clock.monotonic() + _JOURNAL_SECONDS)
    except HsmctlError:  # the status reports that
        return {}


def check_hosts(connection: Connection, cluster: Cluster) -> HostChecks:
    """Check the cluster's client hosts against its current HSMs; return the outcome by host name."""
    from hsmctl.app.cluster_clients import check_clients

    try:
        cluster = connection.account.cluster(cluster.cluster_id)
    except HsmctlError:  # the refresh reports that
        return {}
    try:
        return check_clients(connection, cluster, seconds_left())
    except HsmctlError as error:
        return dict.fromkeys(client_host_names(connection.context_of(cluster)), Failed(error))


def read_memory(connection: Connection, cluster: Cluster) -> Outcome[Memory]:
    """Read what earlier checks have stored about a cluster."""
    from hsmctl.status.status import StatusChecks

    return connection.use(StatusChecks).stored(cluster.cluster_id)


def running_elsewhere(
    connection: Connection, running: Sequence[Operation], account: str, region: str
) -> list[Operation]:
    """Return the operations of other processes in this account and region, out of those that are `running`.

    The process may be on another machine or on this one. An operation that names no account or region counts for all.
    """
    return [
        operation
        for operation in running
        if operation.plan.account in ("", account)
        and operation.plan.region in ("", region)
        and (connection.operations.running_elsewhere(operation) or _runs_in_other_local_process(connection, operation))
    ]


def waiting_repairs(connection: Connection, cluster_ids: Collection[str]) -> frozenset[str]:
    """Return those of the clusters whose repair waits for a key's copy in a process of this machine."""
    from hsmctl.sync.repairing.waiting_repairs import WaitingRepairs

    return frozenset(filter(connection.use(WaitingRepairs).is_waiting, cluster_ids))


def _runs_in_other_local_process(connection: Connection, operation: Operation) -> bool:
    """Return whether another process on this machine holds the operation."""
    return connection.operations.holder(operation) not in (None, os.getpid())


def read_unfinished_work(connection: Connection) -> UnfinishedReading:
    """Read the interrupted operations, and the resources that restore tests have left behind.

    A context that has only PKCS#11 tokens does not use AWS, so it gets only the operations without an AWS account.
    """
    from hsmctl.status.rules.unfinished import interrupted_work
    from hsmctl.status.unfinished import UnfinishedReading, UnfinishedWorkFinder

    finder = connection.use(UnfinishedWorkFinder)
    if has_only_tokens(connection.context):  # the journal also has the work of other contexts, which needs AWS
        examined = finder.examine()
        work = tuple(interrupted_work(operation) for operation in examined.interrupted if not operation.plan.account)
        return UnfinishedReading(work, examined)
    return finder.read_with_operations(seconds_left())

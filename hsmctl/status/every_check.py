"""Implements `status --all`: the plain status of each cluster, with a new sync check and a check of its client hosts.

A plain status only counts keys, and shows what earlier checks have stored. Here the sync check and the client check run
in parallel for all clusters. Their results are added to each cluster's facts, which are then judged again, so that the
operator gets one list of problems.

Unlike a plain status this logs in to the HSMs, as `sync check` does. It changes nothing and uses no key.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.base.fanout import fan_out
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import ClusterStatus, worst_first
from hsmctl.status.status import StatusChecks, StatusOptions
from hsmctl.sync.checking.check_sources import default_levels
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

type CheckClients = Callable[[Connection, Cluster, float], dict[str, Outcome[tuple[ClientFinding, ...]]]]
"""Checks the client hosts of a cluster within some seconds, and returns the findings by host. It is passed in from
`app/cluster_clients.py`, because this area may not import it."""

_PART_FOR_CHECKS = 0.95
"""The fraction of the remaining time that the checks get. The rest lets a late one report what it has seen."""


class _CheckName(NamedTuple):
    """The name of one check of one cluster. Its text appears in the message of a timeout."""

    noun: str
    cluster_id: str

    def __str__(self) -> str:
        return f"the {self.noun} check of {self.cluster_id}"


class EveryCheck(Service):
    """Runs every check of the health of the clusters of one region, and makes one list of their problems."""

    def ask_passwords(self, options: StatusOptions) -> None:
        """Ask for the passwords that the checks need, before threads start."""
        with suppress(Conflict, Denied, Unreachable):  # `read_statuses` reports why the clusters cannot be listed
            for cluster in filter(_serves_clients, self.use(StatusChecks).clusters(options)):
                if self._can_list_keys(cluster):
                    self.use(KeyListings).ask_passwords(cluster.cluster_id)

    def read_statuses(self, options: StatusOptions, check_clients: CheckClients) -> tuple[ClusterStatus, ...]:
        """Return the status of every cluster, worst first. A check that fails or is late loses only its own result.

        The plain status is read first, without its optional query of a client host (`host=False`). The two checks then
        run for each cluster that serves clients. The others, and those whose facts could not be read, keep their plain
        status.

        Raises HsmctlError if the clusters could not be listed; see `StatusChecks.read_statuses`.
        """
        deadline = self.clock.monotonic() + options.seconds
        status_checks = self.use(StatusChecks)
        statuses = status_checks.read_statuses(replace(options, host=False))
        clusters = [status.cluster for status in statuses if _serves_clients(status.cluster)]
        seconds = (deadline - self.clock.monotonic()) * _PART_FOR_CHECKS
        until = self.clock.monotonic() + seconds
        checks: dict[_CheckName, Callable[[], Any]] = {}
        for cluster in clusters:
            checks[_CheckName("client", cluster.cluster_id)] = partial(check_clients, self.connection, cluster, seconds)
            if self._can_list_keys(cluster):
                checks[_CheckName("sync", cluster.cluster_id)] = partial(self._check_keys, cluster, until)
        _ = self.connection.history, self.connection.console  # made now, so that all threads use the same
        outcomes = dict(fan_out(list(checks), lambda check: checks[check](), clock=self.clock, deadline=deadline))

        joined_statuses = []
        for status in statuses:
            cluster_id = status.cluster.cluster_id
            if status.facts is None or not _serves_clients(status.cluster):
                joined_statuses.append(status)
                continue
            facts = replace(status.facts, at=self.clock.now(), memory=status_checks.stored(cluster_id))
            facts = _with_checks(
                facts, outcomes.get(_CheckName("sync", cluster_id)), outcomes[_CheckName("client", cluster_id)]
            )
            joined_statuses.append(status_checks.evaluate(facts, options, deadline))
        return worst_first(joined_statuses)

    def _can_list_keys(self, cluster: Cluster) -> bool:
        """Return whether the settings have a client host or a token through which to log in to the HSMs."""
        return EvidenceLevel.LOGIN in default_levels(self.connection.context_of(cluster))

    def _check_keys(self, cluster: Cluster, until: float) -> CoverageReport:
        """Run the sync check with every level of evidence: AWS's API, a client host, and a crypto user's login."""
        levels = frozenset(EvidenceLevel)
        return self.use(SyncChecks).check_cluster(cluster, levels, deadline=until)


def _serves_clients(cluster: Cluster) -> bool:
    return bool(cluster.active_hsms) and cluster.state.in_service and not cluster.is_temporary


def _with_checks(
    facts: Facts,
    report: Outcome[CoverageReport] | None,
    hosts: Outcome[dict[str, Outcome[tuple[ClientFinding, ...]]]],
) -> Facts:
    """Return the facts with the results of both checks.

    The report of a successful sync check replaces `coverage`, which held only the key counts. If the check failed,
    those counts stay, and its error goes into `own_check`, which the status shows as "keys not checked". If the client
    check failed as a whole, each client host gets that error.

    Args:
        report: The result of the sync check; None if it was not run.
        hosts: The result of the client check, by host.
    """
    client_checks = value_or(hosts, {})
    if isinstance(hosts, Failed):
        client_checks = dict.fromkeys(facts.client_hosts, hosts)
    facts = replace(facts, client_checks=client_checks)
    if isinstance(report, Ok):
        return replace(facts, coverage=report)
    return replace(facts, own_check=report)

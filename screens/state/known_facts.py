"""Keeps the newest facts about each cluster, and has them judged by the rules of `hsmctl status`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from operator import is_
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.sync_check import SyncCheck

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.change.storage import Hold
from hsmctl.status.rules.facts import Comparison, Facts
from hsmctl.status.rules.own_check import with_check
from hsmctl.status.rules.status import ClusterStatus, cluster_status

if TYPE_CHECKING:
    from hsmctl.state.rules.observation import Memory


class _Sources(NamedTuple):
    """What a status was judged from."""

    values: tuple[Cluster, Outcome[Hold | None]]
    results: tuple[object, ...]
    """Large values that are only ever replaced as a whole, so they are compared by identity."""

    def are(self, other: _Sources) -> bool:
        return self.values == other.values and all(map(is_, self.results, other.results))


class KnownFacts:
    """The facts of the last status, and what was read since."""

    def __init__(self) -> None:
        self.stored: dict[str, Outcome[Memory]] = {}
        """By cluster id: what was read from the history after a check or a probe."""
        self._read: dict[str, Facts] = {}
        self._judged: dict[str, tuple[_Sources, ClusterStatus]] = {}

    def take(self, statuses: Iterable[ClusterStatus], stored_before: Mapping[str, Outcome[Memory]]) -> None:
        """Take the facts of a new status; they replace what was read from the history before it began."""
        self._read = {status.cluster.cluster_id: status.facts for status in statuses if status.facts}
        for cluster_id, stored in stored_before.items():
            if self.stored.get(cluster_id) is stored:
                del self.stored[cluster_id]

    def forget(self) -> None:
        """Forget all facts."""
        self.stored.clear()
        self._read = {}

    def judge(self, fleet: FleetState, now: datetime) -> FleetState:
        """Return the fleet with the status of each cluster."""
        self._judged = {cluster.cluster_id: self._status(cluster, fleet, now) for cluster in fleet.clusters or ()}
        statuses = {cluster_id: status for cluster_id, (_, status) in self._judged.items()}
        return fleet._replace(
            problems={cluster_id: status.problems for cluster_id, status in statuses.items()},
            statuses={cluster_id: status for cluster_id, status in statuses.items() if cluster_id in self._read},
        )

    def _status(self, cluster: Cluster, fleet: FleetState, now: datetime) -> tuple[_Sources, ClusterStatus]:
        check = fleet.check(cluster)
        status_facts = self._read.get(cluster.cluster_id)
        stored = self.stored.get(cluster.cluster_id)
        hold = _hold(cluster, fleet)
        sources = _Sources(
            (cluster, hold), (status_facts, stored, check.coverage, check.judgement, check.error, check.at)
        )
        previous = self._judged.get(cluster.cluster_id)
        if previous and previous[0].are(sources):
            return previous
        facts = replace(status_facts or Facts(cluster=cluster, at=now), cluster=cluster, hold=hold)
        if stored:
            facts = replace(facts, memory=stored)
        return sources, cluster_status(_with_own_check(facts, check))


def _hold(cluster: Cluster, fleet: FleetState) -> Outcome[Hold | None]:
    hold = fleet.holds.get(cluster.cluster_id)
    if hold is None and fleet.holds_error:
        return Failed(fleet.holds_error)
    return Ok(hold)


def _with_own_check(facts: Facts, check: SyncCheck) -> Facts:
    if check.error:
        facts = replace(facts, own_check=Failed(check.error))
    if check.coverage and check.at:
        facts = with_check(facts, check.coverage, check.at)
    if check.judgement:
        report = check.judgement.report
        comparison = Comparison(
            problems=check.judgement.problems,
            at=check.at,
            saw_every_key=report.scope.full and not report.unreadable,
            stores_problems=check.through_host,
        )
        facts = replace(facts, comparison=comparison)
    return facts

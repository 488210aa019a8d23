"""Everything the UI knows at one moment, with its age. A value that is replaced as a whole."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from hsmctl.screens.state.running_change import RunningChange
    from hsmctl.screens.state.sync_check import SyncCheck

    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.errors import HsmctlError
    from hsmctl.change.storage import Hold
    from hsmctl.status.rules.facts import Facts
    from hsmctl.status.rules.problem import Problem
    from hsmctl.status.rules.status import ClusterStatus
    from hsmctl.sync.rules.repair_list import FinishedRepair

_NONE: Mapping[str, Any] = MappingProxyType({})


class KnownProblems(NamedTuple):
    """What signs are derived from."""

    problems: Sequence[Problem] = ()
    """Worst first."""
    is_old: bool = False
    """Whether they were read too long ago for anything to count as healthy, or cannot be read again."""


class FleetState(NamedTuple):
    """What is known about the clusters of a context."""

    account: str
    region: str
    clusters: tuple[Cluster, ...] | None = None
    """None until AWS has answered."""
    read_at: datetime | None = None
    reading: bool = False
    error: HsmctlError | None = None
    """Why the last request to AWS failed."""
    slow_seconds: float = 0.0
    """How long AWS took to answer, if it was slow twice in a row."""
    checks: Mapping[str, SyncCheck] = _NONE
    """By cluster id."""
    step_checks: frozenset[str] = frozenset()
    """The ids of the clusters whose check, as a step of a repair, is running or waits for another check."""
    token_check: SyncCheck | None = None
    """The comparison of the context's tokens with each other, once one has begun."""
    holds: Mapping[str, Hold] = _NONE
    """By cluster id: clusters from which nothing may be deleted."""
    holds_error: HsmctlError | None = None
    """Why holds could not be read. Until they are, deleting is not considered safe."""
    problems: Mapping[str, tuple[Problem, ...]] = _NONE
    """By cluster id: what the rules of `hsmctl status` find in all that is known so far, worst first."""
    finished_repairs: Mapping[str, FinishedRepair] = _NONE
    """By cluster id: the repair that has ended while the UI was open, until the operator has seen that."""
    statuses: Mapping[str, ClusterStatus] = _NONE
    """By cluster id: the whole status, once its sources have answered."""
    status_read_at: datetime | None = None
    """When these findings were read."""
    status_error: HsmctlError | None = None
    """Why they could not be read the last time."""
    old_statuses: frozenset[str] = frozenset()
    """The ids of the clusters whose status is too old for anything to count as healthy, or cannot be read again."""
    unread: tuple[Problem, ...] = ()
    """Contexts and regions that could not be read, if several are shown together."""
    awaited: int = 0
    """Number of contexts and regions that have not answered yet, if several are shown together."""
    unfinished: tuple[Problem, ...] = ()
    """Interrupted operations and what drills left, on a cluster or not."""
    runs: tuple[RunningChange, ...] = ()
    """Changes started here, oldest first."""
    opened_at: datetime | None = None
    """When the UI first read the clusters."""

    @property
    def answered(self) -> bool:
        """Return whether anything is known, even if only an error."""
        return self.clusters is not None or bool(self.error or self.holds_error or self.status_error or self.unread)

    @property
    def unread_because(self) -> HsmctlError | None:
        """Say why the region or its status could not be read. Unread holds are a problem of each known cluster."""
        if error := self.error or self.status_error:
            return error
        return None if self.clusters else self.holds_error

    @property
    def complete(self) -> bool:
        """Return whether every source has answered for every cluster."""
        if self.clusters is None or self.awaited:
            return False
        return all(cluster.cluster_id in self.statuses and self.is_checked(cluster) for cluster in self.clusters)

    @property
    def loading(self) -> bool:
        """Return whether a first answer or a check is still awaited."""
        if self.clusters is None or self.awaited:
            return True
        return any(cluster.cluster_id not in self.statuses or self.check(cluster).running for cluster in self.clusters)

    @property
    def unread_runs(self) -> list[RunningChange]:
        """Return the changes from here that are running, or that ended after the clusters were read."""
        return [run for run in self.runs if run.ended is None or (self.read_at and run.ended > self.read_at)]

    def known_problems(self, cluster: Cluster | None) -> KnownProblems:
        """Return the problems of a cluster, with their age; none without a cluster."""
        if cluster is None:
            return KnownProblems()
        return KnownProblems(self.problems.get(cluster.cluster_id, ()), cluster.cluster_id in self.old_statuses)

    def check(self, cluster: Cluster | None) -> SyncCheck:
        """Return the last check of a cluster, or an empty one; without a cluster, that of the context's tokens."""
        from hsmctl.screens.state.sync_check import SyncCheck

        if cluster is None:
            return self.token_check or SyncCheck()
        return self.checks.get(cluster.cluster_id, SyncCheck())

    def is_checked(self, cluster: Cluster) -> bool:
        """Return whether keys were checked while the UI was open: by a view, or by whatever stored a passed check."""
        if self.check(cluster).current.complete:
            return True
        facts = self.facts(cluster)
        stored = facts.last_check if facts else None
        return bool(stored and stored.passed and stored.key_count and self.opened_at and stored.at > self.opened_at)

    def facts(self, cluster: Cluster | None) -> Facts | None:
        """Return what the problems of a cluster were derived from, once its status was read."""
        if cluster and cluster.cluster_id in self.statuses:
            return self.statuses[cluster.cluster_id].facts
        return None

    def passed_at(self, cluster: Cluster) -> datetime | None:
        """Return when the cluster's last recorded sync check ran, in whichever command; None unless it passed."""
        facts = self.facts(cluster)
        recorded = facts.last_check if facts else None
        if recorded and recorded.passed:
            return recorded.at
        return None

    @property
    def oldest_pass(self) -> datetime | None:
        """Return the oldest recorded check of the clusters that were not checked here; None unless all passed."""
        times = [self.passed_at(cluster) for cluster in self.clusters or () if not self.is_checked(cluster)]
        if None in times:
            return None
        return min(filter(None, times), default=None)

    def cluster(self, name: str) -> Cluster | None:
        """Return the only cluster with this id or Name tag."""
        matches = self.called(name)
        if len(matches) == 1:
            return matches[0]
        return None

    def called(self, name: str) -> list[Cluster]:
        """Return the cluster with this id, or all with this Name tag."""
        by_id = {
            cluster.cluster_id: cluster for cluster in reversed(self.clusters or ())
        }  # two contexts may show one cluster
        if name in by_id:
            return [by_id[name]]
        return [cluster for cluster in by_id.values() if cluster.tags.get("Name") == name]

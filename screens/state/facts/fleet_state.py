"""`FleetState`, the immutable snapshot of all that the UI knows about the clusters of a context and region.

`ContextSession` replaces the snapshot whenever a result arrives and publishes it; the screens draw from it.
`SessionGroup` merges several into one.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.errors import HsmctlError
    from hsmctl.change.storage import Hold
    from hsmctl.screens.state.facts.cli_listing import CliListing
    from hsmctl.screens.state.facts.running_change import RunningChange
    from hsmctl.screens.state.facts.sync_check import SyncCheck
    from hsmctl.status.rules.facts import Facts
    from hsmctl.status.rules.problem import Problem
    from hsmctl.status.rules.status import ClusterStatus
    from hsmctl.sync.rules.advice.repair_checklist import FinishedRepair

_EMPTY_MAPPING: Mapping[str, Any] = MappingProxyType({})


class KnownProblems(NamedTuple):
    """The problems from which status symbols are derived, and whether they are still current."""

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
    """When the clusters were last listed."""
    reading: bool = False
    """Whether the clusters are being listed now."""
    error: HsmctlError | None = None
    """Why the last request to AWS failed."""
    slow_seconds: float = 0.0
    """How long AWS took to answer, if it was slow twice in a row."""
    checks: Mapping[str, SyncCheck] = _EMPTY_MAPPING
    """The last or running sync check, by cluster id."""
    key_listings: Mapping[str, CliListing] = _EMPTY_MAPPING
    """The newest listing of keys, by cluster id."""
    step_checks: frozenset[str] = frozenset()
    """The ids of the clusters whose check, as a step of a repair, is running or waits for another check."""
    token_check: SyncCheck | None = None
    """The comparison of the context's tokens with each other, once one has begun."""
    holds: Mapping[str, Hold] = _EMPTY_MAPPING
    """By cluster id: clusters from which nothing may be deleted."""
    holds_error: HsmctlError | None = None
    """Why holds could not be read. Until they are, deleting is not considered safe."""
    problems: Mapping[str, tuple[Problem, ...]] = _EMPTY_MAPPING
    """By cluster id: what the rules of `hsmctl status` find in all that is known so far, worst first."""
    finished_repairs: Mapping[str, FinishedRepair] = _EMPTY_MAPPING
    """By cluster id: the repair that has ended while the UI was open, until the operator has seen that."""
    statuses: Mapping[str, ClusterStatus] = _EMPTY_MAPPING
    """By cluster id: the whole status, once its sources have answered."""
    status_read_at: datetime | None = None
    """When the last read of the status began."""
    status_error: HsmctlError | None = None
    """Why the last read of the status failed."""
    old_statuses: frozenset[str] = frozenset()
    """The ids of the clusters whose status is too old for anything to count as healthy, or cannot be read again."""
    old_checks: frozenset[str] = frozenset()
    """The ids of the clusters whose last check of keys is too old for a tick."""
    unread: tuple[Problem, ...] = ()
    """Contexts and regions that could not be read, if several are shown together."""
    awaited: int = 0
    """Number of contexts and regions that have not answered yet, if several are shown together."""
    unfinished: tuple[Problem, ...] = ()
    """Interrupted operations and the leftovers of restore tests, whether or not they have a cluster."""
    deleted: tuple[Problem, ...] = ()
    """The deleted clusters that the settings still name; `location` has the name of each."""
    unlisted: Mapping[str, str] = _EMPTY_MAPPING
    """The account of each cluster that AWS has listed since the UI opened and lists no more, by the cluster's id."""
    runs: tuple[RunningChange, ...] = ()
    """The changes that were started in this UI, oldest first."""
    finished_elsewhere: frozenset[str] | None = None
    """The ids of the recent operations that other processes have finished; None until the journal was read."""
    opened_at: datetime | None = None
    """When the UI first read the clusters."""

    @property
    def deleted_ids(self) -> set[str]:
        """The unlisted clusters of this account. Renewed credentials can be another account's."""
        return {cluster_id for cluster_id, account in self.unlisted.items() if account == self.account}

    @property
    def answered(self) -> bool:
        """Return whether anything is known, even if only an error."""
        return self.clusters is not None or bool(self.error or self.holds_error or self.status_error or self.unread)

    @property
    def unread_because(self) -> HsmctlError | None:
        """The error that kept the region or its status from being read, if any.

        An error in reading holds counts only without clusters; otherwise it is shown as a problem of each cluster.
        """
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

    def awaits_first_readings(self, cluster: Cluster) -> bool:
        """Return whether the next step is not known yet, because the UI has only just started.

        The first sync check can take long, so it is awaited only for a hold, which may protect a key that it finds.
        """
        check = self.check(cluster)
        awaits_check = cluster.cluster_id in self.holds and check.running and check.ended is None
        return self.status_read_at is None or awaits_check

    @property
    def unread_runs(self) -> list[RunningChange]:
        """The changes whose effect `clusters` may not show yet: those that run, or ended after the listing."""
        return [run for run in self.runs if run.ended is None or (self.read_at and run.ended > self.read_at)]

    def known_problems(self, cluster: Cluster | None) -> KnownProblems:
        """Return the problems of a cluster, with their age; none without a cluster."""
        if cluster is None:
            return KnownProblems()
        return KnownProblems(self.problems.get(cluster.cluster_id, ()), cluster.cluster_id in self.old_statuses)

    def known_problems_for_keys(self, cluster: Cluster | None) -> KnownProblems:
        """Return the same problems for the signs of keys, which age with the last sync check too."""
        known_problems = self.known_problems(cluster)
        if cluster and cluster.cluster_id in self.old_checks:
            return known_problems._replace(is_old=True)
        return known_problems

    def check(self, cluster: Cluster | None) -> SyncCheck:
        """Return the last check of a cluster, or an empty one; without a cluster, that of the context's tokens."""
        from hsmctl.screens.state.facts.sync_check import SyncCheck

        if cluster is None:
            return self.token_check or SyncCheck()
        return self.checks.get(cluster.cluster_id, SyncCheck())

    def is_checked(self, cluster: Cluster) -> bool:
        """Return whether the cluster's keys were checked since the UI opened, and not too long ago."""
        return self.checked_at(cluster) is not None and cluster.cluster_id not in self.old_checks

    def checked_at(self, cluster: Cluster) -> datetime | None:
        """Return when the cluster's keys were last checked since the UI opened; None if they were not.

        The UI's own check counts if it is complete and not outdated, whatever it found. So does a passed check that any
        command has stored, if it listed keys on all present HSMs.
        """
        times = []
        check = self.check(cluster).current
        if check.complete and check.at and check.hsm_ids is not None and not check.skips_keys:
            times.append(check.at)
        facts = self.facts(cluster)
        stored = facts.last_check if facts else None
        if stored and stored.passed and stored.key_count and self.opened_at and stored.at > self.opened_at:
            unseen_ids = {hsm.hsm_id for hsm in cluster.active_hsms}.difference(stored.scope.hsms)
            if not unseen_ids:
                times.append(stored.at)
        return max(times, default=None)

    def facts(self, cluster: Cluster | None) -> Facts | None:
        """Return what the problems of a cluster were derived from, once its status was read."""
        if cluster and cluster.cluster_id in self.statuses:
            return self.statuses[cluster.cluster_id].facts
        return None

    def passed_at(self, cluster: Cluster) -> datetime | None:
        """Return when the cluster's last recorded sync check ran, in whichever command; None unless it passed."""
        facts = self.facts(cluster)
        recorded = facts.last_check if facts else None
        if recorded and recorded.passed and (recorded.has_checked_keys or not self.check(cluster).skips_keys):
            return recorded.at
        return None

    @property
    def oldest_pass(self) -> datetime | None:
        """The time of the oldest stored passed check among the clusters not checked in this UI.

        None if one of them has no passed check, or if there is no such cluster.
        """
        times = [self.passed_at(cluster) for cluster in self.clusters or () if not self.is_checked(cluster)]
        if None in times:
            return None
        return min(filter(None, times), default=None)

    def cluster(self, name: str) -> Cluster | None:
        """Return the only cluster with this id or Name tag."""
        matches = self.clusters_named(name)
        if len(matches) == 1:
            return matches[0]
        return None

    def clusters_named(self, name: str) -> list[Cluster]:
        """Return the cluster with this id, or all with this Name tag."""
        by_id = {
            cluster.cluster_id: cluster for cluster in reversed(self.clusters or ())
        }  # two contexts may show one cluster
        if name in by_id:
            return [by_id[name]]
        return [cluster for cluster in by_id.values() if cluster.tags.get("Name") == name]

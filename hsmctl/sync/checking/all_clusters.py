"""Runs the sync check of every cluster of the context in parallel, for `sync check --all-clusters`.

Each cluster gets an outcome of its own: a result, an error, or the reason why it was skipped. So a cluster that fails
or hangs does not affect the others. `commands/clusters_report.py` prints the outcomes.
"""

from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.time_limit import end_of_limit
from hsmctl.cluster.planned_changes import PlannedChanges
from hsmctl.connection import Service
from hsmctl.sync.checking.check_sources import choose_sources, default_levels
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.sync.rules.checking.result import SyncResult
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

_PART_FOR_READING = 0.95
"""The share of the time limit for reading. In the rest, a slow check reports what it has read."""


@dataclass(frozen=True, slots=True)
class Skipped:
    """Marks a cluster that needs no check."""

    why: str


type ClusterOutcome = SyncResult | Skipped | HsmctlError


class AllClusterChecks(Service):
    """Runs one sync check for each cluster of the context."""

    @asking(Asking.CHECK)
    def check(self, request: SyncRequest) -> dict[str, ClusterOutcome]:
        """Check the clusters, and return their outcomes by id.

        Raises Conflict if there is no cluster to check, so that a job in the wrong region does not pass.

        Args:
            request: The options of every check. Its `via` says how much to read: `control` asks only AWS, `host` also a
                client host without a login, and the other values log in to list keys. Its `seconds` is replaced by most
                of what is left of the command's time limit.
        """
        request = replace(request, via=request.via or self._default_level(request), skips_tokens=True)
        choose_sources(self.context, request, None)  # refuses wrong options once, and not in every row
        # Without any cluster, `cluster_or_only` is called for its error.
        clusters = self.account.clusters() or (self.account.cluster_or_only(None),)
        # The other levels log in. Ask for their passwords now, before the checks start in parallel.
        if request.via not in (EvidenceLevel.CONTROL, EvidenceLevel.HOST):
            for cluster in clusters:
                if cluster.active_hsms and not self._why_skipped(cluster):
                    self.use(KeyListings).ask_passwords(cluster.cluster_id)
        deadline = end_of_limit(self.clock)
        cluster_ids = sorted({*(cluster.cluster_id for cluster in clusters), *self.context.clusters})
        _ = self.connection.history, self.connection.console  # made now, so that all threads use the same
        outcomes: dict[str, ClusterOutcome] = {}
        for cluster_id, outcome in fan_out(
            cluster_ids, lambda name: self._check_cluster(name, request, deadline), clock=self.clock, deadline=deadline
        ):
            outcomes[cluster_id] = outcome.error if isinstance(outcome, Failed) else outcome.value
        if all(isinstance(outcome, Skipped) for outcome in outcomes.values()):
            why = f"{clusters[0].cluster_id} was skipped, because {self._why_skipped(clusters[0])}"
            raise Conflict("no cluster was checked", why, Command("cluster list", cluster=None))
        return outcomes

    def _default_level(self, request: SyncRequest) -> EvidenceLevel:
        """Return the most thorough `--via` level that the context's settings allow.

        Without an explicit level, each cluster's check would also compare the tokens of other clusters.
        """
        if request.client or EvidenceLevel.LOGIN in default_levels(self.context):
            return EvidenceLevel.LOGIN
        return EvidenceLevel.CONTROL

    def _check_cluster(self, cluster_id: str, request: SyncRequest, deadline: float) -> SyncResult | Skipped:
        cluster = self.account.find_in_any_region(cluster_id)
        if cluster.state is ClusterState.DELETED:
            why = "the setting clusters still names it"
            raise Conflict(f"{cluster_id} is deleted", why, Command("cluster list", cluster=None))
        if why := self._why_skipped(cluster):
            return Skipped(why)
        seconds = (deadline - self.clock.monotonic()) * _PART_FOR_READING
        return self.use(SyncChecks).check(KnownTarget(self.connection, cluster), replace(request, seconds=seconds))

    def _why_skipped(self, cluster: Cluster) -> str:
        """Return why the cluster needs no check; empty if it is to be checked."""
        if cluster.region != self.account.region:
            return f"it is in {cluster.region}, which needs a check with --region"
        if cluster.is_temporary:
            return "it is the temporary cluster of a restore test"
        if not cluster.state.in_service:
            return f"it is {cluster.state.upper()}, so not in service"
        if cluster.source_backup_id and not cluster.member_count:
            planned = self.use(PlannedChanges).find(cluster, self.clock.now())
            if planned and planned.creates_cluster:
                return f"it has no HSM yet, and {planned.says}"
        return ""

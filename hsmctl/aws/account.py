"""Looks up the caller, the clusters and the backups in the AWS account and region of one context.

Commands reach it as `connection.account`, to turn what the operator typed into a `Cluster`. The account can cache AWS's
answers, so that a read-only command sends each request once. A *question* is the cache key of a request, such as
`"caller"` or `("clusters", *ids)`.
"""

from collections.abc import Callable, Collection, Hashable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import cached_property
from threading import Lock, Thread
from typing import Any

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, Hsm, NoSuchCluster, ids_and_names
from hsmctl.aws.session import Aws, Caller, StsIdentity
from hsmctl.base.clock import SystemClock
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, NotFound
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out as in_parallel
from hsmctl.base.settings import Context
from hsmctl.base.text_format import list_names

type OnReading = Callable[[Sequence[Cluster]], None]


class Account:
    """Reads the caller and the clusters from AWS, with an optional cache.

    Answers are cached only between `keep_answers` and `forget_answers`. Code that waits for a change, or checks a
    precondition of one, must not run with the cache on.
    """

    def __init__(self, open_aws: Callable[[], Aws], context: Context, on_reading: OnReading) -> None:
        """Prepare the account. `open_aws` is called when the first request is needed.

        Args:
            context: The selected settings. They may pin the account's id, and limit hsmctl to a list of cluster ids
                ("the context's clusters"). Without that list, all clusters of the region count.
            on_reading: Gets the clusters whenever AWS has described some.
        """
        self._open_aws = open_aws
        self._on_reading = on_reading
        self._account_id = context.account_id
        self._context_cluster_ids = tuple(context.clusters)
        self._lock = Lock()
        self._cache: dict[Hashable, Future[Any]] | None = None
        self.names = ClusterNames()
        """The names of the clusters that were read so far."""

    @cached_property
    def _aws(self) -> Aws:
        return self._open_aws()

    @cached_property
    def _identity(self) -> StsIdentity:
        return self._aws.identity(self._account_id)

    @property
    def region(self) -> str:
        """The region's name; empty if settings, environment and profile have none."""
        return self._aws.plane.region

    def caller(self) -> Caller:
        """Return the caller, checked against the account that the context pins.

        Raises:
            Denied: AWS refuses the credentials, or they belong to another account.
        """
        return self.read_once("caller", self._identity.caller)

    def location(self, regions: str = "") -> str:
        """Describe where clusters were searched for: the region (or `regions`) and the account."""
        account = "unknown"
        with suppress(HsmctlError):
            account = self.caller().account
        location = f"{regions or self.region}, account {account}"
        if self._context_cluster_ids:
            location += f", among the context's clusters ({list_names(self._context_cluster_ids)})"
        return location

    def listed_so_far(self) -> tuple[Cluster, ...] | None:
        """Return the cached listing of the region's or the context's clusters, or None; send no request."""
        for question in (("clusters",), ("clusters", *self._context_cluster_ids)):
            answer = (self._cache or {}).get(question)
            if answer is not None and answer.done() and answer.exception() is None:
                return tuple(answer.result())
        return None

    def describe_clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """Return the clusters with these ids, or all of the region, including deleted ones.

        Unknown ids are left out. A cached listing that includes the ids is reused.
        """
        with self._lock:
            listings = [key[1:] for key in self._cache or () if isinstance(key, tuple) and key[0] == "clusters"]
        # Take the ids of a cached request that covers these; a request without ids covers all clusters.
        requested_ids = next(
            (listed_ids for listed_ids in listings if not listed_ids or (ids and set(ids) <= set(listed_ids))),
            tuple(ids),
        )
        clusters = self.read_once(("clusters", *requested_ids), lambda: self._read_clusters(requested_ids))
        names = {cluster.cluster_id: cluster.name for cluster in clusters if cluster.state is not ClusterState.DELETED}
        with self._lock:
            # Only after a listing of all clusters, or of the context's, is it known whether a name is unique.
            is_complete = self.names.is_complete or requested_ids in ((), self._context_cluster_ids)
            self.names = ClusterNames({**self.names.by_id, **names}, is_complete)
        return tuple(cluster for cluster in clusters if not ids or cluster.cluster_id in ids)

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """Return the clusters with these ids, by default those of the context, without deleted ones."""
        return tuple(
            cluster
            for cluster in self.describe_clusters(ids or self._context_cluster_ids)
            if cluster.state is not ClusterState.DELETED
        )

    def missing_clusters(self, found_ids: Collection[str]) -> list[str]:
        """Return a sentence for each other cluster of the setting `clusters` that is deleted, or found in no region."""
        sentences = []
        for cluster_id in sorted({*self._context_cluster_ids}.difference(found_ids)):
            try:
                if self.find_in_any_region(cluster_id).state is ClusterState.DELETED:
                    sentences.append(f"{cluster_id} is deleted, but the setting clusters still names it")
            except HsmctlError as error:
                sentences.append(f"{cluster_id} of the setting clusters was not checked: {error.why or error.what}")
        return sentences

    def cluster(self, cluster_id: str) -> Cluster:
        """Return the cluster with this id, or raise Conflict if the region has none."""
        clusters = self.describe_clusters([cluster_id])
        if not clusters:
            why = f"no such cluster in {self.region}"
            raise NoSuchCluster(f"{cluster_id} not found", why, Command("cluster list", cluster=None), name=cluster_id)
        return clusters[0]

    def current_hsms(self, cluster_id: str) -> tuple[Hsm, ...]:
        """Return the HSMs that a cluster has now, whatever listing is cached."""
        return tuple(hsm for cluster in self._aws.plane.clusters([cluster_id]) for hsm in cluster.hsms)

    def find_in_any_region(self, cluster_id: str) -> Cluster:
        """Return the cluster with this id, in this region or in another one, where clones often are."""
        if clusters := self.describe_clusters([cluster_id]):
            return clusters[0]
        return self.read_once(("elsewhere", cluster_id), lambda: self._search_other_regions(cluster_id))

    def cluster_and_neighbors(self, cluster_id: str) -> tuple[Cluster, tuple[Cluster, ...]]:
        """Return a cluster, and all clusters of the current region and of that cluster's region.

        The context's list of clusters does not limit the result.
        """
        clusters = self.describe_clusters()
        for cluster in clusters:
            if cluster.cluster_id == cluster_id:
                return cluster, clusters
        cluster = self.find_in_any_region(cluster_id)
        region = cluster.region
        # `plane_in` gives the CloudHSM API of another region, here with two tries for each request.
        clusters_there = self.read_once(("clusters in", region), lambda: self._aws.plane_in(region, 2).clusters())
        return cluster, (*clusters, *clusters_there)

    def _read_clusters(self, ids: Sequence[str]) -> tuple[Cluster, ...]:
        clusters = self._aws.plane.clusters(ids)
        self._on_reading(clusters)
        return clusters

    def _search_other_regions(self, cluster_id: str) -> Cluster:
        unread_regions = []
        for region, outcome in in_parallel(
            [name for name in self._aws.regions() if name != self.region],
            lambda name: self._aws.plane_in(name, 2).clusters([cluster_id]),
            clock=SystemClock(),
        ):
            if isinstance(outcome, Failed):
                unread_regions.append(region)
            elif outcome.value:
                return outcome.value[0]
        why = "it is in none of the regions" + (
            f"; could not read {list_names(sorted(unread_regions))}" if unread_regions else ""
        )
        raise NotFound(
            f"{cluster_id} not found", why, Command("cluster list", cluster=None, options={"--regions": "all"})
        )

    def cluster_or_only(self, cluster_id: str | None) -> Cluster:
        """Return the cluster with this id or, for None, the context's only cluster.

        A restore test's temporary cluster counts only if there is no other. Raises Conflict unless exactly one fits.
        """
        if cluster_id is not None:
            return self.cluster(cluster_id)
        all_clusters = self.clusters()
        clusters = tuple(cluster for cluster in all_clusters if not cluster.is_temporary) or all_clusters
        if not clusters:
            raise NoSuchCluster(
                f"no cluster in {self.location()}",
                "",
                Command("cluster up", Blank("NAME"), cluster=None) + ", or another --region",
            )
        if len(clusters) > 1:
            fix = "choose one with --cluster, by its ID or name"
            raise Conflict(f"{len(clusters)} clusters in {self.region}", ids_and_names(clusters), fix)
        return clusters[0]

    def cluster_of_hsm(self, hsm_name: str | None, cluster_id: str | None) -> Cluster:
        """Return the cluster `cluster_id`, or else the context's cluster that has this HSM.

        If the context has only one cluster, it is returned even without such an HSM, which is left to the caller to
        report.

        Raises Conflict if the context has several clusters and none has the HSM, or no single cluster can be chosen.

        Args:
            hsm_name: The HSM's id, address or network interface. Without it, the context must have only one cluster.
        """
        if cluster_id is not None or hsm_name is None:
            return self.cluster_or_only(cluster_id)
        clusters = self.clusters()
        owners = [
            cluster
            for cluster in clusters
            if any(hsm_name in (hsm.hsm_id, hsm.address, hsm.eni_id) for hsm in cluster.hsms)
        ]
        if len(owners) == 1:
            return owners[0]
        if not owners and len(clusters) > 1:
            why = f"no cluster in {self.location()} has it"
            raise NotFound(f"no HSM {hsm_name}", why, Command("hsm list", cluster=None))
        return self.cluster_or_only(None)

    def backups(self, cluster_id: str) -> tuple[Backup, ...]:
        """Return the cluster's backups, newest first."""
        backups = self.read_once(("backups", cluster_id), lambda: self._aws.plane.backups(cluster_id))
        return tuple(sorted(backups, key=lambda backup: str(backup.created), reverse=True))

    def keep_answers(self) -> None:
        """Turn the cache on, so that each request is sent once."""
        with self._lock:
            self._cache = self._cache or {}

    def forget_answers(self) -> None:
        """Turn the cache off and drop its content."""
        with self._lock:
            self._cache = None

    def read_once[T](self, question: Hashable, read: Callable[[], T]) -> T:
        """Call `read` and return its result. With the cache on, reuse the result or error for `question`."""
        return self._get_or_start(question, read, background=False).result()

    def prefetch(self, question: Hashable, read: Callable[[], object]) -> None:
        """Start `read` in the background for a later `read_once`. Does nothing if the cache is off."""
        if self._cache is not None:
            self._aws.prompt_for_mfa()
            self._get_or_start(question, read, background=True)

    def has_asked(self, question: Hashable) -> bool:
        """Return whether the answer to `question` is cached or on its way."""
        return question in (self._cache or ())

    def prefetch_clusters(self, ids: Sequence[str] = ()) -> None:
        """Start to read these clusters, or the context's, so that they arrive while the caller is checked."""
        requested_ids = tuple(ids or self._context_cluster_ids)
        if not self.has_asked(("clusters",)):
            self.prefetch(("clusters", *requested_ids), lambda: self._read_clusters(requested_ids))

    def _get_or_start[T](self, question: Hashable, read: Callable[[], T], *, background: bool) -> Future[T]:
        """Return the cached future for `question`, or start `read` and return its future."""
        new_answer = Future[T]()
        with self._lock:
            answer = new_answer if self._cache is None else self._cache.setdefault(question, new_answer)
        if answer is new_answer and background:
            Thread(target=copy_context().run, args=(_fulfil, new_answer, read), daemon=True).start()
        elif answer is new_answer:
            _fulfil(new_answer, read)
        return answer


def _fulfil[T](answer: Future[T], read: Callable[[], T]) -> None:
    try:
        answer.set_result(read())
    except BaseException as error:  # noqa: BLE001 - raised again in everybody who waits for the answer
        answer.set_exception(error)

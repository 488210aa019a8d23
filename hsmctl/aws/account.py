"""The AWS account and region of one context: who calls, and which clusters there are."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import cached_property
from threading import Lock, Thread
from typing import Any, TypeVar

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, ids_and_names
from hsmctl.aws.session import Aws, Caller, StsIdentity
from hsmctl.base.clock import SystemClock
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each as in_parallel
from hsmctl.base.settings import Context
from hsmctl.base.text_format import some

T = TypeVar("T")


class Account:
    """Asks AWS for the caller and the clusters.

    Every question goes to AWS, except between `keep_answers` and `forget_answers`: a command that reads once and ends
    then asks each question once. Whatever waits for a change, or checks before one, must not keep answers.
    """

    def __init__(self, open_aws: Callable[[], Aws], context: Context) -> None:
        """Prepare the account; `open_aws` is called at the first question."""
        self._open_aws = open_aws
        self._account_id = context.account_id
        self._wanted = tuple(context.clusters)
        self._lock = Lock()
        self._kept: dict[Hashable, Future[Any]] | None = None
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
        """Return the region's name; empty if settings, environment and profile have none."""
        return self._aws.plane.region

    def caller(self) -> Caller:
        """Return the caller, checked against the account that the context pins.

        Raises:
            Denied: AWS refuses the credentials, or they belong to another account.
        """
        return self.once("caller", self._identity.caller)

    def location(self, regions: str = "") -> str:
        """Return the region, or these, and the account, for a message that no cluster was found there."""
        account = "unknown"
        with suppress(HsmctlError):
            account = self.caller().account
        location = f"{regions or self.region}, account {account}"
        if self._wanted:
            location += f", among the context's clusters ({some(self._wanted)})"
        return location

    def listed_so_far(self) -> tuple[Cluster, ...] | None:
        """Return the clusters of the region or the context if this command has read them; send nothing."""
        for question in (("clusters",), ("clusters", *self._wanted)):
            answer = (self._kept or {}).get(question)
            if answer is not None and answer.done() and answer.exception() is None:
                return tuple(answer.result())
        return None

    def described(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """Return the clusters with these ids, or all of the region; deleted ones too, unknown ids are left out."""
        with self._lock:
            listings = [key[1:] for key in self._kept or () if isinstance(key, tuple) and key[0] == "clusters"]
        asked = next((each for each in listings if not each or (ids and set(ids) <= set(each))), tuple(ids))
        found = self.once(("clusters", *asked), lambda: self._aws.plane.clusters(asked))
        names = {cluster.cluster_id: cluster.name for cluster in found if cluster.state is not ClusterState.DELETED}
        with self._lock:
            is_complete = self.names.is_complete or asked in ((), self._wanted)
            self.names = ClusterNames({**self.names.by_id, **names}, is_complete)
        return tuple(cluster for cluster in found if not ids or cluster.cluster_id in ids)

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """Return these clusters, or the context's; deleted ones are left out."""
        return tuple(each for each in self.described(ids or self._wanted) if each.state is not ClusterState.DELETED)

    def cluster(self, cluster_id: str) -> Cluster:
        """Return the cluster with this id."""
        found = self.described([cluster_id])
        if not found:
            raise Conflict(
                f"{cluster_id} not found", f"no such cluster in {self.region}", Command("cluster list", cluster=None)
            )
        return found[0]

    def anywhere(self, cluster_id: str) -> Cluster:
        """Return the cluster with this id, in this region or in another one, where clones often are."""
        if found := self.described([cluster_id]):
            return found[0]
        return self.once(("elsewhere", cluster_id), lambda: self._elsewhere(cluster_id))

    def with_neighbors(self, cluster_id: str) -> tuple[Cluster, tuple[Cluster, ...]]:
        """Return this cluster, and all clusters of this region and of its own, whichever the context lists."""
        clusters = self.described()
        for cluster in clusters:
            if cluster.cluster_id == cluster_id:
                return cluster, clusters
        cluster = self.anywhere(cluster_id)
        region = cluster.region
        clusters_there = self.once(("clusters in", region), lambda: self._aws.plane_in(region, 2).clusters())
        return cluster, (*clusters, *clusters_there)

    def _elsewhere(self, cluster_id: str) -> Cluster:
        unread = []
        for region, outcome in in_parallel(
            [name for name in self._aws.regions() if name != self.region],
            lambda name: self._aws.plane_in(name, 2).clusters([cluster_id]),
            clock=SystemClock(),
        ):
            if isinstance(outcome, Failed):
                unread.append(region)
            elif outcome.value:
                return outcome.value[0]
        why = "it is in none of the regions" + (f"; could not read {some(sorted(unread))}" if unread else "")
        raise Conflict(
            f"{cluster_id} not found", why, Command("cluster list", cluster=None, options={"--regions": "all"})
        )

    def only(self, cluster_id: str | None) -> Cluster:
        """Return the cluster with this id, or without one the only cluster; that of a restore test does not count."""
        if cluster_id is not None:
            return self.cluster(cluster_id)
        all_clusters = self.clusters()
        clusters = tuple(cluster for cluster in all_clusters if not cluster.is_temporary) or all_clusters
        if not clusters:
            raise Conflict(
                f"no cluster in {self.location()}",
                "",
                Command("cluster create", cluster=None) + ", or another --region",
            )
        if len(clusters) > 1:
            fix = "choose one with --cluster, by its ID or name"
            raise Conflict(f"{len(clusters)} clusters in {self.region}", ids_and_names(clusters), fix)
        return clusters[0]

    def with_hsm(self, hsm_name: str | None, cluster_id: str | None) -> Cluster:
        """Return this cluster, else the context's one that has an HSM with this id, address or interface."""
        if cluster_id is not None or hsm_name is None:
            return self.only(cluster_id)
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
            raise Conflict(f"no HSM {hsm_name}", why, Command("hsm list", cluster=None))
        return self.only(None)

    def backups(self, cluster_id: str) -> tuple[Backup, ...]:
        """Return the cluster's backups, newest first."""
        backups = self.once(("backups", cluster_id), lambda: self._aws.plane.backups(cluster_id))
        return tuple(sorted(backups, key=lambda backup: str(backup.created), reverse=True))

    def keep_answers(self) -> None:
        """From now on, ask each question once."""
        with self._lock:
            self._kept = self._kept or {}

    def forget_answers(self) -> None:
        """From now on, ask AWS every time."""
        with self._lock:
            self._kept = None

    def once(self, question: Hashable, read: Callable[[], T]) -> T:
        """Return what `read` returns or raises; while answers are kept, that of the first read of this question."""
        return self._answer(question, read, background=False).result()

    def ahead(self, question: Hashable, read: Callable[[], object]) -> None:
        """Start a read whose answer `once` will need; does nothing unless answers are kept."""
        if self._kept is not None:
            self._aws.ask_now()
            self._answer(question, read, background=True)

    def has_asked(self, question: Hashable) -> bool:
        """Return whether `once` would give a kept answer, or wait for one that is on its way."""
        return question in (self._kept or ())

    def clusters_ahead(self, ids: Sequence[str] = ()) -> None:
        """Start to read these clusters, or the context's, so that they arrive while the caller is checked."""
        asked = tuple(ids or self._wanted)
        if not self.has_asked(("clusters",)):
            self.ahead(("clusters", *asked), lambda: self._aws.plane.clusters(asked))

    def _answer(self, question: Hashable, read: Callable[[], T], *, background: bool) -> Future[T]:
        mine = Future[T]()
        with self._lock:
            answer = mine if self._kept is None else self._kept.setdefault(question, mine)
        if answer is mine and background:
            Thread(target=copy_context().run, args=(_fulfil, mine, read), daemon=True).start()
        elif answer is mine:
            _fulfil(mine, read)
        return answer


def _fulfil(answer: Future[T], read: Callable[[], T]) -> None:
    try:
        answer.set_result(read())
    except BaseException as error:  # noqa: BLE001 - raised again in everybody who waits for the answer
        answer.set_exception(error)

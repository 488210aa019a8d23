"""Runs the steps that create, change and delete clusters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.ports import ControlPlane
from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait, until
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Step
from hsmctl.cluster.ports import ClusterEdits

_LIMIT = timedelta(hours=1)
_LISTED_WITHIN = 120.0
"""Seconds after which AWS must list a new cluster."""
_LEAVING = (ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED)
_DEAD_ENDS = frozenset({ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED, ClusterState.DEGRADED})


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRunners:
    """Runs the steps of cluster plans."""

    clock: Clock
    plane: ControlPlane
    edits: ClusterEdits
    every: float
    """Seconds between two checks while waiting."""
    late: float
    """Seconds after its start in which a request without an answer can still take effect."""

    def cluster(self, cluster_id: str) -> Cluster:
        """The current state of a cluster.

        Raises:
            Conflict: this region and account have no such cluster.
        """
        found = self.plane.clusters([cluster_id])
        if not found:
            raise Conflict(f"{cluster_id} not found", f"no such cluster in {self.plane.region}", "hsmctl cluster list")
        return found[0]

    def runners(self) -> Mapping[Action, Runner]:
        """The runner of each step."""
        return {
            Action.CREATE_CLUSTER: Runner(
                self._create_cluster, self._created_cluster, self._known_clusters, late=self.late
            ),
            Action.WAIT_CLUSTER: Runner(self._wait_cluster),
            Action.DELETE_CLUSTER: Runner(self._delete, self._deleted, fresh_checks=True),
            Action.WAIT_DELETED: Runner(self._wait_deleted),
            Action.MODIFY_CLUSTER: Runner(self._modify, self._modified),
            # Tags can be set and removed again without looking first.
            Action.TAG: Runner(self._tag, lambda *_: None),
            Action.UNTAG: Runner(self._untag, lambda *_: None),
        }

    def _create_cluster(self, step: Step, _: Found) -> Wait[Found]:
        yield "calling CreateCluster"
        inputs = step.inputs
        cluster = self.plane.create_cluster(
            hsm_type=inputs["hsm_type"],
            mode=inputs["mode"],
            subnets=inputs["subnets"].split(),
            tags={name[4:]: value for name, value in inputs.items() if name.startswith("tag:")},
            network_type=inputs.get("network_type", ""),
            source_backup=inputs.get("source_backup", ""),
            retention_days=int(inputs["retention_days"]) if "retention_days" in inputs else None,
        )
        return {"cluster_id": cluster.cluster_id}

    def _known_clusters(self, _: Step, __: Found) -> Found:
        self.plane.prepare()
        return {"known_clusters": " ".join(cluster.cluster_id for cluster in self.plane.clusters())}

    def _created_cluster(self, step: Step, found: Found) -> Found | None:
        """Find the cluster that CreateCluster made although its answer was lost, by its type and subnets.

        Raises:
            Conflict: several new clusters match.
        """
        known, inputs = found.get("known_clusters", "").split(), step.inputs
        made = [
            cluster.cluster_id
            for cluster in self.plane.clusters()
            if cluster.cluster_id not in known
            and cluster.hsm_type == inputs["hsm_type"]
            and set(cluster.subnets.values()) == set(inputs["subnets"].split())
        ]
        if len(made) > 1:
            raise Conflict(
                "several new clusters match this operation",
                ", ".join(made),
                "hsmctl operation abandon ID --reason TEXT",
            )
        return {"cluster_id": made[0]} if made else None

    def _wait_cluster(self, step: Step, found: Found) -> Wait[Found]:
        """Wait until the cluster has one of the step's states, and the step's HSM type if it names one."""
        wanted = {ClusterState(state) for state in step.inputs["state"].split()}
        hsm_type, listed_by = step.inputs.get("hsm_type", ""), self.clock.monotonic() + _LISTED_WITHIN
        cluster_id = found["cluster_id"]

        def look() -> Cluster | None:
            early = self.clock.monotonic() < listed_by
            return None if early and not self.plane.clusters([cluster_id]) else self._alive(cluster_id)

        yield from until(
            look,
            lambda cluster: cluster is not None and cluster.state in wanted and hsm_type in ("", cluster.hsm_type),
            lambda cluster: f"{cluster_id} is " + (_described(cluster, hsm_type) if cluster else "not listed yet"),
            clock=self.clock,
            every=self.every,
            limit=timedelta(seconds=float(step.inputs.get("limit", _LIMIT.total_seconds()))),
        )
        return {}

    def _wait_deleted(self, _: Step, found: Found) -> Wait[Found]:
        yield from until(
            lambda: self.plane.clusters([found["cluster_id"]]),
            lambda clusters: all(cluster.state is ClusterState.DELETED for cluster in clusters),
            lambda clusters: f"{clusters[0].cluster_id} is {clusters[0].state}",
            clock=self.clock,
            every=self.every,
            limit=_LIMIT,
        )
        return {}

    def _delete(self, _: Step, found: Found) -> Wait[Found]:
        yield "calling DeleteCluster"
        self.plane.delete_cluster(found["cluster_id"])
        return {}

    def _deleted(self, _: Step, found: Found) -> Found | None:
        """Done if the cluster is deleted or being deleted."""
        clusters = self.plane.clusters([found["cluster_id"]])
        return {} if all(cluster.state in _LEAVING for cluster in clusters) else None

    def _modify(self, step: Step, found: Found) -> Wait[Found]:
        yield "calling ModifyCluster"
        if "hsm_type" in step.inputs:
            self.edits.change_type(found["cluster_id"], step.inputs["hsm_type"])
        else:
            self.edits.keep_backups(found["cluster_id"], int(step.inputs["days"]))
        return {}

    def _modified(self, step: Step, found: Found) -> Found | None:
        """Done if the cluster already has the new setting or is changing to it."""
        cluster, inputs = self.cluster(found["cluster_id"]), step.inputs
        if "hsm_type" in inputs:
            moving = cluster.state in (ClusterState.MODIFY_IN_PROGRESS, ClusterState.ROLLBACK_IN_PROGRESS)
            return {} if moving or cluster.hsm_type == inputs["hsm_type"] else None
        return {} if cluster.backup_retention_days == int(inputs["days"]) else None

    def _tag(self, step: Step, found: Found) -> Wait[Found]:
        yield "calling TagResource"
        self.edits.tag(step.inputs.get("resource", found.get("cluster_id", "")), _tags(step))
        return {}

    def _untag(self, step: Step, found: Found) -> Wait[Found]:
        yield "calling UntagResource"
        self.edits.untag(step.inputs.get("resource", found.get("cluster_id", "")), list(_tags(step)))
        return {}

    def _alive(self, cluster_id: str) -> Cluster:
        """The cluster; raises Conflict if it is DEGRADED or deleted, because waiting is then useless."""
        cluster = self.cluster(cluster_id)
        if cluster.state in _DEAD_ENDS:
            why = cluster.message or "AWS gave no reason"
            raise Conflict(f"{cluster_id} is {cluster.state}", why, f"hsmctl cluster show {cluster_id}")
        return cluster


def _described(cluster: Cluster, hsm_type: str) -> str:
    """The cluster's state, and how many HSMs already have the new type, if there is one."""
    done = sum(1 for hsm in cluster.hsms if hsm.hsm_type == hsm_type)
    return cluster.state + (f", {done} of {len(cluster.hsms)} HSMs are {hsm_type}" if hsm_type else "")


def _tags(step: Step) -> dict[str, str]:
    return {name[4:]: value for name, value in step.inputs.items() if name.startswith("tag:")}

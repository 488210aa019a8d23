"""What unfinished drills left in AWS, by the tags of their temporary clusters."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.iam_policy import DRILL_TAG

NOUN = "recovery"


TAG, SOURCE_TAG = DRILL_TAG, f"{DRILL_TAG}-of"


TEMPORARY = "temporary_cluster"
"""The result with the new cluster's id. It is not `cluster_id`, so that the operation keeps its target."""


def own_backups(backups: Iterable[Backup], temporary: str, restored: str) -> list[Backup]:
    """The backups that AWS took of a temporary cluster and that are not deleted; never the one that was restored."""
    kept = (each for each in backups if each.state in (BackupState.READY, BackupState.CREATE_IN_PROGRESS))
    return [each for each in kept if each.cluster_id == temporary and each.backup_id != restored]


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillLeftover:
    """A temporary cluster that still exists, or still has backups."""

    cluster_id: str
    drill: str
    source: str
    backup: str
    hsms: int = 0
    operation: Operation | None
    """Its drill, if the journal has it."""

    @property
    def resume(self) -> str:
        """The command that finishes its drill; empty if that is not open."""
        found = self.operation
        return f"hsmctl operation resume {found.operation_id}" if found and found.state is OperationState.OPEN else ""


def leftovers(
    clusters: Sequence[Cluster], backups: Sequence[Backup], operations: Iterable[Operation]
) -> tuple[DrillLeftover, ...]:
    """What drills left in a region: clusters by their tag, and backups of clusters that a drill has deleted."""
    drills = {each.plan.steps[0].inputs["drill"]: each for each in operations if each.plan.noun == NOUN}
    known = {each.cluster_id: each for each in (*_deleted(drills), *_tagged(clusters, drills))}
    there = {each.cluster_id for each in clusters if each.state is not ClusterState.DELETED}
    return tuple(each for name, each in known.items() if name in there or own_backups(backups, name, each.backup))


def _tagged(clusters: Sequence[Cluster], drills: Mapping[str, Operation]) -> Iterator[DrillLeftover]:
    for cluster in clusters:
        if TAG in cluster.tags and cluster.source_backup_id:
            yield DrillLeftover(
                cluster_id=cluster.cluster_id,
                drill=cluster.tags[TAG],
                source=cluster.tags.get(SOURCE_TAG, ""),
                backup=cluster.source_backup_id,
                hsms=len(cluster.hsms),
                operation=drills.get(cluster.tags[TAG]),
            )


def _deleted(drills: Mapping[str, Operation]) -> Iterator[DrillLeftover]:
    for drill, operation in drills.items():
        for record in operation.steps:
            if record.step.action == ClusterAction.DELETE_CLUSTER and record.state is StepState.DONE:
                known = {**record.step.inputs, **operation.found}
                name, source, backup = known[TEMPORARY], known["source"], known["backup"]
                yield DrillLeftover(cluster_id=name, drill=drill, source=source, backup=backup, operation=operation)


def drill_of(operation: Operation) -> str:
    """The id of the drill that an operation runs or cleans up after; empty for other operations."""
    return next((each.step.inputs.get("drill", "") for each in operation.steps), "")

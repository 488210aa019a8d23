"""Finds what unfinished restore tests have left in AWS, for `status` and `recovery clean`.

If the drill stops early, HSMs go on costing money, or backups with all keys remain. A temporary cluster is recognized
by its tag. Once it is deleted, the drill's operation in the journal still tells which backups were its own.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import DRILL_TAG, Backup, BackupState, Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.shared_inputs import StepDrill
from hsmctl.cluster.rules.actions import ClusterAction

NOUN = "recovery"
"""The command noun of the plans of drills."""
TAG = DRILL_TAG
"""The tag of a temporary cluster that has the id of its drill."""
SOURCE_TAG = f"{DRILL_TAG}-of"
"""The tag of a temporary cluster that has the id of the cluster whose backup is tested."""
TEMPORARY = "temporary_cluster"
"""The name of the step result that has the temporary cluster's id. It is not `cluster_id`, because that result would
make the temporary cluster the operation's target."""
LONGEST_DRILL = timedelta(hours=3)
"""A younger temporary cluster may belong to a drill that another machine is running."""


def is_being_tested(cluster: Cluster, now: datetime) -> bool:
    """Return whether a restore test may still be using this temporary cluster, so that no check judges it."""
    return cluster.is_temporary and cluster.created is not None and now - cluster.created <= LONGEST_DRILL


def own_backups(backups: Iterable[Backup], temporary: str, restored: str) -> list[Backup]:
    """Return the undeleted backups that AWS took of a temporary cluster.

    Args:
        temporary: The id of that cluster.
        restored: The id of the backup that was restored into it, which is never returned.
    """
    deleted = (BackupState.DELETED, BackupState.PENDING_DELETION)
    existing = (backup for backup in backups if backup.state not in deleted)
    return [backup for backup in existing if backup.cluster_id == temporary and backup.backup_id != restored]


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillLeftover:
    """A temporary cluster that still exists, or still has backups."""

    cluster_id: str
    drill: str
    """The id of the drill that created it."""
    source: str
    """The id of the cluster whose backup was tested."""
    backup: str
    """The id of the backup that was restored."""
    hsms: int = 0
    operation: Operation | None
    """The drill's operation; None if the journal does not have it."""

    @property
    def resume(self) -> str:
        """Return the command that finishes its drill; empty if that is not open."""
        if self.operation is None or self.operation.state is not OperationState.OPEN:
            return ""
        return Command("operation resume", self.operation.operation_id, cluster=None)


def find_leftovers(
    clusters: Sequence[Cluster], backups: Sequence[Backup], operations: Iterable[Operation]
) -> tuple[DrillLeftover, ...]:
    """Return what drills left in a region: clusters by their tag, and backups of clusters that a drill has deleted."""
    drill_operations = [operation for operation in operations if operation.plan.noun == NOUN]
    # A drill and its clean-ups have the same id; the last of them stands for the drill.
    drills = {drill_of(operation): operation for operation in drill_operations}
    by_cluster = {
        leftover.cluster_id: leftover
        for leftover in (*_deleted_leftovers(drill_operations, drills), *_tagged_leftovers(clusters, drills))
    }
    existing = {cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED}
    return tuple(
        leftover
        for cluster_id, leftover in by_cluster.items()
        if cluster_id in existing or own_backups(backups, cluster_id, leftover.backup)
    )


def _tagged_leftovers(clusters: Sequence[Cluster], drills: Mapping[str, Operation]) -> Iterator[DrillLeftover]:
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


def _deleted_leftovers(operations: Iterable[Operation], drills: Mapping[str, Operation]) -> Iterator[DrillLeftover]:
    """Yield the temporary clusters that these drills and clean-ups have deleted; their backups may remain."""
    for operation in operations:
        drill = drill_of(operation)
        for record in operation.steps:
            if record.step.action == ClusterAction.DELETE_CLUSTER and record.state is StepState.DONE:
                inputs = StepDrill.of({**record.step.inputs, **operation.found})
                yield DrillLeftover(
                    cluster_id=inputs.temporary_cluster,
                    drill=drill,
                    source=inputs.source,
                    backup=inputs.backup,
                    operation=drills[drill],
                )


def drill_of(operation: Operation) -> str:
    """Return the id of the drill that an operation runs or cleans up after; empty for other operations."""
    return next((StepDrill.of(record.step.inputs).drill for record in operation.steps), "")

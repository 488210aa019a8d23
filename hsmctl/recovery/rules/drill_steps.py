"""The steps of a drill, the tags of its temporary cluster, and what an unfinished drill left in AWS.

Every step has the inputs `drill` (its id), `source` (the cluster whose backup is tried), `backup` and `region`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Action, Effect, Step
from hsmctl.cluster.rules.cluster_steps import DESCRIBES
from hsmctl.cluster.rules.hsm_steps import add_steps
from hsmctl.cluster.rules.iam_policy import DRILL_TAG

NOUN = "recovery"
TAG, SOURCE_TAG = DRILL_TAG, f"{DRILL_TAG}-of"
TEMPORARY = "temporary_cluster"
"""The result with the new cluster's id. It is not `cluster_id`, so that the operation keeps its target."""

REMOVAL = (
    Step(
        action=Action.DELETE_HSM,
        says="delete the HSMs of the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface", *DESCRIBES),
        usual=timedelta(minutes=5),
    ),
    Step(
        action=Action.DELETE_CLUSTER,
        says="delete the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup"),
    ),
    Step(
        action=Action.DELETE_BACKUP,
        says="delete the backups that AWS took of the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteBackup", "cloudhsm:DescribeBackups"),
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillClient:
    """The client host that reads the temporary cluster."""

    name: str
    peers: tuple[str, ...]
    """Its addresses as prefixes, or a security group that it is in."""
    own_file: bool
    """Whether its cloudhsm-cli takes a second configuration file."""

    @property
    def hsms(self) -> int:
        """The HSMs that it needs: only in a file of its own can the check for two HSMs be switched off."""
        return 1 if self.own_file else 2


def drill_steps(client: DrillClient, zone: str, compared: Mapping[str, str]) -> tuple[Step, ...]:
    """The steps after the cluster is created; `compared` are the inputs of the comparison."""
    host = {"host": client.name, "own_file": "yes" if client.own_file else ""}
    admit = Step(
        action=Action.ADMIT_CLIENT,
        says=f"allow {client.name} ({', '.join(client.peers)}) in the temporary cluster's security group",
        inputs={"peers": " ".join(client.peers)},
        permissions=("ec2:AuthorizeSecurityGroupIngress",),
    )
    compare = Step(
        action=Action.COMPARE_MANIFEST,
        says=f"read users and keys through {client.name}, compare them with the manifest, record the result",
        inputs={**host, **compared},
        permissions=("cloudwatch:GetMetricData",),
    )
    hsms = add_steps(Cluster(cluster_id="", state=ClusterState.ACTIVE, region=""), [zone] * client.hsms)
    forget = Step(action=Action.UNCONFIGURE_CLIENT, says=f"remove its configuration from {client.name}", inputs=host)
    report = Step(action=Action.REPORT_DRILL, says="report the result", effect=Effect.WAIT)
    return admit, *hsms, compare, *REMOVAL, forget, report


def with_inputs(steps: Iterable[Step], inputs: Mapping[str, str]) -> tuple[Step, ...]:
    """The steps, each with these inputs too."""
    return tuple(replace(step, inputs={**step.inputs, **inputs}) for step in steps)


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
            if record.step.action is Action.DELETE_CLUSTER and record.state is StepState.DONE:
                known = {**record.step.inputs, **operation.found}
                name, source, backup = known[TEMPORARY], known["source"], known["backup"]
                yield DrillLeftover(cluster_id=name, drill=drill, source=source, backup=backup, operation=operation)

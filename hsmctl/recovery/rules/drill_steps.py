"""Defines the steps of a restore test (drill) and their stored inputs.

`drills.py` appends `drill_steps` to the plan that creates the cluster. The inputs are stored as strings in the journal,
so that another process can resume the drill.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.hsm_steps import add_steps


class DrillAction(StrEnum):
    """The actions that only drills have. The journal stores the values, so they must not change."""

    ADMIT_CLIENT = "admit-client"
    COMPARE_MANIFEST = "compare-manifest"
    UNCONFIGURE_CLIENT = "unconfigure-client"
    REPORT_DRILL = "report-drill"


@dataclass(frozen=True, kw_only=True)
class DrillInputs(Inputs):
    """The stored inputs that every step of a drill has."""

    drill: str
    """The drill's id."""
    source: str
    """The id of the cluster whose backup is tested."""
    backup: str
    region: str
    temporary_cluster: str | None = None
    """The temporary cluster's id in a plan of `recovery clean`; None in a drill, which creates the cluster."""

    def add_to_steps(self, steps: Iterable[Step]) -> tuple[Step, ...]:
        """Return the steps with these inputs added to each."""
        return tuple(step.with_inputs(self) for step in steps)


@dataclass(frozen=True, kw_only=True)
class DrillAdmissionInputs(Inputs):
    """The stored input of the step that opens the temporary cluster's security group to the client host."""

    peers: tuple[str, ...]
    """The CIDR blocks or security groups to allow."""


@dataclass(frozen=True, kw_only=True)
class DrillHostInputs(Inputs):
    """The stored inputs of the steps that run on the client host."""

    host: str
    own_file: str
    """`yes` if the temporary cluster gets a separate configuration file there; otherwise empty."""


@dataclass(frozen=True, kw_only=True)
class ComparisonInputs(Inputs):
    """The stored inputs of the step that compares the temporary cluster with the manifest."""

    manifest: str
    """The path of the manifest file."""
    sha256: str
    """The SHA-256 that the file had when its signature was verified."""
    backup_at: str
    older: str
    """The id of the previous backup, to suggest if this one fails; empty if there is none."""


REMOVAL = (
    Step(
        action=ClusterAction.DELETE_HSM,
        says="delete the HSMs of the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface", *DESCRIBE_PERMISSIONS),
        usual=timedelta(minutes=5),
    ),
    Step(
        action=ClusterAction.DELETE_CLUSTER,
        says="delete the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup"),
    ),
    Step(
        action=BackupAction.DELETE_BACKUP,
        says="delete the backups that AWS took of the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteBackup", "cloudhsm:DescribeBackups"),
    ),
)
"""The steps that delete the temporary cluster, in a drill and in `recovery clean`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillClient:
    """The client host that reads the temporary cluster."""

    name: str
    peers: tuple[str, ...]
    """The host's addresses as CIDR blocks, or a security group that it is in."""
    own_file: bool
    """Whether its cloudhsm-cli takes a second configuration file."""

    @property
    def hsms(self) -> int:
        """The number of HSMs that the temporary cluster needs.

        The key availability check requires two, and can be switched off only in a separate configuration file.
        """
        return 1 if self.own_file else 2


def drill_steps(client: DrillClient, zone: str, comparison: ComparisonInputs) -> tuple[Step, ...]:
    """Return the steps after the cluster's creation: admit the client, add HSMs, compare, clean up and report."""
    host_inputs = DrillHostInputs(host=client.name, own_file="yes" if client.own_file else "").stored()
    admit = Step(
        action=DrillAction.ADMIT_CLIENT,
        says=f"allow {client.name} ({', '.join(client.peers)}) in the temporary cluster's security group",
        inputs=DrillAdmissionInputs(peers=client.peers).stored(),
        permissions=("ec2:AuthorizeSecurityGroupIngress",),
    )
    compare = Step(
        action=DrillAction.COMPARE_MANIFEST,
        says=f"read users and keys through {client.name}, compare them with the manifest, record the result",
        inputs={**host_inputs, **comparison.stored()},
        permissions=("cloudwatch:GetMetricData",),
    )
    add_hsms = add_steps(Cluster(cluster_id="", state=ClusterState.ACTIVE, region=""), [zone] * client.hsms)
    unconfigure = Step(
        action=DrillAction.UNCONFIGURE_CLIENT, says=f"remove its configuration from {client.name}", inputs=host_inputs
    )
    report = Step(action=DrillAction.REPORT_DRILL, says="report the result", effect=Effect.WAIT)
    return admit, *add_hsms, compare, *REMOVAL, unconfigure, report

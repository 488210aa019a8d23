"""The steps of a drill, and their inputs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBES
from hsmctl.cluster.rules.hsm_steps import add_steps


class DrillAction(StrEnum):
    """The steps that change the temporary cluster of a drill; the journal stores these words."""

    ADMIT_CLIENT = "admit-client"
    COMPARE_MANIFEST = "compare-manifest"
    UNCONFIGURE_CLIENT = "unconfigure-client"
    REPORT_DRILL = "report-drill"


@dataclass(frozen=True, kw_only=True)
class DrillInputs(Inputs):
    """Of every step."""

    drill: str
    """The drill's id."""
    source: str
    """The cluster whose backup is tried."""
    backup: str
    region: str
    temporary_cluster: str | None = None
    """Only a plan that deletes what a drill left knows it."""

    def added_to(self, steps: Iterable[Step]) -> tuple[Step, ...]:
        """The steps, each with these inputs too."""
        return tuple(replace(step, inputs={**step.inputs, **self.stored()}) for step in steps)


@dataclass(frozen=True, kw_only=True)
class AdmissionInputs(Inputs):
    """Of the step that opens the security group."""

    peers: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class DrillHostInputs(Inputs):
    """Of the steps on the client host."""

    host: str
    own_file: str
    """`yes` or empty."""


@dataclass(frozen=True, kw_only=True)
class ComparisonInputs(Inputs):
    """Of the step that compares."""

    manifest: str
    sha256: str
    backup_at: str
    older: str
    """The backup before this one, if there is one."""


REMOVAL = (
    Step(
        action=ClusterAction.DELETE_HSM,
        says="delete the HSMs of the temporary cluster",
        effect=Effect.DESTROY,
        permissions=("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface", *DESCRIBES),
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


def drill_steps(client: DrillClient, zone: str, compared: ComparisonInputs) -> tuple[Step, ...]:
    """The steps after the cluster is created."""
    host = DrillHostInputs(host=client.name, own_file="yes" if client.own_file else "").stored()
    admit = Step(
        action=DrillAction.ADMIT_CLIENT,
        says=f"allow {client.name} ({', '.join(client.peers)}) in the temporary cluster's security group",
        inputs=AdmissionInputs(peers=client.peers).stored(),
        permissions=("ec2:AuthorizeSecurityGroupIngress",),
    )
    compare = Step(
        action=DrillAction.COMPARE_MANIFEST,
        says=f"read users and keys through {client.name}, compare them with the manifest, record the result",
        inputs={**host, **compared.stored()},
        permissions=("cloudwatch:GetMetricData",),
    )
    hsms = add_steps(Cluster(cluster_id="", state=ClusterState.ACTIVE, region=""), [zone] * client.hsms)
    forget = Step(
        action=DrillAction.UNCONFIGURE_CLIENT, says=f"remove its configuration from {client.name}", inputs=host
    )
    report = Step(action=DrillAction.REPORT_DRILL, says="report the result", effect=Effect.WAIT)
    return admit, *hsms, compare, *REMOVAL, forget, report

"""The plan steps that create a cluster and wait for its state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta

from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.rules.actions import ClusterAction

DESCRIBES = ("cloudhsm:DescribeClusters",)
_CREATES = (
    "cloudhsm:CreateCluster",
    "cloudhsm:TagResource",
    "ec2:CreateSecurityGroup",
    "ec2:AuthorizeSecurityGroupEgress",
    "ec2:AuthorizeSecurityGroupIngress",
    "ec2:RevokeSecurityGroupEgress",
    "ec2:DescribeSecurityGroups",
    "ec2:DescribeSubnets",
    "iam:CreateServiceLinkedRole",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class NewCluster:
    """The options of a new cluster."""

    subnets: tuple[str, ...]
    hsm_type: str
    mode: str
    network_type: str = ""
    retention_days: int | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    backup: str = ""
    """Id or ARN of the backup to restore."""


def create_cluster_step(new: NewCluster) -> Step:
    """Call CreateCluster."""
    optional = {
        "network_type": new.network_type,
        "retention_days": "" if new.retention_days is None else str(new.retention_days),
        "source_backup": new.backup,
    }
    return Step(
        action=ClusterAction.CREATE_CLUSTER,
        says=f"create a cluster ({new.hsm_type}, {new.mode}) in {counted(len(new.subnets), 'subnet')}",
        inputs={"hsm_type": new.hsm_type, "mode": new.mode, "subnets": " ".join(new.subnets)}
        | {f"tag:{name}": value for name, value in new.tags.items()}
        | {name: value for name, value in optional.items() if value},
        permissions=_CREATES,
    )


def wait_cluster_step(*states: str, says: str = "") -> Step:
    """Wait until the cluster has one of these states."""
    return Step(
        action=ClusterAction.WAIT_CLUSTER,
        says=says or f"wait until the cluster is {states[0].upper()}",
        effect=Effect.WAIT,
        inputs={"state": " ".join(states)},
        permissions=DESCRIBES,
        usual=timedelta(minutes=4),
    )

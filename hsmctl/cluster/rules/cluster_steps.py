"""Builds the plan steps that create a cluster and wait for its state, and defines their inputs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta

from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.rules.actions import ClusterAction

DESCRIBE_PERMISSIONS = ("cloudhsm:DescribeClusters",)
"""The IAM permissions of a step that only reads the cluster's state."""
_TAG_PREFIX = "tag:"
_CREATE_PERMISSIONS = (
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


@dataclass(frozen=True, kw_only=True)
class ClusterCreation(Inputs):
    """The inputs of CreateCluster, besides the tags."""

    hsm_type: str
    mode: str
    subnets: tuple[str, ...]
    network_type: str | None = None
    retention_days: int | None = None
    source_backup: str | None = None


@dataclass(frozen=True, kw_only=True)
class RestoredBackup(Inputs):
    """The backup from which a step creates a cluster; empty for any other step."""

    source_backup: str = ""


@dataclass(frozen=True, kw_only=True)
class AwaitedCluster(Inputs):
    """What a step waits for: one of the states, and the HSM type if it names one."""

    state: tuple[str, ...]
    hsm_type: str | None = None
    limit: float | None = None
    """Seconds to wait, if not the usual limit."""


@dataclass(frozen=True, kw_only=True)
class DeletedCluster(Inputs):
    """What the last step of a deletion needs to know of the cluster, which AWS then no longer describes."""

    name: str = ""
    security_group: str = ""


@dataclass(frozen=True, kw_only=True)
class ModifyInputs(Inputs):
    """The inputs of ModifyCluster: another HSM type, or another backup retention."""

    hsm_type: str | None = None
    days: int | None = None


@dataclass(frozen=True, kw_only=True)
class TagTarget(Inputs):
    """The inputs of a tag or untag step; `resource` is None if the step tags the operation's cluster."""

    resource: str | None = None


def tag_inputs(tags: Mapping[str, str]) -> dict[str, str]:
    """Convert tags to step inputs, with a prefix that tells them from other inputs."""
    return {f"{_TAG_PREFIX}{name}": value for name, value in tags.items()}


def step_tags(step: Step) -> dict[str, str]:
    """Return the tags that `tag_inputs` has put into the inputs of a step."""
    return {
        name.removeprefix(_TAG_PREFIX): value for name, value in step.inputs.items() if name.startswith(_TAG_PREFIX)
    }


def create_cluster_step(new: NewCluster) -> Step:
    """Return the step that calls CreateCluster."""
    creation = ClusterCreation(
        hsm_type=new.hsm_type,
        mode=new.mode,
        subnets=new.subnets,
        network_type=new.network_type or None,
        retention_days=new.retention_days,
        source_backup=new.backup or None,
    )
    return Step(
        action=ClusterAction.CREATE_CLUSTER,
        says=f"create a cluster ({new.hsm_type}, {new.mode}) in {pluralize(len(new.subnets), 'subnet')}",
        inputs=creation.stored() | tag_inputs(new.tags),
        permissions=_CREATE_PERMISSIONS,
    )


def wait_cluster_step(*states: str, says: str = "") -> Step:
    """Return the step that waits for one of these cluster states; `says` replaces its description."""
    return Step(
        action=ClusterAction.WAIT_CLUSTER,
        says=says or f"wait until the cluster is {states[0].upper()}",
        effect=Effect.WAIT,
        inputs=AwaitedCluster(state=states).stored(),
        permissions=DESCRIBE_PERMISSIONS,
        usual=timedelta(minutes=4),
    )

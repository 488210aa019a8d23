"""The options of a new cluster, and those inputs of the steps in `clusters.py` that other code reads."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Step

DESCRIBE_PERMISSIONS = ("cloudhsm:DescribeClusters",)
"""The IAM permissions of a step that only reads the cluster's state."""
_TAG_PREFIX = "tag:"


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
class ModifyInputs(Inputs):
    """The inputs of ModifyCluster: another HSM type, or another backup retention."""

    hsm_type: str | None = None
    days: int | None = None


@dataclass(frozen=True, kw_only=True)
class TagTarget(Inputs):
    """The inputs of a tag or untag step; `resource` is None if the step tags the operation's cluster."""

    resource: str | None = None


def with_tags(step: Step, tags: Mapping[str, str]) -> Step:
    """Return the step with tags among its inputs, under a prefix that tells them from the others."""
    return replace(step, inputs={**step.inputs, **{f"{_TAG_PREFIX}{name}": value for name, value in tags.items()}})


def step_tags(step: Step) -> dict[str, str]:
    """Return the tags that `with_tags` has put into the inputs of a step."""
    return {
        name.removeprefix(_TAG_PREFIX): value for name, value in step.inputs.items() if name.startswith(_TAG_PREFIX)
    }

"""Names the steps of a restore test (drill), and defines the inputs that they share."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.status.rules.drill_leftovers import TEMPORARY

TAKEN_SHA256 = "manifest_sha256"
"""The result of the step that takes a manifest."""


class DrillAction(StrEnum):
    """The actions that only drills have. The journal stores the values, so they must not change."""

    TAKE_MANIFEST = "take-manifest"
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

    def temporary_id(self, results: StepResults) -> str:
        """Return the temporary cluster's id, from the results of the earlier steps or else from the plan."""
        return results.get(TEMPORARY) or self.temporary_cluster or ""

    def add_to_steps(self, steps: Iterable[Step]) -> tuple[Step, ...]:
        """Return the steps with these inputs added to each."""
        return tuple(step.with_inputs(self) for step in steps)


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
    """The SHA-256 that the file had when its signature was verified; empty if the drill takes the manifest itself."""
    backup_at: str
    older: str
    """The id of the previous backup, to suggest if this one fails; empty if there is none."""
    listed_by: tuple[str, ...] = ()
    """The crypto users whose keys the manifest has; empty if that was not known when the plan was made."""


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

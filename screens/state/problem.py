"""A problem that needs the operator's attention."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from hsmctl.screens.state.hints import ui_hint

from hsmctl.base.marks import Mark

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.errors import HsmctlError
    from hsmctl.sync.rules.cluster_evidence import CoverageFinding


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """A problem with its description."""

    mark: Mark
    brief: str
    """Two or three words."""
    text: str
    """A sentence that names the thing and the cause."""
    noun: str = "cluster"
    """The screen with details."""
    fix: str = ""
    """The next step; by default the hint of the error."""
    hsms: tuple[str, ...] = ()
    """The HSMs or replicas it is about."""
    cluster: Cluster | None = None
    error: HsmctlError | None = None
    """The error behind it, for the details."""
    about: str = ""
    """The id of the interrupted operation, or of the cluster that a drill left."""
    where: str = ""
    """Context and region, if several are shown and the problem belongs to no cluster."""
    details: CoverageFinding | None = None
    """For what a sync check finds: certainty, since when, the effect, the evidence and the next steps."""

    @property
    def next_step(self) -> str:
        """What to do about it."""
        return ui_hint(self.fix or (self.error.hint if self.error else "")) or "press r to read it again"

    @property
    def identity(self) -> tuple[str, str]:
        """Identifies the problem after a refresh."""
        return self.cluster.cluster_id if self.cluster else self.where, self.text

"""Derives the repair of a finding that the status does not have yet, for the Sync tab."""

from typing import TYPE_CHECKING

from hsmctl.sync.rules.advice.next_steps import with_next_steps
from hsmctl.sync.rules.advice.repair_checklist import Repair, repair_of_finding

if TYPE_CHECKING:
    from hsmctl.sync.rules.advice.situation import Situation
    from hsmctl.sync.rules.evidence.cluster_evidence import SyncFinding


class LastRepair:
    """Keeps the last answer: each cursor move asks several times, and with many faulty HSMs it takes milliseconds."""

    def __init__(self) -> None:
        self._finding: SyncFinding | None = None
        self._situation: Situation | None = None
        self._repair: Repair | None = None

    def of(self, finding: SyncFinding, situation: Situation) -> Repair | None:
        """Return the repair of this finding; None if no step is due."""
        if situation is not self._situation or finding != self._finding:
            (advised,) = with_next_steps([finding], situation)
            self._repair = repair_of_finding(advised, situation)
            self._finding = finding
            self._situation = situation
        return self._repair

"""What the run may cost, and how much of the account's quota it may take."""

from collections.abc import Sequence
from dataclasses import dataclass

from acceptance_run.account import Row, hsms_of

MOST_HSMS = 4
USUAL_HSMS = 3
"""Two, and one more during the replacement or the restore test."""
MOST_CLUSTERS = 2
SPARE_HSMS = 1
"""What stays free for the repair of another cluster."""
USUAL_HOURS = 3
MOST_HOURS = 6
"""After this time the clean-up begins."""
HOST_HOURS = 4
"""After this time the run no longer waits for the host, so that the steps which need only AWS can still run."""
USUAL_HSM_HOURS = 12
"""An estimate: six HSMs that live for a quarter of an hour to two hours, with each begun hour counted in full."""


@dataclass(frozen=True, slots=True)
class Quota:
    """A region's quotas; by default those of the user guide."""

    clusters: int = 4
    hsms: int = 6

    def why_no_room(self, clusters: Sequence[Row], own_hsms: int, new_hsms: int, new_clusters: int = 0) -> str:
        """Return why the run may not add so many HSMs and clusters to the region's; empty if it may."""
        existing = [cluster for cluster in clusters if cluster["State"] != "DELETED"]
        hsms = len(hsms_of(existing))
        if own_hsms + new_hsms > MOST_HSMS:
            return f"the run would have {own_hsms + new_hsms} HSMs, and its limit is {MOST_HSMS}"
        if hsms + new_hsms + SPARE_HSMS > self.hsms:
            return f"the region has {hsms} of {self.hsms} HSMs, and {new_hsms} more would leave none for a repair"
        if len(existing) + new_clusters > self.clusters:
            return f"the region has {len(existing)} of {self.clusters} clusters, and the run needs {new_clusters} more"
        return ""

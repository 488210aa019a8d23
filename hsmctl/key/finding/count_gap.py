"""Warns `key list` if CloudWatch's key counts suggest that the listing may lack keys.

The PKCS#11 library lists the keys of only one HSM. If AWS has counted fewer keys on some HSMs for a while (a *lasting
gap*), that HSM may be one of them. The counts are read in the background during the listing and need no HSM login.
"""

from collections.abc import Callable

from hsmctl.base.command import Command
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import FanOut
from hsmctl.base.text_format import list_names
from hsmctl.cluster.rules.count_gaps import counts_by_minute
from hsmctl.cluster.rules.lasting_gaps import gap_trend
from hsmctl.connection import Service
from hsmctl.sync.listing.recent_metrics import RecentMetrics
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_COUNT_SECONDS = 2.0
"""The time allowed for reading the counts. A listing that takes longer never waits for CloudWatch."""
_GRACE_SECONDS = 0.3
"""The longest time that a faster listing waits for the counts after it has finished."""


class CountGapWarnings(Service):
    """Reads the key counts while a listing runs. If that fails, there is simply no warning."""

    def read_ahead(self, cluster_id: str) -> Callable[[], tuple[str, ...]]:
        """Start reading the counts on another thread, and return a function to call after the listing.

        That function returns the warning as a tuple of one sentence. The tuple is empty if no HSM has a lasting gap, or
        if the counts failed or came too late.
        """
        _ = self.account  # create it now, so that both threads share one cache of AWS's answers
        deadline = self.clock.monotonic() + _COUNT_SECONDS
        reading = FanOut([cluster_id], self._read_warnings, self.clock)

        def warnings() -> tuple[str, ...]:
            for _, outcome in reading.outcomes(min(deadline, self.clock.monotonic() + _GRACE_SECONDS)):
                if isinstance(outcome, Ok):
                    return outcome.value
            return ()

        return warnings

    def _read_warnings(self, cluster_id: str) -> tuple[str, ...]:
        cluster = self.account.find_in_any_region(cluster_id)
        hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        if len(hsm_ids) < 2:
            return ()
        samples = RecentMetrics(self.connection, [cluster]).samples(KEY_METRIC, hsm_ids)
        # By HSM id; `since` is the time from which that HSM has had fewer keys.
        gaps = gap_trend(counts_by_minute(samples, hsm_ids), self.clock.now()).lasting
        if not gaps:
            return ()
        since = min(gap.since for gap in gaps.values())
        why = f"AWS has counted fewer on {list_names(sorted(gaps))} since {since:%H:%M} UTC"
        return (f"the list may lack keys: {why}; see " + Command("sync check", cluster=cluster_id),)

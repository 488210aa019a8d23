"""Watches the run's clusters while they change: notes their states, and enforces the run's limits."""

import math
import time
from collections.abc import Callable

from acceptance_run.account import AWS_ERRORS, Account, Row, hsms_of, is_outage
from acceptance_run.errors import OverLimit
from acceptance_run.limits import MOST_HOURS, MOST_HSMS
from acceptance_run.record import Record

_HOUR = 3600


class Watch:
    """Every reading of the run's clusters goes through `look`."""

    def __init__(self, account: Account, record: Record, tell: Callable[[str], None]) -> None:
        self._account = account
        self._record = record
        self._tell = tell
        self._began = time.monotonic()
        self._hsm_times: dict[str, tuple[float, float]] = {}
        self._last_state = ""
        self.changes: list[tuple[float, str]] = []
        """Each new state with its monotonic time, such as `ACTIVE: ACTIVE, CREATE_IN_PROGRESS`."""
        self.most_hsms = 0
        self.most_in_creation = 0
        """The most HSMs that one cluster has had in creation at once."""
        self.lost_readings = 0
        """How often `guard` has met an outage."""
        self._is_lost = False

    def start_clock(self) -> None:
        """Count the run's hours from now, however long its owner has thought about the price."""
        self._began = time.monotonic()

    def look(self) -> list[Row]:
        """Return the run's clusters, in the order of their creation."""
        own = self._account.own_clusters(self._record, self._account.clusters())
        own.sort(key=lambda cluster: self._record.clusters.index(cluster["ClusterId"]))
        now = time.monotonic()
        for hsm in hsms_of(own):
            first_seen, _ = self._hsm_times.get(hsm["HsmId"], (now, now))
            self._hsm_times[hsm["HsmId"]] = (first_seen, now)
        self.most_hsms = max(self.most_hsms, len(hsms_of(own)))
        for cluster in own:
            in_creation = sum(hsm["State"] == "CREATE_IN_PROGRESS" for hsm in hsms_of([cluster]))
            self.most_in_creation = max(self.most_in_creation, in_creation)
        state = "; ".join(map(_state_text, own))
        if state != self._last_state:
            self._last_state = state
            self.changes.append((now, state or "no cluster"))
            self._tell(f"    {state or 'no cluster'}")
        return own

    def guard(self) -> None:
        """Look, and raise OverLimit if the run must end. A reading that fails does not disturb a running command."""
        try:
            self.look()
        except AWS_ERRORS as error:
            if is_outage(error):
                self.lost_readings += 1
                if not self._is_lost:
                    self._tell(f"    AWS cannot be read: {error}")
                self._is_lost = True
        else:
            self._is_lost = False
        self.require_limits()

    def require_limits(self) -> None:
        if self.most_hsms > MOST_HSMS:
            raise OverLimit(f"the run had {self.most_hsms} HSMs, and its limit is {MOST_HSMS}")
        if self.hours() > MOST_HOURS:
            raise OverLimit(f"the run has taken {MOST_HOURS} hours")

    def hours(self) -> float:
        """Return the age of the run."""
        return (time.monotonic() - self._began) / _HOUR

    def first_seen(self, hsm: Row) -> float:
        return self._hsm_times[hsm["HsmId"]][0]

    def hsm_hours(self) -> int:
        """Return the hours of all HSMs, with each begun hour counted in full."""
        return sum(max(1, math.ceil((last - first) / _HOUR)) for first, last in self._hsm_times.values())


def _state_text(cluster: Row) -> str:
    kind = "restored cluster" if cluster.get("SourceBackupId") else "cluster"
    states = sorted(hsm["State"] for hsm in hsms_of([cluster]))
    return f"{kind} {cluster['State']}, HSMs: {', '.join(states) or 'none'}"

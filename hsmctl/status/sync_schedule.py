"""Starts the exporter's sync checks on time, in a thread of their own, so that they do not wait for a collection."""

import logging
import math
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from threading import Event, Thread

from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.status.periodic_sync import PeriodicSyncChecks
from hsmctl.status.problem_log import LogFunction

_SHORTEST_PAUSE = 0.1


@dataclass(kw_only=True)
class ScheduledRegion:
    """The sync checks of one region."""

    checks: PeriodicSyncChecks
    cluster_ids: Callable[[], Collection[str]] | None = None
    """Returns the clusters to check; None for all."""
    next_round: float = -math.inf
    """The monotonic time at which to look for clusters that are due."""


@dataclass(kw_only=True)
class SyncSchedule:
    """Checks the clusters of all regions, one after the other."""

    regions: Sequence[ScheduledRegion]
    every: timedelta
    longest_pause: float
    """The seconds after which to look for new clusters, and to try again if AWS has not answered."""
    limit: TimeLimit
    log: LogFunction
    _thread: Thread | None = None
    _stopped: Event = field(default_factory=Event)

    def keep_running(self) -> None:
        """Start the checks, unless they are running."""
        if self.regions and not (self._thread and self._thread.is_alive()):
            self._thread = Thread(target=self._run, name="sync checks", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Wait until the present round has ended, and begin no other."""
        self._stopped.set()
        if self._thread:
            self._thread.join()

    def _run(self) -> None:
        with apply_limit(self.limit):
            while True:
                for region in self.regions:
                    if region.next_round <= time.monotonic():
                        self._run_round(region)
                pause = min(region.next_round for region in self.regions) - time.monotonic()
                if self._stopped.wait(max(_SHORTEST_PAUSE, pause)):
                    return

    def _run_round(self, region: ScheduledRegion) -> None:
        only = region.cluster_ids() if region.cluster_ids else None
        for text in region.checks.run_due(self.every, math.inf, only, reports_failures=True):
            self.log(logging.WARNING, text)
        pause = min(self.longest_pause, self.every.total_seconds(), region.checks.seconds_until_due())
        region.next_round = time.monotonic() + pause

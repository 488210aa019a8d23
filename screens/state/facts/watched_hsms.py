"""Turns the failure of an HSM, and its recovery, into events.

No log records them, so every new status is passed to `WatchedHsms`. A failure is dated by CloudWatch if that has seen
it begin, and else by when it was seen here. The events last until the UI ends.
"""

from datetime import datetime
from itertools import takewhile

from hsmctl.base.evidence import Ok, value_or
from hsmctl.cluster.rules.staying import failed_hsm_ids
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.timeline import EventSource, Importance, TimelineEvent


class WatchedHsms:
    """Remembers which HSMs have failed. A reading that cannot tell is no recovery."""

    def __init__(self) -> None:
        self.events: dict[str, tuple[TimelineEvent, ...]] = {}
        """By cluster id, in the order in which they were seen."""
        self._failed_ids: set[str] = set()
        self._watched_ids: set[str] = set()

    def watch(self, facts: Facts, now: datetime) -> None:
        """Add an event for each HSM that has newly failed, or is healthy again."""
        cluster = facts.cluster
        failed_ids = failed_hsm_ids(cluster, facts.situation.unhealthy)
        events = [
            _failure(hsm_id, facts, now, was_watched=hsm_id in self._watched_ids)
            for hsm_id in sorted(failed_ids - self._failed_ids)
        ]
        self._watched_ids.update(value_or(facts.unhealthy, {}))
        self._failed_ids |= failed_ids
        for hsm in cluster.active_hsms:
            has_metric = isinstance(facts.unhealthy, Ok) and facts.unhealthy.value.get(hsm.hsm_id)
            if has_metric and hsm.hsm_id in self._failed_ids - failed_ids:
                self._failed_ids.remove(hsm.hsm_id)
                events.append(_recovery(hsm.hsm_id, now))
        self.events[cluster.cluster_id] = (*self.events.get(cluster.cluster_id, ()), *events)


def _failure(hsm_id: str, facts: Facts, now: datetime, *, was_watched: bool) -> TimelineEvent:
    """CloudWatch's time can be minutes early, so it is used only for a failure from before the first reading."""
    series = value_or(facts.unhealthy, {}).get(hsm_id, ())
    alarms = list(takewhile(lambda sample: sample.value > 0, reversed(series)))
    has_seen_start = 0 < len(alarms) < len(series) and not was_watched
    return TimelineEvent(
        at=alarms[-1].at if has_seen_start else now,
        source=EventSource.JOURNAL,
        what="hsm-failed",
        says=f"became unhealthy at about this time: {hsm_id}" if has_seen_start else f"found unhealthy: {hsm_id}",
        who="",
        on=(hsm_id,),
        weight=Importance.ALARM,
        failed="CloudWatch reports it as unhealthy" if alarms else "AWS does not report it as working",
    )


def _recovery(hsm_id: str, now: datetime) -> TimelineEvent:
    says = f"became healthy again: {hsm_id}"
    return TimelineEvent(at=now, source=EventSource.JOURNAL, what="hsm-recovered", says=says, who="", on=(hsm_id,))

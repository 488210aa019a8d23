"""The last day of a link, from CloudWatch's samples of its state: 1 is up, and anything less is not."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.metrics import Sample
from hsmctl.base.text_format import counted
from hsmctl.net.rules.links import LinkState

HOURS = 24
PERIOD = timedelta(minutes=5)
"""The time that one sample stands for."""
_HOUR = timedelta(hours=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkHistory:
    """What CloudWatch recorded about a link."""

    hours: tuple[LinkState, ...]
    """Oldest first: down if it was down at any time in that hour, unknown without a sample."""
    down_minutes: int
    """Rounded up to the five minutes of a sample."""
    outages: int
    last_state: LinkState
    changed_at: datetime | None
    """When it came into that state; None if it had no other."""


def day_summary(history: LinkHistory | None) -> str:
    """The last day in a few words."""
    if history is None:
        return "no data"
    if history.outages:
        return f"{counted(history.outages, 'outage')}, {history.down_minutes} min"
    if LinkState.UNKNOWN in history.hours:
        return f"up, {history.hours.count(LinkState.UNKNOWN)} h without data"
    return "no outage"


def link_history(samples: Iterable[Sample], now: datetime) -> LinkHistory | None:
    """The history, or None without samples; of several at one time the worst counts."""
    start = now - HOURS * _HOUR
    states: dict[datetime, LinkState] = {}
    for sample in sorted(samples, key=lambda sample: (sample.at, -sample.value)):
        if start <= sample.at < now:
            states[sample.at] = LinkState.UP if sample.value >= 1 else LinkState.DOWN
    if not states:
        return None
    hours = [LinkState.UNKNOWN] * HOURS
    outages = 0
    changed_at = None
    last_state = LinkState.UNKNOWN
    for moment, state in states.items():
        hour = (moment - start) // _HOUR
        if hours[hour] is not LinkState.DOWN:
            hours[hour] = state
        if state is LinkState.DOWN and last_state is not LinkState.DOWN:
            outages += 1
        if last_state not in (state, LinkState.UNKNOWN):
            changed_at = moment
        last_state = state
    down_time = PERIOD * list(states.values()).count(LinkState.DOWN)
    return LinkHistory(
        hours=tuple(hours),
        down_minutes=down_time // timedelta(minutes=1),
        outages=outages,
        last_state=last_state,
        changed_at=changed_at,
    )

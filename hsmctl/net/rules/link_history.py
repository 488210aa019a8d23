"""Summarizes the last 24 hours of a VPN tunnel or Direct Connect interface (a "link") for `net links`.

The input is CloudWatch's samples of the link's state, in which 1 means up and anything less means down.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.metrics import Sample
from hsmctl.base.text_format import pluralize
from hsmctl.net.rules.links import LinkState

HOURS = 24
PERIOD = timedelta(minutes=5)
"""The time that one sample stands for."""
_HOUR = timedelta(hours=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkHistory:
    """What CloudWatch recorded about a link."""

    hours: tuple[LinkState, ...]
    """The state in each hour, oldest first: down if it was down at any time, unknown without a sample."""
    down_minutes: int
    """The total time down, rounded up to the five minutes of a sample."""
    outages: int
    last_state: LinkState
    changed_at: datetime | None
    """When the link entered `last_state`; None if its state did not change."""


def day_summary(history: LinkHistory | None) -> str:
    """Describe the last day in a few words, for a table cell."""
    if history is None:
        return "no data"
    if history.outages:
        return f"{pluralize(history.outages, 'outage')}, {history.down_minutes} min"
    if LinkState.UNKNOWN in history.hours:
        return f"up, {history.hours.count(LinkState.UNKNOWN)} h without data"
    return "no outage"


def link_history(samples: Iterable[Sample], now: datetime) -> LinkHistory | None:
    """Return the history, or None if the last day has no samples. Of simultaneous samples the worst counts."""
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

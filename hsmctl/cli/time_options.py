"""The click parameter types for a duration, as in `--timeout 10s`, and a point in time, as in `--since 24h`."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import click

_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0, "": 1.0}
_LONGEST = 50 * 365 * 86_400.0
"""The cap for durations, in seconds; longer ones would overflow dates and timers."""
_EARLIEST = datetime(1, 1, 2, tzinfo=UTC)
_LATEST = datetime(9999, 12, 31, tzinfo=UTC)


class Seconds(click.ParamType[float]):
    """A length of time such as 10s, 500ms, 2m, 26h or 3d; a bare number is seconds."""

    name = "time"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the duration in seconds."""
        if isinstance(value, float):
            return value
        match = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h|d|)", str(value))
        if match is None:
            self.fail(f"{value} is not a time such as 10s or 2m", param, ctx)
        return min(float(match[1]) * _UNITS[match[2]], _LONGEST)


class TimeOption(click.ParamType["TimeOption.Value"]):
    """A point in time: a duration before now, such as `24h`, or an ISO date, such as `2026-11-28T02:10`.

    A date may lack the time of day. Without an offset such as `+01:00`, it is in UTC.
    """

    name = "time"

    @dataclass(frozen=True, slots=True)
    class Value:
        """A parsed time: either an absolute `moment`, or a duration `ago`."""

        moment: datetime | None = None
        ago: timedelta | None = None

        def at(self, now: datetime) -> datetime:
            """Return the point in time; a duration counts back from `now`."""
            return self.moment or now - (self.ago or timedelta())

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> TimeOption.Value:
        """Parse the text as an ISO date, or else as a duration."""
        if isinstance(value, TimeOption.Value):
            return value
        text = str(value).strip()
        try:
            moment = datetime.fromisoformat(text.replace(" UTC", "Z"))  # as hsmctl prints times
        except ValueError:
            try:
                return TimeOption.Value(ago=timedelta(seconds=Seconds().convert(text, param, ctx)))
            except click.BadParameter:
                self.fail(f"{text} is not a time such as 24h or 2026-11-28T02:10", param, ctx)
        try:
            return TimeOption.Value(moment=in_utc(moment))
        except OverflowError:
            self.fail(f"the year of {text} is out of range", param, ctx)


def in_utc(moment: datetime) -> datetime:
    """Return the time in UTC; a time without a zone is taken as UTC.

    The result is at least about a day from the limits of `datetime`, so that a margin can be added.

    Raises OverflowError if the time in UTC is outside those limits.
    """
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return max(_EARLIEST, min(moment.astimezone(UTC), _LATEST))

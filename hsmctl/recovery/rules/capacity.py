"""Rates how much of a CloudHSM limit is used, and forecasts when it will be reached.

`recovery/capacity.py` reads the current use and its daily history, and passes them to `add_measurement`. `cluster
capacity` prints each resulting `LimitUse` as a row.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import combinations
from statistics import median
from typing import NamedTuple

from hsmctl.aws.metrics import Sample
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.creation_checks import Quota
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, RecoveryFinding
from hsmctl.token.rules.hsm_limits import FULL, NEARLY

LEAST_DAYS = 7
"""The fewest days of history that a forecast needs."""
_URGENT_DAYS = 30
_SOON_DAYS = 90
_FAR_DAYS = 730

type Days = Mapping[int, float]
"""The highest value of each day, by the day's ordinal number."""


class RegionQuotas(NamedTuple):
    """The account's quotas in one region."""

    clusters: Quota
    hsms: Quota


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitUse:
    """How much of one limit is used. `used` and `percent` are None if it could not be measured."""

    name: str
    limit: int
    used: int | None = None
    percent: int | None = None
    level: FindingLevel = UNKNOWN
    history_days: int | None = None
    """The number of days that have a value; None for a limit that has no history."""
    per_day: float | None = None
    """The growth per day; None if the history is too short."""
    days_left: int | None = None
    """The days until the limit is reached; None if no growth is known."""
    note: str = ""
    fix: str = ""

    @property
    def forecast(self) -> str:
        """The forecast in words."""
        if self.history_days is None:
            return ""
        if self.per_day is None:
            return f"forecast needs {pluralize(LEAST_DAYS - self.history_days, 'more day')}"
        if self.days_left is None:
            return f"no growth in {self.history_days} days"
        when = "more than 2 years" if self.days_left > _FAR_DAYS else f"about {pluralize(self.days_left, 'day')}"
        return f"{self.per_day:+,g} a day, full in {when}"

    @property
    def finding(self) -> RecoveryFinding:
        """The use, forecast and note as one finding."""
        used = "" if self.used is None else f"{self.used:,} of {self.limit:,} ({self.percent} %)"
        says = "; ".join(filter(None, (used, self.forecast, self.note)))
        return RecoveryFinding(self.name, self.level, says, self.fix)


def by_day(samples: Iterable[Sample]) -> Days:
    """Reduce samples to the highest value of each day."""
    return {sample.at.toordinal(): sample.value for sample in sorted(samples, key=lambda sample: sample.value)}


def add_measurement(limit: LimitUse, used: int, days: Days | None = None) -> LimitUse:
    """Return the limit with its use and level, and with a forecast if a daily history is given.

    A limit of 0 counts as fully used. The days left are known only if the use is growing. For example, 600 used of
    1,000 with a growth of 10 a day leave 40 days, which is a warning.

    Args:
        limit: The row with the limit's name, size and fix. The fix is kept only if the level is not OK.
    """
    percent = 100 * used // limit.limit if limit.limit else 100
    per_day = _growth_per_day(days or {})
    days_left = int(max(0, limit.limit - used) / per_day) if per_day and per_day > 0 else None
    level = _level(percent, _FAR_DAYS if days_left is None else days_left)
    use = replace(limit, used=used, percent=percent, level=level, fix="" if level is OK else limit.fix)
    if days is None:
        return use
    return replace(use, history_days=len(days), per_day=per_day, days_left=days_left)


def _growth_per_day(days: Days) -> float | None:
    """Return the growth per day, or None if the history is too short.

    It is the median of the slopes between all pairs of days (Theil-Sen), which single outliers do not affect.
    """
    if len(days) < LEAST_DAYS:
        return None
    return round(median((days[later] - days[day]) / (later - day) for day, later in combinations(sorted(days), 2)), 2)


def _level(percent: int, days_left: int) -> FindingLevel:
    """Return BAD from 95 % (`FULL`) or with at most 30 days left, WARN from 80 % (`NEARLY`) or 90 days, else OK."""
    if percent >= FULL or days_left <= _URGENT_DAYS:
        return BAD
    return WARN if percent >= NEARLY or days_left <= _SOON_DAYS else OK

"""Tells from an HSM's `HsmUnhealthy` values, which arrive minutes late, whether it had failed at an earlier time."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.metrics import Sample

_PERIOD = timedelta(minutes=1)
"""A value is stamped with the beginning of its minute."""
_LONGEST_SILENCE = timedelta(minutes=15)


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthRecord:
    """What is known of one HSM's health around some time."""

    samples: Sequence[Sample]
    listed_until: datetime
    """Until when the HSM is known to have held its place, within the period of the samples."""
    was_degraded: bool = False

    def had_failed_before(self, at: datetime) -> bool:
        """Return whether it is known to have been out of order at that time. Within the same minute, nothing is."""
        earlier = [sample for sample in self.samples if sample.at + _PERIOD <= at]
        if not earlier:
            return False
        return earlier[-1].value > 0 or (self._has_gone_mute and self.samples[-1].at + 2 * _PERIOD <= at)

    def has_failed_since(self, at: datetime) -> bool:
        """Return whether it has been out of order at any time from then on."""
        is_unhealthy = any(sample.value > 0 for sample in self.samples if sample.at + _PERIOD > at)
        return is_unhealthy or self.was_degraded or self._has_gone_mute

    @property
    def _has_gone_mute(self) -> bool:
        return bool(self.samples) and self.listed_until - self.samples[-1].at > _LONGEST_SILENCE

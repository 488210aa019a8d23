"""Reads a surplus out of the history of a failed HSM's counts, and stores it.

Nothing proves what a silent HSM holds: audit logs do not show the copies that AWS makes, and nobody can choose the HSM
of a backup. So it is never deleted without an override. These rules find a surplus that the counts have shown at some
time, because AWS may replace the HSM, and the operator must then learn of the loss.

The result is stored because a check reads only recent counts, and because the HSMs that showed a surplus can be gone by
the next removal, or have made up for it with new keys.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from itertools import pairwise, product

from hsmctl.aws.metrics import Samples
from hsmctl.base.conveniences import ORDINARY
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.state.rules.note_values import LastCounts
from hsmctl.state.rules.notes import LAST_COUNTS, Unreadable
from hsmctl.state.rules.observation import NEVER, Observation
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.removing.unlisted_counts import UnlistedCounts, compare_unlisted

_MINUTE = timedelta(minutes=1)
STAMP_LEAD = timedelta(minutes=3)
"""How long before a change the period can begin whose count first shows it, with the difference of clocks."""
_COPY_LAG = timedelta(minutes=2)
"""For how long a new key can show in one HSM's counts before it shows in the others'."""


@dataclass(frozen=True)
class CountsOverTime:
    """How many keys, or how many users, one HSM and the others have had."""

    hsm_id: str
    staying_ids: Collection[str]
    samples: Samples
    """The counts up to that HSM's last ones."""
    earlier: Samples = field(default_factory=dict)
    """The counts from its last change on; read only if it may have gone on reporting after its failure."""
    deletions: Sequence[datetime] = ()
    """When the others deleted a key or user that it is known to have kept."""

    @property
    def undeleted(self) -> CountsOverTime:
        """The history as if nobody had made those deletions."""
        return replace(self, samples=self._put_back(self.samples), earlier=self._put_back(self.earlier), deletions=())

    def deletions_counted_by(self, moment: datetime) -> int:
        """Return how many of those deletions its last count can have shown at that time."""
        return sum(at <= min(moment, self.last_at + STAMP_LEAD) for at in self.deletions)

    @property
    def last_at(self) -> datetime:
        """When the HSM was last counted; NEVER if it was not."""
        return max((sample.at for sample in self.samples.get(self.hsm_id, ())), default=NEVER)

    @property
    def last_value(self) -> float | None:
        """Its last count."""
        return next((sample.value for sample in reversed(self.samples.get(self.hsm_id, ()))), None)

    @property
    def was_counted_alone(self) -> bool:
        """Whether no HSM that stays was counted at the time of its last count."""
        return self.last_at != NEVER and self._counted_then().isdisjoint(self.staying_ids)

    @property
    def has_settled(self) -> bool:
        """Whether every HSM that stays was counted well after this one's last change, so that no lag is left."""
        own_samples = self.samples.get(self.hsm_id, ())
        changes = (new.at for old, new in pairwise(own_samples) if new.value != old.value)
        changed_at = max(changes, default=NEVER)
        last_times = (values[-1].at for values in map(self.samples.get, self.staying_ids) if values)
        return all(last_at - changed_at >= FRESH for last_at in last_times)

    def compare_last(self, problems: Sequence[OpenProblem] = ()) -> UnlistedCounts:
        """Compare its last counts, however old, with those that the others had then.

        If none of them was counted then, their first counts stand in; these can show a surplus, but not rule one out.
        """
        first_values = [self.samples[hsm_id][0].value for hsm_id in self.staying_ids if self.samples.get(hsm_id)]
        if self.last_value is None or not first_values:
            return UnlistedCounts(doubt="CloudWatch has no key counts of these HSMs")
        if self.was_counted_alone:
            surplus = max(0, int(self.last_value - min(first_values)))
            return UnlistedCounts(surplus=surplus, doubt="no HSM that remains was counted before the failure")
        start = self.last_at - ORDINARY.counts_span
        end = self.last_at + FRESH
        samples_then = {
            hsm_id: [sample for sample in self.samples[hsm_id] if start <= sample.at <= end]
            for hsm_id in self._counted_then()
        }
        return compare_unlisted(problems, samples_then, self.hsm_id, self.staying_ids, self.last_at)

    def would_lead(self, lacked_count: int) -> bool:
        """Return whether the HSM would have had a surplus if it also had the keys or users that it lacks."""
        own_samples = self.samples.get(self.hsm_id, ())
        raised = [replace(sample, value=sample.value + lacked_count) for sample in own_samples]
        return bool(lacked_count and self._lead({**self.undeleted.samples, self.hsm_id: raised}))

    def outgrown_surplus(self, cleared_at: datetime) -> int:
        """Return the HSM's surplus before the others grew without it, which can have made up for that.

        Their first rise after its last change may be the copy of its last key, so the second is looked at too. A later
        lead would come from deletions that it has missed. During a batch of new keys, the HSM that is counted last
        leads all the time, so a lead that the others close exactly must be older than the batch.
        """
        own_samples = self.earlier.get(self.hsm_id)
        if not own_samples:
            return 0
        own_changes = [new.at for old, new in pairwise(own_samples) if new.value != old.value]
        since = max([cleared_at, *own_changes])
        periods: set[tuple[datetime, datetime]] = set()
        for values in filter(None, map(self.earlier.get, self.staying_ids)):
            rises = (new for old, new in pairwise(values) if new.value > old.value and old.at >= since)
            for end in [*rises, values[-1]][:2]:
                start = end.at - _COPY_LAG
                if end.value == own_samples[-1].value:
                    start = _before_batch(start, own_changes)
                periods.add((start, end.at))
        return max((min(map(self._lead_before, period)) for period in periods), default=0)

    def _put_back(self, samples: Samples) -> Samples:
        """Add each deletion to the others' counts, from their drop on, or else from when they must have shown it."""
        raised = dict(samples)
        for hsm_id, deleted_at in product(samples.keys() - {self.hsm_id}, self.deletions):
            values = raised[hsm_id]
            drops = (new.at for old, new in pairwise(values) if new.value < old.value)
            latest = deleted_at + _MINUTE
            start = max((at for at in drops if deleted_at - STAMP_LEAD <= at <= latest), default=latest)
            raised[hsm_id] = [replace(sample, value=sample.value + (sample.at >= start)) for sample in values]
        return raised

    def _counted_then(self) -> set[str]:
        end = self.last_at
        return {
            hsm_id
            for hsm_id, values in self.samples.items()
            if any(end - FRESH <= sample.at <= end for sample in values)
        }

    def _lead(self, samples: Samples) -> int:
        return replace(self, samples=samples).compare_last().surplus

    def _lead_before(self, moment: datetime) -> int:
        return self._lead(
            {hsm_id: [sample for sample in values if sample.at < moment] for hsm_id, values in self.earlier.items()}
        )


def _before_batch(moment: datetime, changes: Sequence[datetime]) -> datetime:
    """Return a time before the unbroken series of changes that lasts until this moment; the moment if none does."""
    for change in reversed(changes):
        if change >= moment:
            moment = min(moment, change - _COPY_LAG)
    return moment


def noted_counts(observations: Sequence[Observation], hsm_id: str, since: datetime) -> tuple[LastCounts, datetime]:
    """Return the newest comparison since that time, and when it was made; one without a difference if there is none.

    That rules out a surplus only together with `are_counts_unreadable`.
    """
    recent = (observation for observation in reversed(observations) if observation.at >= since)
    noted = ((counts, observation.at) for counts, observation in LAST_COUNTS.readable(recent, hsm_id))
    return next(noted, (LastCounts(), NEVER))


def are_counts_unreadable(observations: Sequence[Observation], hsm_id: str, since: datetime) -> bool:
    """Return whether the newest comparison since that time cannot be read, and so may have shown a surplus."""
    recent = (observation for observation in observations if observation.at >= since)
    return isinstance(LAST_COUNTS.newest(recent, hsm_id), Unreadable)

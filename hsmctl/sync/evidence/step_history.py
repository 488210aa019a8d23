"""Reads from CloudWatch whether HSMs were out of step and whether a dismissed fault has ended, and stores both."""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import PERIOD, Extremes, Ranges, Samples, start_of_period
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.io.metrics import FIVE_MINUTES_KEPT, LONGEST_RETENTION, AwsMetrics
from hsmctl.cluster.rules.count_gaps import FRESH, SETTLED
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.safety_checks import KEY_COUNT_METRIC, UNHEALTHY
from hsmctl.connection import Service
from hsmctl.state.remember import remember
from hsmctl.state.rules.note_values import HsmDismissal
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.notes import HSM_DISMISSAL
from hsmctl.state.rules.observation import NEVER, Memory, Observation
from hsmctl.state.rules.open_problems import open_problems
from hsmctl.sync.evidence.earlier_counts import EarlierCounts
from hsmctl.sync.rules.checking.required_keys import all_keys_listed_at
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.unlisted_owners import lacked_key_ids
from hsmctl.sync.rules.removing.count_steps import CATCHING_UP, LASTING, NEARBY, find_out_of_step, restless_days
from hsmctl.sync.rules.removing.hsm_dismissal import (
    covers_gap,
    have_all_fallen,
    present_gaps,
    stored_dismissals,
    without_ended,
)
from hsmctl.sync.rules.removing.out_of_step import may_have_returned, notes_of_new, reported_gaps

_logger = logging.getLogger(__name__)
_DAY = timedelta(days=1)
_MINUTE = timedelta(minutes=1)
_RISES_READ = timedelta(days=2)
"""How far back a new key is looked for that hides a later loss. Each check does that for a dismissed failure."""

type Observations = Sequence[Observation]


class StepHistory(Service):
    """Each method takes the cluster's observations, and returns them with the notes that it has stored."""

    def read(self, cluster: Cluster, observations: Observations) -> Observations:
        """Compare the counts of two months, or since all keys were listed; raise if they cannot be read.

        That takes one request for the days, and one for each series of days on which something happened.
        """
        hsm_ids = _ids_with_keys(cluster)
        if len(hsm_ids) < 2:
            return observations
        now = self.clock.now()
        listed_at = min(now, all_keys_listed_at(observations))
        start = start_of_period(max(now - FIVE_MINUTES_KEPT, listed_at))
        read = partial(self.use(AwsMetrics).ranges, cluster.cluster_id, hsm_ids, KEY_COUNT_METRIC)
        daily = read(start_of_period(max(now - LONGEST_RETENTION + _DAY, listed_at), _DAY), now, _DAY)
        counts: dict[str, dict[datetime, Extremes]] = {  # an absence can have begun before
            hsm_id: {day: extremes for day, extremes in daily.get(hsm_id, {}).items() if day + _DAY <= start}
            for hsm_id in hsm_ids
        }
        for first, end in _spans(day for day in restless_days(daily) if day + _DAY > start):
            for hsm_id, ranges in read(max(first, start), min(end, now), PERIOD).items():
                counts[hsm_id].update(ranges)
        return self._store(cluster, observations, notes_of_new(find_out_of_step(counts, start), observations, now))

    def try_to_read(self, cluster: Cluster, observations: Observations, deadline: float | None) -> Observations:
        """Like `read`, for advice. If the counts cannot be read, the deletion says so."""
        return self._try(partial(self.read, cluster, observations), deadline) or observations

    def after_check(
        self,
        cluster: Cluster,
        observations: Observations,
        evidence: ClusterEvidence,
        checked_before: datetime,
        deadline: float | None,
    ) -> Observations:
        """Compare the counts that no sync check has seen, so that nothing is forgotten when AWS replaces the HSMs.

        Checks that follow each other within half an hour cost no request, unless an HSM has just come back.
        """
        now = self.clock.now()
        recent = evidence.series.get(KEY_METRIC)
        if not recent or len(_ids_with_keys(cluster)) < 2 or now - all_keys_listed_at(observations) < LASTING:
            return observations
        pause = timedelta(0) if checked_before == NEVER else now - checked_before
        if pause > 2 * _DAY or self._has_old_hsm_returned(cluster, observations, recent):
            return self.try_to_read(cluster, observations, deadline)
        if pause > CATCHING_UP:
            return self._try(partial(self._read_since, cluster, observations, checked_before), deadline) or observations
        return observations

    def follow(
        self, cluster: Cluster, observations: Observations, report: CoverageReport, deadline: float | None
    ) -> Observations:
        """End the dismissals of faults that are over, and store the lasting gaps that a report has."""
        evidence = report.evidence
        if evidence.series and _open_dismissals(cluster, observations):
            ending = partial(self.end_dismissals, cluster, observations, evidence)
            observations = self._try(ending, deadline) or observations
        if not report.findings:
            return observations
        now = self.clock.now()
        gaps = reported_gaps(report.findings, self._grown_ids(evidence), now)
        return self._store(cluster, observations, notes_of_new(gaps, observations, now))

    def end_dismissals(
        self, cluster: Cluster, observations: Observations, evidence: ClusterEvidence | None = None
    ) -> Observations:
        """Take the faults that are over out of the dismissals; raise if CloudWatch cannot tell."""
        now = self.clock.now()
        notes = []
        for hsm_id, dismissal in _open_dismissals(cluster, observations).items():
            counts = evidence.series.get(KEY_METRIC, {}) if evidence else {}
            if covers_gap(dismissal) and hsm_id not in counts:  # a check reads no DEGRADED HSM
                counts = self.use(EarlierCounts).recent(cluster, KEY_METRIC)
            present = without_ended(
                dismissal,
                is_failure_over=dismissal.has_failed and self._is_failure_over(cluster, hsm_id, dismissal, evidence),
                lacked_ids=lacked_key_ids(open_problems(observations, cluster, now), hsm_id),
                gaps=present_gaps(counts, hsm_id, now),
            )
            if present != dismissal:
                notes.append(HSM_DISMISSAL.observation(present, now, hsm_id))
        return self._store(cluster, observations, notes)

    def _is_failure_over(
        self, cluster: Cluster, hsm_id: str, dismissal: HsmDismissal, evidence: ClusterEvidence | None
    ) -> bool:
        """Return whether a failed HSM has worked since its dismissal, or all the others have lost keys since."""
        is_degraded = any(hsm.hsm_id == hsm_id and hsm.is_degraded_member for hsm in cluster.hsms)
        if evidence and evidence.reaches_all and not is_degraded and hsm_id not in evidence.unhealthy:
            return True
        lowest = partial(self._lowest_since, dismissal.at, cluster)
        if not (dismissal.is_degraded and is_degraded) and 0 in lowest(UNHEALTHY, [hsm_id]):
            return True
        other_ids = [other_id for other_id in _ids_with_keys(cluster) if other_id != hsm_id]
        if not (dismissal.others_keys and other_ids):
            return False
        counts = lowest(KEY_COUNT_METRIC, other_ids)
        if counts and max(counts) < dismissal.others_keys:
            return True
        now = self.clock.now()
        if now - dismissal.at <= LASTING:
            return False
        start = start_of_period(max(dismissal.at, now - _RISES_READ))
        return have_all_fallen(
            self.use(AwsMetrics).ranges(cluster.cluster_id, other_ids, KEY_COUNT_METRIC, start, now, PERIOD)
        )

    def _lowest_since(self, moment: datetime, cluster: Cluster, metric: str, hsm_ids: Sequence[str]) -> list[float]:
        """Return the lowest value of each HSM that has one from a later minute."""
        now = self.clock.now()
        start = max(start_of_period(moment, _MINUTE) + _MINUTE, now - LONGEST_RETENTION)
        if start >= now:
            return []
        daily = self.use(AwsMetrics).ranges(cluster.cluster_id, hsm_ids, metric, start, now, _DAY)
        return [min(day.lowest for day in days.values()) for days in daily.values() if days]

    def _read_since(self, cluster: Cluster, observations: Observations, checked_before: datetime) -> Observations:
        now = self.clock.now()
        start = start_of_period(checked_before - NEARBY)
        read = self.use(AwsMetrics).ranges
        counts = read(cluster.cluster_id, _ids_with_keys(cluster), KEY_COUNT_METRIC, start, now, PERIOD)
        if _begun_since(counts, checked_before) - self._joined_since(cluster, observations, start):
            return self.read(cluster, observations)
        return self._store(cluster, observations, notes_of_new(find_out_of_step(counts, start), observations, now))

    def _has_old_hsm_returned(self, cluster: Cluster, observations: Observations, recent: Samples) -> bool:
        returned_ids = may_have_returned(recent)
        lately = self.clock.now() - 2 * CATCHING_UP - LASTING - FRESH
        return bool(returned_ids and returned_ids - self._joined_since(cluster, observations, lately))

    def _grown_ids(self, evidence: ClusterEvidence) -> set[str]:
        """Return the HSMs that were counted for more than half an hour. Where copies are immediate, none needs that."""
        counts = {hsm_id: samples for hsm_id, samples in evidence.series.get(KEY_METRIC, {}).items() if samples}
        if not evidence.copies_take_time:
            return {*counts}
        began_by = self.clock.now() - CATCHING_UP - FRESH
        return {hsm_id for hsm_id, samples in counts.items() if samples[0].at <= began_by}

    def _joined_since(self, cluster: Cluster, observations: Observations, moment: datetime) -> set[str]:
        """Return the HSMs that were first seen after that time, by a machine that knew the cluster without them."""
        roster = with_noted_rosters(self.connection.rosters.of(cluster), observations)
        return {seen.hsm_id for seen in roster.hsms if seen.joined_after and seen.first_seen >= moment}

    def _store(self, cluster: Cluster, observations: Observations, notes: Sequence[Observation]) -> Observations:
        if not notes:
            return observations
        memory = Memory(observations=tuple(observations))
        remember(self.connection.history, cluster.cluster_id, memory, notes)
        return (*observations, *(replace(note, position=memory.position) for note in notes))

    def _try(self, read: Callable[[], Observations], deadline: float | None) -> Observations | None:
        try:
            return run_within(read, "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            _logger.info("earlier key counts were not compared: %s", error)
            return None


def _ids_with_keys(cluster: Cluster) -> list[str]:
    return [hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed]


def _open_dismissals(cluster: Cluster, observations: Observations) -> dict[str, HsmDismissal]:
    """Return those of the present HSMs' dismissals that cover a fault which can end."""
    present_ids = _ids_with_keys(cluster)
    return {
        hsm_id: dismissal
        for hsm_id, dismissal in stored_dismissals(observations).items()
        if hsm_id in present_ids and (dismissal.has_failed or dismissal.lacked or covers_gap(dismissal))
    }


def _begun_since(counts: Mapping[str, Ranges], moment: datetime) -> set[str]:
    return {hsm_id for hsm_id, ranges in counts.items() if min(ranges, default=NEVER) > moment - SETTLED}


def _spans(days: Iterable[datetime]) -> Iterator[tuple[datetime, datetime]]:
    """Return the start and the end of each series of consecutive days."""
    starts = {*days}
    ends = {day + _DAY for day in starts}
    return zip(sorted(starts - ends), sorted(ends - starts), strict=True)

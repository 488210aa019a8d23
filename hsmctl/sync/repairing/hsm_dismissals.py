"""Finds out what `sync dismiss HSM` accepts. It reads CloudWatch itself, so no check has to come first."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import failed_hsm_ids
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service
from hsmctl.state.rules.note_values import HsmDismissal, OutOfStep
from hsmctl.state.rules.notes import HSM_DISMISSAL
from hsmctl.state.rules.observation import Observation
from hsmctl.sync.evidence.earlier_counts import EarlierCounts
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.evidence.step_history import StepHistory
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.unlisted_owners import lacked_key_ids
from hsmctl.sync.rules.removing.hsm_dismissal import Gaps, covers_gap, present_gaps, usual_count
from hsmctl.sync.rules.removing.out_of_step import describe, hsms_of, is_ongoing, open_out_of_step


class Accepted(NamedTuple):
    """The faults of one HSM that no earlier dismissal covers, as sentences, and the notes that dismiss them."""

    faults: tuple[str, ...] = ()
    notes: tuple[Observation, ...] = ()


class HsmDismissals(Service):
    """Only what was seen is stored here; the caller stores the dismissal."""

    def prepare(self, cluster: Cluster, name: str, observations: Sequence[Observation]) -> Accepted:
        """Return what this dismissal accepts; nothing unless it is an HSM's id. Raise if that is unknown."""
        now = self.clock.now()
        hsm = next((hsm for hsm in existing_hsms(cluster) if hsm.hsm_id == name and not hsm.creation_failed), None)
        dismissal = HsmDismissal(at=now)
        faults: list[str] = []
        if hsm and has_keys(cluster):
            history = self.use(StepHistory)
            observations = history.read(cluster, history.end_dismissals(cluster, observations))
        events = [event for event in open_out_of_step(observations, now) if name in hsms_of(event)]
        if hsm and has_keys(cluster):
            situation = self._situation(cluster, observations)
            dismissal = self._present_faults(hsm, situation, events)
            faults += _new_faults(FaultyHsm(hsm, situation), dismissal)
        faults += map(describe, _one_of_each_kind(events))
        if not faults:
            return Accepted()
        dismissal = replace(dismissal, at=max([now, *(event.until for event in events)]))
        return Accepted(tuple(faults), (HSM_DISMISSAL.observation(dismissal, now, name),))

    def _situation(self, cluster: Cluster, observations: Sequence[Observation]) -> Situation:
        no_evidence = ClusterEvidence(cluster_id=cluster.cluster_id, active=())
        situation = self.use(EvidenceChecks).situation(cluster, no_evidence, observations)
        return replace(situation, key_counts=self.use(EarlierCounts).recent(cluster, KEY_METRIC))

    def _present_faults(self, hsm: Hsm, situation: Situation, events: Sequence[OutOfStep]) -> HsmDismissal:
        hsm_id, now = hsm.hsm_id, situation.now
        life = self.use(SafetyChecks).life(situation.cluster)
        if life.error:
            raise life.error
        has_stopped = now - situation.leaving(hsm_id).last_counted_at > FRESH
        has_failed = hsm_id in failed_hsm_ids(situation.cluster, life.failed_ids) or (has_stopped and bool(life.doubt))
        is_frozen = has_failed and (has_stopped or not hsm.is_degraded_member)
        gaps = present_gaps(situation.key_counts, hsm_id, now) or Gaps()
        # On a busy cluster, hours of counts can show a gap that the recent ones do not.
        sides = {hsms_of(event).index(hsm_id) for event in events if gaps.unseen and is_ongoing(event, now)}
        return HsmDismissal(
            at=now,
            has_failed=has_failed,
            is_degraded=hsm.is_degraded_member,
            others_keys=usual_count(situation.key_counts, situation.key_counts.keys() - {hsm_id}) if is_frozen else 0,
            lacked=tuple(sorted(lacked_key_ids(situation.problems, hsm_id))),
            gap=gaps.behind or int(0 in sides) or -(gaps.ahead or int(1 in sides)),
            covers_repair=True,
        )


def _new_faults(faulty: FaultyHsm, dismissal: HsmDismissal) -> Iterator[str]:
    """Yield what is wrong with the HSM now, and is not dismissed yet."""
    hsm_id = faulty.hsm.hsm_id
    earlier = faulty.situation.leaving(hsm_id).dismissal
    is_new_failure = dismissal.has_failed and not earlier.has_failed
    if is_new_failure:
        yield f"{hsm_id} has failed, or may be dead"
    if new_count := len({*dismissal.lacked} - {*earlier.lacked}):
        yield f"{hsm_id} lacks {pluralize(new_count, 'listed key')}"
    if dismissal.gap > 0 and not (covers_gap(earlier) and earlier.gap > 0):
        yield f"{hsm_id} is {pluralize(dismissal.gap, 'key')} behind in the counts"
    if faulty.replacements and not (is_new_failure or earlier.covers_repair):
        yield f"{hsm_id} is being repaired"


def _one_of_each_kind(events: Sequence[OutOfStep]) -> list[OutOfStep]:
    """Return the newest absence and the newest gap of each HSM. One that differs from all others has many."""
    newest = {(event.hsm_id, event.was_away): event for event in sorted(events, key=lambda event: event.until)}
    return list(newest.values())

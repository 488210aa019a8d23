"""Computes the few words and numbers that a tile or table row shows for each HSM of a cluster.

The input is the UI's snapshot, a `FleetState`. The numbers of keys and users are CloudWatch's, taken from the status or
from the last sync check, whichever is newer; the sessions come from the status.
"""

from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.cluster_problems import hsm_marks, problems_of_hsm
from hsmctl.status.rules.problem import Cause, Problem, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence
from hsmctl.token.rules.hsm_limits import limits

_STATE_WORDS = {HsmState.CREATE_IN_PROGRESS: "being created", HsmState.DELETE_IN_PROGRESS: "being deleted"}


class HsmFigures(NamedTuple):
    """What a tile shows; a count is None where CloudWatch has no value."""

    hsm_id: str
    mark: Mark
    state: str
    """The HSM's problem in a few words, or else its state at AWS."""
    keys: int | None
    users: int | None
    sessions: int | None
    behind: bool
    """Whether the HSM has a problem and fewer keys than another HSM of the cluster."""

    @property
    def is_troubled(self) -> bool:
        """Whether something is or may be wrong with the HSM."""
        return rank(self.mark) < rank(Mark.PENDING)


class LastHour(NamedTuple):
    """The counts of sessions that the status has already read."""

    sessions: Samples
    read_at: datetime


def last_hour(cluster: Cluster, fleet: FleetState) -> LastHour | None:
    """Return the counts for plots; None until the status was read."""
    facts = fleet.facts(cluster)
    if facts is None:
        return None
    sessions = facts.sessions.value if isinstance(facts.sessions, Ok) else {}
    return LastHour(sessions, facts.at)


def _newest_evidence(cluster: Cluster, fleet: FleetState) -> ClusterEvidence | None:
    report = fleet.check(cluster).coverage
    facts = fleet.facts(cluster)
    checked_at = fleet.check(cluster).at
    if facts and isinstance(facts.coverage, Ok) and not (report and checked_at and checked_at > facts.at):
        report = facts.coverage.value
    return report.evidence if report else None


def _present_sessions(hour: LastHour | None) -> dict[str, int]:
    if hour is None:
        return {}
    newest = {hsm_id: samples[-1] for hsm_id, samples in hour.sessions.items() if samples}
    return {hsm_id: int(sample.value) for hsm_id, sample in newest.items() if hour.read_at - sample.at <= SETTLED}


def figures_by_zone(cluster: Cluster, fleet: FleetState) -> dict[str, list[HsmFigures]]:
    """Return the figures of the HSMs by AZ, those with problems first. An AZ without HSMs has an empty list."""
    evidence = _newest_evidence(cluster, fleet)
    counts = evidence.counts if evidence else {}
    key_counts = counts.get(KEY_METRIC, {})
    free_user_slots = counts.get(USER_METRIC, {})
    sessions = _present_sessions(last_hour(cluster, fleet))
    marks = hsm_marks(cluster, fleet)

    def figures(hsm: Hsm) -> HsmFigures:
        hsm_id = hsm.hsm_id
        own_problems = problems_of_hsm(cluster, hsm_id, fleet)
        if hsm_id in key_counts and own_problems:
            keys_behind = max(key_counts.values()) - key_counts[hsm_id]
        else:
            keys_behind = 0
        state = _STATE_WORDS.get(hsm.state, hsm.state.replace("_", " "))
        mark = marks[hsm_id]
        if hsm.state is HsmState.ACTIVE and own_problems:
            state = _problem_state(own_problems[0], keys_behind)
        elif hsm.state is HsmState.ACTIVE and mark in (Mark.UNREADABLE, Mark.UNPROVEN):
            state = "unknown"
        users = None
        if hsm_id in free_user_slots:
            users = limits(cluster.hsm_type).users - free_user_slots[hsm_id]
        return HsmFigures(hsm_id, mark, state, key_counts.get(hsm_id), users, sessions.get(hsm_id), keys_behind > 0)

    zones = sorted({*cluster.subnets, *(hsm.zone for hsm in cluster.hsms)})
    hsms = sorted(map(figures, cluster.hsms), key=lambda hsm: (min(rank(hsm.mark), rank(Mark.PENDING)), hsm.hsm_id))
    zone_of = {hsm.hsm_id: hsm.zone for hsm in cluster.hsms}
    return {zone: [hsm for hsm in hsms if zone_of[hsm.hsm_id] == zone] for zone in zones}


def _problem_state(problem: Problem, keys_behind: int) -> str:
    """A missing key gets no number, because CloudWatch counts a pair as two keys and the banner as one."""
    if problem.topic is StatusTopic.KEYS and problem.cause is Cause.MISSING:
        return "fewer keys" if keys_behind else "key missing"
    if problem.topic is StatusTopic.KEYS and keys_behind:
        return f"{pluralize(keys_behind, 'key')} behind"
    return problem.brief

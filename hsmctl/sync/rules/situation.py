"""What the next step depends on besides its problem: the cluster, the hold, earlier looks and the journal."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from functools import cached_property
from typing import Any

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER
from hsmctl.change.rules.operation import Operation
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.safety_checks import Removal, most_keys_remain
from hsmctl.state.rules.observation import RECENT, Method, Observation
from hsmctl.state.rules.open_problems import OpenProblem, open_problems
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.last_copy import is_at_risk, uneven_copies
from hsmctl.sync.rules.unlisted_owners import last_unlisted_owners

FIRST_METRICS = timedelta(minutes=30)
"""The time that an HSM gets from its request to its first values in CloudWatch."""
HOLD_SET = "hold-set"
"""The kind of a hold's record in the journal."""
READING_FAILED = "reading_failed"
"""The detail of an observation that says why the HSMs could not be read one by one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Purchase:
    """An HSM that hsmctl has ordered."""

    hsm_id: str
    began: datetime
    ended: datetime
    beside: tuple[str, ...] = ()
    """The HSMs that its AZ had then."""
    despite_failure: bool = False
    """Whether an HSM was degraded or unhealthy then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierActions:
    """What the journal says was done to a cluster."""

    purchases: tuple[Purchase, ...] = ()
    is_hold_for_keys: bool = False
    """Whether the last hold was set while keys were known to differ."""
    held_at: datetime | None = None
    """When it was set."""


def earlier_actions(records: Sequence[Mapping[str, Any]], operations: Sequence[Operation]) -> dict[str, EarlierActions]:
    """Return what was done, by cluster id, according to the journal's records and the operations in them."""
    holds = {record.get("cluster", ""): record for record in records if record["kind"] == HOLD_SET}
    purchases: dict[str, list[Purchase]] = {}
    for operation in operations:
        for record in operation.steps:
            if record.step.action == ClusterAction.CREATE_HSM and record.changed and operation.started_at:
                purchase = Purchase(
                    hsm_id=record.found.get(record.step.inputs.get("name", ""), ""),
                    began=operation.started_at,
                    ended=operation.updated_at or operation.started_at,
                    beside=tuple(record.before.get("known_hsms", "").split()),
                    despite_failure=any(check.waived for check in record.step.preconditions),
                )
                purchases.setdefault(operation.target, []).append(purchase)
    return {
        cluster_id: EarlierActions(
            purchases=tuple(purchases.get(cluster_id, ())),
            is_hold_for_keys=bool(holds.get(cluster_id, {}).get("for_keys")),
            held_at=_time_of(holds.get(cluster_id, {})),
        )
        for cluster_id in {*holds, *purchases}
    }


def _time_of(record: Mapping[str, Any]) -> datetime | None:
    if "at" in record:
        return datetime.fromisoformat(str(record["at"]))
    return None


@dataclass(frozen=True, kw_only=True)
class Situation:
    """One cluster, now."""

    cluster: Cluster
    now: datetime
    hold: Hold | None = None
    observations: Sequence[Observation] = ()
    actions: EarlierActions = field(default_factory=EarlierActions)
    unhealthy: Collection[str] = ()
    key_counts: Samples = field(default_factory=dict)
    has_client_hosts: bool = False
    price_per_hour: Decimal | None = None
    interrupted: Sequence[str] = ()
    """The ids of the cluster's open operations that no process is running."""
    password_command: str = ""
    """The command that lets checks list the keys of the `unlisted_owners`; empty if there is none."""
    checked_users: Collection[str] = ()
    """The crypto users as whom the context logs in."""
    section: ClusterSection | None = None
    """Where the cluster's own settings go, if that is known."""

    @cached_property
    def problems(self) -> tuple[OpenProblem, ...]:
        """Return what the observations leave open."""
        return open_problems(self.observations, self.cluster, self.now)

    @property
    def unlisted_owners(self) -> tuple[str, ...]:
        """Return the crypto users whose keys the last check did not list."""
        return last_unlisted_owners(self.observations, self.now) or ()

    @property
    def failed_hsms(self) -> list[Hsm]:
        """Return the degraded and unhealthy HSMs."""
        return [hsm for hsm in self.cluster.hsms if hsm.state is HsmState.DEGRADED or hsm.hsm_id in self.unhealthy]

    @property
    def new_hsm_ids(self) -> set[str]:
        """Return the HSMs that hsmctl ordered so recently that they need not have metrics yet."""
        return {purchase.hsm_id for purchase in self.actions.purchases if self.now - purchase.began <= FIRST_METRICS}

    @property
    def last_check(self) -> Observation | None:
        """Return the newest sync check, if it is recent."""
        return next((look for look in reversed(self.observations) if look.verdict and self._is_recent(look)), None)

    @property
    def reading_failure(self) -> str:
        """Return why the last recent attempt to read each HSM failed; empty if it did not."""
        for look in filter(self._is_recent, reversed(self.observations)):
            if look.scope.method is Method.READING or READING_FAILED in look.details:
                return str(look.details.get(READING_FAILED, ""))
        return ""

    def was_read_since(self, moment: datetime, problems: Sequence[OpenProblem]) -> bool:
        """Return whether each of the present HSMs was read by itself, recently and after these problems arose.

        `moment` is the earliest time at which they can have arisen: counts give it only to the minute.
        """
        hsm_ids = {hsm.hsm_id for hsm in self.cluster.active_hsms}
        readings = (look for look in self.observations if look.scope.method is Method.READING and look.at >= moment)
        later_readings = (look for look in readings if not any(_predates(look, problem) for problem in problems))
        return any(self._is_recent(look) and hsm_ids <= {*look.scope.hsms} for look in later_readings)

    def were_checked(self, hsms: Sequence[Hsm]) -> bool:
        """Return whether a recent sync check has covered all of these HSMs."""
        hsm_ids = {hsm.hsm_id for hsm in hsms}
        checks = (look for look in self.observations if look.verdict and self._is_recent(look))
        return any(hsm_ids <= {*look.scope.hsms} for look in checks)

    def remaining(self, leaving: Collection[str]) -> list[Hsm]:
        """Return the other HSMs that work."""
        return [hsm for hsm in self.cluster.active_hsms if hsm.hsm_id not in (*leaving, *self.unhealthy)]

    def has_spare(self, leaving: Collection[str]) -> bool:
        """Return whether two other HSMs work, and the AZs of these have as many of them as any."""
        counts = Counter(hsm.zone for hsm in self.remaining(leaving))
        zones = [hsm.zone for hsm in self.cluster.hsms if hsm.hsm_id in leaving]
        return counts.total() >= 2 and all(counts[zone] == max(counts.values()) for zone in zones)

    def is_shown_on(self, problem: OpenProblem, hsms: Sequence[Hsm], leaving: Collection[str]) -> bool:
        """Return whether the key of a problem is on one of these HSMs, by the rule that guards a removal."""
        return not is_at_risk(problem, leaving, self._evidence(hsms), self.now)

    def copies_at_risk(self, leaving: Collection[str]) -> list[OpenProblem]:
        """Return the keys and users that are not shown to be on another HSM. New keys get their time in the removal."""
        remaining = self.remaining(leaving)
        uneven = uneven_copies(self.problems, self._evidence(remaining), len(leaving))
        overdue = (problem for problem in uneven if not problem.finding.is_new)
        return [problem for problem in overdue if not self.is_shown_on(problem, remaining, leaving)]

    def counts_most_keys(self, leaving: Collection[str]) -> bool:
        """Return whether one of these HSMs last had more keys than all others."""
        removal = Removal(hsm_ids=frozenset(leaving), keep={})
        return most_keys_remain(self.cluster, removal, Ok(self.key_counts), self.now).waiver == LAST_COPY_WAIVER

    def _evidence(self, hsms: Sequence[Hsm]) -> ClusterEvidence:
        hsm_ids = tuple(hsm.hsm_id for hsm in hsms)
        return ClusterEvidence(cluster_id=self.cluster.cluster_id, active=hsm_ids, hsms=self.cluster.hsms)

    def _is_recent(self, look: Observation) -> bool:
        return self.now - look.at <= RECENT


def _predates(reading: Observation, problem: OpenProblem) -> bool:
    """Return whether a reading could see a key, but knew of no problem with it and found none."""
    known_ids = {*reading.sightings, *(finding.problem_id for finding in reading.findings)}
    return problem.finding.subject in reading.scope.subjects and problem.finding.problem_id not in known_ids

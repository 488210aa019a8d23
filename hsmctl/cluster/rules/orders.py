"""Reads from the journal what has become of the orders of HSMs.

An order has *failed* if AWS rejected it with a service error, had an internal failure or gave no answer. In the last
two cases it is *unanswered*: an HSM may still come of it, until the waiting time is over.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.change.rules.operation import FailureCause, Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.state.rules.roster import Roster

FAILURE_COUNTS_FOR = timedelta(days=1)
"""For how long a failed order says something about the next; its cause may be temporary."""
FOLLOWS_FAILURE = "follows_failure"
"""What the order of an HSM records if the last one in its AZ has failed."""
HELD_FOR_KEYS = "held_for_keys"
"""What the order of an HSM records if the cluster's keys differ, or it is on hold for that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnansweredOrder:
    """An order that its operation has left behind."""

    zone: str
    sent_by: datetime
    known_ids: tuple[str, ...]
    """The HSMs of that AZ before the order."""

    def arrival(self, cluster: Cluster, roster: Roster) -> Hsm | None:
        """Return an HSM that may have come of it."""
        hsms = existing_hsms(cluster, self.zone)
        return next((hsm for hsm in hsms if {*self.known_ids}.isdisjoint(roster.line_of(hsm.hsm_id))), None)


def unanswered_orders(cluster_id: str, operations: Iterable[Operation]) -> Iterator[UnansweredOrder]:
    """Yield those of closed operations. An open one looks for its own HSM when it is resumed, and blocks others."""
    for operation, record in _orders(cluster_id, operations):
        sent_by = record.failed_at or operation.updated_at
        if record.state is StepState.UNCERTAIN and operation.state is not OperationState.OPEN and sent_by:
            known_ids = tuple(record.before.get("known_hsms", "").split())
            yield UnansweredOrder(zone=StepHsm.of(record.step.inputs).zone, sent_by=sent_by, known_ids=known_ids)


def has_last_order_failed(cluster_id: str, zone: str, operations: Iterable[Operation], now: datetime) -> bool:
    """Return whether the cluster's last order in that zone has failed, and not long ago."""
    orders = (record for _, record in _orders(cluster_id, operations))
    records = [record for record in orders if StepHsm.of(record.step.inputs).zone == zone]
    if not records or records[-1].state is StepState.DONE or records[-1].failed_at is None:
        return False
    last = records[-1]
    has_failed = last.state is StepState.UNCERTAIN or last.cause is FailureCause.REFUSED_ONCE
    return (has_failed or FOLLOWS_FAILURE in last.before) and now - records[-1].failed_at <= FAILURE_COUNTS_FOR


def _orders(cluster_id: str, operations: Iterable[Operation]) -> Iterator[tuple[Operation, StepRecord]]:
    for operation in operations:
        for record in operation.steps if operation.target == cluster_id else ():
            if record.step.action == ClusterAction.CREATE_HSM and record.state is not StepState.PLANNED:
                yield operation, record

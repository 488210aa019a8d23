"""Finds the unfinished work of one account and region, whatever clusters are listed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.connection import Service
from hsmctl.status.rules.drill_leftovers import drill_of, leftovers
from hsmctl.status.rules.unfinished import UnfinishedWork, of_interrupted, of_remains, of_unread_work

T = TypeVar("T")


class UnfinishedWorkFinder(Service):
    """Reads the journal, and asks AWS only about what it finds there."""

    def interrupted(self, every: Sequence[Operation] | None = None) -> list[Operation]:
        """The open operations of all accounts that no process is running."""
        operations = self.connection.operations
        found = [each for each in (operations.all() if every is None else every) if each.state is OperationState.OPEN]
        # Operations that create clusters share a lock. Its holder runs the one that has written last.
        last = {each.plan.target: each for each in sorted(found, key=_written)}
        idle = [each for each in found if last[each.plan.target] is not each or not operations.running_by(each)]
        # One that has ended between reading the journal and its lock was not interrupted.
        again = {each.operation_id: each for each in operations.all()} if idle else {}
        return [each for each in idle if again.get(each.operation_id) == each]

    def read(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """All unfinished work; what cannot be read in time is an entry that says so."""
        deadline = self.clock.monotonic() + seconds
        try:
            every = self._in_time(self.connection.operations.all, "the journal", deadline)
            idle = self._in_time(lambda: self.interrupted(every), "the journal", deadline)
        except HsmctlError as error:
            return (of_unread_work("operations", error),)
        found = tuple(map(of_interrupted, self._ours(idle, deadline)))
        if not self._ours([each for each in every if _is_abandoned_drill(each)], deadline):
            return found
        try:
            return *found, *self._in_time(lambda: self._remains(every), "CloudHSM", deadline)
        except HsmctlError as error:
            return *found, of_unread_work("leftovers of drills", error)

    def beside_probes(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """The unfinished work that the probe of no cluster shows."""
        deadline, found = self.clock.monotonic() + seconds, self.read(seconds)
        probed: set[str] = set()
        if any(each.target for each in found):
            with suppress(HsmctlError):  # then probes show nothing either
                clusters = self._in_time(lambda: self.plane.clusters(self.context.clusters), "CloudHSM", deadline)
                probed = {each.cluster_id for each in clusters if each.state is not ClusterState.DELETED}
        return tuple(each for each in found if each.target not in probed)

    def _ours(self, found: Sequence[Operation], deadline: float) -> list[Operation]:
        """Those of this account and region, and those without an account; of any where ours is unknown."""
        here, account = list(found), self.context.account_id
        with suppress(HsmctlError):
            here = [each for each in found if not each.plan.account or each.plan.region in ("", self.plane.region)]
            if account is None and any(each.plan.account for each in here):
                account = self._in_time(self.account.caller, "STS", deadline).account
        return [each for each in here if account is None or each.plan.account in ("", account)]

    def _in_time(self, read: Callable[[], T], source: str, deadline: float) -> T:
        return within(read, source, clock=self.clock, deadline=deadline)

    def _remains(self, operations: Sequence[Operation]) -> list[UnfinishedWork]:
        """What the journal's drills left, as `recovery clean` finds it."""
        clusters = {each.cluster_id: each for each in self.plane.clusters()}
        return [
            of_remains(each.cluster_id, each.drill, clusters.get(each.cluster_id), each.operation.updated_at)
            for each in leftovers([*clusters.values()], self.plane.backups(), operations)
            if each.operation and not each.resume
        ]


def _written(operation: Operation) -> float:
    return operation.updated_at.timestamp() if operation.updated_at else 0.0


def _is_abandoned_drill(operation: Operation) -> bool:
    return operation.state is OperationState.ABANDONED and bool(drill_of(operation))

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

    last_running: tuple[Operation, ...] = ()
    """The operations that a process was running when the interrupted ones were last looked for."""

    def interrupted(self, operations: Sequence[Operation] | None = None) -> list[Operation]:
        """The open operations of all accounts that no process is running; by default those of the journal."""
        runner = self.connection.operations
        if operations is None:
            operations = runner.current()
        open_operations = [operation for operation in operations if operation.state is OperationState.OPEN]
        # Operations that create clusters share a lock. Its holder runs the one that has written last.
        last_by_target = {operation.plan.target: operation for operation in sorted(open_operations, key=_written_at)}

        def is_running(operation: Operation) -> bool:
            return last_by_target[operation.plan.target] is operation and bool(runner.running_by(operation))

        idle_operations = [operation for operation in open_operations if not is_running(operation)]
        self.last_running = tuple(operation for operation in open_operations if operation not in idle_operations)
        if not idle_operations:
            return []
        # One that has ended between reading the journal and its lock was not interrupted.
        current_by_id = {operation.operation_id: operation for operation in runner.current()}
        return [operation for operation in idle_operations if current_by_id.get(operation.operation_id) == operation]

    def read(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """All unfinished work; what cannot be read in time is an entry that says so."""
        deadline = self.clock.monotonic() + seconds
        try:
            operations = self._in_time(self.connection.operations.current, "the journal", deadline)
            interrupted = self._in_time(lambda: self.interrupted(operations), "the journal", deadline)
        except HsmctlError as error:
            return (of_unread_work("operations", error),)
        work = tuple(map(of_interrupted, self._of_this_region(interrupted, deadline)))
        abandoned_drills = [operation for operation in operations if _is_abandoned_drill(operation)]
        if not self._of_this_region(abandoned_drills, deadline):
            return work
        try:
            return *work, *self._in_time(lambda: self._remains(operations), "CloudHSM", deadline)
        except HsmctlError as error:
            return *work, of_unread_work("leftovers of drills", error)

    def beside_probes(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """The unfinished work that the probe of no cluster shows."""
        deadline = self.clock.monotonic() + seconds
        all_work = self.read(seconds)
        probed_ids: set[str] = set()
        if any(work.target for work in all_work):
            with suppress(HsmctlError):  # then probes show nothing either
                clusters = self._in_time(lambda: self.plane.clusters(self.context.clusters), "CloudHSM", deadline)
                probed_ids = {cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED}
        return tuple(work for work in all_work if work.target not in probed_ids)

    def _of_this_region(self, operations: Sequence[Operation], deadline: float) -> list[Operation]:
        """Those of this account and region, and those without an account; of any where ours is unknown."""
        account = self.context.account_id
        with suppress(HsmctlError):
            operations = [operation for operation in operations if self._may_be_in_region(operation)]
            if account is None and any(operation.plan.account for operation in operations):
                account = self._in_time(self.account.caller, "STS", deadline).account
        if account is None:
            return list(operations)
        return [operation for operation in operations if operation.plan.account in ("", account)]

    def _may_be_in_region(self, operation: Operation) -> bool:
        return not operation.plan.account or operation.plan.region in ("", self.plane.region)

    def _in_time(self, read: Callable[[], T], source: str, deadline: float) -> T:
        return within(read, source, clock=self.clock, deadline=deadline)

    def _remains(self, operations: Sequence[Operation]) -> list[UnfinishedWork]:
        """What the journal's drills left, as `recovery clean` finds it."""
        clusters = {cluster.cluster_id: cluster for cluster in self.plane.clusters()}
        remains = []
        for leftover in leftovers([*clusters.values()], self.plane.backups(), operations):
            if leftover.operation and not leftover.resume:  # an open drill is listed as interrupted
                cluster = clusters.get(leftover.cluster_id)
                remains.append(of_remains(leftover.cluster_id, leftover.drill, cluster, leftover.operation.updated_at))
        return remains


def _written_at(operation: Operation) -> float:
    if operation.updated_at is None:
        return 0.0
    return operation.updated_at.timestamp()


def _is_abandoned_drill(operation: Operation) -> bool:
    return operation.state is OperationState.ABANDONED and bool(drill_of(operation))

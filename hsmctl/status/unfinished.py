"""Finds the unfinished work of one account and region, for `status` and the metrics.

*Unfinished work* is an operation that is open although no process runs it, or the temporary cluster and backups that a
*drill* (restore test) has left in AWS. It is searched for apart from the clusters, because it may belong to none that
is listed: an interrupted `cluster create` may have no cluster yet, and an operation on a token never has one.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.change.running import examine_open_operations
from hsmctl.connection import Service
from hsmctl.status.rules.drill_leftovers import drill_of, find_leftovers
from hsmctl.status.rules.unfinished import UnfinishedWork, interrupted_work, leftover_work, unread_work


class ExaminedOperations(NamedTuple):
    """The journal's operations, of all accounts, by whether a process is running them."""

    interrupted: Sequence[Operation] = ()
    running: Sequence[Operation] = ()
    finished_ids: frozenset[str] = frozenset()
    """The operations that have no step left."""


class UnfinishedReading(NamedTuple):
    """The unfinished work, and the operations in which it was found; None if the journal could not be read."""

    work: tuple[UnfinishedWork, ...]
    operations: ExaminedOperations | None


class UnfinishedWorkFinder(Service):
    """Reads the journal, and asks AWS only about what it finds there."""

    def examine(self, operations: Sequence[Operation] | None = None) -> ExaminedOperations:
        """Return which operations are interrupted, running and finished.

        Args:
            operations: The operations to examine; by default those in the journal's summary, which has all open ones.
        """
        if operations is None:
            operations = self.connection.operations.current()
        open_operations = examine_open_operations(self.connection.operations, operations)
        finished_ids = frozenset(operation.operation_id for operation in operations if not operation.left)
        return ExaminedOperations(open_operations.interrupted, open_operations.running, finished_ids)

    def read(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """Return all unfinished work. What cannot be read within `seconds` gives an entry that says so."""
        return self.read_with_operations(seconds).work

    def read_with_operations(self, seconds: float) -> UnfinishedReading:
        """Return the same as `read`, and the operations that were examined for it."""
        deadline = self.clock.monotonic() + seconds
        try:
            operations = self._read_with_deadline(self.connection.operations.current, "the journal", deadline)
            examined = self._read_with_deadline(lambda: self.examine(operations), "the journal", deadline)
        except HsmctlError as error:
            return UnfinishedReading((unread_work("operations", error),), None)
        interrupted = map(interrupted_work, self._filter_by_region(examined.interrupted, deadline))
        return UnfinishedReading((*interrupted, *self._read_drill_leftovers(operations, deadline)), examined)

    def _read_drill_leftovers(self, operations: Sequence[Operation], deadline: float) -> list[UnfinishedWork]:
        """Search AWS for leftovers, but only if the journal has an abandoned drill of this account and region.

        A drill that finishes deletes what it created, and an open one is listed as an interrupted operation.
        """
        abandoned_drills = [operation for operation in operations if _is_abandoned_drill(operation)]
        if not self._filter_by_region(abandoned_drills, deadline):
            return []
        try:
            return self._read_with_deadline(lambda: self._find_drill_leftovers(operations), "CloudHSM", deadline)
        except HsmctlError as error:
            return [unread_work("leftovers of drills", error)]

    def read_unprobed(self, seconds: float) -> tuple[UnfinishedWork, ...]:
        """Return the unfinished work that is on no existing cluster.

        This is for `metrics serve --probe-only`, where the scrape of each cluster shows that cluster's own.
        """
        deadline = self.clock.monotonic() + seconds
        all_work = self.read(seconds)
        probed_ids: set[str] = set()
        if any(work.target for work in all_work):
            with suppress(HsmctlError):  # then probes show nothing either
                clusters = self._read_with_deadline(
                    lambda: self.plane.clusters(self.context.clusters), "CloudHSM", deadline
                )
                probed_ids = {cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED}
        return tuple(work for work in all_work if work.target not in probed_ids)

    def _filter_by_region(self, operations: Sequence[Operation], deadline: float) -> list[Operation]:
        """Return the operations of this account and region, and those that have no account.

        If the account or region cannot be determined, no operation is dropped because of it.
        """
        account = self.context.account_id
        with suppress(HsmctlError):
            operations = [operation for operation in operations if self._may_be_in_region(operation)]
            if account is None and any(operation.plan.account for operation in operations):
                account = self._read_with_deadline(self.account.caller, "STS", deadline).account
        if account is None:
            return list(operations)
        return [operation for operation in operations if operation.plan.account in ("", account)]

    def _may_be_in_region(self, operation: Operation) -> bool:
        return not operation.plan.account or operation.plan.region in ("", self.plane.region)

    def _read_with_deadline[T](self, read: Callable[[], T], source: str, deadline: float) -> T:
        return run_within(read, source, clock=self.clock, deadline=deadline)

    def _find_drill_leftovers(self, operations: Sequence[Operation]) -> list[UnfinishedWork]:
        """Return what the journal's closed restore tests have left in AWS, as `recovery clean` finds it.

        A leftover has no `operation` if the journal does not know its drill, and has `resume` if the drill is still
        open. Both kinds are skipped.
        """
        clusters = {cluster.cluster_id: cluster for cluster in self.plane.clusters()}
        remains = []
        for leftover in find_leftovers([*clusters.values()], self.plane.backups(), operations):
            if leftover.operation and not leftover.resume:  # an open drill is listed as interrupted
                cluster = clusters.get(leftover.cluster_id)
                remains.append(
                    leftover_work(leftover.cluster_id, leftover.drill, cluster, leftover.operation.updated_at)
                )
        return remains


def _is_abandoned_drill(operation: Operation) -> bool:
    return operation.state is OperationState.ABANDONED and bool(drill_of(operation))

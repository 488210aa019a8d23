"""Tells the open operations that a process is running from the interrupted ones."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.change.storage import lock_account

if TYPE_CHECKING:
    from hsmctl.change.operations import Operations


class OpenOperations(NamedTuple):
    """Open operations by whether a process runs them. One that went on while they were examined is in neither list."""

    running: list[Operation]
    interrupted: list[Operation]


def examine_open_operations(service: Operations, operations: Sequence[Operation]) -> OpenOperations:
    """Read the locks of those operations that are open. Without any, nothing is read."""
    open_operations = [operation for operation in operations if operation.state is OperationState.OPEN]
    # An account's operations that create clusters share a lock. Its holder runs the one that has written last.
    last_by_lock = {
        (operation.plan.target, lock_account(operation.plan)): operation
        for operation in sorted(open_operations, key=_written_at)
    }
    running = [
        operation
        for operation in open_operations
        if operation in last_by_lock.values() and service.running_by(operation)
    ]
    idle = [operation for operation in open_operations if operation not in running]
    # One that has ended between reading the journal and its lock was not interrupted.
    current = service.current() if idle else ()
    return OpenOperations(running, [operation for operation in idle if operation in current])


def _written_at(operation: Operation) -> float:
    if operation.updated_at is None:
        return 0.0
    return operation.updated_at.timestamp()

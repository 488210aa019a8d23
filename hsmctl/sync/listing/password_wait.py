"""Waits out the seconds of a rotation in which the HSMs have the new password, and its place still has the old one."""

from __future__ import annotations

from contextlib import suppress

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.running import examine_open_operations
from hsmctl.connection import Connection

_PROMOTE_PASSWORD = "promote-password"  # noqa: S105 - the step, as the journal names it


def await_rotation(connection: Connection, cluster_id: str, user: str, deadline: float | None) -> None:
    """Wait a short time while a running operation has yet to store a new password of this user."""
    clock = connection.clock
    ends_at = deadline_for_extras(clock, deadline)
    with suppress(Conflict, Denied, Unreachable):  # without the journal, the refusal stands
        while clock.monotonic() < ends_at:
            operations = connection.operations.current()
            rotations = [operation for operation in operations if _has_yet_to_store(operation, cluster_id, user)]
            if not examine_open_operations(connection.operations, rotations).running:
                return
            clock.sleep(1.0)


def _has_yet_to_store(operation: Operation, cluster_id: str, user: str) -> bool:
    steps = (record.step for record in operation.left if record.step.action == _PROMOTE_PASSWORD)
    return operation.target == cluster_id and any(StepUser.of(step.inputs).name == user for step in steps)

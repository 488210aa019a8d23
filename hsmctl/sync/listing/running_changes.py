"""Lets a check wait out the seconds in which a running operation has changed a user only in part."""

from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.running import examine_open_operations
from hsmctl.connection import Connection
from hsmctl.host.rules.user import INCONSISTENT, HsmUser
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole

_PROMOTE_PASSWORD = "promote-password"  # noqa: S105 - the step, as the journal names it
_CLOCK_DIFFERENCE = timedelta(seconds=10)


def login_after_rotation(
    connection: Connection, cluster_id: str, refused: Login, deadline: float | None
) -> Login | None:
    """Return the login with a password that has been stored since the refused one was read; None if there is none."""
    await_rotation(connection, cluster_id, refused.user.lower(), deadline)
    return connection.logins.replacement_for(refused)


def await_rotation(connection: Connection, cluster_id: str, user: str, deadline: float | None) -> None:
    """Wait while a running operation has yet to store the password that it has given this user."""
    _await_operations(connection, partial(_has_yet_to_store, cluster_id=cluster_id, user=user), deadline)


def settled_users(
    connection: Connection, cluster_id: str, console: CliConsole, deadline: float | None = None
) -> tuple[HsmUser, ...]:
    """List the users, and again if they differ while an operation changes one, which reaches the HSMs in turn."""
    began = connection.clock.now() - _CLOCK_DIFFERENCE
    users = console.users()

    def changes_users(operation: Operation) -> bool:
        is_current = operation.state is OperationState.OPEN or (operation.updated_at or began) > began
        return operation.target == cluster_id and operation.plan.noun in ("user", "kms") and is_current

    differ = any(user.coverage == INCONSISTENT for user in users)
    if differ and _await_operations(connection, changes_users, deadline):
        return console.users()
    return users


def _await_operations(connection: Connection, matters: Callable[[Operation], bool], deadline: float | None) -> bool:
    """Wait a short time while such an operation is running, and return whether the journal has one."""
    clock = connection.clock
    ends_at = deadline_for_extras(clock, deadline)
    operations: list[Operation] = []
    with suppress(Conflict, Denied, Unreachable):  # without the journal, what the check has seen stands
        while clock.monotonic() < ends_at:
            operations = list(filter(matters, connection.operations.current()))
            if not examine_open_operations(connection.operations, operations).running:
                break
            clock.sleep(1.0)
    return bool(operations)


def _has_yet_to_store(operation: Operation, cluster_id: str, user: str) -> bool:
    steps = (record.step for record in operation.left if record.step.action == _PROMOTE_PASSWORD)
    return operation.target == cluster_id and any(StepUser.of(step.inputs).name == user for step in steps)

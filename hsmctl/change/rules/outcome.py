"""The five words for how far a change has come, and the sentence with which every screen shows it."""

from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.change.rules.event import ENDED_EARLY
from hsmctl.change.rules.operation import Operation, OperationState


class ChangeState(Scale):
    """What people are told of a change. Scripts read `OperationState`."""

    RUNNING = "running", Mark.PENDING
    STOPPED = "stopped", Mark.ATTENTION
    """Steps are left, and none has failed. It can be resumed."""
    FAILED = "failed", Mark.BAD
    ABANDONED = "abandoned", Mark.UNPROVEN
    DONE = "done", Mark.REPORTED


_CLOSED_STATES = {
    OperationState.FINISHED: ChangeState.DONE,
    OperationState.REFUSED: ChangeState.FAILED,
    OperationState.ABANDONED: ChangeState.ABANDONED,
}


def change_state(operation: Operation, *, is_running: bool) -> ChangeState:
    """Return the state of an operation of the journal; `is_running` says whether a process holds its lock."""
    if operation.state in _CLOSED_STATES:
        return _CLOSED_STATES[operation.state]
    if is_running:
        return ChangeState.RUNNING
    return ChangeState.FAILED if operation.error else ChangeState.STOPPED


def change_title(operation: Operation) -> str:
    """Return the plan's title, or what has happened instead if the operation has ended early."""
    return operation.found.get(ENDED_EARLY, operation.plan.title)


def outcome_text(state: ChangeState, title: str) -> str:
    """Return a text such as `Done: Add 1 HSM to orders`.

    The reason for the change is left out, because "because it has failed" would read as its outcome.
    """
    what = title.partition(" because it ")[0]
    if what.partition(" ")[0].isalpha():  # a name such as app1 stays as it is
        what = what[:1].upper() + what[1:]
    return f"{state.capitalize()}: {what}"

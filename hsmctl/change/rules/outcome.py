"""The result of a change, in the words that the command, the terminal UI, Events and `timeline` all use.

It is read from the journal, so that it does not depend on who has watched the change.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.event import ENDED_EARLY
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Plan, Prequel
from hsmctl.change.rules.plan_rows import plan_rows

_MOST_NAMED_STEPS = 2


class ChangeState(Scale):
    """What people are told of a change. Scripts read `OperationState`."""

    RUNNING = "running", Mark.PENDING
    STOPPED = "stopped", Mark.ATTENTION
    """Steps are left, and none has failed. It can be resumed."""
    FAILED = "failed", Mark.BAD
    ABANDONED = "abandoned", Mark.UNPROVEN
    """An operator has closed it."""
    PARTLY_DONE = "partly done", Mark.ATTENTION
    """No step is left to run, but not all that was asked is achieved."""
    DONE = "done", Mark.REPORTED


@dataclass(frozen=True, slots=True, kw_only=True)
class JobResult:
    """How a change has ended. `done` and `left` are the headings of its rows."""

    state: ChangeState
    title: str
    done: tuple[str, ...] = ()
    left: tuple[str, ...] = ()

    @property
    def verdict(self) -> str:
        """Its state and title."""
        return outcome_text(self.state, self.title)

    @property
    def step_lines(self) -> list[str]:
        """What was done and what is left; nothing where the verdict says all."""
        if self.state is ChangeState.DONE or len(self.done) + len(self.left) < 2:
            return []
        lines = []
        if len(self.done) > _MOST_NAMED_STEPS:
            lines.append(f"done: {len(self.done)} steps")
        elif self.done:
            lines.append(f"done: {'; '.join(self.done)}")
        if self.left:
            first, *later = self.left
            word = "left out" if self.state is ChangeState.PARTLY_DONE else "not finished"
            lines.append(f"{word}: {first}" + (f"; {pluralize(len(later), 'later step')}" if later else ""))
        return lines


def job_result(operation: Operation, *, has_failed: bool = False) -> JobResult:
    """Return the result of the change of which this operation is the last.

    Args:
        has_failed: Whether the caller has seen an error, which the journal can lack, as on a full disk.
    """
    state = change_state(operation, is_running=False)
    if has_failed and state is ChangeState.DONE:
        state = ChangeState.PARTLY_DONE
    prequel = operation.plan.prequel
    done, left = _headings(operation)
    return JobResult(
        state=state,
        title=change_title(operation),
        done=(*prequel.done, *done) if prequel else done,
        left=(*prequel.left_out, *left) if prequel else left,
    )


def _headings(operation: Operation) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the headings of the rows that are done, and those of the others."""
    done: list[str] = []
    left: list[str] = []
    for row in plan_rows(operation.plan.steps):
        is_done = all(operation.steps[number - 1].state is StepState.DONE for number in row.step_numbers)
        (done if is_done else left).append(row.step.heading)
    return tuple(done), tuple(left)


def as_sequel(plan: Plan, earlier: Operation) -> Plan:
    """Return a plan as the continuation of an operation. If its rows fit, they get the last numbers of that one."""
    done = job_result(earlier).done
    earlier_total = earlier.plan.earlier_row_count + len(plan_rows(earlier.plan.steps))
    row_count = max(earlier_total - len(plan_rows(plan.steps)), earlier_total - len(_headings(earlier)[1]))
    prequel = Prequel(
        operation_id=earlier.operation_id,
        title=earlier.plan.job_title,
        done=done,
        left_out=_headings(earlier)[1][:1] if earlier.shortfall else (),
        row_count=row_count,
    )
    return replace(plan, prequel=prequel)


def jobs(operations: Iterable[Operation]) -> Iterator[tuple[Operation, ...]]:
    """Group operations by the change that they belong to. Both they and each group are oldest first."""
    by_last_id: dict[str, tuple[Operation, ...]] = {}
    for operation in operations:
        prequel = operation.plan.prequel
        earlier = by_last_id.pop(prequel.operation_id, ()) if prequel else ()
        by_last_id[operation.operation_id] = (*earlier, operation)
    return iter(by_last_id.values())


def change_state(operation: Operation, *, is_running: bool) -> ChangeState:
    """Return the state of an operation of the journal; `is_running` says whether a process holds its lock."""
    if operation.state is OperationState.FINISHED:
        return ChangeState.PARTLY_DONE if operation.shortfall else ChangeState.DONE
    if operation.state is OperationState.REFUSED:
        return ChangeState.FAILED
    if operation.state is OperationState.ABANDONED:  # the engine closes an operation with the error as the reason
        return ChangeState.FAILED if operation.error and operation.reason == operation.error else ChangeState.ABANDONED
    if is_running:
        return ChangeState.RUNNING
    return ChangeState.FAILED if operation.error else ChangeState.STOPPED


def change_title(operation: Operation) -> str:
    """Return what was asked for, or what has happened instead if that has become needless."""
    if operation.shortfall:
        return operation.plan.job_title
    return operation.found.get(ENDED_EARLY, operation.plan.job_title)


def outcome_text(state: ChangeState, title: str) -> str:
    """Return a text such as `Done: Add 1 HSM to orders`.

    The reason for the change is left out, because "because it has failed" would read as its outcome.
    """
    what = title.partition(" because it ")[0]
    if what.partition(" ")[0].isalpha():  # a name such as app1 stays as it is
        what = what[:1].upper() + what[1:]
    return f"{state.capitalize()}: {what}"

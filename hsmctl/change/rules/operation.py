"""Rebuilds operations, the plans that were started, from the records of the journal.

No state of an operation is stored; it follows from replaying its records. `operation-started` has the whole plan.
`step-started` makes a step uncertain, and `step-done` or `step-failed` gives its result, so after a crash between the
two the step stays uncertain. `step-hindered` means that a check refused the step before it started.

An operation is *open*, and can be resumed, until its last step is done, until it fails before it has changed anything,
or until an operator abandons it.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import StrEnum
from typing import Any

from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.base.stored_commands import restore_advice
from hsmctl.change.rules.event import ENDED_EARLY, ENDING_WHY
from hsmctl.change.rules.plan import (
    CONFIRMED_BY,
    Effect,
    Plan,
    Precondition,
    Step,
    plan_from_record,
    precondition_from_record,
)
from hsmctl.change.rules.shared_actions import SharedAction

type StepResults = Mapping[str, str]
"""Values by name that steps have returned for later steps, such as the id of a new HSM."""

FELL_SHORT = "operation-fell-short"
"""The kind of record that follows `operation-finished` if the steps have not achieved all that was asked."""

_WAITS_FOR_AWS = (
    SharedAction.WAIT_BACKUP,
    SharedAction.WAIT_CLUSTER,
    SharedAction.WAIT_COPY,
    SharedAction.WAIT_DELETED,
    SharedAction.WAIT_GONE,
    SharedAction.WAIT_HSM,
    SharedAction.WAIT_STORE,
    SharedAction.WAIT_KMS_KEY,
)
"""The actions during which AWS is still working on a request."""
_OTHER_WAITS = (
    SharedAction.WAIT_COUNTS,
    SharedAction.WAIT_CSR,
    SharedAction.WAIT_KEY_COPY,
    SharedAction.WAIT_MAINTENANCE,
    SharedAction.WAIT_SUCCESSOR,
)
"""The actions that wait for something that AWS does by itself."""


class FailureCause(StrEnum):
    """Why a step failed, where later plans depend on it; the journal stores these words."""

    CHANGES_REFUSED = "changes-refused"
    """AWS refuses a repair for now, and no other zone can help."""
    REFUSED_ONCE = "refused-once"
    """AWS has refused a new HSM for the first time, which gives up no zone."""


_CAUSES_BY_STORED_TEXT = {
    "AWS refuses the change for now": FailureCause.CHANGES_REFUSED,
    "AWS has refused the new HSM": FailureCause.REFUSED_ONCE,
}
"""How the errors begin that releases up to 0.12.0 have stored without a cause. These texts can no longer change."""


class OperationFailed(Conflict):
    """A step failed for good: the operation is closed, because resuming it could not succeed."""


class FailedUnanswered(OperationFailed):
    """The same, although the step's request may still take effect."""


class NotAccepted(Unreachable):
    """AWS has turned a step's only request away for now, so nothing was changed."""


class ChangesRefused(Conflict):
    """A step failed with the cause `CHANGES_REFUSED`."""


class RefusedOnce(OperationFailed):
    """A step failed with the cause `REFUSED_ONCE`."""


def failure_fields(error: HsmctlError) -> dict[str, str]:
    """Return what the record of a failed or hindered step stores about its error."""
    fields = {"error": str(error)}
    if isinstance(error, ChangesRefused):
        fields["cause"] = FailureCause.CHANGES_REFUSED
    elif isinstance(error, RefusedOnce):
        fields["cause"] = FailureCause.REFUSED_ONCE
    return fields


class OperationState(Scale):
    """The state of an operation."""

    OPEN = "open", Mark.ATTENTION
    """Steps are left. The lock shows whether a process is running them."""
    FINISHED = "finished", Mark.REPORTED
    REFUSED = "refused", Mark.BAD
    """It failed before it had changed anything."""
    ABANDONED = "abandoned", Mark.UNPROVEN


class StepState(Scale):
    """The state of a step."""

    PLANNED = "planned", Mark.UNPROVEN
    UNCERTAIN = "uncertain", Mark.ATTENTION
    """It was started, and its result is unknown."""
    FAILED = "failed", Mark.BAD
    """It was refused and changed nothing."""
    DONE = "done", Mark.REPORTED


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRecord:
    """One step of an operation, with its state according to the journal."""

    number: int
    """Counts from 1."""
    step: Step
    state: StepState = StepState.PLANNED
    before: StepResults = field(default_factory=dict)
    """What its action stored at the start, to find out later whether the step happened."""
    found: StepResults = field(default_factory=dict)
    """The step's results, once it is done."""
    error: str = ""
    """Why it last failed, for people."""
    cause: FailureCause | None = None
    """The cause of `error`, if it is one that later plans depend on."""
    failed_at: datetime | None = None
    """When its last attempt ended with an error; None if it has not, or the process died."""

    @property
    def changed(self) -> bool:
        """Whether it has, or may have, changed something."""
        return self.step.effect is not Effect.WAIT and self.state in (StepState.DONE, StepState.UNCERTAIN)

    @property
    def waits_for_aws(self) -> bool:
        """Whether it waits until AWS has carried out a request."""
        return self.step.action in _WAITS_FOR_AWS

    @property
    def only_waits(self) -> bool:
        """Whether it does nothing but wait for AWS."""
        return self.waits_for_aws or self.step.action in _OTHER_WAITS


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """A plan that was started, with the state of each of its steps."""

    operation_id: str
    plan: Plan
    steps: tuple[StepRecord, ...]
    state: OperationState = OperationState.OPEN
    started_at: datetime | None = None
    updated_at: datetime | None = None
    caller: str = ""
    """The ARN of the AWS identity that started it; empty if the plan needs no AWS account."""
    os_user: str = ""
    reason: str = ""
    """Why it was abandoned."""
    machine: str = ""
    """The machine that started or last resumed it; empty without a shared state."""
    overridden: tuple[Precondition, ...] = ()
    """The failed checks that an operator has waived when resuming it."""
    shortfall: str = ""
    """Why a finished operation has not achieved all that was asked; empty if it has."""

    def with_done(self, results_by_number: Mapping[int, StepResults]) -> Operation:
        """Return the operation with these steps done."""
        steps = list(self.steps)
        for number, results in results_by_number.items():
            steps[number - 1] = replace(steps[number - 1], state=StepState.DONE, found=results)
        return replace(self, steps=tuple(steps))

    @property
    def found(self) -> dict[str, str]:
        """The results of all steps, and the cluster's id."""
        results: dict[str, str] = {}
        if self.plan.cluster_id is not None:
            results["cluster_id"] = self.plan.cluster_id
        for record in self.steps:
            results.update(record.found)
        return results

    @property
    def target(self) -> str:
        """The cluster, host or token that it changes. Unlike the plan's target, it can be a cluster that it created."""
        return self.found.get("cluster_id", self.plan.target)

    @property
    def confirmation(self) -> str:
        """The characters that an operator types to confirm resuming it.

        They are the text that the plan asks for, or else the last six characters of the target.
        """
        return self.plan.confirmed_by or self.target[-CONFIRMED_BY:]

    @property
    def left(self) -> tuple[StepRecord, ...]:
        """The steps that are not finished."""
        return tuple(record for record in self.steps if record.state is not StepState.DONE)

    @property
    def destructive(self) -> bool:
        """Whether an unfinished step cannot be undone."""
        return any(record.step.effect is Effect.DESTROY for record in self.left)

    @property
    def changed(self) -> bool:
        """Whether it has, or may have, changed something."""
        return any(record.changed for record in self.steps)

    @property
    def error(self) -> str:
        """Why the current step last failed."""
        if self.left:
            return self.left[0].error
        return ""

    @property
    def has_failed_last_check(self) -> bool:
        """Whether all its changes are complete, and a check after them has failed. It then blocks no other change."""
        only_checks_left = all(record.step.effect is Effect.WAIT and not record.waits_for_aws for record in self.left)
        return only_checks_left and bool(self.error)


def new_operation(operation_id: str, plan: Plan) -> Operation:
    """Return an operation in which no step has started."""
    steps = tuple(StepRecord(number=number, step=step) for number, step in enumerate(plan.steps, 1))
    return Operation(operation_id=operation_id, plan=plan, steps=steps)


def operations(records: Iterable[Mapping[str, Any]]) -> tuple[Operation, ...]:
    """Replay journal records, and return their operations, oldest first. Unreadable plans are left out."""
    operations_by_id: dict[str, Operation] = {}
    for record in records:
        apply_record(operations_by_id, record)
    return tuple(operations_by_id.values())


def apply_record(operations_by_id: dict[str, Operation], record: Mapping[str, Any]) -> None:
    """Add the operation that a record starts, or replace the one that it changes.

    A record has its `kind`, the id of its `operation`, its time `at`, and in a team's shared journal the `machine` that
    wrote it. A record of a step also has the step's `number`, and by kind `before` (started), `found` (done) or `error`
    and perhaps `cause` (failed or hindered). Records that belong to no known operation are ignored.
    """
    operation_id = record.get("operation")
    if not isinstance(operation_id, str):
        return
    if record["kind"] == "operation-started":
        _add_operation(operations_by_id, operation_id, record)
    elif operation_id in operations_by_id:
        # A garbled record is left out: its step stays uncertain, and resuming checks whether it happened.
        with suppress(KeyError, TypeError, ValueError, OverflowError):
            operations_by_id[operation_id] = _apply_to_operation(operations_by_id[operation_id], record)


def _add_operation(operations_by_id: dict[str, Operation], operation_id: str, record: Mapping[str, Any]) -> None:
    """Add the operation of an `operation-started` record, unless its plan cannot be read."""
    try:
        operation = new_operation(operation_id, plan_from_record(restore_advice(record)["plan"]))
    except KeyError, TypeError, ValueError, OverflowError:
        return
    moment = _record_time(record)
    operations_by_id[operation_id] = replace(
        operation,
        started_at=moment,
        updated_at=moment,
        caller=str(record.get("caller", "")),
        os_user=str(record.get("os_user", "")),
        machine=str(record.get("machine", "")),
    )


def _apply_to_operation(operation: Operation, record: Mapping[str, Any]) -> Operation:
    """Return the operation after one more of its records. A record of an unknown kind only updates its time."""
    operation = replace(operation, updated_at=_record_time(record) or operation.updated_at)
    kind = record["kind"]
    machine = str(record.get("machine", ""))
    if kind == "operation-resumed":
        overridden = map(precondition_from_record, record.get("overridden", ()))
        return replace(operation, machine=machine, overridden=(*operation.overridden, *overridden))
    if machine != operation.machine and kind != "operation-abandoned":
        return operation  # a late record of a machine from which another one has taken the operation over
    if kind in _FINAL_STATES:
        final_results = dict(record.get("found", {}))
        return replace(
            _with_early_end(operation, final_results),
            state=_FINAL_STATES[kind],
            reason=str(record.get("reason", "")),
            shortfall=str(final_results[ENDED_EARLY]) if ENDING_WHY in final_results else "",
        )
    if kind == FELL_SHORT:
        return replace(operation, shortfall=str(record["shortfall"]))
    if kind in _STEP_UPDATES and 1 <= record["number"] <= len(operation.steps):
        update = _STEP_UPDATES[kind]
        index = record["number"] - 1
        steps = list(operation.steps)
        steps[index] = update(steps[index], restore_advice(record, operation.plan.cluster_id))
        return replace(operation, steps=tuple(steps))
    return operation


def _with_early_end(operation: Operation, final_results: Mapping[str, Any]) -> Operation:
    """If a check has ended the operation early, note what has happened instead at the step that did not run."""
    if ENDED_EARLY not in final_results or ENDED_EARLY in operation.found or not operation.left:
        return operation
    skipped = operation.left[0]
    steps = list(operation.steps)
    steps[skipped.number - 1] = replace(skipped, found={ENDED_EARLY: str(final_results[ENDED_EARLY])})
    return replace(operation, steps=tuple(steps))


def _record_time(record: Mapping[str, Any]) -> datetime | None:
    if isinstance(record.get("at"), str):
        return datetime.fromisoformat(record["at"])
    return None


def _mark_started(step: StepRecord, record: Mapping[str, Any]) -> StepRecord:
    before = dict(record.get("before", {}))
    return replace(step, state=StepState.UNCERTAIN, before=before, error="", cause=None, failed_at=None)


def _mark_done(step: StepRecord, record: Mapping[str, Any]) -> StepRecord:
    found = {name: str(value) for name, value in dict(record["found"]).items()}
    return replace(step, state=StepState.DONE, found=found, error="", cause=None)


def _mark_failed(step: StepRecord, record: Mapping[str, Any]) -> StepRecord:
    """Mark a step as failed if it is `certain` to have changed nothing; otherwise it stays uncertain."""
    state = StepState.FAILED if record.get("certain") else StepState.UNCERTAIN
    return replace(
        step, state=state, error=str(record["error"]), cause=_stored_cause(record), failed_at=_record_time(record)
    )


def _note_refusal(step: StepRecord, record: Mapping[str, Any]) -> StepRecord:
    # This attempt never started, so the state that an earlier attempt left stays.
    return replace(step, error=str(record["error"]), cause=_stored_cause(record))


def _stored_cause(record: Mapping[str, Any]) -> FailureCause | None:
    """Return the cause in the record of a failure; None if it has none, or one that this release does not know."""
    if "cause" in record:
        return next((cause for cause in FailureCause if cause == record["cause"]), None)
    text = str(record["error"])
    return next((cause for start, cause in _CAUSES_BY_STORED_TEXT.items() if text.startswith(start)), None)


_FINAL_STATES: Mapping[str, OperationState] = {
    "operation-finished": OperationState.FINISHED,
    "operation-refused": OperationState.REFUSED,
    "operation-abandoned": OperationState.ABANDONED,
}
_STEP_UPDATES: Mapping[str, Callable[[StepRecord, Mapping[str, Any]], StepRecord]] = {
    "step-started": _mark_started,
    "step-done": _mark_done,
    "step-failed": _mark_failed,
    "step-hindered": _note_refusal,
}

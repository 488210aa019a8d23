"""Runs the steps of one operation, so that another process can resume it after a crash.

`Operations` takes the lock and calls `OperationRun.events`.

`OperationChecks` says which checks are due before a step. The step is written to the journal before it starts.

A finished step is never repeated. A step that was started but has no result is *uncertain*. For example, CreateHsm was
sent and the connection broke: on resuming, the action's `look` first searches for the new HSM, so that no second one is
bought. The step stays uncertain until it is done, because a retry that is refused proves nothing about the earlier
attempt.
"""

import logging
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from hsmctl.aws.account import Account
from hsmctl.aws.cluster import next_command
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.clock import Clock, raise_if_stopped
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Unreachable, UsageError
from hsmctl.base.polling import DuringOutage, outlast_outage
from hsmctl.change.action import Action, CannotTell
from hsmctl.change.playbook import Playbook
from hsmctl.change.rules.event import (
    ENDED_EARLY,
    ENDING_FIX,
    ENDING_WHY,
    AfterPause,
    Event,
    OperationFinished,
    OperationStarted,
    StepDone,
    StepProgress,
    StepStarted,
)
from hsmctl.change.rules.operation import (
    FELL_SHORT,
    FailedUnanswered,
    NotAccepted,
    Operation,
    OperationFailed,
    StepRecord,
    StepResults,
    StepState,
    failure_fields,
)
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import PROMPT_SECONDS
from hsmctl.change.safety import OperationChecks, with_resuming_advice
from hsmctl.change.storage import Journal

_logger = logging.getLogger(__name__)

_PAUSE_SECONDS = 5.0
_CHECKS_VALID = timedelta(minutes=5)
"""How long after its checks a step with `fresh_checks` may still make its change."""
_CHECKS_REPEATED = timedelta(minutes=4)
"""The age at which a check is repeated before the step, so that it is still valid during the step."""
_MOST_CHECKS = 3
"""How often the safety checks of a step are run, if one of them waits until the others are out of date."""

_CERTAIN_FAILURES = (Conflict, Denied, DeviceError, NotAccepted, UsageError)
"""After these errors an attempt certainly changed nothing; after any other error that is unknown."""


class _Overtaken(Exception):
    """Ends an operation whose remaining steps have become pointless, or must be left out."""

    def __init__(self, results: StepResults) -> None:
        super().__init__(results[ENDED_EARLY])
        self.results = results


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRun:
    """One operation while it runs."""

    operation: Operation
    playbook: Playbook
    clock: Clock
    journal: Journal
    account: Account
    confirm_lock: Callable[[], None]
    """Raises an error unless this process still holds the lock on the target."""
    checks: OperationChecks
    _done: dict[int, StepResults] = field(default_factory=dict)
    """The results of the steps that this run has finished, by their numbers."""

    def events(self) -> Generator[Event, None, OperationFinished]:
        """Run the unfinished steps, and yield events about their progress. Nothing runs unless they are consumed.

        The journal stores each step's results under `found`. The last event is returned instead, for the caller.
        """
        operation = self.operation
        yield OperationStarted(operation.operation_id, operation.plan)
        results = operation.found
        for record in operation.left:
            if ENDED_EARLY in results:
                break
            try:
                step_results = yield from self._run_step(record, results)
            except _Overtaken as overtaken:
                results.update(overtaken.results)
                break
            results.update(step_results)
            self._done[record.number] = step_results
            self.checks.read_back(record.number, results)
            if record.step.effect is Effect.WAIT:
                self.checks.note_pause()
        self._record("operation-finished", found=results)
        self.playbook.afterwards(operation.plan)
        try:
            self.playbook.check_result(operation.plan, self.checks.final_results(results))
            self.checks.check_complete()
        except HsmctlError as error:
            record_shortfall(self.journal, operation.operation_id, error)
            raise
        return OperationFinished(operation.operation_id, results)

    def _run_step(self, record: StepRecord, results: StepResults) -> Generator[Event, None, StepResults]:
        """Run one step unless it has already happened, and return its results.

        For an action with `fresh_checks`, one slow check can make the earlier ones too old. Those are then repeated, in
        at most `_MOST_CHECKS` rounds.

        Args:
            record: The step with its state in the journal; `changed` means that an earlier attempt may have changed
                something.
        """
        raise_if_stopped()
        action = self.playbook.action(record.step)
        step_results = yield from self._earlier_results(record, action, results)
        if step_results is not None:
            yield StepStarted(record.number, record.step)
        else:
            for precondition in record.step.preconditions:
                if awaited := precondition.marks.waits_for:
                    yield StepProgress(record.number, f"waiting for {awaited}", timedelta())
            check_times: dict[int, datetime] = {}
            for _ in range(_MOST_CHECKS):
                began = self.clock.now()
                before = yield from self._prepare(record, action, results, check_times)
                checked_at = min((began, *check_times.values()))
                if not action.fresh_checks or self.clock.now() - checked_at < _CHECKS_REPEATED:
                    break
            raise_if_stopped()  # the checks can take minutes
            number = record.number
            announce = partial(self._record, "step-started", number=number, action=record.step.action, before=before)
            yield from self._call(record, announce, is_wait=record.only_waits)
            yield from self._confirm_lock(record)
            yield StepStarted(number, record.step)
            step_results = yield from self._attempt(record, action, {**results, **before}, checked_at)
        self._record("step-done", number=record.number, found=dict(step_results))
        yield StepDone(record.number, step_results)
        return step_results

    def _call[T](self, record: StepRecord, call: Callable[[], T], *, is_wait: bool) -> Generator[Event, None, T]:
        """Return the value of `call`. As part of a wait it is repeated during an outage, which counts as a pause."""
        if not is_wait:
            return call()
        began = self.clock.now()
        waiting = outlast_outage(call, self.clock)
        while True:
            try:
                text = next(waiting)
            except StopIteration as end:
                value: T = end.value
                return value
            self.checks.note_pause()
            yield StepProgress(record.number, text, self.clock.now() - began)

    def _confirm_lock(self, record: StepRecord) -> Generator[Event]:
        """Check that the lock is still held.

        This comes after `step-started` is recorded, so that a machine which takes the lock later is sure to see that
        record.
        """
        try:
            yield from self._call(record, self.confirm_lock, is_wait=record.only_waits)
        except HsmctlError as error:
            self._record("step-failed", number=record.number, **failure_fields(error), certain=not record.changed)
            raise

    def _attempt(
        self, record: StepRecord, action: Action[Any], results: StepResults, checked_at: datetime
    ) -> Generator[Event, None, StepResults]:
        """Run the step and return its results; a failure is recorded, with whether it certainly changed nothing.

        `OperationFailed` means that resuming cannot succeed, so it abandons the operation.

        Args:
            checked_at: When the oldest of the step's checks was made.
        """
        expires = None
        if action.fresh_checks:
            expires = checked_at + _CHECKS_VALID
        run = action.retry if record.changed else action.run
        try:
            with closing(self.playbook.around_run(record.step, results, run(results))) as progress:
                return (yield from self._relay_progress(record, results, progress, expires))
        except HsmctlError as error:
            is_cut_off = isinstance(error, FailedUnanswered) or (isinstance(error, DeviceError) and error.is_cut_off)
            certain = isinstance(error, _CERTAIN_FAILURES) and not is_cut_off and not record.changed
            self._record("step-failed", number=record.number, **failure_fields(error), certain=certain)
            self._close_if_over(error, record)
            if isinstance(error, CloudHsmRefusal):
                raise self._add_cluster_state(error, results.get("cluster_id", "")) from error
            raise

    def _add_cluster_state(self, error: Conflict, cluster_id: str) -> Conflict:
        """Return AWS's refusal with the cluster's state added, and the command that suits that state."""
        try:
            cluster = self.account.cluster(cluster_id)
        except HsmctlError:
            return error
        return Conflict(f"{error.what}, {cluster_id} is {cluster.state}", error.why, next_command(cluster))

    def _earlier_results(
        self, record: StepRecord, action: Action[Any], results: StepResults
    ) -> Generator[Event, None, StepResults | None]:
        """Return the results of an uncertain step if it has happened, or None if the step must run.

        Raises Conflict if the step may have happened, and hsmctl cannot find out.
        """
        if record.state is not StepState.UNCERTAIN:
            return None
        # Counted from now: a machine that slept may have sent the request long after the step's recorded start.
        deadline = self.clock.monotonic() + action.late
        look = partial(action.look, {**results, **record.before})
        has_waited = False
        while True:
            try:
                step_results = yield from self._call(record, look, is_wait=has_waited)
            except CannotTell:
                raise self._unknown_outcome(record) from None
            if step_results is not None:
                return step_results
            seconds_left = deadline - self.clock.monotonic()
            if seconds_left <= 0:
                return None
            text = f"the earlier request may still complete; retrying in {seconds_left:.0f} s"
            yield StepProgress(record.number, text, timedelta())
            self.clock.sleep(min(seconds_left, _PAUSE_SECONDS))
            has_waited = True

    def _unknown_outcome(self, record: StepRecord) -> Conflict:
        operation_id = self.operation.operation_id
        return Conflict(
            f"step {record.number} of {operation_id} may or may not have run",
            f"hsmctl cannot check it ({record.step.says})",
            "check it yourself, then "
            + Command("operation abandon", operation_id, cluster=None, options={"--reason": Blank("TEXT")}),
        )

    def _prepare(
        self, record: StepRecord, action: Action[Any], results: StepResults, check_times: dict[int, datetime]
    ) -> Generator[Event, None, StepResults]:
        """Refuse the step if a check fails, and return what to store at its start."""

        def check() -> None:
            try:
                self._end_if_overtaken()
                self._read_secrets(record, action)
                self._check(record, results, check_times)
            except HsmctlError:
                check_times.clear()  # no check from before an outage counts after it
                raise

        has_waiting_check = any(planned.marks.waits_for for planned in record.step.preconditions)
        try:
            yield from self._call(record, check, is_wait=record.only_waits or has_waiting_check)
            return action.before({**results, **record.before})
        except HsmctlError as error:
            # Unlike "step-failed", this record means that the step was refused before it started.
            self._record("step-hindered", number=record.number, **failure_fields(error))
            self._close_if_over(error, record)
            raise

    def _read_secrets(self, record: StepRecord, action: Action[Any]) -> None:
        """Ask for the secrets of a step that has guards, so that no prompt comes between those and its change."""
        if not self.playbook.impact(record.step):
            return
        secrets = action.secrets(self.operation.with_done(self._done))
        for secret in sorted(secrets, key=lambda secret: secret.turn):
            began = self.clock.monotonic()
            secret.read()
            if self.clock.monotonic() - began > PROMPT_SECONDS:
                self.checks.note_pause()

    def _check(self, record: StepRecord, results: StepResults, check_times: dict[int, datetime]) -> None:
        """Make the checks that are due before a step, except those that are younger than `_CHECKS_REPEATED`.

        The readers of one round share what they read, so a check may rest on data from the start of the round, and its
        age counts from there. Its own duration does not count: listing thousands of keys takes longer than a check is
        valid, so such a check could never be recent enough.

        Args:
            check_times: The time from which each precondition's age counts, by its position in the list; it is updated
                here.
        """
        began = self.clock.now()
        self._check_state(record.step, results.get("cluster_id"))
        with self.playbook.open_readers() as readers:
            for position, planned in enumerate(self.checks.due(record)):
                if position in check_times and began - check_times[position] < _CHECKS_REPEATED:
                    continue
                started = self.clock.monotonic()  # it stands still while this machine sleeps
                self._enforce(self.checks.read(planned, readers, results))
                check_times[position] = began + timedelta(seconds=self.clock.monotonic() - started)
        if self.checks.is_outdated(record.step):
            for check in self.checks.plan_again(self.operation.with_done(self._done)):
                self._enforce(check)

    def _enforce(self, check: Precondition) -> None:
        """Raise Conflict if a repeated check has failed. Warn if it is incomplete now, but was not in the plan."""
        if (outcome := check.marks.ends_early) and not check.waived:
            raise _Overtaken({ENDED_EARLY: outcome, ENDING_WHY: check.why, ENDING_FIX: check.fix})
        if not check.met and self._has_changed_something() and not self._stop_note():
            check = with_resuming_advice(check, self.operation.operation_id)
        check.check()
        if check.unknown:
            incomplete = {planned.key or planned.what for planned in self.operation.plan.checks if planned.unknown}
            if (check.key or check.what) not in incomplete:
                _logger.warning("could not check again that %s: %s", check.what, check.why, extra={"is_note": True})

    def _close_if_over(self, error: HsmctlError, record: StepRecord) -> None:
        """Close an operation that failed for good or before it changed anything, because there is nothing to resume.

        A wait raises Conflict for a state from which AWS cannot finish, such as a failed copy.
        """
        if isinstance(error, Conflict):
            with suppress(HsmctlError):
                self._end_if_overtaken()
        may_have_changed = record.changed or isinstance(error, FailedUnanswered)
        if isinstance(error, Conflict) and not may_have_changed and (note := self._stop_note()):
            self._record("operation-abandoned", reason=str(error))
            raise OperationFailed(error.what, error.why + f"; {note}", error.hint) from error
        is_last_wait = record.waits_for_aws and record.number == len(self.operation.steps)
        is_in_vain = is_last_wait and isinstance(error, Conflict) and not isinstance(error, CloudHsmRefusal)
        if isinstance(error, OperationFailed) or is_in_vain:
            self._record("operation-abandoned", reason=str(error))
        elif not self._has_changed_something():
            self._record("operation-refused")

    def _end_if_overtaken(self) -> None:
        if why := self.playbook.overtaken(self.operation.plan):
            raise _Overtaken({ENDED_EARLY: why})

    def _stop_note(self) -> str:
        return self.playbook.stop_note(self.operation.with_done(self._done))

    def _has_changed_something(self) -> bool:
        operations_by_id = {operation.operation_id: operation for operation in self.journal.summary().operations}
        return operations_by_id[self.operation.operation_id].changed

    def _relay_progress(
        self, record: StepRecord, results: StepResults, run: Generator[str, None, StepResults], expires: datetime | None
    ) -> Generator[Event, None, StepResults]:
        """Yield the progress texts of a running step as events, and return its results.

        Raises Unreachable if the step reports progress after `expires`, when its checks are too old.
        """
        step = record.step
        began = self.clock.now()
        are_checks_slow = False
        had_outage = False
        while True:
            try:
                text = next(run)
            except StopIteration as end:
                if had_outage and record.number < len(self.operation.steps):  # the next step needs a team's bucket
                    with suppress(HsmctlError):  # that step reports it
                        yield from self._call(record, self.confirm_lock, is_wait=True)
                return dict(end.value or {})
            had_outage |= isinstance(text, DuringOutage) and record.only_waits
            yield StepProgress(record.number, text, self.clock.now() - began, step.usual)
            if isinstance(text, AfterPause):
                if are_checks_slow:  # every further quorum token would expire during them too
                    _logger.warning("only the quick safety checks are repeated; the others would outlast the approval")
                else:
                    self.checks.note_pause()
                checks_began = self.clock.monotonic()
                self._check(record, results, {})
                are_checks_slow |= self.clock.monotonic() - checks_began > _CHECKS_VALID.total_seconds()
            if expires or isinstance(text, AfterPause):  # the step's change is still to come
                raise_if_stopped()
            if expires and self.clock.now() > expires:
                why = "the safety checks are out of date, for example because this machine slept"
                raise Unreachable(
                    step.says, why, Command("operation resume", self.operation.operation_id, cluster=None)
                )

    def _check_state(self, step: Step, cluster_id: str | None) -> None:
        """Refuse a step that the cluster's current state does not allow; empty `step.states` allow any."""
        if not step.states or cluster_id is None:
            return
        state = self.account.cluster(cluster_id).state
        if state not in step.states:
            allowed_states = ", ".join(sorted(step.states))
            raise Conflict(
                f"{cluster_id} is {state}",
                f"{step.action} needs state {allowed_states}",
                Command("cluster show", cluster=cluster_id),
            )

    def _record(self, kind: str, **fields: object) -> None:
        self.journal.append(kind, {"operation": self.operation.operation_id, **fields})


def record_shortfall(journal: Journal, operation_id: str, error: HsmctlError) -> None:
    """Record the error with which the change of a finished operation ends. It matters more than one of the journal."""
    with suppress(HsmctlError):
        journal.append(FELL_SHORT, {"operation": operation_id, "shortfall": str(error)})


def run_without_lock(plan: Plan, playbook: Playbook, clock: Clock) -> Generator[Event, None, dict[int, StepResults]]:
    """Run the first steps of a plan that need no lock, and return their results by number. Nothing is recorded."""
    results_by_number: dict[int, StepResults] = {}
    for number, step in enumerate(plan.steps, 1):
        raise_if_stopped()
        if not playbook.knows(step) or playbook.action(step).needs_lock:
            break
        if number == 1:
            yield OperationStarted("", plan)
        yield StepStarted(number, step)
        began = clock.now()
        with closing(playbook.action(step).run({"cluster_id": plan.target})) as progress:
            try:
                while True:
                    yield StepProgress(number, next(progress), clock.now() - began)
            except StopIteration as end:
                results_by_number[number] = end.value
        yield StepDone(number, results_by_number[number])
    return results_by_number

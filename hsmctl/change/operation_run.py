"""Runs the steps of one operation (a plan that was started), so that another process can resume it after a crash.

`Operations` takes the lock and calls `OperationRun.events`. This module knows no concrete step: each area supplies a
`Playbook`, with a `Runner` for each kind of step and a *reader* that checks each kind of precondition again.

Preconditions are checked before every step, and the step is written to the journal before it starts. Steps that only
wait change nothing, so the plan's own preconditions are not checked before them.

A finished step is never repeated. A step that was started but has no result is *uncertain*. For example, CreateHsm was
sent and the connection broke: on resuming, the runner's `look` first searches for the new HSM, so that no second one is
bought. The step stays uncertain until it is done, because a retry that is refused proves nothing about the earlier
attempt.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.aws.account import Account
from hsmctl.aws.cluster import next_command
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Unreachable, UsageError
from hsmctl.change.rules.event import Event, OperationFinished, OperationStarted, StepDone, StepProgress, StepStarted
from hsmctl.change.rules.operation import Operation, OperationFailed, StepRecord, StepResults, StepState
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.precondition import WAITS_FOR
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.change.storage import Journal
from hsmctl.change.surroundings import NameMeanings

_logger = logging.getLogger(__name__)

Run = Callable[[Step, StepResults], Generator[str, None, StepResults]]
"""Runs one step: yields progress texts and returns results for later steps."""

Reader = Callable[[Precondition, StepResults], Precondition]
"""Checks a precondition again and returns it with the new result."""

_PAUSE_SECONDS = 5.0
_CHECKS_VALID = timedelta(minutes=5)
"""How long after its checks a step with `fresh_checks` may still make its change."""
_CHECKS_REPEATED = timedelta(minutes=4)
"""The age at which a check is repeated before the step, so that it is still valid during the step."""
_MOST_CHECKS = 3
"""How often the safety checks of a step are run, if one of them waits until the others are out of date."""

_CERTAIN_FAILURES = (Conflict, Denied, DeviceError, UsageError)
"""After these errors an attempt certainly changed nothing; after any other error that is unknown."""


@dataclass(frozen=True, slots=True)
class Runner:
    """The functions that perform one kind of step, such as creating an HSM. Only `run` is required.

    Most of them get the step and the results of the earlier steps.
    """

    run: Run
    look: Callable[[Step, StepResults], StepResults | None] | None = None
    """Finds out whether an uncertain step has happened: returns its results, or None if it has not. The results that it
    gets include those of `before`. Without `look`, an uncertain change cannot be resumed."""
    before: Callable[[Step, StepResults], StepResults] | None = None
    """Returns values to store when the step starts, such as the existing ids, so that `look` can decide later."""
    retry: Run | None = None
    """Runs instead of `run` if an earlier attempt may have changed something."""
    late: float = 0.0
    """For how many seconds an unanswered request can still take effect; `look` is repeated for this long."""
    fresh_checks: bool = False
    """Whether the step is stopped if its checks have become too old, for example because the machine slept. The age is
    tested at each progress text, so `run` must yield one right before its change, and none after."""
    uses: Callable[[Step, StepResults], Uses] = lambda _, __: Uses()
    """Names the files, client hosts, tokens and settings that the step still needs."""
    secrets: Callable[[Step, Operation], Iterable[StepSecret]] = lambda _, __: ()
    """Names what the step may prompt for, so that the terminal UI can ask before the operation starts."""
    upgrade: Callable[[Step, Plan], Step] = lambda step, _: step
    """Fills in, from the rest of the plan, what a step lacks because an earlier version stored it."""


@dataclass(frozen=True, slots=True)
class Playbook:
    """All that is needed to run the plans of one command noun, such as `cluster` or `key`."""

    runners: Mapping[str, Runner]
    """The runners by `Step.action`."""
    readers: Mapping[str, Reader] = field(default_factory=dict)
    """The functions that check preconditions again, by `Precondition.key`."""
    looking: Callable[[], AbstractContextManager[Mapping[str, Reader]]] | None = None
    """Opens readers that share their connections for one round of checks; if None, `readers` are used."""
    surroundings: NameMeanings = field(default_factory=NameMeanings)
    """What the names of hosts, tokens and settings refer to in this process; `app/plans.py` sets it."""
    starting: Callable[[Plan], Plan] = lambda plan: plan
    """Gives the steps what was typed when the plan was confirmed, such as the reason for waiving a check.

    It is called before anything is recorded, and raises an error to refuse the start.
    """
    resuming: Callable[[Operation], None] = lambda _: None
    """Checks again what the plan found out once, before an operation is resumed; raises an error to refuse that."""
    risk: Callable[[Operation], str] = lambda _: ""
    """A sentence about a danger that lasts while the operation stays where it is; empty if there is none."""
    afterwards: Callable[[Plan], None] = lambda _: None
    """Called when an operation has finished, and raises nothing; `app/plans.py` sets it."""
    check_result: Callable[[Plan, StepResults], None] = lambda _, __: None
    """Raises Partial if a finished operation has not achieved all that was asked; there is nothing to resume then."""

    def with_required_check(
        self, action: str, key: str, reader: Reader, add_check: Callable[[Step, Plan], Step]
    ) -> Playbook:
        """Return a playbook in which no step of `action` runs without the check `key`, whoever planned it.

        Args:
            reader: Repeats that check before the step.
            add_check: Returns the step with the check added; it is called for a step that lacks it.
        """
        runner = self.runners[action]

        def upgrade(step: Step, plan: Plan) -> Step:
            step = runner.upgrade(step, plan)
            if any(precondition.key == key for precondition in step.preconditions):
                return step
            return add_check(step, plan)

        runners = {**self.runners, action: replace(runner, upgrade=upgrade)}
        return replace(self, runners=runners, readers={**self.readers, key: reader})

    def uses(self, operation: Operation) -> list[Uses]:
        """Return the files, hosts, tokens and settings that each unfinished step uses."""
        steps = (record.step for record in operation.left if record.step.action in self.runners)
        return [self.runners[step.action].uses(step, operation.found) for step in steps]

    def prepare_resume(self, operation: Operation) -> Operation:
        """Return the operation with its steps upgraded, after checking that it may be resumed in this process.

        Raises Conflict if a remaining step would use other files, hosts or tokens than were planned.
        """
        upgraded = self.upgrade_steps(operation)
        self.surroundings.check(upgraded, self.uses(upgraded))
        return upgraded

    def upgrade_steps(self, operation: Operation) -> Operation:
        """Return the operation with each step completed by its runner's `upgrade`."""
        records = []
        for record in operation.steps:
            runner = self.runners.get(record.step.action)
            if runner is not None:
                record = replace(record, step=runner.upgrade(record.step, operation.plan))
            records.append(record)
        return replace(operation, steps=tuple(records))

    def open_readers(self) -> AbstractContextManager[Mapping[str, Reader]]:
        """Return a context manager that yields the readers for one round of checks."""
        if self.looking:
            return self.looking()
        return nullcontext(self.readers)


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

    def events(self) -> Iterator[Event]:
        """Run the unfinished steps, and yield events about their progress. Nothing runs unless they are consumed.

        `operation.left` are the unfinished steps. `operation.found` has the cluster's id and the results of the
        finished steps, as texts by name; each step adds its own. The journal stores results under `found` too.
        """
        operation = self.operation
        yield OperationStarted(operation.operation_id, operation.plan)
        results = operation.found
        for record in operation.left:
            step_results = yield from self._run_step(record, results)
            results.update(step_results)
        self._record("operation-finished", found=results)
        self.playbook.afterwards(operation.plan)
        self.playbook.check_result(operation.plan, results)
        yield OperationFinished(operation.operation_id, results)

    def _run_step(self, record: StepRecord, results: StepResults) -> Generator[Event, None, StepResults]:
        """Run one step unless it has already happened, and return its results.

        The order is: check the preconditions, record the start, confirm the lock, run the step, and record its results.
        For a runner with `fresh_checks`, one slow check can make the earlier ones too old. Those are then repeated, in
        at most `_MOST_CHECKS` rounds.

        Args:
            record: The step with its state in the journal; `changed` means that an earlier attempt may have changed
                something.
            results: The results of the earlier steps.
        """
        runner = _find_runner(self.playbook, record.step)
        step_results = yield from self._earlier_results(record, runner, results)
        if step_results is not None:
            yield StepStarted(record.number, record.step)
        else:
            for precondition in record.step.preconditions:
                # This input marks a check that can take minutes, and says what it waits for.
                if WAITS_FOR in precondition.inputs:
                    yield StepProgress(record.number, f"waiting for {precondition.inputs[WAITS_FOR]}", timedelta())
            check_times: dict[int, datetime] = {}
            for _ in range(_MOST_CHECKS):
                began = self.clock.now()
                before = self._prepare(record, runner, results, check_times)
                checked_at = min((began, *check_times.values()))
                if not runner.fresh_checks or self.clock.now() - checked_at < _CHECKS_REPEATED:
                    break
            number = record.number
            self._record("step-started", number=number, action=record.step.action, before=before)
            self._confirm_lock(record)
            yield StepStarted(number, record.step)
            step_results = yield from self._attempt(record, runner, results, checked_at)
        self._record("step-done", number=record.number, found=dict(step_results))
        yield StepDone(record.number, step_results)
        return step_results

    def _confirm_lock(self, record: StepRecord) -> None:
        """Check that the lock is still held.

        This comes after `step-started` is recorded, so that a machine which takes the lock later is sure to see that
        record.
        """
        try:
            self.confirm_lock()
        except HsmctlError as error:
            self._record("step-failed", number=record.number, error=str(error), certain=not record.changed)
            raise

    def _attempt(
        self, record: StepRecord, runner: Runner, results: StepResults, checked_at: datetime
    ) -> Generator[Event, None, StepResults]:
        """Run the step and return its results; a failure is recorded, with whether it certainly changed nothing.

        That is certain only after one of the `_CERTAIN_FAILURES`, if the call to the device was not cut off, and if no
        earlier attempt may have changed something. `OperationFailed` means that resuming cannot succeed, so it abandons
        the operation.

        Args:
            checked_at: When the oldest of the step's checks was made.
        """
        expires = None
        if runner.fresh_checks:
            expires = checked_at + _CHECKS_VALID
        run = runner.run
        if runner.retry and record.changed:
            run = runner.retry
        try:
            return (yield from self._relay_progress(record.number, record.step, run(record.step, results), expires))
        except HsmctlError as error:
            is_cut_off = isinstance(error, DeviceError) and error.is_cut_off
            certain = isinstance(error, _CERTAIN_FAILURES) and not is_cut_off and not record.changed
            self._record("step-failed", number=record.number, error=str(error), certain=certain)
            if isinstance(error, OperationFailed):
                self._record("operation-abandoned", reason=str(error))
                raise
            self._close_if_unchanged()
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
        self, record: StepRecord, runner: Runner, results: StepResults
    ) -> Generator[Event, None, StepResults | None]:
        """Return the results of an uncertain step if it has happened, or None if the step must run.

        Raises Conflict if the step may have happened, and hsmctl cannot find out.
        """
        if record.state is not StepState.UNCERTAIN:
            return None
        if runner.look is not None:
            # Counted from now: a machine that slept may have sent the request long after the step's recorded start.
            deadline = self.clock.monotonic() + runner.late
            results_and_before = {**results, **record.before}
            while True:
                step_results = runner.look(record.step, results_and_before)
                if step_results is not None:
                    return step_results
                seconds_left = deadline - self.clock.monotonic()
                if seconds_left <= 0:
                    return None
                text = f"the earlier request may still complete; retrying in {seconds_left:.0f} s"
                yield StepProgress(record.number, text, timedelta())
                self.clock.sleep(min(seconds_left, _PAUSE_SECONDS))
        if record.step.effect is Effect.WAIT:
            return None
        raise Conflict(
            f"step {record.number} of {self.operation.operation_id} may or may not have run",
            f"hsmctl cannot check it ({record.step.says})",
            "check it yourself, then "
            + Command(
                "operation abandon", self.operation.operation_id, cluster=None, options={"--reason": Blank("TEXT")}
            ),
        )

    def _prepare(
        self, record: StepRecord, runner: Runner, results: StepResults, check_times: dict[int, datetime]
    ) -> StepResults:
        """Check the preconditions again, refuse the step if one is not met, and return what to store at its start.

        Only a precondition with a `key` has a reader and is checked again. A check that is younger than
        `_CHECKS_REPEATED` is skipped.

        The readers of one round share what they read, so a check may rest on data from the start of the round, and its
        age counts from there. Its own duration does not count: listing thousands of keys takes longer than a check is
        valid, so such a check could never be recent enough.

        Args:
            check_times: The time from which each precondition's age counts, by its position in the list; it is updated
                here.
        """
        step = record.step
        began = self.clock.now()
        preconditions = step.preconditions
        if step.effect is not Effect.WAIT:
            preconditions = (*self.operation.plan.preconditions, *preconditions)
        try:
            self._check_state(step, results.get("cluster_id"))
            with self.playbook.open_readers() as readers:
                for position, precondition in enumerate(preconditions):
                    is_recent = position in check_times and began - check_times[position] < _CHECKS_REPEATED
                    if precondition.key and not is_recent:
                        started = self.clock.monotonic()  # it stands still while this machine sleeps
                        self._enforce_repeated_check(precondition, readers[precondition.key](precondition, results))
                        check_times[position] = began + timedelta(seconds=self.clock.monotonic() - started)
            if runner.before:
                return runner.before(step, results)
        except HsmctlError as error:
            # Unlike "step-failed", this record means that the step was refused before it started.
            self._record("step-hindered", number=record.number, error=str(error))
            self._close_if_unchanged()
            raise
        return {}

    def _enforce_repeated_check(self, planned: Precondition, repeated: Precondition) -> None:
        """Raise Conflict if a repeated check has failed. Warn if it is incomplete now, but was not when planned.

        A precondition is `met` if it holds or was waived, and `unknown` if it could be checked only in part or not at
        all.

        Its `waiver` is the option that overrides it, such as --allow-outage, which its advice may name. `operation
        resume` takes no such option. So if the operation has changed something and therefore stays open, the advice
        also says how to end it. It does not say to repeat the command, which for a replacement would buy a second HSM.

        Args:
            planned: The precondition with its result when the plan was made.
            repeated: The same precondition with its present result.
        """
        if not repeated.met and repeated.waiver and self._has_changed_something():
            operation_id = self.operation.operation_id
            abandon = Command("operation abandon", operation_id, cluster=None, options={"--reason": Blank("TEXT")})
            scope = f"; {repeated.waiver} covers only what a plan has found, so to use it, "
            fix = repeated.fix + scope + "end this operation and see what it has left: " + abandon
            repeated = replace(repeated, fix=fix)
        repeated.check()
        if repeated.unknown and not planned.unknown:
            _logger.warning("could not check again that %s: %s", planned.what, repeated.why)

    def _close_if_unchanged(self) -> None:
        """Close an operation that failed before it changed anything, because there is nothing to resume."""
        if not self._has_changed_something():
            self._record("operation-refused")

    def _has_changed_something(self) -> bool:
        operations_by_id = {operation.operation_id: operation for operation in self.journal.summary().operations}
        return operations_by_id[self.operation.operation_id].changed

    def _relay_progress(
        self, number: int, step: Step, run: Generator[str, None, StepResults], expires: datetime | None
    ) -> Generator[Event, None, StepResults]:
        """Yield the progress texts of a running step as events, and return its results.

        Raises Unreachable if the step reports progress after `expires`, when its checks are too old.
        """
        began = self.clock.now()
        while True:
            try:
                text = next(run)
            except StopIteration as end:
                return dict(end.value or {})
            yield StepProgress(number, text, self.clock.now() - began, step.usual)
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


def _find_runner(playbook: Playbook, step: Step) -> Runner:
    """Return the runner for a step.

    Raises Conflict if this version of hsmctl does not know the step.
    """
    if step.action not in playbook.runners:
        raise Conflict(f"{step.action}: {step.says}", "this version of hsmctl does not know this step", "update hsmctl")
    return playbook.runners[step.action]

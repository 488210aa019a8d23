"""What an area declares so that its plans can be checked, run and resumed: an `Action` for each kind of step."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Any

from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait
from hsmctl.change.action import Action, CannotTell, ServedAction
from hsmctl.change.rules.impact import AFFECTS_OTHERS, Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.change.surroundings import NameMeanings

Run = Callable[[Step, StepResults], Generator[str, None, StepResults]]
"""Runs one step: yields progress texts and returns results for later steps."""

Reader = Callable[[Precondition, StepResults], Precondition]
"""Checks a precondition again and returns it with the new result."""

Checks = Callable[[Sequence[Step], Operation], Iterable[Precondition]]
"""Makes a planner's checks again. It gets the unfinished steps of one kind, of which the first is about to start."""


def checked_by_step(_: Sequence[Step], __: Operation) -> tuple[Precondition, ...]:
    """Serve as the `checks` of a step that itself reads whose files it would replace, right before it writes."""
    return ()


@dataclass(frozen=True, slots=True)
class Runner:
    """The functions that perform one kind of step, such as creating an HSM. `run` and `impact` are required.

    Most of them get the step and the results of the earlier steps.
    """

    run: Run
    look: Callable[[Step, StepResults], StepResults | None] | None = None
    """Finds out whether an uncertain step has happened: returns its results, or None if it has not. The results that it
    gets include those of `before`. Without `look`, an uncertain change cannot be resumed."""
    before: Callable[[Step, StepResults], StepResults] | None = None
    """Returns values to store when the step starts, such as the existing ids, so that `look` can decide later.
    `run` gets them among its results, and so does `before` itself at the next attempt."""
    retry: Run | None = None
    """Runs instead of `run` if an earlier attempt may have changed something."""
    late: float = 0.0
    """For how many seconds an unanswered request can still take effect; `look` is repeated for this long."""
    fresh_checks: bool = False
    """Whether the step is stopped if its checks have become too old, for example because the machine slept. The age is
    tested at each progress text, so `run` must yield one right before its change, and none after."""
    needs_lock: bool = True
    """False for a repeatable step without checks. At the head of a plan it runs before the operation is recorded, so
    that it blocks no other change, not even after a crash."""
    uses: Callable[[Step, StepResults], Uses] = lambda _, __: Uses()
    """Names the files, client hosts, tokens and settings that the step still needs."""
    secrets: Callable[[Step, Operation], Iterable[StepSecret]] = lambda _, __: ()
    """Names what the step may prompt for, so that it is asked for before the last checks."""
    upgrade: Callable[[Step, Plan], Step] = lambda step, _: step
    """Fills in, from the rest of the plan, what a step lacks because an earlier version stored it."""
    impact: Impact | Callable[[Step], Impact] | None = None
    """What the step does, from which its guards follow."""
    to_finish: Callable[[Step, Plan], str] | None = None
    """Says how the change is later brought to an HSM that the host does not reach. If the answer is empty, or a step
    through a host has no such function, the plan has no override for an outage."""
    checks: Checks | None = None
    """Called after a prompt, an approval, a wait or an interruption. It calls the function that made the planner's
    checks, and may raise Conflict as that does. Checks with a `key` are ignored, because their readers repeat them."""
    reasons: Mapping[str, str] = field(default_factory=dict)
    """For a step that makes a check itself: by the option that overrides the check, the input that gets its reason."""


def _as_action(runner: Runner) -> ServedAction:
    class FromRunner(Action[None]):
        fresh_checks = runner.fresh_checks
        needs_lock = runner.needs_lock
        reasons = runner.reasons
        late = runner.late

        @classmethod
        def upgrade(cls, step: Step, plan: Plan, _: None) -> Step:
            return runner.upgrade(step, plan)

        @property
        def impact(self) -> Impact:
            if runner.impact is None:
                return Impact.NONE
            return runner.impact if isinstance(runner.impact, Impact) else runner.impact(self.planned)

        def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
            return runner.checks(steps, operation) if runner.checks else ()

        def uses(self, results: StepResults) -> Uses:
            return runner.uses(self.planned, results)

        def secrets(self, operation: Operation) -> Iterable[StepSecret]:
            return runner.secrets(self.planned, operation)

        def to_finish(self, plan: Plan) -> str | None:
            return runner.to_finish(self.planned, plan) if runner.to_finish else None

        def before(self, results: StepResults) -> StepResults:
            return runner.before(self.planned, results) if runner.before else {}

        def run(self, results: StepResults) -> Generator[str, None, StepResults]:
            return runner.run(self.planned, results)

        def retry(self, results: StepResults) -> Generator[str, None, StepResults]:
            return (runner.retry or runner.run)(self.planned, results)

        def look(self, results: StepResults) -> StepResults | None:
            return runner.look(self.planned, results) if runner.look else super().look(results)

    return ServedAction(FromRunner, None)


@dataclass(frozen=True, slots=True)
class Playbook:
    """All that is needed to run the plans of one command noun, such as `cluster` or `key`."""

    runners: Mapping[str, Runner] = field(default_factory=dict)
    """The kinds of step that are no class yet."""
    readers: Mapping[str, Reader] = field(default_factory=dict)
    """The functions that check preconditions again, by `Precondition.key`."""
    actions: Mapping[str, ServedAction] = field(default_factory=dict)
    """The kinds of step by `Step.action`."""
    shared_readers: Callable[[], AbstractContextManager[Mapping[str, Reader]]] = lambda: nullcontext({})
    """Opens the readers that all playbooks have, for one round of checks; `app/plans.py` sets it."""
    surroundings: NameMeanings = field(default_factory=NameMeanings)
    """What the names of hosts, tokens and settings refer to in this process; `app/plans.py` sets it."""
    starting: Callable[[Plan], Plan] = lambda plan: plan
    """Called before anything is recorded; raises an error to refuse the start."""
    resuming: Callable[[Operation], None] = lambda _: None
    """The same for an operation that is resumed. Unlike a check it may prompt, because a review does not call it."""
    risk: Callable[[Operation], str] = lambda _: ""
    """A sentence about a danger that lasts while the operation stays where it is; empty if there is none."""
    stop_note: Callable[[Operation], str] = lambda _: ""
    """For an operation that a refusal ends, because its command goes on from any state: what it leaves behind."""
    overtaken: Callable[[Plan], str] = lambda _: ""
    """Says what has made the rest of a running plan pointless, if anything has. The operation then ends early."""
    sequel: Callable[[Plan, StepResults], Plan | None] = lambda _, __: None
    """Plans what is left to do after an operation has ended early. It runs unasked, so the first plan must name it."""
    around_run: Callable[[Step, StepResults, Wait[StepResults]], Wait[StepResults]] = lambda _, __, run: run
    """Adds work to steps of many kinds alike. It gets a recorded step, the earlier results, and the step's own run."""
    afterwards: Callable[[Plan], None] = lambda _: None
    """Called when an operation has finished, and raises nothing; `app/plans.py` sets it."""
    check_result: Callable[[Plan, StepResults], None] = lambda _, __: None
    """Raises Partial if a finished operation has not achieved all that was asked; there is nothing to resume then."""

    def _served(self, step: Step) -> ServedAction:
        return _as_action(self.runners[step.action]) if step.action in self.runners else self.actions[step.action]

    def knows(self, step: Step) -> bool:
        """Return whether this version of hsmctl can run a step."""
        return step.action in self.actions or step.action in self.runners

    def action(self, step: Step) -> Action[Any]:
        """Return the action that checks and runs a step.

        Raises Conflict if this version of hsmctl does not know the step, or cannot read it.
        """
        if not self.knows(step):
            why = "this version of hsmctl does not know this step"
            raise Conflict(f"{step.action}: {step.says}", why, "update hsmctl")
        served = self._served(step)
        return served.kind.for_step(step, served.service)

    def results_if_done(self, step: Step, results: StepResults) -> StepResults | None:
        """Return the results of an uncertain step if it is known to have happened, else None."""
        try:
            return self.action(step).look(results) if self.knows(step) else None
        except CannotTell:
            return None

    def secrets(self, step: Step, operation: Operation) -> Iterable[StepSecret]:
        """Name what a step may prompt for."""
        return self.action(step).secrets(operation) if self.knows(step) else ()

    def uses(self, operation: Operation) -> list[Uses]:
        """Return the files, hosts, tokens and settings that each unfinished step uses."""
        steps = (record.step for record in operation.left if self.knows(record.step))
        return [self.action(step).uses(operation.found) for step in steps]

    def prepare_resume(self, operation: Operation) -> Operation:
        """Return the operation with its steps upgraded, after checking that it may be resumed in this process.

        Raises Conflict if a remaining step would use other files, hosts or tokens than were planned.
        """
        upgraded = self.upgrade_steps(operation)
        self.surroundings.check(upgraded, self.uses(upgraded))
        return upgraded

    def upgrade_steps(self, operation: Operation) -> Operation:
        """Return the operation with each step completed by the `upgrade` of its kind."""
        records = []
        for record in operation.steps:
            if self.knows(record.step):
                served = self._served(record.step)
                record = replace(record, step=served.kind.upgrade(record.step, operation.plan, served.service))
            records.append(record)
        return replace(operation, steps=tuple(records))

    def impact(self, step: Step) -> Impact:
        """Return what a step does. A step that this version does not know never runs, so it does nothing.

        Raises TypeError if the step affects others, and has no `checks` that read who they are.
        """
        if not self.knows(step):
            return Impact.NONE
        action = self.action(step)
        if action.impact & AFFECTS_OTHERS and type(action).checks is Action.checks:
            raise TypeError(f"{step.action} does not read whom it affects")
        return action.impact

    def step_overrides(self, operation: Operation) -> tuple[str, ...]:
        """Return the options that override the checks inside the step at which an operation has failed."""
        if not operation.error:
            return ()
        return tuple(self._reasons(operation.left[0].step))

    def with_reasons(self, step: Step, reasons: Mapping[str, str]) -> Step:
        """Return the step with those of the operator's reasons, by option, that its kind asks for."""
        inputs = {name: reasons[option] for option, name in self._reasons(step).items() if option in reasons}
        return replace(step, inputs={**step.inputs, **inputs})

    def has_reason(self, step: Step, option: str) -> bool:
        """Return whether this option has overridden a check that the step makes itself."""
        return self._reasons(step).get(option, "") in step.inputs

    def _reasons(self, step: Step) -> Mapping[str, str]:
        return self._served(step).kind.reasons if self.knows(step) else {}

    @contextmanager
    def open_readers(self) -> Iterator[Mapping[str, Reader]]:
        """Yield the readers for one round of checks."""
        with self.shared_readers() as shared:
            yield {**self.readers, **shared}

"""What an area declares so that its plans can be checked, run and resumed: an `Action` for each kind of step."""

from collections.abc import Callable, Iterable, Iterator, Mapping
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

type Reader = Callable[[Precondition, StepResults], Precondition]
"""Checks a precondition again and returns it with the new result."""


@dataclass(frozen=True, slots=True)
class Playbook:
    """All that is needed to run the plans of one command noun, such as `cluster` or `key`."""

    actions: Mapping[str, ServedAction]
    """The kinds of step by `Step.action`."""
    readers: Mapping[str, Reader] = field(default_factory=dict)
    """The functions that check preconditions again, by `Precondition.key`."""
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

    def knows(self, step: Step) -> bool:
        """Return whether this version of hsmctl can run a step."""
        return step.action in self.actions

    def action(self, step: Step) -> Action[Any]:
        """Return the action that checks and runs a step.

        Raises Conflict if this version of hsmctl does not know the step, or cannot read it.
        """
        if not self.knows(step):
            why = "this version of hsmctl does not know this step"
            raise Conflict(f"{step.action}: {step.says}", why, "update hsmctl")
        served = self.actions[step.action]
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
                served = self.actions[record.step.action]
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
        if action.impact & AFFECTS_OTHERS and type(action).checks is Action.checks and not action.is_checked_in_run:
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
        return self.actions[step.action].kind.reasons if self.knows(step) else {}

    @contextmanager
    def open_readers(self) -> Iterator[Mapping[str, Reader]]:
        """Yield the readers for one round of checks."""
        with self.shared_readers() as shared:
            yield {**self.readers, **shared}

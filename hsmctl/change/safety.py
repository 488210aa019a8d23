"""Decides which safety checks a plan needs, and makes them with the facts of the present.

There are three kinds. *Guards* follow from the `impact` of the steps, whoever planned them. They are made before every
step that changes something, and so are the planner's preconditions that have a `key`. The planner's other checks are
made again by the action's `checks`, after each *pause*: a prompt, an approval, a wait or an interruption. If a step
replaces something or removes access, they are made even without a pause, unless the plan's `checked_actions` name it.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from hsmctl.base.command import Blank, Command, join_text
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, Partial
from hsmctl.change.playbook import Playbook, Reader
from hsmctl.change.rules.impact import (
    AFFECTS_OTHERS,
    MISSES_HSM,
    REPEAT,
    THROUGH_HOST,
    GuardInputs,
    HoldTerms,
    Impact,
    guards_of,
)
from hsmctl.change.rules.interlock import (
    DISCONNECTED_WAIVER,
    LAST_COPY_WAIVER,
    UNCHECKED_WAIVER,
    SafetyCheck,
)
from hsmctl.change.rules.operation import Operation, OperationFailed, StepRecord, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.precondition import CheckMarks

_logger = logging.getLogger(__name__)


def guarded_plan(plan: Plan, playbook: Playbook) -> Plan:
    """Return a new plan with the results of its guards, and a warning about final steps that it does not mark."""
    guards = []
    try:
        with playbook.open_readers() as readers:
            for guard, _ in _guards_with_last_step(plan, playbook):
                result = readers[guard.key](guard, {})
                if HoldTerms.of(guard.inputs).stops_only_step:
                    result = result.postponed("nothing is deleted")
                guards.append(result)
    except HsmctlError as error:
        # If a host cannot be read, the planner's own refusal has the better advice.
        if isinstance(error, Interrupted) or all(check.waiver for check in plan.unmet):
            raise
    warnings = plan.warnings
    if final_steps := one_way_steps(plan.steps, playbook):
        warnings += ("this cannot be undone: " + "; ".join(step.says for step in final_steps),)
    return replace(plan, preconditions=(*guards, *plan.preconditions), warnings=warnings)


def one_way_steps(steps: Iterable[Step], playbook: Playbook) -> list[Step]:
    """Return the steps that cannot be undone although they destroy nothing. A person is asked, but not a script."""
    return [step for step in steps if step.effect is Effect.CHANGE and Impact.FINAL in playbook.impact(step)]


def with_resuming_advice(check: Precondition, operation_id: str) -> Precondition:
    """Say that the override of a failed check belongs to `operation resume`; repeating the command could buy twice."""
    if check.met or not check.waiver or check.marks.shows_loss:
        return check
    if check.waiver == LAST_COPY_WAIVER:  # no printed command accepts a loss
        return replace(check, fix=check.fix + "; then: " + Command("operation resume", operation_id, cluster=None))
    resume = Command("operation resume", operation_id, cluster=None, options={check.waiver: Blank("REASON")})
    return replace(check, fix=check.fix + "; to override it: " + resume)


def _abandon_command(operation: Operation) -> Command:
    return Command("operation abandon", operation.operation_id, cluster=None, options={"--reason": Blank("TEXT")})


def _guards_with_last_step(plan: Plan, playbook: Playbook) -> list[tuple[Precondition, int]]:
    """Return each guard of a plan once, with the number of the last step that needs it."""
    can_finish_later = bool(_way_to_finish(plan, playbook))
    guards = {}
    for number, step in enumerate(plan.steps, 1):
        for guard in guards_of(step, playbook.impact(step), plan, can_finish_later=can_finish_later):
            guards[guard.key, GuardInputs.of(guard.inputs), HoldTerms.of(guard.inputs)] = guard, number
    return list(guards.values())


def _is_due(guard: Precondition, number: int, last_step: int) -> bool:
    if HoldTerms.of(guard.inputs).stops_only_step:
        return number == last_step
    return number <= last_step


def _ending_operation(check: Precondition, note: str) -> Precondition:
    if check.met or check.marks.ends_operation is not None:
        return check
    return replace(check, why=check.why + f"; {note}").with_inputs(CheckMarks(ends_operation=check.fix))


def _way_to_finish(plan: Plan, playbook: Playbook) -> str:
    """Return how a plan's changes are brought to an HSM that they have missed; empty if one of them cannot be."""
    ways = []
    for step in plan.steps:
        way = playbook.action(step).to_finish(plan) if playbook.knows(step) else None
        if way is not None:
            ways.append(way)
        elif playbook.impact(step) & THROUGH_HOST:
            return ""
    if not all(ways):
        return ""
    return next((way for way in ways if way != REPEAT), REPEAT)


class OperationChecks:
    """The safety checks of one operation, whose steps the playbook has upgraded."""

    def __init__(
        self, operation: Operation, playbook: Playbook, *, has_paused: bool, reasons: Mapping[str, str]
    ) -> None:
        """Prepare the checks.

        Args:
            has_paused: Whether the planner's results may be out of date already.
            reasons: The operator's reasons by option, for failures that are still to be found. The loss of a last copy
                is never accepted unseen.
        """
        self._reasons = {**reasons, LAST_COPY_WAIVER: ""}
        self._playbook = playbook
        self._plan = replace(operation.plan, steps=tuple(record.step for record in operation.steps))
        self._guards = _guards_with_last_step(self._plan, playbook)
        self._plan_checks = self._with_reader(self._plan.preconditions)
        self._overridden = [check for check in (*self._plan.checks, *operation.overridden) if check.waived]
        self._lost_connection = next((check for check in self._overridden if check.key == SafetyCheck.CONNECTED), None)
        self._checked_actions: set[str] = set()
        if not has_paused:
            steps = self._plan.steps
            self._checked_actions = {step.action for step in steps if not playbook.impact(step) & AFFECTS_OTHERS}
            self._checked_actions.update(self._plan.checked_actions)

    def note_pause(self) -> None:
        """Take the results of the planner's checks as out of date."""
        self._checked_actions.clear()

    def is_outdated(self, step: Step) -> bool:
        """Return whether the action's `checks` are due before this step."""
        return step.action not in self._checked_actions

    def due(self, record: StepRecord) -> list[Precondition]:
        """Return the checks to `read` before a step. A step that only waits has only its own."""
        own_checks = self._with_reader(record.step.preconditions)
        if record.step.effect is Effect.WAIT:
            return own_checks
        guards = [guard for guard, last_step in self._guards if _is_due(guard, record.number, last_step)]
        if any(check.marks.waits_for for check in own_checks):  # a hold can be set meanwhile
            own_checks += guards
        return [*guards, *self._plan_checks, *own_checks]

    def read(self, check: Precondition, readers: Mapping[str, Reader], results: StepResults) -> Precondition:
        """Return the present result of a check, waived if the operator has accepted this failure."""
        result = self._with_override(readers[check.key](check, results))
        if result.key == SafetyCheck.CONNECTED and (result.waived or result.marks.misses_hsm):
            self._lost_connection = result
        return result

    def plan_again(self, operation: Operation) -> list[Precondition]:
        """Repeat the planner's checks for the next step, and for the later steps of its kind."""
        step = operation.left[0].step
        self._checked_actions.add(step.action)
        if not self._playbook.knows(step):
            return []
        steps = [record.step for record in operation.left if record.step.action == step.action]
        checks = self._playbook.action(step).checks(steps, operation)
        return [self._with_override(check) for check in checks if not check.key]

    def read_back(self, number: int, results: StepResults) -> None:
        """After the last step through a host, find out whether the host has lost an HSM meanwhile.

        The same follows a step whose own check of the connections was overridden.
        """
        step = self._plan.steps[number - 1]
        was_overridden = self._playbook.has_reason(step, DISCONNECTED_WAIVER)
        for guard, last_step in self._guards:
            if guard.key != SafetyCheck.CONNECTED or not (number == last_step or was_overridden):
                continue
            try:
                with self._playbook.open_readers() as readers:
                    check = readers[guard.key](guard, results)
            except HsmctlError as error:
                check = replace(guard, unknown=True, why=str(error))
            if check.marks.misses_hsm:
                self._lost_connection = check
            elif check.unknown:
                _logger.warning("could not check that the change has reached every HSM: %s", check.why)
            elif not check.holds:
                self._lost_connection = check

    def final_results(self, results: StepResults) -> StepResults:
        """Return the results of the finished operation, with `MISSES_HSM` if it may have missed an HSM."""
        if self._lost_connection:
            return {**results, MISSES_HSM: "yes"}
        return results

    def check_complete(self) -> None:
        """Raise Partial if the finished operation may have missed an HSM."""
        if check := self._lost_connection:
            sync_check: str = Command("sync check", cluster=GuardInputs.of(check.inputs).cluster_id)
            if self._plan.noun == "user":
                sync_check += "; it cannot see a password or MFA key, so if you have replaced one, keep the old one too"
            fix = "when the host reaches every HSM: " + (_way_to_finish(self._plan, self._playbook) or sync_check)
            why = check.why if check.holds else f"{check.refusal}: {check.why}"
            raise Partial("the change is known to be only on the connected HSMs", why, fix)

    def present_plan(self, operation: Operation) -> Plan:
        """Return the plan of an open operation, with today's checks in place of the stored results.

        These are the checks of the next change. An uncertain step can fail its checks just because it has happened,
        and is then passed over.
        """
        checks = list(self._present_checks(operation))
        if not all(check.met for check in checks):
            record = operation.left[0]
            if record.changed:
                step_results = self._playbook.results_if_done(record.step, {**operation.found, **record.before})
                if step_results is not None:
                    return self.present_plan(operation.with_done({record.number: step_results}))
            if not record.changed and (note := self._playbook.stop_note(operation)):
                checks = [_ending_operation(check, note) for check in checks]
        to_compare = (check for check in self._plan.checks if check.fingerprint)
        steps = tuple(replace(step, preconditions=()) for step in self._plan.steps)
        return replace(self._plan, steps=steps, preconditions=(*checks, *to_compare))

    def _present_checks(self, operation: Operation) -> Iterator[Precondition]:
        """Yield the results for the next change, and say which steps cannot be checked before earlier ones are done."""
        changes = [record for record in operation.left if record.step.effect is not Effect.WAIT]
        if not changes:
            return
        if why := self._playbook.overtaken(self._plan):
            yield Precondition(what="the rest is planned anew", holds=True, unknown=True, why=why)
            return
        record = changes[0]
        is_next = record is operation.left[0]
        if not is_next:
            record = replace(record, step=replace(record.step, preconditions=()))
        try:
            with self._playbook.open_readers() as readers:
                for check in self.due(record):
                    yield self.read(check.without_waiting(), readers, operation.found)
            if is_next:
                yield from self.plan_again(operation)
        except Denied, Interrupted:
            raise
        except OperationFailed as error:
            yield Precondition(
                what=f"step {record.number} can run",
                problem=error.what,
                holds=False,
                why=error.why,
                fix="close the operation: " + _abandon_command(operation) + "; then " + error.hint,
                inputs=CheckMarks(ends_operation=error.hint).stored(),
            )
        except Conflict as error:
            what = f"step {record.number} can run"
            fix = error.hint
            if record.changed or not self._playbook.stop_note(operation):
                fix = join_text("; ", (fix, "to close the operation: " + _abandon_command(operation)))
            yield Precondition(what=what, problem=error.what, holds=False, why=error.why, fix=fix)
        except HsmctlError as error:
            what = f"step {record.number} is checked when it starts"
            yield Precondition(what=what, holds=True, unknown=True, why=f"could not check it now: {error}")
        if any(later.step.preconditions for later in changes if later is not operation.left[0]):
            yield Precondition(what="later steps are checked when they start", holds=True, unknown=True)

    def _with_reader(self, checks: Iterable[Precondition]) -> list[Precondition]:
        """Return the checks that have a reader, without the stored results of guards."""
        left_out = {"", *(guard.key for guard, _ in self._guards)}
        return [check for check in checks if check.key not in left_out]

    def _with_override(self, check: Precondition) -> Precondition:
        if check.met and not check.marks.ends_early:
            return check
        reasons = [earlier.waived for earlier in self._overridden if earlier.covers(check)]
        reasons.append(self._reasons.get(check.waiver, ""))
        if check.unknown and check.waiver == UNCHECKED_WAIVER:
            # The last counts of a failed HSM can be recent enough for the plan, and too old for the deletion.
            reasons += (planned.unchecked_keys_reason for planned in self._plan.checks)
        return check.waived_by(next(filter(None, reasons), ""))

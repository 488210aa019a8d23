"""One class for each kind of step: its inputs, permissions, impact, checks, work and recovery.

A planner makes one from its inputs and calls `step`, which gives the data that a plan stores. To check or run that
step, also in another process, the engine makes the class again from the stored inputs, with `service` and `planned`.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, ClassVar, Self

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.polling import Wait
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses


class CannotTell(Exception):
    """There is no way to find out whether a step has happened."""


@dataclass(frozen=True, kw_only=True)
class Action[ServiceT](Inputs, ABC):
    """A kind of step, such as creating an HSM. The fields of a subclass are the inputs that the journal stores.

    `action`, `impact` and `run` are required. The `results` that a method gets are those of the earlier steps.
    """

    service: ServiceT = field(init=False, repr=False, compare=False)
    """What it works with. Like `planned`, it is there for every method but `step`."""
    planned: Step = field(init=False, repr=False, compare=False)
    """The step as the plan has it."""

    action: ClassVar[str]
    """Its name in the journal. This and the next six are copied to the `Step`, which describes them."""
    effect: ClassVar[Effect] = Effect.CHANGE
    permissions: ClassVar[tuple[str, ...]] = ()
    cluster_states: ClassVar[frozenset[ClusterState]] = frozenset()
    usual: ClassVar[timedelta | None] = None
    undo_days: ClassVar[int] = 0
    undone_by: ClassVar[str] = ""

    is_repeatable: ClassVar[bool] = False
    """Whether doing it twice does no harm, so that it needs no `look`. A step that only waits always is."""
    is_checked_in_run: ClassVar[bool] = False
    """Whether `run` itself reads whose files it would replace, right before it writes, so that it needs no `checks`."""
    fresh_checks: ClassVar[bool] = False
    """Whether the step is stopped if its checks have become too old, for example because the machine slept. The age is
    tested at each progress text, so `run` must yield one right before its change, and none after."""
    needs_lock: ClassVar[bool] = True
    """False for a repeatable step without checks. At the head of a plan it runs before the operation is recorded, so
    that it blocks no other change, not even after a crash."""
    reasons: ClassVar[Mapping[str, str]] = {}
    """For a step that makes a check itself: by the option that overrides the check, the input that gets its reason."""

    def step(self, says: str, *preconditions: Precondition, short: str = "") -> Step:
        """Return the step for a plan, with what it does in words, and the checks that must pass when it starts.

        Args:
            short: The same without conditions and details, if `says` can be longer than `LONGEST_HEADING`.
        """
        return Step(
            action=self.action,
            says=says,
            short=short,
            effect=self.effect,
            inputs=self.stored(),
            states=self.cluster_states,
            permissions=self.permissions,
            usual=self.usual,
            preconditions=preconditions,
            undo_days=self.undo_days,
            undone_by=self.undone_by,
        )

    @classmethod
    def for_step(cls, step: Step, service: ServiceT) -> Self:
        """Return the action that checks and runs a planned step. Raises Conflict if its inputs cannot be read."""
        action = cls.of(step.inputs)
        object.__setattr__(action, "service", service)
        object.__setattr__(action, "planned", step)
        return action

    @classmethod
    def upgrade(cls, step: Step, _plan: Plan, _service: ServiceT, /) -> Step:
        """Fill in, from the rest of the plan, what a step lacks because an earlier version stored it."""
        return step

    @property
    @abstractmethod
    def impact(self) -> Impact:
        """What the step does, from which its guards follow."""

    def checks(self, _steps: Sequence[Step], _operation: Operation, /) -> Iterable[Precondition]:
        """Make the planner's checks again, after a prompt, an approval, a wait or an interruption.

        It gets the unfinished steps of its kind, of which it is the first. It calls the function that made the
        planner's checks, and may raise Conflict as that does. Checks with a `key` are ignored, because their readers
        repeat them. A step that affects others must define it, unless it `is_checked_in_run`.
        """
        return ()

    def uses(self, _results: StepResults, /) -> Uses:
        """Name the files, client hosts, tokens and settings that the step still needs."""
        return Uses()

    def secrets(self, _operation: Operation, /) -> Iterable[StepSecret]:
        """Name what the step may prompt for, so that it is asked for before the last checks."""
        return ()

    def to_finish(self, _plan: Plan, /) -> str | None:
        """Say how the change is later brought to an HSM that the host does not reach.

        If the answer is empty, or None for a step through a host, the plan has no override for an outage.
        """
        return None

    def before(self, _results: StepResults, /) -> StepResults:
        """Return values to store when the step starts, such as the existing ids, so that `look` can decide later.

        `run` and `look` get them among their results, and so does `before` itself at the next attempt.
        """
        return {}

    @abstractmethod
    def run(self, results: StepResults, /) -> Wait[StepResults]:
        """Do the work: yield progress texts, and return results for later steps."""

    def retry(self, results: StepResults, /) -> Wait[StepResults]:
        """Do the work if an earlier attempt may have changed something."""
        return self.run(results)

    def look(self, _results: StepResults, /) -> StepResults | None:
        """Find out whether an uncertain step has happened: return its results, or None if it must run.

        Raises CannotTell if that is unknown, and the step must not run twice. It then cannot be resumed.
        """
        if self.is_repeatable or self.planned.effect is Effect.WAIT:
            return None
        raise CannotTell

    @property
    def late(self) -> float:
        """For how many seconds an unanswered request can still take effect; `look` is repeated for this long."""
        return 0.0


@dataclass(frozen=True, slots=True)
class ServedAction:
    """A kind of step in a playbook: its class, and the service that it works with."""

    kind: type[Action[Any]]
    service: object


def served_by[ServiceT](service: ServiceT, *kinds: type[Action[ServiceT]]) -> dict[str, ServedAction]:
    """Return entries for `Playbook.actions`: these kinds of step, which work with `service`."""
    return {kind.action: ServedAction(kind, service) for kind in kinds}

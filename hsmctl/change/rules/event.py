"""The progress events that `Operations.apply` and `Operations.resume` yield; the CLI and the UI display them.

An operation yields `OperationStarted`, then `StepStarted`, any `StepProgress` and `StepDone` for each step, and last
`OperationFinished`. A step that waits before it starts can yield progress earlier. A failure is no event: it is raised
as an exception. An operation with a sequel goes on with the events of that, in place of its own last one.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta

from hsmctl.change.rules.plan import Plan, Step

ENDED_EARLY = "outcome"
"""The name of a step's result that makes the later steps needless. Its value says why, in place of the plan's title."""
SUMMARY = "summary"
"""The name of a step's result that says how much "done" covers."""
ENDING_WHY = "outcome_why"
ENDING_FIX = "outcome_fix"
"""With `ENDING_WHY`, the results that have the words of the check which has ended an operation early, if one has."""


@dataclass(frozen=True, slots=True)
class OperationStarted:
    """An operation was started or resumed."""

    operation_id: str
    plan: Plan


@dataclass(frozen=True, slots=True)
class StepStarted:
    """A step started, after its preconditions were checked; `number` counts from 1."""

    number: int
    step: Step


@dataclass(frozen=True, slots=True)
class StepProgress:
    """Progress of a step that is not finished. `usual` is how long such a step normally takes, if known."""

    number: int
    text: str
    elapsed: timedelta
    usual: timedelta | None = None


@dataclass(frozen=True, slots=True)
class StepDone:
    """A step succeeded; `results` are for later steps, such as new ids."""

    number: int
    results: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class OperationFinished:
    """All steps succeeded; `results` are those of every step."""

    operation_id: str
    results: Mapping[str, str] = field(default_factory=dict)


type Event = OperationStarted | StepStarted | StepProgress | StepDone | OperationFinished


class AfterPause(str):
    """The progress text of a step that has waited for a person, and has not made its change yet.

    The step goes on only if its safety checks still pass.
    """

    __slots__ = ()

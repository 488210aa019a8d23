"""Runs an operation or a wait to its end, and reports its progress on standard error."""

import re
from collections.abc import Generator, Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import assert_never

from hsmctl.app import plans
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import clip_long_words, elapsed_text
from hsmctl.change.rules.event import (
    ENDED_EARLY,
    Event,
    OperationFinished,
    OperationStarted,
    StepDone,
    StepProgress,
    StepStarted,
)
from hsmctl.change.rules.new_settings import SAVE_SETTINGS
from hsmctl.change.rules.operation import OperationState
from hsmctl.change.rules.outcome import job_result, outcome_text
from hsmctl.change.rules.plan import Effect, Plan
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows
from hsmctl.change.rules.plan_summary import is_summarized
from hsmctl.cli.change_view import (
    short_check_lines,
)
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session

_FIRST_PAUSE = timedelta(seconds=30)
_LONGEST_PAUSE = timedelta(minutes=5)
"""A long step repeats its message after pauses that double from `_FIRST_PAUSE` up to this. With `-o wide`, the pause
stays at `_FIRST_PAUSE`."""
_NUMBER = re.compile(r"\b\d[\d,]*\b")
_STEPS_PER_LINE = 50
"""For a plan with a step for each of many keys, the number of steps between two lines of progress."""


def run_with_progress(
    session: Session, events: Iterator[Event], headings: Mapping[int, str] | None = None
) -> OperationFinished:
    """Run an operation to its end, and report its progress on standard error.

    Args:
        events: The operation, which runs as its events are consumed.
        headings: Lines to show instead of the steps, by the number of the step that each precedes.
    """
    reporter = _ProgressReporter(session, headings)
    session.out.has_begun_operation = True
    is_redundant = False
    try:
        for event in events:
            reporter.report_event(event)
            if isinstance(event, OperationStarted):
                is_redundant = event.plan.is_redundant
            if isinstance(event, StepStarted):
                writes = event.step.effect is not Effect.WAIT and not is_redundant
                if writes or event.step.action == SAVE_SETTINGS:
                    session.out.changed = True
            if isinstance(event, OperationFinished):
                return event
    except KeyboardInterrupt:
        reporter.say_result("interrupted; requests already sent to AWS continue")
        raise
    except HsmctlError:
        reporter.say_result("not finished", has_failed=True)
        raise
    finally:
        if isinstance(events, Generator):
            events.close()  # releases the lock
        reporter.note_risk()
    raise HsmctlError("the operation ended without a result")


def wait_with_progress[T](session: Session, states: Generator[str, None, T]) -> T:
    """Run a waiting generator to its end, print each new state that it yields, and return its result.

    Raises Unreachable if the time limit has passed.
    """
    last_state = ""
    try:
        while True:
            state = next(states)
            if state != last_state:
                session.out.say(state)
            last_state = state
    except StopIteration as end:
        value: T = end.value
        return value


class _ProgressReporter:
    """Writes the progress of an operation, without repeating the same message too often."""

    def __init__(self, session: Session, headings: Mapping[int, str] | None) -> None:
        self.session = session
        self.headings = headings
        self.operation_id = ""
        self._plan: Plan | None = None
        self._rows: Mapping[int, PlanRow] = {}
        """The rows of the displayed plan, by the number of the row's first step."""
        self._counts_steps = False
        """Whether steps about single keys are only counted."""
        self._skips_text = False
        """Whether to skip the next progress message, because the current step is only counted."""
        self._text = ""
        """The last progress message that was shown for the current step."""
        self._shown_at = timedelta()
        """How long the current step had been running when that message was shown."""

    def report_event(self, event: Event) -> None:
        """Print the line for one event of the operation, if it needs one."""
        match event:
            case OperationStarted(operation_id, plan):
                is_sequel = self.operation_id not in ("", operation_id)
                if is_sequel:
                    self.headings = None
                    self._report_turn(plan)
                self.operation_id = operation_id
                self._plan = plan
                self._rows = {row.step_numbers[0]: row for row in plan_rows(plan.steps)}
                self._counts_steps = is_summarized(plan)
                if operation_id and (not is_sequel or self.session.out.format is Format.WIDE):
                    self._say(f"operation {operation_id}")
            case StepStarted(number, step):
                self._text = ""
                self._shown_at = timedelta()
                self._skips_text = self._counts_steps and bool(step.group)
                if self._skips_text:
                    self._report_step_count(number, step.group)
                elif self.headings is None:
                    self._report_row(number)
                elif number in self.headings:
                    self._say(f"  {self.headings[number]}")
            case StepProgress(_, text, elapsed, usual):
                if self._skips_text:  # the first text of such a step repeats what the step does
                    self._skips_text = False
                elif self._is_due(text, elapsed):
                    self._text = text
                    self._shown_at = elapsed
                    self._say("    " + text + _duration_note(elapsed, usual))
            case StepDone() | OperationFinished():
                return
            case _:
                assert_never(event)

    def _report_turn(self, sequel: Plan) -> None:
        """Say why the change goes on with other steps than planned, and what their checks leave open."""
        with suppress(HsmctlError):  # the next record reports it
            self._say("    " + self.session.connection.operations.find(self.operation_id).found[ENDED_EARLY])
        if sequel.destructive:
            for line in short_check_lines(sequel):
                self._say(line)

    def _is_due(self, text: str, elapsed: timedelta) -> bool:
        """Return whether to show a progress message: if it is new, or if the pause is over.

        A message in which only numbers have changed counts as new only with `-o wide`. Without it, the pause is as long
        as the step had been running at the last message, so that it doubles, within `_FIRST_PAUSE` and
        `_LONGEST_PAUSE`.
        """
        pause = elapsed - self._shown_at
        if self.session.out.format is Format.WIDE:
            return text != self._text or pause >= _FIRST_PAUSE
        is_new_message = _NUMBER.sub("", text) != _NUMBER.sub("", self._text)
        return is_new_message or pause >= min(max(_FIRST_PAUSE, self._shown_at), _LONGEST_PAUSE)

    def note_risk(self) -> None:
        """Store the danger that a destructive operation leaves, so that the answer or error begins with it."""
        if self._plan is None or not self._plan.destructive or not self.operation_id:
            return
        connection = self.session.connection
        with suppress(HsmctlError):  # the journal may be what has failed
            operation = connection.operations.find(self.operation_id)
            self.session.out.risk = plans.playbook_of(connection, self._plan.noun).risk(operation)

    def say_result(self, why_open: str, *, has_failed: bool = False) -> None:
        """Say how a change has ended that is not done, and how to resume it if that is possible."""
        if not self.operation_id:
            return
        operation = self.session.connection.operations.find(self.operation_id)
        result = job_result(operation, has_failed=has_failed)
        self.note_risk()
        self.session.out.say_risk()
        verdict = outcome_text(result.state, self.session.cluster_names().in_sentence(result.title))
        self._say(f"{result.state.mark.glyph} {verdict}")
        for line in result.step_lines:
            self._say(f"  {line}")
        if operation.state is OperationState.OPEN:
            self._say(f"{why_open}; to continue: " + Command("operation resume", self.operation_id, cluster=None))

    def _report_row(self, number: int) -> None:
        offset = self._plan.earlier_row_count if self._plan else 0
        total = offset + len(self._rows)
        if (row := self._rows.get(number)) and total > 1:
            self._say(f"  step {offset + row.number} of {total}: " + row.step.heading)

    def _report_step_count(self, number: int, group: str) -> None:
        if self._plan and number % _STEPS_PER_LINE == 1:
            self._say(f"  step {number:,} of {len(self._plan.steps):,}: {group}")

    def _say(self, line: str) -> None:
        self.session.out.say(clip_long_words(self.session.out.runnable(line)))


def _duration_note(elapsed: timedelta, usual: timedelta | None) -> str:
    """Return how long a step has been running and usually takes; nothing in its first second."""
    if elapsed.total_seconds() < 1:
        return ""
    if usual:
        return f" ({elapsed_text(elapsed)}, usually {elapsed_text(usual)})"
    return f" ({elapsed_text(elapsed)})"

"""A repair as one numbered list, which keeps its rows from the alarm to the end.

`next_steps.py` decides which step is due; here it gets its row. A row is ticked only if its own words are true, so one
before the current row may have no tick: it was left out, or was not needed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import Command
from hsmctl.base.text_format import age, brief
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.state.rules.open_problems import Standing
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    Certainty,
    CoverageFinding,
    EvidenceKind,
    NextStep,
    StepAction,
    due_step,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING
from hsmctl.sync.rules.next_steps import addition_title, replacements
from hsmctl.sync.rules.situation import Situation

_HOLD, _WAIT, _FIND, _ADD, _VERIFY, _RELEASE, _REMOVE, _CHECK = range(8)
"""The rows for a missing key."""
_ROWS_BY_VERB = {"sync hold set": _HOLD, "hsm add": _ADD, "sync hold release": _RELEASE, "hsm remove": _REMOVE}


class RepairRow(NamedTuple):
    """One row of the list."""

    title: str
    is_done: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    """The rows of a repair, and what can be done now."""

    subject: str = ""
    """The key or HSM that is repaired; empty unless an HSM is replaced for that."""
    rows: tuple[RepairRow, ...]
    current: int
    """The position of the row whose turn it is."""
    due: NextStep
    """It has the title of that row, unless something else must happen first or instead."""
    alternatives: tuple[NextStep, ...] = ()
    is_running: bool = False
    faulty_ids: tuple[str, ...] = ()
    """The HSMs that it replaces, once they are known."""
    began: datetime | None = None
    """When its first step was taken, according to the journal."""

    @property
    def title(self) -> str:
        """Return the title of the list; empty unless it replaces an HSM."""
        return f"Repair of {self.subject}" if self.subject else ""

    @property
    def progress(self) -> str:
        """Return a text such as `step 4 of 8`, or nothing if there is only one step."""
        if len(self.rows) > 1:
            return f"step {self.current + 1} of {len(self.rows)}"
        return ""

    @property
    def is_of_keys(self) -> bool:
        """Return whether it has the rows for a missing key, and not those for a failed HSM."""
        return bool(self.subject) and self.subject not in self.faulty_ids

    @property
    def awaits_last_check(self) -> bool:
        """Return whether the HSM is replaced, and only the check of the result is left."""
        return bool(self.title) and self.current == _CHECK

    def is_hsm_removed(self, situation: Situation) -> bool:
        """Return whether the faulty HSMs are known, and no longer in the cluster."""
        present_ids = {hsm.hsm_id for hsm in situation.cluster.hsms if hsm.state is not HsmState.DELETED}
        return bool(self.faulty_ids) and present_ids.isdisjoint(self.faulty_ids)

    def is_done_by(self, *verbs: str) -> bool:
        """Return whether the command of the step that is due begins with one of these."""
        return _verb(self.due).startswith(verbs)


class FinishedRepair(NamedTuple):
    """Holds the rows of a repair whose problem is solved, and the sentence that ends it."""

    title: str
    rows: tuple[RepairRow, ...]
    says: str


def finish_repair(repair: Repair, situation: Situation, began: datetime, now: datetime) -> FinishedRepair | None:
    """Return the end of a repair whose problem is no longer listed; None unless it is shown to be solved."""
    is_removed = repair.is_hsm_removed(situation)
    if not repair.is_of_keys:  # that of a failed HSM ends with its removal
        if not (is_removed and repair.rows[0].is_done):
            return None
        last_steps = {len(repair.rows) - 1: True}
        result = "a new HSM has taken its place"
    else:
        check = situation.last_check
        if not (check and check.passed and check.has_checked_keys and check.at >= began):
            return None
        is_released = repair.rows[_HOLD].is_done and situation.hold is None
        last_steps = {_VERIFY: repair.rows[_ADD].is_done, _RELEASE: is_released, _REMOVE: is_removed, _CHECK: True}
        result = "the sync check passed"
        if is_removed:
            result += f" after the removal of {some_hsms(repair.faulty_ids)}"
    rows = tuple(
        RepairRow(row.title, last_steps.get(position, row.is_done)) for position, row in enumerate(repair.rows)
    )
    return FinishedRepair(repair.title, rows, f"Repaired {repair.subject} in {age(now, began)}: {result}.")


def awaiting_release(repair: Repair, finished: FinishedRepair, release: NextStep) -> Repair | None:
    """Return the list of a solved problem whose hold is left, as when AWS has copied the key; None if it set none."""
    if not (repair.is_of_keys and repair.rows[_HOLD].is_done):
        return None
    return Repair(subject=repair.subject, rows=finished.rows, current=_RELEASE, due=release)


def listed_steps(steps: Sequence[NextStep]) -> Repair | None:
    """List steps one to a row, and of a choice only the side that is offered. Return None if no step is due."""
    due = due_step(steps)
    if due is None:
        return None
    alternatives = tuple(step for step in steps if step.due and step is not due)
    own_steps = [step for step in steps if step not in alternatives]
    rows = tuple(RepairRow(step.title or "Next step", step.done) for step in own_steps)
    return Repair(rows=rows, current=own_steps.index(due), due=due, alternatives=alternatives)


def repair_of_finding(finding: CoverageFinding, situation: Situation) -> Repair | None:
    """Return the repair of a finding that has its steps."""
    repair = listed_steps(finding.steps)
    if repair is None:
        return None
    for hsm in situation.cluster.hsms:
        if finding.kind is EvidenceKind.HSM and hsm.hsm_id == finding.name:
            return repair_of_hsm(hsm, finding.steps, situation)
    is_missing = finding.kind is EvidenceKind.KEY and finding.cause in (MISSING, LOST)
    is_behind = finding.name == KEY_METRIC and finding.cause == LASTING_GAP
    if (is_missing or is_behind) and not situation.failed_hsms:
        return _MissingKeyRows(finding, situation, repair).repair()
    return repair


def repair_of_hsm(hsm: Hsm, steps: Sequence[NextStep], situation: Situation) -> Repair | None:
    """Return the repair of an HSM that has failed, or that is being deleted after it was replaced."""
    repair = listed_steps(steps)
    bought_ids = replacements(hsm, situation)
    is_leaving = hsm.state is HsmState.DELETE_IN_PROGRESS and bool(bought_ids)
    if repair is None or hsm.creation_failed or not (hsm in situation.failed_hsms or is_leaving):
        return repair
    is_added = any(other.hsm_id in bought_ids for other in situation.remaining((hsm.hsm_id,)))
    is_checked = situation.were_checked(situation.remaining((hsm.hsm_id,)))
    is_waiting_for_hsm = _row_verb(repair.due, steps) in ("hsm add", "hsm wait") and not (is_leaving or is_added)
    if is_waiting_for_hsm or (bought_ids and not is_added):
        current = 0
    elif is_checked or is_leaving:
        current = 2
    else:
        current = 1
    rows = (
        RepairRow(addition_title((hsm.zone,)), is_added),
        RepairRow("Check the keys of the other HSMs", is_checked and current == 2),
        RepairRow(f"Remove {hsm.hsm_id}", is_done=False),
    )
    is_running = is_leaving or (current == 0 and _is_adding(situation) and repair.is_done_by("hsm wait"))
    ordered_at = [purchase.began for purchase in situation.actions.purchases if purchase.hsm_id in bought_ids]
    repair = replace(repair, subject=hsm.hsm_id, faulty_ids=(hsm.hsm_id,), began=min(ordered_at, default=None))
    return replace(repair, rows=rows, current=current, is_running=is_running)


class _MissingKeyRows:
    """The rows for a key that an HSM lacks."""

    def __init__(self, finding: CoverageFinding, situation: Situation, steps: Repair) -> None:
        self._finding = finding
        self._situation = situation
        self._steps = steps
        self._since = finding.since or situation.now
        hsms = situation.cluster.hsms
        bought_ids = {purchase.hsm_id for purchase in situation.actions.purchases if purchase.began >= self._since}
        first_ids = {*finding.first_hsms} or {hsm.hsm_id for hsm in hsms} - bought_ids
        self._joined = [hsm for hsm in hsms if hsm.hsm_id not in first_ids]
        self._removed_ids = next(
            (
                problem.finding.hsms
                for problem in situation.problems
                if problem.standing is Standing.HSM_GONE and problem.finding.name == finding.name
            ),
            (),
        )
        named_ids = finding.hsms or finding.named_before
        self._faulty_ids = tuple(hsm_id for hsm_id in named_ids if hsm_id in first_ids) or self._removed_ids

    def repair(self) -> Repair:
        """Return the list; only the plain steps if the keys must be checked before anything else can be said."""
        steps = self._steps
        is_replaced = bool(self._joined and self._removed_ids) and not self._finding.hsms
        if not is_replaced and self._finding.steps[0].action is not StepAction.HOLD:
            return steps
        current = _CHECK if is_replaced else self._current()
        rows = tuple(
            RepairRow(title, is_done and position != current)
            for position, (title, is_done) in enumerate(self._rows(current))
        )
        due = steps.due
        comes_first = due.action in (StepAction.WAIT, StepAction.EVIDENCE) or steps.is_done_by("operation resume")
        if not comes_first and current != _WAIT:
            due = replace(due, title=rows[current].title)
        name = "the key counts" if self._finding.name == KEY_METRIC else brief(self._finding.name)
        is_running = steps.is_done_by("hsm wait") and (current == _REMOVE or _is_adding(self._situation))
        steps = replace(steps, subject=name, faulty_ids=self._faulty_ids, began=self._first_step_time())
        return replace(steps, rows=rows, current=current, due=due, is_running=is_running)

    def _first_step_time(self) -> datetime | None:
        actions = self._situation.actions
        times = (actions.held_at, *(purchase.began for purchase in actions.purchases))
        return min((time for time in times if time and time >= self._since), default=None)

    def _current(self) -> int:
        steps = self._steps
        if (position := _ROWS_BY_VERB.get(_row_verb(steps.due, self._finding.steps))) is not None:
            return position
        states = {hsm.hsm_id: hsm.state for hsm in self._situation.cluster.hsms}
        if any(states.get(hsm_id) is HsmState.DELETE_IN_PROGRESS for hsm_id in self._faulty_ids):
            return _REMOVE
        if _is_adding(self._situation):
            return _ADD
        if self._joined:
            return _VERIFY
        if not self._has_waited():
            return _WAIT
        return _ADD if self._is_located() else _FIND

    def _rows(self, current: int) -> list[tuple[str, bool]]:
        situation = self._situation
        held_at = situation.actions.held_at
        was_held = situation.hold is not None or (held_at is not None and held_at >= self._since)
        faulty = some_hsms(self._faulty_ids)
        is_located = self._is_located()
        find = "Find the faulty HSM"
        if is_located and not self._removed_ids and self._finding.certainty is not Certainty.CERTAIN:
            find += f": probably {faulty}"
        elif is_located:
            find += f": {faulty}"
        zones = [hsm.zone for hsm in self._joined]
        if is_located and not zones:
            zones = [hsm.zone for hsm in situation.cluster.hsms if hsm.hsm_id in self._faulty_ids]
        is_added = bool(self._joined) and all(hsm.state is HsmState.ACTIVE for hsm in self._joined)
        return [
            ("Block deletions", was_held),
            ("Wait 15 minutes for AWS to copy the key", self._has_waited()),
            (find, is_located),
            (addition_title(zones), is_added),
            ("Check that the new HSM has the key", is_added and current > _VERIFY and self._was_verified(current)),
            ("Release the hold", was_held and situation.hold is None and current > _RELEASE),
            (f"Remove {faulty if is_located else 'the faulty HSM'}", current == _CHECK),
            ("Check the cluster", False),
        ]

    def _has_waited(self) -> bool:
        """Return whether the 15 minutes have passed, and a check after them is no longer awaited."""
        steps = self._finding.steps
        is_awaited = len(steps) > 1 and _verb(steps[1]) == "sync check" and not steps[1].done
        return self._situation.now >= self._since + SETTLED and not is_awaited

    def _is_located(self) -> bool:
        """Return whether the HSM is known well enough to be replaced."""
        is_replaceable = any(_verb(step) == "hsm add" for step in self._finding.steps)
        return bool(self._faulty_ids) and (is_replaceable or bool(self._joined))

    def _was_verified(self, current: int) -> bool:
        """Return whether the key was seen on the other HSMs before the removal, which may have come unadvised."""
        was_advised = current != _CHECK and not self._steps.is_done_by("hsm wait")
        return was_advised or self._situation.were_checked(self._joined)


def _is_adding(situation: Situation) -> bool:
    return any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in situation.cluster.hsms)


def _row_verb(due: NextStep, steps: Sequence[NextStep]) -> str:
    """Return the verb that says whose turn it is: a resumption belongs to the row of the step that it blocks."""
    if _verb(due) == "operation resume":
        return _verb(steps[steps.index(due) + 1])
    return _verb(due)


def _verb(step: NextStep) -> str:
    return step.command.verb if isinstance(step.command, Command) else ""

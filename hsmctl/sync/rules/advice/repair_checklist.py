"""Presents a repair as a numbered checklist, such as "step 4 of 7", for `status` and the screens.

The steps from `next_steps.py` change as the repair proceeds, so this file maps the due step to a row of a fixed list:
seven rows for a key that an HSM lacks, and three for a failed HSM. Other problems get a *plain list*, with one row for
each step.

`hsm replace --repair` goes through all rows that are left, and so does its resumption. While one of them is the advice,
the rows are not shown or counted, because its plan has steps of its own.

A row is ticked only if what it says is true. So a row before the current one may have no tick: it was skipped, or was
not needed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import Command
from hsmctl.base.text_format import age, short_label
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.state.rules.open_problems import ProblemStanding
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.next_steps import addition_title
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    Certainty,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    due_step,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING

_HOLD, _WAIT, _FIND, _ADD, _VERIFY, _REMOVE, _CHECK = range(7)
"""The rows for a missing key."""
_ROWS_BY_VERB = {"sync hold set": _HOLD, "hsm add": _ADD, "sync hold release": _REMOVE, "hsm remove": _REMOVE}
"""The row that is current while this command is due. Checks and waits are due in several rows."""
_OWN_VERBS = {
    _HOLD: "sync hold set",
    _FIND: "sync check",
    _ADD: "hsm add",
    _VERIFY: "sync check",
    _REMOVE: "hsm remove",
    _CHECK: "sync check",
}
"""The command that does what each row says. Any other step that is due keeps its own title."""
_WHOLE_REPAIRS = ("hsm replace", "operation resume")


class RepairRow(NamedTuple):
    """One row of the list."""

    title: str
    is_done: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    """The checklist of a repair, and the step that can be taken now."""

    subject: str = ""
    """The name of the key or HSM that is repaired; empty for a plain list of steps, which replaces no HSM."""
    rows: tuple[RepairRow, ...]
    current: int
    """The index of the row whose turn it is."""
    due: NextStep
    """The step to take now. It has the current row's title, unless something else must happen first or instead."""
    alternatives: tuple[NextStep, ...] = ()
    """The other steps that the operator may choose instead of `due`."""
    is_running: bool = False
    """Whether AWS is creating or deleting an HSM for the current row."""
    faulty_ids: tuple[str, ...] = ()
    """The HSMs that the repair replaces, once they are known."""
    began: datetime | None = None
    """When its first step was taken, according to the journal."""
    awaits_last_check: bool = False
    """Whether the HSM is replaced, and only the check of the result is left."""
    is_one_plan: bool = False
    """Whether one plan takes all steps that are left, so that the rows are not the advice."""

    @property
    def title(self) -> str:
        """Return the title of the list; empty unless it replaces an HSM."""
        return f"Repair of {self.subject}" if self.subject else ""

    @property
    def progress(self) -> str:
        """Return a text such as `step 4 of 7`, or nothing if the operator has only one step to take."""
        if len(self.rows) > 1 and not self.is_one_plan:
            return f"step {self.current + 1} of {len(self.rows)}"
        return ""

    @property
    def is_of_keys(self) -> bool:
        """Whether this is the checklist for a missing key, and not that for a failed HSM."""
        return bool(self.subject) and self.subject not in self.faulty_ids

    def is_hsm_removed(self, situation: Situation) -> bool:
        """Return whether the faulty HSMs are known, and no longer in the cluster."""
        present_ids = {hsm.hsm_id for hsm in situation.cluster.hsms if hsm.state is not HsmState.DELETED}
        return bool(self.faulty_ids) and present_ids.isdisjoint(self.faulty_ids)

    def due_command_is(self, *verbs: str) -> bool:
        """Return whether the due step's command begins with one of these names, such as `hsm wait`."""
        return _verb(self.due).startswith(verbs)


class FinishedRepair(NamedTuple):
    """Holds the rows of a repair whose problem is solved, and the sentence that ends it."""

    title: str
    rows: tuple[RepairRow, ...]
    says: str


def finish_repair(repair: Repair, situation: Situation, began: datetime, now: datetime) -> FinishedRepair | None:
    """Return the final state of a repair whose problem has disappeared; None unless it is shown to be solved.

    A missing key needs a sync check that covered the keys and passed after `began`. The addition and the removal are
    ticked only if they took place, because AWS may have copied the key by itself.
    """
    is_removed = repair.is_hsm_removed(situation)
    was_bought = any(purchase.replaces in repair.faulty_ids for purchase in situation.purchases)
    if not repair.is_of_keys:  # the repair of a failed HSM ends with its removal
        # The first row of a failed HSM's list is the addition of its replacement.
        if not (is_removed and (was_bought or repair.rows[0].is_done)):
            return None
        final_ticks = {len(repair.rows) - 1: True}
        result = "a new HSM has taken its place"
    else:
        check = situation.last_check
        if not (check and check.passed and check.has_checked_keys and check.at >= began):
            return None
        final_ticks = {_VERIFY: repair.rows[_ADD].is_done, _REMOVE: is_removed, _CHECK: True}
        result = "the sync check passed"
        if is_removed:
            result += f" after the removal of {some_hsms(repair.faulty_ids)}"
    if was_bought and is_removed:  # one command has taken the steps, faster than they were watched
        final_ticks = dict.fromkeys(range(len(repair.rows)), True)
        if repair.is_of_keys:
            del final_ticks[_WAIT]
    rows = tuple(
        RepairRow(row.title, final_ticks.get(position, row.is_done)) for position, row in enumerate(repair.rows)
    )
    if repair.is_one_plan:
        rows = ()
    return FinishedRepair(repair.title, rows, f"Repaired {repair.subject} in {age(now, began)}: {result}.")


def awaiting_release(repair: Repair, finished: FinishedRepair, release: NextStep) -> Repair | None:
    """Return the checklist of a solved key problem with only the release of its hold left to do.

    That happens if AWS copies the key in the end. Return None if the repair set no hold.
    """
    if not (repair.is_of_keys and repair.rows[_HOLD].is_done):
        return None
    rows = (*finished.rows, RepairRow("Release the hold", is_done=False))
    return Repair(subject=repair.subject, rows=rows, current=len(finished.rows), due=release)


def checklist_of_steps(steps: Sequence[NextStep]) -> Repair | None:
    """Return a plain checklist with a row for each step, but none for alternatives; None if no step is due."""
    due = due_step(steps)
    if due is None:
        return None
    alternatives = tuple(step for step in steps if step.due and step is not due)
    row_steps = [step for step in steps if step not in alternatives]
    rows = tuple(RepairRow(step.title or "Next step", step.done) for step in row_steps)
    is_one_plan = any(_verb(step) in _WHOLE_REPAIRS and not step.done for step in row_steps)
    return Repair(rows=rows, current=row_steps.index(due), due=due, alternatives=alternatives, is_one_plan=is_one_plan)


def repair_of_finding(finding: SyncFinding, situation: Situation) -> Repair | None:
    """Return the checklist for a finding whose steps have been derived; None if no step is due.

    A key count that stays behind gets the rows of a missing key, because that is how the key shows if hsmctl cannot log
    in as its owner.
    """
    repair = checklist_of_steps(finding.steps)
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
    """Return the checklist for an HSM that has failed, or is being deleted after it was replaced.

    Its rows are: add an HSM (0), check the keys (1), and remove the HSM (2).
    """
    repair = checklist_of_steps(steps)
    faulty = FaultyHsm(hsm, situation)
    bought_ids = {order.hsm_id for order in faulty.orders}
    is_leaving = hsm.state is HsmState.DELETE_IN_PROGRESS and bool(bought_ids)
    if repair is None or hsm.creation_failed or not (hsm in situation.failed_hsms or is_leaving):
        return repair
    is_added = any(other.hsm_id in bought_ids for other in situation.remaining_hsms((hsm.hsm_id,)))
    is_checked = situation.were_checked(situation.remaining_hsms((hsm.hsm_id,)))
    verb = _row_verb(repair.due, steps)
    will_add = verb in ("hsm add", "hsm wait") or (verb == "hsm replace" and not faulty.replacements)
    is_waiting_for_hsm = will_add and not (is_leaving or is_added)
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
    is_running = is_leaving or (current == 0 and _is_adding(situation) and repair.due_command_is("hsm wait"))
    is_running = is_running and not situation.interrupted
    ordered_at = [purchase.began for purchase in situation.purchases if purchase.hsm_id in bought_ids]
    repair = replace(repair, subject=hsm.hsm_id, faulty_ids=(hsm.hsm_id,), began=min(ordered_at, default=None))
    return replace(repair, rows=rows, current=current, is_running=is_running)


class _MissingKeyRows:
    """Builds the seven rows for a key that an HSM lacks, from the plain list of the finding's steps."""

    def __init__(self, finding: SyncFinding, situation: Situation, plain_list: Repair) -> None:
        """Work out which HSMs have joined since the problem began, and which are faulty.

        `first_hsms` are the HSMs that the cluster had when the problem was first found. The faulty HSMs are those of
        them that the finding names, or that an earlier check named. Failing that, they are `_removed_ids`: the HSMs of
        a stored problem with the same name, of which one has left the cluster.
        """
        self._finding = finding
        self._situation = situation
        self._plain_list = plain_list
        self._since = finding.since or situation.now
        hsms = situation.cluster.hsms
        bought_ids = {purchase.hsm_id for purchase in situation.purchases if purchase.began >= self._since}
        original_ids = {*finding.first_hsms} or {hsm.hsm_id for hsm in hsms} - bought_ids
        original_ids -= situation.added_for_repair(finding.hsms)
        self._joined_hsms = [hsm for hsm in hsms if hsm.hsm_id not in original_ids]
        self._removed_ids = next(
            (
                problem.finding.hsms
                for problem in situation.problems
                if problem.standing is ProblemStanding.HSM_GONE and problem.finding.name == finding.name
            ),
            (),
        )
        named_ids = finding.hsms or finding.named_before
        self._faulty_ids = tuple(hsm_id for hsm_id in named_ids if hsm_id in original_ids) or self._removed_ids

    def repair(self) -> Repair:
        """Return the checklist; only the plain list if the keys must be checked before anything else can be said."""
        checklist = self._plain_list
        is_replaced = bool(self._joined_hsms and self._removed_ids) and not self._finding.hsms
        if not is_replaced and self._finding.steps[0].action is not StepAction.HOLD:
            return checklist
        current = _CHECK if is_replaced else self._current_row()
        rows = tuple(
            RepairRow(title, is_done and position != current)
            for position, (title, is_done) in enumerate(self._rows(current))
        )
        due = checklist.due
        is_rows_own = due.action is not StepAction.WAIT and _verb(due) == _OWN_VERBS.get(current)
        if is_rows_own and not checklist.is_one_plan:
            due = replace(due, title=rows[current].title)
        name = "the key counts" if self._finding.name == KEY_METRIC else short_label(self._finding.name)
        is_running = checklist.due_command_is("hsm wait") and (current == _REMOVE or _is_adding(self._situation))
        is_running = is_running and not self._situation.interrupted
        checklist = replace(checklist, subject=name, faulty_ids=self._faulty_ids, began=self._first_step_time())
        checklist = replace(checklist, is_running=is_running, awaits_last_check=is_replaced)
        return replace(checklist, rows=rows, current=current, due=due)

    def _first_step_time(self) -> datetime | None:
        """Return when the hold was set or an HSM was first ordered since the problem began; else None."""
        actions = self._situation.actions
        times = (actions.held_at, *(purchase.began for purchase in actions.purchases))
        return min((time for time in times if time and time >= self._since), default=None)

    def _current_row(self) -> int:
        """Return the index of the current row: by the due command, or else by how far the cluster has come.

        A step such as `sync check` or `hsm wait` could belong to several rows, so the latest stage that the cluster
        shows decides.
        """
        plain_list = self._plain_list
        if (position := _ROWS_BY_VERB.get(_row_verb(plain_list.due, self._finding.steps))) is not None:
            return position
        states = {hsm.hsm_id: hsm.state for hsm in self._situation.cluster.hsms}
        if any(states.get(hsm_id) is HsmState.DELETE_IN_PROGRESS for hsm_id in self._faulty_ids):
            return _REMOVE
        if _is_adding(self._situation):
            return _ADD
        if self._joined_hsms:
            return _VERIFY
        if plain_list.due_command_is("hsm replace") and self._situation.hold is None:
            return _HOLD
        if (
            not self._is_located()
            and plain_list.due_command_is("sync check")
            and plain_list.due.action is StepAction.REPLACE
        ):
            return _FIND
        if not self._has_waited():
            return _WAIT
        return _ADD if self._is_located() else _FIND

    def _rows(self, current: int) -> list[tuple[str, bool]]:
        """Return the title of each of the seven rows, and whether it is done.

        The hold counts as set even if it was released since.
        """
        situation = self._situation
        held_at = situation.actions.held_at
        was_held = situation.hold is not None or (held_at is not None and held_at >= self._since)
        faulty_names = some_hsms(self._faulty_ids)
        is_located = self._is_located()
        find_title = "Find the faulty HSM"
        if is_located and not self._removed_ids and self._finding.certainty is not Certainty.CERTAIN:
            find_title += f": probably {faulty_names}"
        elif is_located:
            find_title += f": {faulty_names}"
        zones = [hsm.zone for hsm in self._joined_hsms]
        if is_located and not zones:
            zones = [hsm.zone for hsm in situation.cluster.hsms if hsm.hsm_id in self._faulty_ids]
        is_added = bool(self._joined_hsms) and all(hsm.state is HsmState.ACTIVE for hsm in self._joined_hsms)
        return [
            ("Block deletions", was_held),
            ("Wait 15 minutes for AWS to copy the key", self._has_waited()),
            (find_title, is_located),
            (addition_title(zones), is_added),
            ("Check that the new HSM has the key", is_added and current > _VERIFY and self._was_verified(current)),
            (f"Remove {faulty_names if is_located else 'the faulty HSM'}", current == _CHECK),
            ("Check the cluster", False),
        ]

    def _has_waited(self) -> bool:
        """Return whether the 15 minutes have passed, and a check after them is no longer awaited."""
        steps = self._finding.steps
        # The step after the hold is the check that is due when the 15 minutes have passed.
        is_awaited = len(steps) > 1 and _verb(steps[1]) == "sync check" and not steps[1].done
        return self._situation.now >= self._since + SETTLED and not is_awaited

    def _is_located(self) -> bool:
        """Return whether the faulty HSM is known well enough to be replaced.

        It must be named, and its replacement must be among the advised steps or have joined already.
        """
        is_replaceable = any(_verb(step) in ("hsm add", "hsm replace") for step in self._finding.steps)
        return bool(self._faulty_ids) and (is_replaceable or bool(self._joined_hsms))

    def _was_verified(self, current: int) -> bool:
        """Return whether the key was verified on the new HSMs before the removal.

        If hsmctl is advising the removal, it was. Once the removal has begun, the operator may have skipped ahead, so a
        check must have covered the new HSMs.
        """
        was_advised = current != _CHECK and not self._plain_list.due_command_is("hsm wait")
        return was_advised or self._situation.were_checked(self._joined_hsms)


def _is_adding(situation: Situation) -> bool:
    return any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in situation.cluster.hsms)


def _row_verb(due: NextStep, steps: Sequence[NextStep]) -> str:
    """Return the command name that selects the current row. `operation resume` takes that of the step it blocks."""
    if _verb(due) == "operation resume":
        return _verb(steps[steps.index(due) + 1])
    return _verb(due)


def _verb(step: NextStep) -> str:
    """Return the name of a step's command, such as `hsm add`; empty if it has none."""
    return step.command.verb if isinstance(step.command, Command) else ""

"""Presents the steps of a problem for `status` and the screens.

Most problems get a list, with one row for each step. The repair of an HSM that has failed or lacks a key has only the
due step as its row: that is usually `hsm replace --repair`, whose plan has steps of its own.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import Command
from hsmctl.base.text_format import age, short_label
from hsmctl.state.rules.open_problems import ProblemStanding
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    due_step,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING

_WHOLE_REPAIRS = ("hsm replace", "operation resume")
_UNTITLED = {"": "Next step", "config set": "Change the settings"}


class RepairRow(NamedTuple):
    """One row of the list."""

    title: str
    is_done: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    """The rows of a problem's steps, and the step that can be taken now."""

    subject: str = ""
    """The name of the key or HSM that is repaired; empty for a list of steps that replaces no HSM."""
    rows: tuple[RepairRow, ...]
    current: int
    """The index of the row whose turn it is."""
    due: NextStep
    """The step to take now."""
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
    has_replacement: bool = False
    """Whether an HSM that was ordered for the failed one works."""

    @property
    def title(self) -> str:
        """Return the title of the list; empty unless it replaces an HSM."""
        return f"Repair of {self.subject}" if self.subject else ""

    @property
    def progress(self) -> str:
        """Return a text such as `step 2 of 3`, or nothing if the operator has only one step to take."""
        if len(self.rows) > 1:
            return f"step {self.current + 1} of {len(self.rows)}"
        return ""

    @property
    def is_of_keys(self) -> bool:
        """Whether this is the repair of a missing key, and not that of a failed HSM."""
        return bool(self.subject) and self.subject not in self.faulty_ids

    def is_hsm_removed(self, situation: Situation) -> bool:
        """Return whether the faulty HSMs are known, and no longer in the cluster."""
        present_ids = {hsm.hsm_id for hsm in situation.cluster.hsms if hsm.state is not HsmState.DELETED}
        return bool(self.faulty_ids) and present_ids.isdisjoint(self.faulty_ids)

    def due_command_is(self, *verbs: str) -> bool:
        """Return whether the due step's command begins with one of these names, such as `hsm wait`."""
        return _verb(self.due).startswith(verbs)


class FinishedRepair(NamedTuple):
    """The title of a repair whose problem is solved, and the sentence that ends it."""

    title: str
    says: str
    rows: tuple[RepairRow, ...] = ()


def finish_repair(repair: Repair, situation: Situation, began: datetime, now: datetime) -> FinishedRepair | None:
    """Return the final state of a repair whose problem has disappeared; None unless it is shown to be solved.

    A failed HSM must be replaced and removed. A missing key needs a sync check that covered the keys and passed after
    `began`; AWS may have copied the key by itself.
    """
    is_removed = repair.is_hsm_removed(situation)
    if repair.is_of_keys:
        check = situation.last_check
        if not (check and check.passed and check.has_checked_keys and check.at >= began):
            return None
        result = "the sync check passed"
        if is_removed:
            result += f" after the removal of {some_hsms(repair.faulty_ids)}"
    else:
        was_bought = any(purchase.replaces in repair.faulty_ids for purchase in situation.purchases)
        if not (is_removed and (was_bought or repair.has_replacement)):
            return None
        result = "a new HSM has taken its place"
    return FinishedRepair(repair.title, f"Repaired {repair.subject} in {age(now, began)}: {result}.")


def checklist_of_steps(steps: Sequence[NextStep]) -> Repair | None:
    """Return a row for each step, but none for alternatives; None if no step is due.

    If one plan takes all steps that are left, the due step is the only row.
    """
    due = due_step(steps)
    if due is None:
        return None
    alternatives = tuple(step for step in steps if step.due and step is not due)
    row_steps = [step for step in steps if step not in alternatives]
    if any(_verb(step) in _WHOLE_REPAIRS and not step.done for step in row_steps):
        row_steps = [due]
    return Repair(rows=tuple(map(_row_of, row_steps)), current=row_steps.index(due), due=due, alternatives=alternatives)


def repair_of_finding(finding: SyncFinding, situation: Situation) -> Repair | None:
    """Return the repair for a finding whose steps have been derived; None if no step is due.

    A key count that stays behind is treated as a missing key, because that is how the key shows if hsmctl cannot log in
    as its owner.
    """
    repair = checklist_of_steps(finding.steps)
    if repair is None:
        return None
    for hsm in situation.cluster.hsms:
        if finding.kind is EvidenceKind.HSM and hsm.hsm_id == finding.name:
            return repair_of_hsm(hsm, finding.steps, situation)
    is_missing = finding.kind is EvidenceKind.KEY and finding.cause in (MISSING, LOST)
    is_behind = finding.name == KEY_METRIC and finding.cause == LASTING_GAP
    if not (is_missing or is_behind):
        return repair
    if situation.failed_hsms:
        return _with_only_due_row(repair)
    return _repair_of_key(finding, situation, repair)


def repair_of_hsm(hsm: Hsm, steps: Sequence[NextStep], situation: Situation) -> Repair | None:
    """Return the repair of an HSM that has failed, or is being deleted after it was replaced."""
    repair = checklist_of_steps(steps)
    bought_ids = {order.hsm_id for order in FaultyHsm(hsm, situation).orders}
    is_leaving = hsm.state is HsmState.DELETE_IN_PROGRESS and bool(bought_ids)
    if repair is None or hsm.creation_failed or not (hsm in situation.failed_hsms or is_leaving):
        return repair
    ordered_at = [purchase.began for purchase in situation.purchases if purchase.hsm_id in bought_ids]
    return replace(
        _with_only_due_row(repair),
        subject=hsm.hsm_id,
        faulty_ids=(hsm.hsm_id,),
        began=min(ordered_at, default=None),
        is_running=_is_running(repair, situation, (hsm.hsm_id,) if is_leaving else ()),
        has_replacement=any(other.hsm_id in bought_ids for other in situation.remaining_hsms((hsm.hsm_id,))),
    )


def _repair_of_key(finding: SyncFinding, situation: Situation, checklist: Repair) -> Repair:
    """Return the repair of a key that an HSM lacks; only the checklist if the keys must be checked first.

    The faulty HSMs are those that the finding or an earlier check names, unless they have joined since the problem
    began. Failing that, they are those of a stored problem with the same name, of which one has left the cluster.
    """
    since = finding.since or situation.now
    present_ids = {hsm.hsm_id for hsm in situation.cluster.hsms}
    bought_ids = {purchase.hsm_id for purchase in situation.purchases if purchase.began >= since}
    original_ids = {*finding.first_hsms} or present_ids - bought_ids
    original_ids -= situation.added_for_repair(finding.hsms)
    outdated = (problem.finding for problem in situation.problems if problem.standing is ProblemStanding.HSM_GONE)
    removed_ids = next((stored.hsms for stored in outdated if stored.name == finding.name), ())
    is_replaced = bool(removed_ids and present_ids - original_ids) and not finding.hsms
    if not is_replaced and finding.steps[0].action is not StepAction.HOLD:
        return checklist
    named_ids = finding.hsms or finding.named_before
    faulty_ids = tuple(hsm_id for hsm_id in named_ids if hsm_id in original_ids) or removed_ids
    action_times = (situation.actions.held_at, *(purchase.began for purchase in situation.actions.purchases))
    return replace(
        _with_only_due_row(checklist),
        subject="the key counts" if finding.name == KEY_METRIC else short_label(finding.name),
        faulty_ids=faulty_ids,
        began=min((time for time in action_times if time and time >= since), default=None),
        is_running=_is_running(checklist, situation, faulty_ids),
        awaits_last_check=is_replaced,
    )


def _is_running(repair: Repair, situation: Situation, faulty_ids: Sequence[str]) -> bool:
    """Return whether the repair waits while AWS creates an HSM, or deletes one of the faulty HSMs."""
    if situation.interrupted or not repair.due_command_is("hsm wait"):
        return False
    hsms = situation.cluster.hsms
    is_adding = any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in hsms)
    return is_adding or any(hsm.state is HsmState.DELETE_IN_PROGRESS and hsm.hsm_id in faulty_ids for hsm in hsms)


def _with_only_due_row(repair: Repair) -> Repair:
    return replace(repair, rows=(_row_of(repair.due),), current=0)


def _row_of(step: NextStep) -> RepairRow:
    """Return a step's row. One without a title is named after its command."""
    verb = _verb(step)
    return RepairRow(step.title or _UNTITLED.get(verb, f"Run {verb}"), step.done)


def _verb(step: NextStep) -> str:
    """Return the name of a step's command, such as `hsm add`; empty if it has none."""
    return step.command.verb if isinstance(step.command, Command) else ""

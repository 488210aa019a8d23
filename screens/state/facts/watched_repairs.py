"""Follows a repair for the screens: shows the steps of its running plan, and detects its end.

Once a repair has worked, the problem and its list of steps vanish from the status. `KnownFacts` therefore passes every
new status to `WatchedRepairs`, which remembers the last list.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.step_counter import counted_steps, current_step
from hsmctl.screens.state.words.capitals import capital
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.advice.repair_checklist import (
    FinishedRepair,
    Repair,
    RepairRow,
    awaiting_release,
    finish_repair,
)
from hsmctl.sync.rules.advice.situation import Situation, repaired_hsm
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

_HSM_CHANGES = (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM, ClusterAction.FINISH_REPAIR)
_AFTER_CHANGE = Fix(says="The next step is due when the running change has ended.")
_WAIT_FOR_CHANGE = RepairRow("Wait until the running change has ended", is_done=False)


def with_running_plan(problem: Problem, changes: Sequence[RunningChange]) -> Problem:
    """Return the problem with the steps of the plan that repairs it in the place of its checklist.

    During any other change of HSMs the repair waits, except for blocking deletions.
    """
    repair = problem.remedy.repair
    if repair is None:
        return problem
    for run in changes:
        if _is_repair_of(problem, repair, run):
            steps = counted_steps(run.plan)
            current = current_step(steps, run.done)
            rows = tuple(RepairRow(capital(step.title), step.number < current.number) for step in steps)
            return _with_running_rows(problem, replace(repair, rows=rows, current=current.number - 1))
    if not (repair.title and any(step.action in _HSM_CHANGES for run in changes for step in run.plan.steps)):
        return problem
    if repair.due.action is StepAction.HOLD:
        return without_checklist(problem)
    return _with_running_rows(problem, replace(repair, rows=(_WAIT_FOR_CHANGE,), current=0))


def _is_repair_of(problem: Problem, repair: Repair, run: RunningChange) -> bool:
    """Return whether the change solves the problem. A whole repair releases its hold, but replaces only one HSM."""
    if not _is_whole_repair(run):
        return False
    if problem.cause is Cause.HELD or repair.is_of_keys:
        return True
    deletion = repaired_hsm(run.plan)
    return bool(repair.title) and (deletion is None or deletion.hsm in repair.faulty_ids)


def _with_running_rows(problem: Problem, repair: Repair) -> Problem:
    """Return the problem with this repair, whose current row is running, and with no step to take."""
    due = NextStep(StepAction.WAIT, repair.rows[repair.current].title, "", due=True)
    repair = replace(repair, due=due, alternatives=(), is_running=True, is_one_plan=False)
    return replace(problem, remedy=Remedy(suggestion=_AFTER_CHANGE, steps=(due,), repair=repair))


def without_checklist(problem: Problem) -> Problem:
    """Return the problem with only the due step of its repair, so that a plan's steps are the only list."""
    repair = problem.remedy.repair
    if repair and repair.title:
        return replace(problem, remedy=replace(problem.remedy, repair=replace(repair, is_one_plan=True)))
    return problem


def _is_whole_repair(run: RunningChange) -> bool:
    return any(step.action == ClusterAction.FINISH_REPAIR for step in run.plan.steps)


class _OpenRepair(NamedTuple):
    """A repair under way, with the name of what its problem is about and when the UI first saw it."""

    about: str
    repair: Repair
    first_seen: datetime
    has_plan: bool
    """Whether a plan was seen to carry it out. The status can still list the problem after that plan has ended."""


class WatchedRepairs:
    """Follows the repair of each cluster's worst problem, from its first appearance to its end.

    All three mappings are by cluster id. A repair enters `_open` when a status first has it, and moves to `finished`
    once its problem is shown to be solved. It stays there until the user closes it, or another repair or a critical
    problem appears.

    If the problem is solved but the repair's hold is still set, the repair stays in `_open`, and
    `_repairs_awaiting_release` has its list with only the release left to do. Each status computes that entry anew.
    """

    def __init__(self) -> None:
        self.finished: dict[str, FinishedRepair] = {}
        """By cluster id."""
        self._open: dict[str, _OpenRepair] = {}
        self._repairs_awaiting_release: dict[str, Repair] = {}

    def with_remaining_steps(self, problem: Problem, changes: Sequence[RunningChange]) -> Problem:
        """Return the problem; if it is a hold that remains from a repair, attach that repair's steps."""
        if problem.cause is Cause.HELD and (repair := self._repairs_awaiting_release.get(problem.identity.cluster)):
            repair = replace(repair, awaits_last_check=any(map(_is_whole_repair, changes)))
            return replace(problem, remedy=replace(problem.remedy, repair=repair))
        return problem

    def watch(self, status: ClusterStatus, changes: Sequence[RunningChange], now: datetime) -> None:
        """Update a cluster's repair from a new status.

        If a problem with keys or HSMs has a repair that replaces an HSM (only those have a `title`), that repair is
        remembered as open. Otherwise, no repair counts as finished while such a problem is critical, as when keys
        differ or an HSM has failed. The open repair can end only once no problem is `about` its key or HSM any more,
        and the status has the `facts` to judge by.

        Args:
            changes: The cluster's running changes. A repair that one of them carries out has no checklist to end with.
        """
        cluster_id = status.cluster.cluster_id
        watched = self._open.get(cluster_id)
        self._repairs_awaiting_release.pop(cluster_id, None)
        problems = [problem for problem in status.problems if problem.topic in (StatusTopic.KEYS, StatusTopic.HSM)]
        for problem in problems:
            if problem.remedy.repair and problem.remedy.repair.title:
                first_seen = now
                has_plan = any(map(_is_whole_repair, changes))
                if watched and watched.about == problem.about:
                    first_seen = watched.first_seen
                    has_plan = has_plan or watched.has_plan
                repair = problem.remedy.repair
                repair = replace(repair, is_one_plan=repair.is_one_plan or has_plan)
                self._open[cluster_id] = _OpenRepair(problem.about, repair, first_seen, has_plan)
                self.finished.pop(cluster_id, None)
                return
        if any(problem.severity is StatusSeverity.CRITICAL for problem in problems):
            self.finished.pop(cluster_id, None)
            return
        if watched is None or status.facts is None or any(problem.about == watched.about for problem in problems):
            return
        hold = next((problem.remedy.repair for problem in status.problems if problem.cause is Cause.HELD), None)
        self._end_repair(watched, status.facts.situation, hold, now)

    def _end_repair(self, watched: _OpenRepair, situation: Situation, hold: Repair | None, now: datetime) -> None:
        """End a repair whose problem is no longer listed, unless its hold or its last check is left.

        `finish_repair` gives a result only with proof that the problem is solved: a failed HSM was replaced and
        removed, or a sync check of the keys has passed since the repair began. There are four cases:

        1. There is proof, and the hold that this repair placed is still set. The repair stays open and awaits the
        release.

        2. There is proof, and no such hold. The repair is finished.

        3. There is no proof, but the faulty HSM is removed. The repair stays open, because the last check may still
        follow.

        4. There is neither, as after the problem was dismissed. The repair is forgotten.

        Args:
            situation: The cluster's present state, with its earlier checks and changes.
            hold: The steps that release the cluster's hold, of which `due` is the one to take now; None if it has no
                hold.
        """
        cluster_id = situation.cluster.cluster_id
        began = watched.repair.began or watched.first_seen
        if finished := finish_repair(watched.repair, situation, began, now):
            if hold and (remainder := awaiting_release(watched.repair, finished, hold.due)):
                self._repairs_awaiting_release[cluster_id] = remainder
                return
            self.finished[cluster_id] = finished
        if finished or not watched.repair.is_hsm_removed(situation):  # a dismissed problem was not repaired
            del self._open[cluster_id]

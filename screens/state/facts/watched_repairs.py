"""Follows a repair for the screens: shows the steps of its running plan, and detects its end.

Once a repair has worked, the problem and its steps vanish from the status. `KnownFacts` therefore passes every
new status to `WatchedRepairs`, which remembers the last repair.
"""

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
    finish_repair,
)
from hsmctl.sync.rules.advice.situation import Situation, repaired_hsm
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

_HSM_CHANGES = (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM, ClusterAction.FINISH_REPAIR)
_AFTER_CHANGE = Fix(says="The next step is due when the running change has ended.")
_WAIT_FOR_CHANGE = RepairRow("Wait until the running change has ended", is_done=False)
_WAIT_FOR_COPY = RepairRow("A repair is waiting for AWS to copy the key", is_done=False)


def with_running_plan(problem: Problem, changes: Sequence[RunningChange]) -> Problem:
    """Return the problem with the steps of the plan that repairs it in the place of its own.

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
            return _with_running_rows(problem, replace(repair, rows=rows, current=steps.index(current)))
    if not (repair.title and any(step.action in _HSM_CHANGES for run in changes for step in run.plan.steps)):
        return problem
    if repair.due.action is StepAction.HOLD:
        return problem
    return _with_running_rows(problem, replace(repair, rows=(_WAIT_FOR_CHANGE,), current=0))


def with_waiting_repair(problem: Problem) -> Problem:
    """Return the problem without a step of its own, if a repair that waits in another process will solve it."""
    repair = problem.remedy.repair
    if repair is None or not (repair.is_of_keys or problem.cause is Cause.HELD):
        return problem
    return _with_running_rows(problem, replace(repair, rows=(_WAIT_FOR_COPY,), current=0))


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
    repair = replace(repair, due=due, alternatives=(), is_running=True)
    return replace(problem, remedy=Remedy(suggestion=_AFTER_CHANGE, steps=(due,), repair=repair))


def _is_whole_repair(run: RunningChange) -> bool:
    return any(step.action == ClusterAction.FINISH_REPAIR for step in run.plan.steps)


class _OpenRepair(NamedTuple):
    """A repair under way, with the name of what its problem is about and when the UI first saw it."""

    about: str
    repair: Repair
    first_seen: datetime


class WatchedRepairs:
    """Follows the repair of each cluster's worst problem, from its first appearance to its end.

    A repair enters `_open` when a status first has it, and moves to `finished` once its problem is shown to be solved
    and its hold is released. It stays there until the user closes it, the next change starts, or another repair or a
    critical problem appears.
    """

    def __init__(self) -> None:
        self.finished: dict[str, FinishedRepair] = {}
        """By cluster id."""
        self._open: dict[str, _OpenRepair] = {}
        self._seen_changes: set[tuple[str, datetime]] = set()
        """The title and time of each plan that was seen to run."""

    def follow_changes(self, changes: Sequence[RunningChange]) -> None:
        """Drop a cluster's finished repair when another change of that cluster starts."""
        for run in changes:
            if (identity := (run.plan.title, run.plan.made_at)) not in self._seen_changes:
                self._seen_changes.add(identity)
                self.finished.pop(run.plan.cluster_id or "", None)

    def watch(self, status: ClusterStatus, now: datetime, *, was_stopped: bool = False) -> None:
        """Update a cluster's repair from a new status.

        If a problem with keys or HSMs has a repair that replaces an HSM (only those have a `title`), that repair is
        remembered as open. Otherwise, no repair counts as finished while such a problem is critical, as when keys
        differ or an HSM has failed. The open repair can end only once no problem is `about` its key or HSM any more,
        and the status has the `facts` to judge by.

        Args:
            was_stopped: Whether the cluster's last change was stopped or has failed. It has then repaired nothing.
        """
        cluster_id = status.cluster.cluster_id
        watched = self._open.get(cluster_id)
        problems = [problem for problem in status.problems if problem.topic in (StatusTopic.KEYS, StatusTopic.HSM)]
        for problem in problems:
            if problem.remedy.repair and problem.remedy.repair.title:
                first_seen = watched.first_seen if watched and watched.about == problem.about else now
                self._open[cluster_id] = _OpenRepair(problem.about, problem.remedy.repair, first_seen)
                self.finished.pop(cluster_id, None)
                return
        if any(problem.severity is StatusSeverity.CRITICAL for problem in problems):
            self.finished.pop(cluster_id, None)
            return
        if watched is None or status.facts is None or any(problem.about == watched.about for problem in problems):
            return
        if was_stopped:
            del self._open[cluster_id]
        else:
            self._end_repair(watched, status.facts.situation, now)

    def _end_repair(self, watched: _OpenRepair, situation: Situation, now: datetime) -> None:
        """End a repair whose problem is no longer listed, unless its hold or its last check is left.

        Without proof that the problem is solved, the repair is forgotten, as after a dismissal. But if the faulty HSM
        is removed, the last check may still follow.
        """
        cluster_id = situation.cluster.cluster_id
        began = watched.repair.began or watched.first_seen
        if finished := finish_repair(watched.repair, situation, began, now):
            if watched.repair.is_of_keys and situation.hold:
                return
            self.finished[cluster_id] = finished
        if finished or not watched.repair.is_hsm_removed(situation):
            del self._open[cluster_id]

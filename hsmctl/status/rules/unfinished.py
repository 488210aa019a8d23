"""Work that nobody is finishing: interrupted operations, and what drills left in AWS."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.iam_policy import DRILL_TAG
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import clipped, counted
from hsmctl.change.rules.operation import Operation
from hsmctl.status.rules.drill_leftovers import LONGEST_DRILL, drill_of
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic, of_error, ranked
from hsmctl.status.rules.status import ClusterStatus


class WorkState(StrEnum):
    """Why work is unfinished; scripts read these words."""

    INTERRUPTED = "interrupted"
    LEFT_BEHIND = "left-behind"
    UNKNOWN = "unknown"


_STATES = {Cause.INTERRUPTED: WorkState.INTERRUPTED, Cause.LEFT_BEHIND: WorkState.LEFT_BEHIND}


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedWork:
    """An interrupted operation, or the remains of a drill."""

    problem: Problem
    """It is about the operation, or about the drill's temporary cluster; its fix resumes or removes that."""
    target: str = ""
    drill: str = ""

    @property
    def state(self) -> WorkState:
        """Return why it is unfinished."""
        return _STATES.get(self.problem.cause, WorkState.UNKNOWN)


def of_interrupted(operation: Operation) -> UnfinishedWork:
    """Report an open operation that no process is running."""
    problem = Problem(
        topic=StatusTopic.OPERATION,
        severity=StatusSeverity.WARNING,
        cause=Cause.INTERRUPTED,
        brief="interrupted",
        says=f"interrupted: {clipped(operation.plan.title)} (operation {operation.operation_id})",
        about=operation.operation_id,
        as_of=operation.updated_at,
        remedy=Remedy(fix=Fix(command=Command("operation resume", operation.operation_id, cluster=None))),
    )
    return UnfinishedWork(problem=problem, target=operation.target, drill=drill_of(operation))


def of_remains(cluster_id: str, drill: str, cluster: Cluster | None, since: datetime | None) -> UnfinishedWork:
    """Report a temporary cluster whose drill has ended; `cluster` is None if only its backups are left."""
    if cluster is None or cluster.state is ClusterState.DELETED:
        says = f"a restore test left backups of its temporary cluster {cluster_id}; they contain all your keys"
    elif cluster.hsms:
        hsms = counted(len(cluster.hsms), "HSM")
        says = f"a restore test left {hsms}, {hsm_cost(None)}, in its temporary cluster {cluster_id}"
    else:
        says = f"a restore test left its temporary cluster {cluster_id}"
    problem = Problem(
        topic=StatusTopic.OPERATION,
        severity=StatusSeverity.WARNING,
        cause=Cause.LEFT_BEHIND,
        brief="left behind",
        says=says,
        about=cluster_id,
        as_of=since,
        remedy=Remedy(fix=Fix(command=Command("recovery clean", cluster_id, cluster=None))),
    )
    return UnfinishedWork(problem=problem, drill=drill)


def of_unread_work(about: str, error: HsmctlError) -> UnfinishedWork:
    """Says that a kind of unfinished work could not be read."""
    return UnfinishedWork(problem=of_error(StatusTopic.OPERATION, about, error))


def named_by(statuses: Iterable[ClusterStatus]) -> set[str]:
    """Return the operations that the problems of these clusters name."""
    problems = (problem for status in statuses for problem in status.problems)
    return {problem.about for problem in problems if problem.topic is StatusTopic.OPERATION}


def beside(statuses: Sequence[ClusterStatus], all_work: Sequence[UnfinishedWork]) -> Iterator[UnfinishedWork]:
    """Return the work that no problem of these clusters names, and old clusters of other machines' drills."""
    listed_ids = named_by(statuses)
    yield from (work for work in all_work if work.problem.about not in listed_ids)
    own_drills = {work.drill for work in all_work}
    for status in statuses:
        cluster = status.cluster
        drill = cluster.tags.get(DRILL_TAG, "")
        if drill and drill not in own_drills and status.facts and _outlived_its_drill(cluster, status.facts.at):
            yield of_remains(cluster.cluster_id, drill, cluster, cluster.created)


def work_problems(statuses: Sequence[ClusterStatus], all_work: Sequence[UnfinishedWork]) -> tuple[Problem, ...]:
    """Return the problems of all unfinished work, including that which the status of a cluster names too."""
    return ranked(work.problem for work in (*all_work, *beside(statuses, all_work)))


def _outlived_its_drill(cluster: Cluster, now: datetime) -> bool:
    if cluster.created is None or not cluster.source_backup_id or cluster.state is ClusterState.DELETED:
        return False
    return now - cluster.created > LONGEST_DRILL


def once_each(all_work: Iterable[UnfinishedWork], listed_ids: set[str]) -> tuple[UnfinishedWork, ...]:
    """Return the work not yet in `seen`, and add it: all regions show the operations on tokens and hosts."""
    new_work = tuple(
        work for work in all_work if work.state is WorkState.UNKNOWN or work.problem.about not in listed_ids
    )
    listed_ids.update(work.problem.about for work in new_work)
    return new_work


def hsm_cost(price: Decimal | None) -> str:
    """Return what one HSM costs."""
    if price is None:
        return "billed by the hour"
    return f"{price:.2f} USD per hour"

"""Describes work that nobody is finishing as problems, for `status`, the metrics and the terminal UI.

There are two kinds. An *interrupted* operation is open in the journal, but no process runs it. And a *drill* (restore
test) can leave behind its temporary cluster, or that cluster's backups. `UnfinishedWorkFinder` finds both.

Each piece of work should be shown once. But an operation on a cluster is also among that cluster's problems, and one on
a token is found again for every region. `work_beside_clusters` and `take_unreported` remove these duplicates.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from decimal import Decimal
from enum import StrEnum

from hsmctl.aws.cluster import DRILL_TAG, Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import clip_long_words, pluralize
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.outcome import change_state, outcome_text
from hsmctl.status.rules.drill_leftovers import LONGEST_DRILL, drill_of
from hsmctl.status.rules.problem import (
    Cause,
    Problem,
    Remedy,
    StatusSeverity,
    StatusTopic,
    rank_problems,
    unread_problem,
)
from hsmctl.status.rules.sources import JOURNAL, BlindSpot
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
    """The problem to show. Its `about` is the id of the operation or temporary cluster, and its fix ends it."""
    target: str = ""
    """The cluster, host or token that an interrupted operation changes; empty for other work."""
    drill: str = ""
    """The id of the drill that it belongs to, if any."""

    @property
    def state(self) -> WorkState:
        """Return why it is unfinished."""
        return _STATES.get(self.problem.cause, WorkState.UNKNOWN)


def interrupted_work(operation: Operation) -> UnfinishedWork:
    """Report an open operation that no process is running."""
    brief = "last check failed" if operation.has_failed_last_check else "interrupted"
    problem = Problem(
        topic=StatusTopic.OPERATION,
        severity=StatusSeverity.WARNING,
        cause=Cause.INTERRUPTED,
        brief=brief,
        says=f"{brief}: {clip_long_words(operation.plan.title)} (operation {operation.operation_id})",
        summary=clip_long_words(open_change_text(operation)),
        about=operation.operation_id,
        as_of=operation.updated_at,
        remedy=Remedy(fix=Fix(command=Command("operation resume", operation.operation_id, cluster=None))),
    )
    return UnfinishedWork(problem=problem, target=operation.target, drill=drill_of(operation))


def open_change_text(operation: Operation) -> str:
    """Return the outcome and title of an open operation that no process is running."""
    return outcome_text(change_state(operation, is_running=False), operation.plan.title)


def in_change_words(problem: Problem) -> Problem:
    """Return a problem as the screens word it. That of an open operation has other words for scripts."""
    if problem.cause is not Cause.INTERRUPTED:
        return problem
    outcome, _, _ = problem.summary.partition(":")
    return replace(problem, brief=outcome.lower(), says=f"{problem.summary} (operation {problem.about})")


def leftover_work(cluster_id: str, drill: str, cluster: Cluster | None, since: datetime | None) -> UnfinishedWork:
    """Report a temporary cluster whose drill has ended; `cluster` is None if only its backups are left."""
    if cluster is None or cluster.state is ClusterState.DELETED:
        says = f"a restore test left backups of its temporary cluster {cluster_id}; they contain all your keys"
    elif cluster.hsms:
        hsms = pluralize(len(cluster.hsms), "HSM")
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


def unread_work(about: str, error: HsmctlError) -> UnfinishedWork:
    """Return an entry which says that a kind of unfinished work, named by `about`, could not be read."""
    return UnfinishedWork(problem=unread_problem(StatusTopic.OPERATION, about, error))


def blind_spots_of_work(all_work: Sequence[UnfinishedWork]) -> list[BlindSpot]:
    """Return what the search for a region's unfinished work could not see."""
    if any(work.state is WorkState.UNKNOWN for work in all_work):
        return [BlindSpot(source=JOURNAL)]
    return []


def reported_operation_ids(statuses: Iterable[ClusterStatus]) -> set[str]:
    """Return the ids of the operations that the problems of these clusters already name."""
    problems = (problem for status in statuses for problem in status.problems)
    return {problem.about for problem in problems if problem.topic is StatusTopic.OPERATION}


def work_beside_clusters(
    statuses: Sequence[ClusterStatus], all_work: Sequence[UnfinishedWork]
) -> Iterator[UnfinishedWork]:
    """Yield the unfinished work that no problem of these clusters names.

    That includes temporary clusters that are too old for a running drill, and whose drill is not among `all_work`, for
    example because another machine ran it.
    """
    listed_ids = reported_operation_ids(statuses)
    yield from (work for work in all_work if work.problem.about not in listed_ids)
    reported_drills = {work.drill for work in all_work}
    for status in statuses:
        cluster = status.cluster
        drill = cluster.tags.get(DRILL_TAG, "")
        if drill and drill not in reported_drills and status.facts and _outlived_its_drill(cluster, status.facts.at):
            yield leftover_work(cluster.cluster_id, drill, cluster, cluster.created)


def work_problems(statuses: Sequence[ClusterStatus], all_work: Sequence[UnfinishedWork]) -> tuple[Problem, ...]:
    """Return the problems of all unfinished work, including that which the status of a cluster names too."""
    return rank_problems(work.problem for work in (*all_work, *work_beside_clusters(statuses, all_work)))


def _outlived_its_drill(cluster: Cluster, now: datetime) -> bool:
    if cluster.created is None or not cluster.source_backup_id or cluster.state is ClusterState.DELETED:
        return False
    return now - cluster.created > LONGEST_DRILL


def take_unreported(all_work: Iterable[UnfinishedWork], listed_ids: set[str]) -> tuple[UnfinishedWork, ...]:
    """Return the work whose id is not in `listed_ids`, and add its ids to that set.

    Operations on tokens and hosts are found for every region, and should be shown for the first only. Entries about a
    failure to read are always returned.
    """
    new_work = tuple(
        work for work in all_work if work.state is WorkState.UNKNOWN or work.problem.about not in listed_ids
    )
    listed_ids.update(work.problem.about for work in new_work)
    return new_work


def hsm_cost(price: Decimal | None) -> str:
    """Return words for what one HSM costs; `price` is in USD per hour, or None if it is unknown."""
    if price is None:
        return "billed by the hour"
    return f"{price:.2f} USD per hour"

"""Work that nobody is finishing: interrupted operations, and what drills left in AWS."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import clipped, counted, shell_word
from hsmctl.change.rules.operation import Operation
from hsmctl.cluster.rules.iam_policy import DRILL_TAG
from hsmctl.status.rules.drill_leftovers import drill_of
from hsmctl.status.rules.finding import StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus

_LONGEST_DRILL = timedelta(hours=3)
"""A younger temporary cluster may belong to a drill that another machine is running."""


class WorkState(StrEnum):
    """Why work is unfinished."""

    INTERRUPTED = "interrupted"
    LEFT_BEHIND = "left-behind"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedWork:
    """An interrupted operation, or the remains of a drill."""

    about: str
    """The id of the operation, or of the drill's temporary cluster."""
    state: WorkState
    says: str
    fix: str
    """The command that resumes or removes it."""
    since: datetime | None = None
    target: str = ""
    drill: str = ""

    @property
    def severity(self) -> StatusSeverity:
        """A warning, unless it could not be read."""
        return StatusSeverity.UNKNOWN if self.state is WorkState.UNKNOWN else StatusSeverity.WARNING


def of_interrupted(operation: Operation) -> UnfinishedWork:
    """An open operation that no process is running."""
    name = operation.operation_id
    return UnfinishedWork(
        about=name,
        state=WorkState.INTERRUPTED,
        says=f"interrupted: {clipped(operation.plan.title)} (operation {name})",
        fix=f"hsmctl operation resume {name}",
        since=operation.updated_at,
        target=operation.target,
        drill=drill_of(operation),
    )


def of_remains(cluster_id: str, drill: str, cluster: Cluster | None, since: datetime | None) -> UnfinishedWork:
    """A temporary cluster whose drill has ended; `cluster` is None if only its backups are left."""
    if cluster is None or cluster.state is ClusterState.DELETED:
        says = f"a drill left backups of its temporary cluster {cluster_id}; they contain all your keys"
    else:
        hsms = f"{counted(len(cluster.hsms), 'HSM')}, {hsm_cost(None)}, in " if cluster.hsms else ""
        says = f"a drill left {hsms}its temporary cluster {cluster_id}"
    fix = f"hsmctl recovery clean {shell_word(cluster_id)}"
    return UnfinishedWork(about=cluster_id, state=WorkState.LEFT_BEHIND, says=says, fix=fix, since=since, drill=drill)


def of_error(about: str, error: HsmctlError) -> UnfinishedWork:
    """Says that a kind of unfinished work could not be read."""
    return UnfinishedWork(about=about, state=WorkState.UNKNOWN, says=f"{about}: {error}", fix=error.hint)


def named_by(statuses: Iterable[ClusterStatus]) -> set[str]:
    """The operations that the findings of these clusters name."""
    return {each.about for status in statuses for each in status.problems if each.topic is StatusTopic.OPERATION}


def beside(statuses: Sequence[ClusterStatus], work: Sequence[UnfinishedWork]) -> Iterator[UnfinishedWork]:
    """The work that no finding of these clusters names, and old temporary clusters of drills of other machines."""
    named = named_by(statuses)
    yield from (each for each in work if each.about not in named)
    drills = {"", *(each.drill for each in work)}
    for status in statuses:
        cluster, drill = status.cluster, status.cluster.tags.get(DRILL_TAG, "")
        if drill in drills or not (status.facts and cluster.created and cluster.source_backup_id):
            continue
        if status.facts.at - cluster.created > _LONGEST_DRILL and cluster.state is not ClusterState.DELETED:
            yield of_remains(cluster.cluster_id, drill, cluster, cluster.created)


def once_each(work: Iterable[UnfinishedWork], seen: set[str]) -> tuple[UnfinishedWork, ...]:
    """The work that is not in `seen`, to which it is added: all regions show the operations on tokens and hosts."""
    new = tuple(each for each in work if each.state is WorkState.UNKNOWN or each.about not in seen)
    seen.update(each.about for each in new)
    return new


def hsm_cost(price: Decimal | None) -> str:
    """What one HSM costs."""
    return "billed by the hour" if price is None else f"{price:.2f} USD per hour"

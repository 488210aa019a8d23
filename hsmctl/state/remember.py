"""Stores observations in the history, so that `status` and the safety checks know what earlier commands found.

Only the service that has read the cluster may call these functions, never a command or a screen. That way a result is
stored once, however it was asked for.
"""

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.notes import has_notes
from hsmctl.state.rules.observation import (
    Memory,
    Method,
    Observation,
    Scope,
    Sighting,
    StoredFinding,
    Subject,
    Topic,
    Whose,
    cut_off_id,
)
from hsmctl.state.rules.open_problems import compact, unclosed_problems

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def store(history: History, cluster_id: str, observations: Sequence[Observation]) -> None:
    """Append observations to those of a cluster; raises the errors of `History.change_memory`.

    A `Memory` is a cluster's stored observations, ordered by `position`. That is normally an observation's time, but it
    is moved past all stored ones, because this machine's clock may be behind a colleague's. `compact` then drops the
    observations that can no longer change an answer.

    Only a sync check has a `verdict`. Its time is noted in `check_times`, which tells it from the checks of earlier
    releases that still have to be converted.
    """

    def append(memory: Memory) -> Memory:
        position = memory.position
        appended = list(memory.observations)
        for observation in observations:
            position = max(observation.at, position + timedelta.resolution)
            appended.append(replace(observation, position=position))
        check_times = memory.check_times | {observation.at for observation in observations if observation.verdict}
        return compact(replace(memory, observations=tuple(appended), check_times=check_times), cluster_id)

    history.change_memory(cluster_id, append)


def remember(
    history: History, cluster_id: str, earlier: Memory, observations: Sequence[Observation]
) -> HsmctlError | None:
    """Store the observations that add information. If the history fails, that is logged, and the error returned.

    An observation without content is dropped, unless its scope covers a subject with an open problem: having found
    nothing there can close that problem.

    Args:
        earlier: The memory as it was before the cluster was read. Its newest position is stored as `follows`, so the
            observations can close only the problems in it, not one that another process has reported in the meantime.
    """
    subjects_with_problems = {problem.finding.subject for problem in unclosed_problems(earlier.observations)}
    informative = [
        replace(observation, follows=earlier.position)
        for observation in observations
        if observation.findings
        or observation.sightings
        or observation.verdict
        or has_notes(observation)
        or observation.key_count
        or subjects_with_problems & observation.scope.subjects
    ]
    if not informative:
        return None
    try:
        store(history, cluster_id, informative)
    except (Unreachable, Conflict) as error:
        level = logging.WARNING if any(observation.findings for observation in informative) else logging.INFO
        _logger.log(level, "status cannot show this result: %s", error)
        return error
    return None


def remember_cut_off(history: History, cluster_id: str, now: datetime, host: str, says: str, context: str) -> None:
    """Store that a client host did not connect to the HSMs, although another one did."""
    finding = StoredFinding(
        subject=Subject(Topic.CLIENT, host),
        problem_id=cut_off_id(host),
        says=says,
        name=host,
        whose=Whose.HOST,
        context=context,
    )
    memory = recall_if_readable(history, cluster_id, now)
    remember(history, cluster_id, memory, [Observation(at=now, scope=Scope(), findings=(finding,))])


def remember_deletion(
    history: History, cluster_id: str, now: datetime, is_deleted: Callable[[StoredFinding], bool]
) -> None:
    """Store that hsmctl has deleted a key, user or trust anchor, so that its absence is not later reported as a loss.

    Args:
        is_deleted: Tells whether an open finding is about what was deleted.
    """
    memory = recall_if_readable(history, cluster_id, now)
    findings = (problem.finding for problem in unclosed_problems(memory.observations))
    sightings = {finding.problem_id: Sighting.DELETION_SENT for finding in findings if is_deleted(finding)}
    observation = Observation(at=now, scope=Scope(method=Method.OPERATOR), sightings=sightings)
    remember(history, cluster_id, memory, [observation])

"""Reads a cluster's stored observations from the history; `remember.py` writes them.

`status` and the safety checks derive the unresolved problems from them. Earlier releases stored their results in other
tables, as `checks` and `problem_rows`; those are converted here, so that no known problem is lost in an upgrade.
"""

import logging
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.earlier_releases import with_earlier_releases
from hsmctl.state.rules.observation import RECENT, Memory
from hsmctl.state.rules.open_problems import compact, unclosed_problems
from hsmctl.state.rules.past_check import NOT_IN_SYNC

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def recall(history: History, cluster_id: str, now: datetime) -> Memory:
    """Return the observations of a cluster, including the converted results of earlier releases.

    Old checks are converted only if they are from the 24 hours before `now`. If the conversion adds observations, they
    are written back to the history.

    Raises Unreachable if the history cannot be read now.

    Raises Conflict if a newer hsmctl wrote it.
    """
    # Read the observations last: a check stores its observation first, and without one counts as an old release's.
    checks = history.checks(cluster_id, now - RECENT)
    rows = history.problem_rows(cluster_id)
    stored = history.memory(cluster_id)
    memory = with_earlier_releases(stored, rows, checks)
    if len(memory.observations) > len(stored.observations):
        with suppress(Unreachable):  # a folder that is read-only is converted each time
            history.change_memory(
                cluster_id, lambda current: compact(with_earlier_releases(current, rows, checks), cluster_id)
            )
    return memory


def recall_if_readable(history: History, cluster_id: str, now: datetime) -> Memory:
    """Return what `recall` does, or an empty memory if the history cannot be read.

    This is for commands that are useful without the history. An observation that is based on the empty memory closes no
    earlier problem.
    """
    try:
        return recall(history, cluster_id, now)
    except (Unreachable, Conflict) as error:
        _logger.info("earlier observations were not read: %s", error)
        return Memory()


def do_keys_differ(history: History, cluster_id: str, now: datetime) -> bool:
    """Return whether the cluster's stored history shows that its keys differ between HSMs."""
    memory = recall_if_readable(history, cluster_id, now)
    last_check = memory.last_check(now)
    if last_check and last_check.verdict == NOT_IN_SYNC:
        return True
    return any(problem.finding.key and not problem.finding.is_new for problem in unclosed_problems(memory.observations))

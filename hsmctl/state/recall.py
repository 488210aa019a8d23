"""Reads what is remembered of a cluster."""

from __future__ import annotations

import logging
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.earlier_releases import with_earlier_releases
from hsmctl.state.rules.observation import RECENT, Memory
from hsmctl.state.rules.open_problems import compact

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def recall(history: History, cluster_id: str, now: datetime) -> Memory:
    """The observations of a cluster, with what earlier releases have stored.

    Raises:
        Unreachable: the history cannot be read now.
        Conflict: a newer hsmctl wrote it.
    """
    # A check stores its observation first, so in this order none of its own looks like that of an earlier release.
    checks = history.checks(cluster_id, now - RECENT)
    rows = history.problem_rows(cluster_id)
    stored = history.memory(cluster_id)
    memory = with_earlier_releases(stored, rows, checks)
    if len(memory.observations) > len(stored.observations):
        with suppress(Unreachable):  # a folder that is read-only is converted each time
            history.change_memory(cluster_id, lambda current: compact(with_earlier_releases(current, rows, checks)))
    return memory


def recall_if_readable(history: History, cluster_id: str, now: datetime) -> Memory:
    """As `recall`, for a look that is worth making without a history. It then closes nothing."""
    try:
        return recall(history, cluster_id, now)
    except (Unreachable, Conflict) as error:
        _logger.info("earlier observations were not read: %s", error)
        return Memory()

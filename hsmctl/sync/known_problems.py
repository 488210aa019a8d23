"""Keeps what a command found for the commands that ask less. A history that fails does not end the command."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.sync.rules.known_problems import Seen, to_store

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def recall(history: History, cluster_id: str) -> tuple[KnownProblem, ...]:
    """The stored problems and notes of a cluster."""
    try:
        return history.problems(cluster_id)
    except (Unreachable, Conflict) as error:
        _logger.info("earlier problems were not read: %s", error)
        return ()


def remember(history: History, cluster_id: str, seen: Seen, now: datetime, notes: Sequence[KnownProblem] = ()) -> None:
    """Store the problems and notes, and forget the problems of subjects that are fine."""
    known = recall(history, cluster_id) if seen else ()
    found = [*to_store(seen, known, now), *notes]
    if found or any(each.subject in seen for each in known):
        try:
            history.replace_problems(cluster_id, {*seen, *(each.subject for each in notes)}, found)
        except (Unreachable, Conflict) as error:
            level = logging.WARNING if any(each.says for each in found) else logging.INFO
            _logger.log(level, "status cannot show this result: %s", error)

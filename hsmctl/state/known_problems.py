"""Keeps what a command found for the commands that ask less. A history that fails does not end the command."""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.past_check import KnownProblem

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


def keep(history: History, cluster_id: str, subjects: Collection[str], problems: Sequence[KnownProblem]) -> None:
    """Store problems and notes in place of those with their subjects, and forget those of the other `subjects`."""
    if not problems and not any(known.subject in subjects for known in recall(history, cluster_id)):
        return  # a healthy cluster needs no writable history
    try:
        history.replace_problems(cluster_id, {*subjects, *(problem.subject for problem in problems)}, problems)
    except (Unreachable, Conflict) as error:
        level = logging.WARNING if any(problem.says for problem in problems) else logging.INFO
        _logger.log(level, "status cannot show this result: %s", error)

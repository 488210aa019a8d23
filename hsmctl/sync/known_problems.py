"""Keeps what a command found for the commands that ask less. A history that fails does not end the command."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.sync.rules.cluster_evidence import CoverageFinding
from hsmctl.sync.rules.known_problems import Seen, stored_finding, to_store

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
        _replace(history, cluster_id, {*seen, *(each.subject for each in notes)}, found)


def forget(history: History, cluster_id: str, repaired: Callable[[CoverageFinding], bool]) -> None:
    """Forget the problems that a repair has ended."""
    known = recall(history, cluster_id)
    gone = [each for each in known if (finding := stored_finding(each)) and repaired(finding)]
    if subjects := {each.subject for each in gone}:
        _replace(history, cluster_id, subjects, [one for one in known if one.subject in subjects and one not in gone])


def _replace(history: History, cluster_id: str, subjects: Collection[str], problems: Sequence[KnownProblem]) -> None:
    try:
        history.replace_problems(cluster_id, subjects, problems)
    except (Unreachable, Conflict) as error:
        level = logging.WARNING if any(each.says for each in problems) else logging.INFO
        _logger.log(level, "status cannot show this result: %s", error)

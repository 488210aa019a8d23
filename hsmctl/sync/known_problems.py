"""Keeps what a command found for the commands that ask less."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.sync.rules.known_problems import Seen

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

_logger = logging.getLogger(__name__)


def remember(history: History, cluster_id: str, seen: Seen, now: datetime) -> None:
    """Store the problems, and forget those of subjects that are fine. A history that fails does not end the command."""
    problems = [KnownProblem(subject, now, _summary(found)) for subject, found in seen.items() if found]
    try:
        if problems or (seen and any(each.subject in seen for each in history.problems(cluster_id))):
            history.replace_problems(cluster_id, seen.keys(), problems)
    except (Unreachable, Conflict) as error:
        _logger.log(logging.WARNING if problems else logging.INFO, "status cannot show this result: %s", error)


def _summary(problems: Sequence[str]) -> str:
    return problems[0] + (f", and {len(problems) - 1:,} more" if problems[1:] else "")

"""What other commands of this machine found lately, for commands that ask less than a sync check."""

from __future__ import annotations

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.text_format import age
from hsmctl.cli.session import Session
from hsmctl.sync.known_problems import remember
from hsmctl.sync.rules.known_problems import RECENT, Seen, is_itemized

_MOST_NAMED = 3


def exchange_findings(session: Session, cluster_id: str, seen: Seen) -> str:
    """Store what this command has seen; returns the last sync check and the problems of other subjects, with ages."""
    history = session.connection.history
    now = session.connection.clock.now()
    remember(history, cluster_id, seen, now)
    try:
        checks = history.checks(cluster_id, now - RECENT)
        problems = history.problems(cluster_id)
    except (Unreachable, Conflict) as error:
        return f"last sync check unknown: {error}"
    last_check = "no sync check in the last 24 h (run hsmctl sync check)"
    if checks:
        last_check = f"last sync check {age(now, checks[-1].at)} ago"
        if not is_itemized(checks[-1].at, problems):
            last_check += f": {checks[-1].says}"
    recent = [problem for problem in problems if problem.says and now - problem.at <= RECENT]
    of_other_subjects = [problem for problem in recent if problem.subject not in seen]
    unresolved = [
        f"unresolved, last seen {age(now, problem.at)} ago: {problem.says}"
        for problem in of_other_subjects[:_MOST_NAMED]
        if problem.says not in last_check
    ]
    return "; ".join([last_check, *unresolved])

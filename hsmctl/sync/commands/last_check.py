"""What other commands of this machine found lately, for commands that ask less than a sync check."""

from __future__ import annotations

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.text_format import age
from hsmctl.cli.session import Session
from hsmctl.sync.known_problems import remember
from hsmctl.sync.rules.known_problems import RECENT, Seen, is_itemized

_NAMED = 3


def exchange_findings(session: Session, cluster_id: str, seen: Seen) -> str:
    """Store what this command has seen; returns the last sync check and the problems of other subjects, with ages."""
    history, now = session.connection.history, session.connection.clock.now()
    remember(history, cluster_id, seen, now)
    try:
        checks, problems = history.checks(cluster_id, now - RECENT), history.problems(cluster_id)
    except (Unreachable, Conflict) as error:
        return f"last sync check unknown: {error}"
    last = "no sync check in the last 24 h (run hsmctl sync check)"
    if checks:
        last = f"last sync check {age(now, checks[-1].at)} ago"
        last += "" if is_itemized(checks[-1].at, problems) else f": {checks[-1].says}"
    others = [each for each in problems if each.says and each.subject not in seen and now - each.at <= RECENT]
    return "; ".join(
        [
            last,
            *(
                f"unresolved, last seen {age(now, each.at)} ago: {each.says}"
                for each in others[:_NAMED]
                if each.says not in last
            ),
        ]
    )

"""What other commands have found, for commands that ask less than a sync check."""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command, joined
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.text_format import age
from hsmctl.cli.session import Session
from hsmctl.state.recall import recall
from hsmctl.state.rules.observation import Subject
from hsmctl.state.rules.open_problems import open_problems
from hsmctl.sync.rules.problem_findings import current_finding

_MOST_NAMED = 3


def other_findings(session: Session, cluster: Cluster, shown: Collection[Subject]) -> str:
    """The last sync check, and the open problems of other subjects than those that the command shows, with ages."""
    now = session.connection.clock.now()
    try:
        memory = recall(session.connection.history, cluster.cluster_id, now)
    except (Unreachable, Conflict) as error:
        return f"last sync check unknown: {error}"
    last_check = "no sync check in the last 24 h (run " + Command("sync check", cluster=cluster.cluster_id) + ")"
    if check := memory.last_check(now):
        last_check = f"last sync check {age(now, check.at)} ago"
        if check.passed:
            last_check += f": {check.says}"
    unresolved = {}
    for problem in open_problems(memory.observations, cluster, now):
        if problem.finding.subject not in shown:
            finding = current_finding(problem, cluster)
            says = finding.sentence if finding else problem.finding.says
            unresolved[says] = f"unresolved, last seen {age(now, problem.found_in.at)} ago: {says}"
    return joined("; ", [last_check, *list(unresolved.values())[:_MOST_NAMED]])

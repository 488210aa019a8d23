"""Builds the line about the last sync check that `user list` and `client check` add to their output.

These two commands read only a part of a cluster, so a clean result could be mistaken for a healthy cluster. The line
says when the last sync check ran, and which problems are open. It is built from the stored results of earlier commands
(`memory.observations`); nothing is read from the HSMs.
"""

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command, join_text
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.text_format import age, and_more
from hsmctl.cli.session import Session
from hsmctl.cluster.rules.host_tests import is_shown_by
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.state.recall import recall
from hsmctl.state.rules.observation import Subject
from hsmctl.state.rules.open_problems import open_problems
from hsmctl.sync.rules.evidence.problem_findings import current_finding

_MOST_NAMED = 3
"""How many open problems the line names."""


def other_findings(
    session: Session,
    cluster: Cluster,
    shown_subjects: Collection[Subject] = (),
    shown_findings: Collection[ClientFinding] = (),
) -> str:
    """Return one line with the last sync check and the open problems.

    Args:
        shown_subjects: The parts of the cluster, such as its users, on which the command reports itself. Their problems
            are left out.
        shown_findings: What the command reports about client hosts, which is left out too.
    """
    now = session.connection.clock.now()
    try:
        memory = recall(session.connection.history, cluster.cluster_id, now)
    except (Unreachable, Conflict) as error:
        return f"last sync check unknown: {error}"
    last_check = "no sync check in the last 24 h; run " + Command("sync check", cluster=cluster.cluster_id)
    if check := memory.last_check(now):
        last_check = f"last sync check {age(now, check.at)} ago"
        if check.passed:
            last_check += f": {check.says}"
    seen_at = {}
    for problem in open_problems(memory.observations, cluster, now):
        is_shown = any(is_shown_by(problem.finding, shown) for shown in shown_findings)
        if problem.finding.subject not in shown_subjects and not (is_shown or problem.finding.is_new):
            # The problem is worded anew for the present, unless only its sentence was stored.
            finding = current_finding(problem, cluster)
            says = finding.sentence if finding else problem.finding.says
            seen_at[says] = problem.found_in.at
    named = []
    if seen_at:
        sentences = list(seen_at)[:_MOST_NAMED]
        if len(seen_at) > _MOST_NAMED:
            sentences.append(and_more(len(seen_at) - _MOST_NAMED))
        named.append(f"unresolved, last seen {age(now, max(seen_at.values()))} ago: " + join_text("; ", sentences))
    return join_text("; ", [last_check, *named] if check else [*named, last_check])  # a command ends its line

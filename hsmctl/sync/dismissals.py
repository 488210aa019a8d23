"""Closes a problem by an operator's decision."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.base.text_format import brief, some
from hsmctl.connection import Service
from hsmctl.state.recall import recall
from hsmctl.state.remember import store
from hsmctl.state.rules.observation import Finding, Method, Observation, Scope, Sighting, Topic
from hsmctl.state.rules.open_problems import open_problems
from hsmctl.sync.holds import check_reason


class Dismissals(Service):
    """The journal records each dismissal. A later look that finds the problem reports it again."""

    def dismiss(self, cluster: Cluster, name: str, reason: str) -> tuple[str, ...]:
        """Dismiss the open problems with this name or key reference, and return what they said.

        Raises:
            UsageError: the reason is empty.
            Denied: the context allows no change.
            Conflict: there is no such problem.
        """
        check_reason(reason)
        break_glass = self.connection.check_may_write()
        cluster_id = cluster.cluster_id
        now = self.clock.now()
        memory = recall(self.connection.history, cluster_id, now)
        findings = [problem.finding for problem in open_problems(memory.observations, cluster, now)]
        dismissed = [finding for finding in findings if name in _names(finding)]
        if not dismissed:
            open_names = some(sorted({brief(_names(finding)[0]) for finding in findings})) or "none"
            what = f"{cluster_id} has no stored problem named {brief(name)}"
            raise Conflict(what, f"stored problems: {open_names}", Command("status", cluster=cluster_id))
        sentences = tuple(dict.fromkeys(finding.says for finding in dismissed))
        record = {"cluster": cluster_id, "reason": reason, "problems": sentences, "break_glass": break_glass}
        self.journal.append("problem-dismissed", {**record, "what": f"dismissed {name}: {reason}"})
        observation = Observation(
            at=now,
            follows=memory.position,
            scope=Scope(method=Method.OPERATOR),
            sightings={finding.problem_id: Sighting.DISMISSED for finding in dismissed},
        )
        store(self.connection.history, cluster_id, [observation])
        return sentences


def _names(finding: Finding) -> list[str]:
    if finding.subject.topic is Topic.LOGIN:
        return [finding.subject.name]
    if finding.subject.topic is Topic.CHECK or not finding.name:
        return [Topic.CHECK]
    if finding.key and finding.key.reference:
        return [finding.name, finding.key.reference]
    return [finding.name]

"""Adds what this process has just seen to the facts that it read before, as a new `status` would find them."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok, Outcome, value_or
from hsmctl.state.rules.observation import Memory, Topic
from hsmctl.state.rules.open_problems import unclosed
from hsmctl.status.rules.facts import Facts
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge


def with_cluster(facts: Facts, cluster: Cluster) -> Facts:
    """The facts with a newer description of the cluster. An HSM that has joined since cannot have metrics in them."""
    joined_ids = {hsm.hsm_id for hsm in cluster.active_hsms} - {hsm.hsm_id for hsm in facts.cluster.active_hsms}
    gone_ids = {hsm.hsm_id for hsm in facts.cluster.hsms} - {hsm.hsm_id for hsm in cluster.hsms}
    if isinstance(facts.reach, Ok) and any(map(gone_ids.intersection, facts.reach.value.blocked.values())):
        facts = replace(facts, reach=None)  # the path to an HSM ends before AWS says that it is gone
    return replace(facts, cluster=cluster, new_hsms=facts.new_hsms | joined_ids)


def with_check(facts: Facts, report: CoverageReport, ended: datetime) -> Facts:
    """The facts with the check's newer counts. Its other findings are among the stored ones, if it was recorded."""
    evidence = report.evidence
    if report.observation is None or value_or(facts.memory, Memory()).position <= report.observation.follows:
        return replace(facts, coverage=Ok(report))
    if facts.at > ended or not evidence.counts:
        return facts
    return replace(facts, coverage=Ok(judge(_from_aws(evidence))))


def is_overtaken(after_check: Outcome[Memory] | None, present: Outcome[Memory] | None) -> bool:
    """Whether later looks have opened or closed a problem of the kinds that a sync check lists."""
    if not (isinstance(after_check, Ok) and isinstance(present, Ok)):
        return False
    is_later = present.value.position > after_check.value.position
    return is_later and _listed_problems(present.value) != _listed_problems(after_check.value)


def has_other_problems(before: Outcome[Memory] | None, present: Outcome[Memory]) -> bool:
    """Whether later looks have opened or closed any problem, so that the other facts may have changed too."""
    if not (isinstance(before, Ok) and isinstance(present, Ok)):
        return False
    return _open_problems(before.value) != _open_problems(present.value)


def _open_problems(memory: Memory) -> set[str]:
    return {problem.finding.problem_id for problem in unclosed(memory.observations)}


def _listed_problems(memory: Memory) -> set[str]:
    findings = (problem.finding for problem in unclosed(memory.observations) if not problem.finding.is_new)
    topics = (Topic.KEYS, Topic.USERS, Topic.POLICIES)
    return {finding.problem_id for finding in findings if finding.subject.topic in topics}


def _from_aws(evidence: ClusterEvidence) -> ClusterEvidence:
    """The part of the evidence that `status` reads without a client host."""
    return ClusterEvidence(
        cluster_id=evidence.cluster_id,
        active=evidence.active,
        at=evidence.at,
        zones=evidence.zones,
        hsm_type=evidence.hsm_type,
        moving=evidence.moving,
        degraded=evidence.degraded,
        unhealthy=evidence.unhealthy,
        counts=evidence.counts,
        series=evidence.series,
        copies_take_time=evidence.copies_take_time,
        failures={level: why for level, why in evidence.failures.items() if level is EvidenceLevel.CONTROL},
    )

"""Updates a cluster's facts with what the terminal UI has learnt since it read them.

The UI refreshes its sources at different rates. Before it judges a cluster, it merges a newer description of the
cluster, or the report of its own sync check, into the older facts. The result should be what a new `hsmctl status`
would find.

Other processes store results too. `is_overtaken` and `has_other_problems` compare two memories to tell whether what the
UI shows is out of date.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Ok, Outcome, value_or
from hsmctl.state.rules.observation import Memory, Topic
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.status.rules.facts import Facts
from hsmctl.sync.rules.evidence.arrivals import recent_arrivals
from hsmctl.sync.rules.evidence.cluster_evidence import MUTE, ClusterEvidence, EvidenceKind
from hsmctl.sync.rules.evidence.cluster_findings import uncounted_hsms
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.stored_findings import from_details

_LONGEST_METRIC_DELAY = timedelta(minutes=10)


def with_cluster(facts: Facts, cluster: Cluster) -> Facts:
    """Return the facts with a newer description of the cluster.

    An HSM that has joined since is marked as new, because the facts cannot have metrics for it. `reach`, the analysis
    of the clients' network paths, is dropped if it has a blocked path to an HSM that is now gone.
    """
    joined_ids = {hsm.hsm_id for hsm in cluster.active_hsms} - {hsm.hsm_id for hsm in facts.cluster.active_hsms}
    gone_ids = {hsm.hsm_id for hsm in facts.cluster.hsms} - {hsm.hsm_id for hsm in cluster.hsms}
    if isinstance(facts.reach, Ok) and any(map(gone_ids.intersection, facts.reach.value.blocked.values())):
        facts = replace(facts, reach=None)  # the path to an HSM ends before AWS says that it is gone
    return replace(facts, cluster=cluster, new_hsms=facts.new_hsms | joined_ids)


def with_check(facts: Facts, report: CoverageReport, ended: datetime) -> Facts:
    """Return the facts with the report of a sync check that ended at `ended`.

    A check's findings can reach the facts in two ways: as `coverage`, the facts' report on keys and users, and through
    `memory`, once that was read again after the check stored them. They must arrive only once, or each problem would
    appear twice. `report.observation` is what the check stored, and its `follows` is the memory's position when the
    check began.

    1. The check stored nothing, or the facts' memory has not grown since it began. The whole report becomes `coverage`.

    2. The memory has grown, so it is taken to have the findings. Only the check's data from AWS is used, and `judge`
    makes a new report of that.

    3. As in 2, but the facts were read after the check ended, or the check has no CloudWatch counts. It adds nothing,
    and the facts are unchanged.
    """
    evidence = report.evidence
    if report.observation is None or value_or(facts.memory, Memory()).position <= report.observation.follows:
        return _with_coverage(facts, report, ended)
    if facts.at > ended or not evidence.counts:
        return facts
    return _with_coverage(facts, judge(_aws_evidence(evidence)), ended)


def with_reported_failures(facts: Facts, reported_at: Mapping[str, datetime]) -> Facts:
    """Return the facts in which an HSM is unhealthy for all rules, if a check has seen that before their metrics do.

    Checks read the metric HsmUnhealthy themselves. The facts' own values decide once they show the failure, or are
    newer than the check. A mute HSM has no values.

    Args:
        reported_at: When a check of the client hosts has found each HSM unhealthy. Sync checks have stored theirs.
    """
    if not isinstance(facts.unhealthy, Ok):
        return facts
    reports = {hsm_id: (at, False) for hsm_id, at in reported_at.items()}
    for problem in facts.open_problems:
        finding = from_details(problem.finding.details) if problem.finding.subject.topic is Topic.CHECK else None
        if finding and finding.kind is EvidenceKind.HSM:
            reports[finding.name] = problem.found_in.at, finding.cause == MUTE
    changes = {}
    for hsm_id, (at, is_mute) in reports.items():
        series = facts.unhealthy.value.get(hsm_id, ())
        recent = [sample for sample in series if sample.at > at - _LONGEST_METRIC_DELAY]
        if series and not any(sample.value or sample.at > at for sample in recent):
            changes[hsm_id] = () if is_mute else (*series, Sample(at, 1.0))
    return replace(facts, unhealthy=Ok({**facts.unhealthy.value, **changes})) if changes else facts


def _with_coverage(facts: Facts, report: CoverageReport, ended: datetime) -> Facts:
    """Return the facts with another report, and mark the new HSMs whose counts it lacks or doubts.

    A check reads the counts when it begins. Facts that were read while it ran can have a new HSM's first counts, and so
    no longer say that it is new.
    """
    about_counts = (finding for finding in report.findings if finding.kind is EvidenceKind.COUNT)
    hsm_ids = {name for finding in about_counts for name in finding.hsms or uncounted_hsms(finding, report.evidence)}
    new_ids = recent_arrivals(facts.situation.roster, facts.observations, hsm_ids, max(ended, facts.at))
    return replace(facts, coverage=Ok(report), new_hsms=facts.new_hsms | new_ids)


def is_overtaken(after_check: Outcome[Memory] | None, present: Outcome[Memory] | None) -> bool:
    """Return whether a problem with keys, users or policies was opened or closed after a sync check.

    Args:
        after_check: The cluster's memory when the check had ended.
        present: Its memory now.
    """
    if not (isinstance(after_check, Ok) and isinstance(present, Ok)):
        return False
    is_later = present.value.position > after_check.value.position
    return is_later and _sync_problem_ids(present.value) != _sync_problem_ids(after_check.value)


def has_other_problems(before: Outcome[Memory] | None, present: Outcome[Memory]) -> bool:
    """Return whether the two memories have different open problems, so that other facts may have changed too."""
    if not (isinstance(before, Ok) and isinstance(present, Ok)):
        return False
    return _open_problem_ids(before.value) != _open_problem_ids(present.value)


def _open_problem_ids(memory: Memory) -> set[str]:
    return {problem.finding.problem_id for problem in unclosed_problems(memory.observations)}


def _sync_problem_ids(memory: Memory) -> set[str]:
    """Return the ids of the open problems with keys, users and policies, without keys that are being copied."""
    findings = (problem.finding for problem in unclosed_problems(memory.observations) if not problem.finding.is_new)
    topics = (Topic.KEYS, Topic.USERS, Topic.POLICIES)
    return {finding.problem_id for finding in findings if finding.subject.topic in topics}


def _aws_evidence(evidence: ClusterEvidence) -> ClusterEvidence:
    """Return the part of a check's evidence that `status` reads too, without a client host."""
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

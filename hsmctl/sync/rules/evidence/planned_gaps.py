"""Lets a sync check do without what a running change of HSMs, or AWS's replacement of one, keeps it from reading.

The result says what was not listed, and closes no problem there.
"""

from collections.abc import Collection
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.cluster.rules.planned_change import PlannedChange
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge
from hsmctl.sync.rules.evidence.levels import EvidenceLevel


def has_gap(evidence: ClusterEvidence) -> bool:
    """Return whether a client host has failed, or has missed an HSM."""
    has_failed = bool(evidence.failures.keys() - {EvidenceLevel.CONTROL})
    return has_failed or (evidence.connected is not None and not evidence.reaches_all)


def allow_for_change(report: CoverageReport, cluster: Cluster, planned: PlannedChange) -> CoverageReport:
    """Judge the evidence again, without the HSMs that were deleted meanwhile and the failures that were planned."""
    staying = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id not in planned.deleted_ids)
    cluster = replace(cluster, hsms=staying)
    left_ids = planned.deleted_ids if cluster.active_hsms else set()
    return allow_for_gap(report, left_ids, planned.says if planned.suspends_service(cluster) else "")


def allow_for_gap(report: CoverageReport, left_ids: Collection[str], suspended_by: str) -> CoverageReport:
    """Judge the evidence without the HSMs that have left. `suspended_by` says why clients cannot work now, if so."""
    evidence = _without_hsms(report.evidence, {*left_ids})
    if not (suspended_by and _lacks_only_service(evidence)):
        return judge(evidence)
    failures: dict[EvidenceLevel, str] = {
        level: why for level, why in evidence.failures.items() if level is EvidenceLevel.CONTROL
    }
    evidence = replace(evidence, failures=failures, skipped_hosts=(), is_unserved=False, failed_logins={})
    return replace(judge(evidence), postponed_by=suspended_by)


def _without_hsms(evidence: ClusterEvidence, deleted_ids: set[str]) -> ClusterEvidence:
    """Return the evidence as if the check had begun when these HSMs were already leaving."""
    leaving_ids = deleted_ids.intersection(evidence.active)
    counts = {metric: dict(values) for metric, values in evidence.counts.items()}
    series = {metric: dict(values) for metric, values in evidence.series.items()}
    for hsm_id in leaving_ids:
        for metric in counts:
            counts[metric].pop(hsm_id, None)
            series[metric].pop(hsm_id, None)
    return replace(
        evidence,
        active=tuple(hsm_id for hsm_id in evidence.active if hsm_id not in leaving_ids),
        moving=(*evidence.moving, *sorted(leaving_ids)),
        counts=counts,
        series=series,
    )


def _lacks_only_service(evidence: ClusterEvidence) -> bool:
    """Return whether no keys were listed just because the hosts are not set up, or a single HSM refuses to list them.

    A user who does not exist yet cannot log in either.
    """
    if evidence.keys is not None or evidence.degraded:
        return False
    if evidence.users is None:
        return evidence.is_unserved or any(host.lacks_addresses for host in evidence.skipped_hosts)
    has_refused_user = any(user.name in evidence.failed_logins for user in evidence.users)
    return evidence.connected == 1 and EvidenceLevel.HOST not in evidence.failures and not has_refused_user

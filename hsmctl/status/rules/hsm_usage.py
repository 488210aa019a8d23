"""How many keys and sessions each HSM has, and which of these numbers need attention."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.token.rules.hsm_limits import SESSIONS, is_nearly_full, limits


@dataclass(frozen=True, slots=True)
class HsmUsage:
    """One number of an active HSM."""

    hsm_id: str
    count: int | None
    """None if CloudWatch has no recent value."""
    limit: int
    severity: StatusSeverity


def key_usage(cluster: Cluster, evidence: ClusterEvidence) -> list[HsmUsage]:
    """The token keys of each HSM; one with fewer than another needs attention."""
    counts = evidence.counts.get(KEY_METRIC, {})
    with_fewer = {hsm_id for hsm_id, count in counts.items() if count < max(counts.values())}
    return _usage(cluster, counts, limits(cluster.hsm_type).keys, with_fewer)


def session_peaks(cluster: Cluster, samples: Samples) -> list[HsmUsage]:
    """The most sessions that each HSM had; a peak near the limit needs attention."""
    peaks = {hsm_id: int(max(sample.value for sample in series)) for hsm_id, series in samples.items() if series}
    nearly_full = {hsm_id for hsm_id, peak in peaks.items() if is_nearly_full(peak, SESSIONS)}
    return _usage(cluster, peaks, SESSIONS, nearly_full)


def _usage(cluster: Cluster, counts: Mapping[str, int], limit: int, flagged_ids: Collection[str]) -> list[HsmUsage]:
    usages = []
    for hsm in cluster.active_hsms:
        if hsm.hsm_id not in counts:
            severity = StatusSeverity.UNKNOWN
        elif hsm.hsm_id in flagged_ids:
            severity = StatusSeverity.WARNING
        else:
            severity = StatusSeverity.OK
        usages.append(HsmUsage(hsm.hsm_id, counts.get(hsm.hsm_id), limit, severity))
    return usages

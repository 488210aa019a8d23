"""Computes the numbers of keys and sessions on each HSM, for the panels of the terminal UI.

Both come from CloudWatch, and each gets a severity. All HSMs of a cluster should have the same keys, so a key count is
flagged if it is lower than another HSM's. A session count is flagged if it is near the limit. An HSM without a value is
unknown.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.token.rules.hsm_limits import SESSIONS, is_nearly_full, limits


@dataclass(frozen=True, slots=True)
class HsmUsage:
    """The number of keys or sessions on one active HSM, with its limit and severity."""

    hsm_id: str
    count: int | None
    """None if CloudWatch has no recent value."""
    limit: int
    severity: StatusSeverity


def key_usage(cluster: Cluster, evidence: ClusterEvidence) -> list[HsmUsage]:
    """Return the number of token keys on each active HSM; one with fewer than another gets a warning.

    Args:
        evidence: What a sync check has read. Only its `counts` are used: CloudWatch's latest values by metric and HSM
            id.
    """
    counts = evidence.counts.get(KEY_METRIC, {})
    with_fewer = {hsm_id for hsm_id, count in counts.items() if count < max(counts.values())}
    return _usage_by_hsm(cluster, counts, limits(cluster.hsm_type).keys, with_fewer)


def session_peaks(cluster: Cluster, samples: Samples) -> list[HsmUsage]:
    """Return the highest session count of each active HSM in the samples; one near the limit gets a warning.

    Args:
        samples: CloudWatch's time series of open sessions, by HSM id.
    """
    peaks = {hsm_id: int(max(sample.value for sample in series)) for hsm_id, series in samples.items() if series}
    nearly_full = {hsm_id for hsm_id, peak in peaks.items() if is_nearly_full(peak, SESSIONS)}
    return _usage_by_hsm(cluster, peaks, SESSIONS, nearly_full)


def _usage_by_hsm(
    cluster: Cluster, counts: Mapping[str, int], limit: int, flagged_ids: Collection[str]
) -> list[HsmUsage]:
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

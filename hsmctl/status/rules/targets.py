"""Assigns clusters to exporters, as targets for Prometheus's file and HTTP discovery.

In a large fleet, Prometheus scrapes `/probe?cluster=ID` for each cluster, and several exporters share the work.
`metrics targets` and the page `/targets` list these targets. The exporter is chosen by a hash, so every exporter
computes the same list without talking to the others.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import NamedTuple

BATCH = 25
"""Clusters that are read together: one page of DescribeClusters."""


class RequestQuota(NamedTuple):
    """What AWS counts requests by."""

    account: str
    region: str
    service: str


@dataclass(frozen=True, slots=True)
class TargetGroup:
    """One entry of a target list, in Prometheus's format."""

    targets: tuple[str, ...]
    labels: Mapping[str, str]


def region_targets(
    context: str, region: str, clusters: Sequence[str] | None, exporters: Sequence[str]
) -> Iterator[TargetGroup]:
    """Yield a target for each cluster of a region.

    All clusters of a small region go to one exporter, which can read them with the same requests.

    Args:
        clusters: The cluster ids; None if the region could not be listed. The region is then a target itself, so that
            its failure raises an alert.
    """
    if clusters is None:
        clusters = ("",)
    is_small = len(clusters) <= BATCH
    for cluster in clusters:
        parameters = {"context": context, "region": region, "cluster": cluster}
        set_parameters = {name: value for name, value in parameters.items() if value}
        hashed_name = cluster
        if is_small:
            hashed_name = f"{context}/{region}"
        exporter = _choose_exporter(hashed_name, exporters)
        labels = {"__metrics_path__": "/probe", "instance": "/".join(set_parameters.values()), "exporter": exporter}
        yield TargetGroup((exporter,), labels | {f"__param_{name}": value for name, value in set_parameters.items()})


def _choose_exporter(name: str, exporters: Sequence[str]) -> str:
    """Choose an exporter for a name by rendezvous hashing: if one comes or goes, only its own targets move."""

    def weight(exporter: str) -> bytes:
        return sha256(f"{exporter} {name}".encode()).digest()

    return max(exporters, key=weight)

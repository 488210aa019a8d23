"""Targets for Prometheus's file and HTTP discovery: which exporter is probed for which cluster."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256

BATCH = 25
"""Clusters that are read together: one page of DescribeClusters."""


@dataclass(frozen=True, slots=True)
class TargetGroup:
    """One entry of a target list, in Prometheus's format."""

    targets: tuple[str, ...]
    labels: Mapping[str, str]


def region_targets(
    context: str, region: str, clusters: Sequence[str] | None, exporters: Sequence[str]
) -> Iterator[TargetGroup]:
    """A target for each cluster. A region that could not be listed (None) is a target itself, so that it alerts.

    The clusters of a small region go to one exporter, which reads them together.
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
        exporter = _chosen(hashed_name, exporters)
        labels = {"__metrics_path__": "/probe", "instance": "/".join(set_parameters.values()), "exporter": exporter}
        yield TargetGroup((exporter,), labels | {f"__param_{name}": value for name, value in set_parameters.items()})


def _chosen(name: str, exporters: Sequence[str]) -> str:
    """Rendezvous hashing: when an exporter comes or goes, only its own targets move."""

    def weight(exporter: str) -> bytes:
        return sha256(f"{exporter} {name}".encode()).digest()

    return max(exporters, key=weight)

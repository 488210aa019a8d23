"""What clusters are called in text and in suggested commands."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class ClusterNames:
    """The names of some clusters by id; empty for a cluster without one."""

    by_id: Mapping[str, str] = field(default_factory=dict)
    is_complete: bool = False
    """Whether these are all clusters that the reader could mean."""

    def short(self, cluster_id: str) -> str:
        """The name if it is known to be unique, else id and name."""
        name = self.by_id.get(cluster_id)
        if name and self.is_complete and list(self.by_id.values()).count(name) == 1:
            return name
        return self.full(cluster_id)

    def argument(self, cluster_id: str) -> str:
        """The name if it is unique, needs no quotes and cannot be taken for an id; else the id."""
        name = self.short(cluster_id)
        if re.fullmatch(r"(?!cluster-|hsm-)[A-Za-z][A-Za-z0-9_.-]*", name):
            return name
        return cluster_id

    def full(self, cluster_id: str) -> str:
        """The id, and the name if there is one."""
        if name := self.by_id.get(cluster_id):
            return f"{cluster_id} ({name})"
        return cluster_id

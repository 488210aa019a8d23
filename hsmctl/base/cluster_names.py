"""Decides whether a cluster is shown by its name or by its id, in text and in suggested commands.

A cluster's name is its Name tag, which need not be unique. It stands alone only if no other cluster can have it.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class ClusterNames:
    """The Name tags of clusters by cluster id. The name of an untagged cluster is empty."""

    by_id: Mapping[str, str] = field(default_factory=dict)
    is_complete: bool = False
    """Whether `by_id` has every cluster that a name could refer to, so that uniqueness can be judged."""

    def short(self, cluster_id: str) -> str:
        """Return the name if it is known to be unique, otherwise the id and the name."""
        name = self.by_id.get(cluster_id)
        if name and self.is_complete and list(self.by_id.values()).count(name) == 1:
            return name
        return self.full(cluster_id)

    def in_sentence(self, sentence: str) -> str:
        """Return a sentence with each cluster id that is a word of its own replaced as by `short`."""
        return re.sub(r"(?<!\S)cluster-\w+(?![^\s,:;])", lambda found: self.short(found[0]), sentence)

    def argument(self, cluster_id: str) -> str:
        """Return the word for a command line: the name if it is safe to use, otherwise the id.

        A name is safe if it is unique, needs no quotes and cannot be mistaken for an id.
        """
        name = self.short(cluster_id)
        if re.fullmatch(r"(?!cluster-|hsm-)[A-Za-z][A-Za-z0-9_.-]*", name):
            return name
        return cluster_id

    def full(self, cluster_id: str) -> str:
        """Return the id, followed by the name in parentheses if there is one."""
        if name := self.by_id.get(cluster_id):
            return f"{cluster_id} ({name})"
        return cluster_id

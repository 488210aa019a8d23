"""Which table of the configuration a hint names for a setting of one cluster, and which apply to none."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import ID_PREFIX
from hsmctl.base.settings.hints import toml_key
from hsmctl.base.text_format import some


def cluster_table(context: Context, cluster: Cluster) -> str:
    """The head of the table of a cluster that is being created: by name, unless only a table by id would apply."""
    if not cluster.name or cluster.cluster_id in context.cluster:
        return _head(context, cluster.cluster_id)
    return _head(context, cluster.name)


def own_table(context: Context, cluster: Cluster, list_clusters: Callable[[], Iterable[Cluster]]) -> str:
    """Where to write a setting so that it applies to this cluster alone, and the cluster keeps its other settings.

    A table by id hides the table by name, and a table by name applies to every cluster with that name.
    """
    by_id = _head(context, cluster.cluster_id)
    if not _uses_table_by_name(context, cluster):
        return by_id
    by_name = _head(context, cluster.name)
    for other in list_clusters():
        is_namesake = other.name == cluster.name and other.cluster_id != cluster.cluster_id
        if is_namesake and other.state is not ClusterState.DELETED and _uses_table_by_name(context, other):
            return f"{by_id}, a new table that starts as a copy of {by_name}"
    return by_name


def unmatched_tables(context: Context, clusters: Sequence[Cluster] | None) -> tuple[str, ...]:
    """A warning for each table that names none of these clusters; None stands for clusters that were not listed."""
    if clusters is None:
        return ()
    existing = [cluster for cluster in clusters if cluster.state is not ClusterState.DELETED]
    keys = {key for cluster in existing for key in (cluster.cluster_id, cluster.name)}
    names = some([cluster.name or cluster.cluster_id for cluster in existing]) or "none"
    return tuple(
        f"{_head(context, key)} matches no cluster here, so its settings were not used (clusters: {names})"
        for key in context.cluster
        if key not in keys
    )


def _uses_table_by_name(context: Context, cluster: Cluster) -> bool:
    if cluster.cluster_id in context.cluster or cluster.name.startswith(ID_PREFIX):
        return False
    return cluster.name in context.cluster


def _head(context: Context, key: str) -> str:
    return f"[context.{toml_key(context.name)}.cluster.{toml_key(key)}]"

"""Chooses the section of the configuration in which a setting for one cluster belongs.

A context can override its settings in `cluster.ID` or in `cluster.NAME`, where NAME is the Name tag. A section by id
hides the section by name, and a section by name applies to every cluster with that name. Hints and plans that save a
setting ask here, and commands warn of sections that apply to no cluster.
"""

from collections.abc import Callable, Iterable, Sequence

from hsmctl.aws.account import Account
from hsmctl.aws.cluster import Cluster, ClusterState, existing_clusters
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import ID_PREFIX
from hsmctl.base.settings.hints import NAME, SECTION_NAME, ClusterSection, config_set, config_unset
from hsmctl.base.text_format import list_names


def new_section(context: Context, cluster: Cluster) -> ClusterSection:
    """Return the section for a new cluster: by name, unless it has no name or has a section by id."""
    if not cluster.name or cluster.cluster_id in context.cluster:
        return ClusterSection(cluster.cluster_id)
    return ClusterSection(cluster.name)


def own_section(context: Context, cluster: Cluster, list_clusters: Callable[[], Iterable[Cluster]]) -> ClusterSection:
    """Return the section in which a setting applies to this cluster alone, and its other settings stay.

    That is the section by name if the cluster uses one and no other cluster does. If it shares that section, the result
    is a new section by id that starts as a copy of the one named in `like`. Otherwise it is the section by id.

    Args:
        list_clusters: Lists the region's clusters. It is called only if the cluster uses a section by name.
    """
    if not _uses_section_by_name(context, cluster):
        return ClusterSection(cluster.cluster_id)
    for other in list_clusters():
        is_namesake = other.name == cluster.name and other.cluster_id != cluster.cluster_id
        if is_namesake and other.state is not ClusterState.DELETED and _uses_section_by_name(context, other):
            return ClusterSection(cluster.cluster_id, like=cluster.name)
    return ClusterSection(cluster.name)


def section_if_needed(context: Context, cluster: Cluster, account: Account) -> ClusterSection | None:
    """Return the section for a cluster's own settings, or None if they can go into the context.

    That is so if the context has only this cluster, and no section for it.
    """
    has_section = cluster.cluster_id in context.cluster or cluster.name in context.cluster
    if not has_section and len(account.clusters()) == 1:
        return None
    return own_section(context, cluster, account.describe_clusters)


def forgetting_fix(context: Context, cluster: Cluster, clusters: Iterable[Cluster]) -> Fix:
    """Return the step after which the settings no longer watch a deleted cluster; empty if they do not.

    The setting `clusters` says what is watched. Without it, the sections do.
    """
    if context.clusters:
        if cluster.cluster_id not in context.clusters:
            return NO_FIX
        other_ids = ",".join(other_id for other_id in context.clusters if other_id != cluster.cluster_id)
        if other_ids:
            return Fix(command=config_set({"clusters": other_ids}))
        # Without the setting, the context could change every cluster of the account.
        return Fix(says="Stop using this context, or give its setting clusters another id.")
    taken_names = {other.name for other in clusters if not other.state.is_deleted}
    keys = [key for key in (cluster.cluster_id, cluster.name) if key in context.cluster and key not in taken_names]
    return Fix(command=config_unset(*(f"cluster.{key}" for key in keys))) if keys else NO_FIX


def unmatched_sections(context: Context, clusters: Sequence[Cluster] | None) -> tuple[str, ...]:
    """Return a warning for each section that applies to none of these clusters.

    Args:
        clusters: None if the clusters were not listed. There are no warnings then.
    """
    if clusters is None:
        return ()
    existing = existing_clusters(clusters)
    names = list_names([cluster.name or cluster.cluster_id for cluster in existing]) or "none"
    warnings = []
    for key in context.cluster:
        if any(cluster.cluster_id == key for cluster in existing):
            continue
        named_clusters = [cluster for cluster in existing if cluster.name == key]
        if not named_clusters:
            warning = f"the section cluster.{key} matches no cluster here, so its settings were not used"
            warnings.append(f"{warning} (clusters: {names}); " + _unmatched_hint(context, key, existing))
        elif all(cluster.cluster_id in context.cluster for cluster in named_clusters):
            by_id = list_names([f"cluster.{cluster.cluster_id}" for cluster in named_clusters])
            warnings.append(f"the section cluster.{key} was not used, because {by_id} applies; move its settings there")
    return tuple(warnings)


def _unmatched_hint(context: Context, key: str, clusters: Sequence[Cluster]) -> str:
    """Return the hint for an unused section: rename it for a cluster that has none, or remove it.

    A section by id is never renamed. Setting the key `SECTION_NAME` renames a section, and `NAME` is a placeholder for
    the operator to fill in.
    """
    removal = "if its cluster is gone: " + config_unset(f"cluster.{key}")
    candidates = [
        new_section(context, cluster).name
        for cluster in clusters
        if cluster.cluster_id not in context.cluster and not _uses_section_by_name(context, cluster)
    ]
    if not candidates or key.startswith(ID_PREFIX):
        return removal
    new_name = candidates[0] if len(candidates) == 1 else NAME
    return "if its cluster was renamed: " + ClusterSection(key).command({SECTION_NAME: new_name}) + "; " + removal


def _uses_section_by_name(context: Context, cluster: Cluster) -> bool:
    """Return whether a section by name applies: there is one, and none by the cluster's id.

    A name that begins like an id, with `cluster-`, never selects a section.
    """
    if cluster.cluster_id in context.cluster or cluster.name.startswith(ID_PREFIX):
        return False
    return cluster.name in context.cluster

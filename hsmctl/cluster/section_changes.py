"""Keeps a cluster's section of the settings in step when the cluster is renamed or deleted.

A cluster's name is its Name tag, so tagging can rename it. `Clusters` passes its plans for tagging and deleting through
this module, which attaches the matching change of the settings (`NewSettings`) to the plan, and warns of side effects.
Nothing is written here.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.settings.clusters import ID_PREFIX, PLACEHOLDER, for_cluster, placeholder_value
from hsmctl.base.settings.hints import SECTION_NAME, ClusterSection
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service


class SectionChanges(Service):
    """Adds to a plan the change of the settings that its change of a cluster requires."""

    def add_renaming(self, plan: Plan, cluster: Cluster, tags: Mapping[str, str]) -> Plan:
        """Return the plan with the renaming of the cluster's section, if the cluster's name changes.

        Two side effects get a warning. Settings with the placeholder `{cluster}`, such as paths of password files, will
        point elsewhere. And a cluster that has no section so far will fall under an existing section with its new name.

        Args:
            tags: All tags that the cluster has after the plan.
        """
        renamed = replace(cluster, tags=tags)
        if renamed.name == cluster.name:
            return plan
        section_rename = self._section_rename(cluster, renamed.name)
        warnings = list(plan.warnings)
        if self._placeholder_changes(cluster, renamed):
            new_value = placeholder_value(cluster.cluster_id, renamed.name)
            warnings.append(
                f"{PLACEHOLDER} in the settings will stand for {new_value}; move the passwords and files there"
            )
        if (
            section_rename is None
            and cluster.cluster_id not in self.context.cluster
            and self._is_section_name(renamed.name)
        ):
            warnings.append(f"the settings in the section cluster.{renamed.name} will apply to this cluster")
        return replace(plan, settings=section_rename, warnings=tuple(warnings))

    def add_deletion(self, plan: Plan, cluster: Cluster) -> Plan:
        """Return the plan with the removal of the deleted cluster's section, unless another cluster uses it."""
        section = own_section(self.context, cluster, self.account.describe_clusters)
        if section.name not in self.context.cluster:
            return plan
        removal = NewSettings(about=f"the section cluster.{section.name}", values={}, section=section, removes=True)
        return replace(plan, settings=removal)

    def _section_rename(self, cluster: Cluster, new_name: str) -> NewSettings | None:
        """Return the change that renames the cluster's section; None if no section is tied to its name.

        The change sets the special key `SECTION_NAME` of the section to its new name. That is the cluster's new name,
        or its id if the new name is empty, looks like an id, or already belongs to a section or another cluster.

        `section.like` is set if the cluster shares a section with another cluster of the same name; it names that
        section, which is then copied instead of moved.
        """
        section = own_section(self.context, cluster, self.account.describe_clusters)
        if section.name == cluster.cluster_id and not section.like:
            return None
        has_namesake = any(other.name == new_name for other in self.account.clusters())
        if not new_name or new_name.startswith(ID_PREFIX) or new_name in self.context.cluster or has_namesake:
            new_name = cluster.cluster_id
        if section.like:  # another cluster still needs the old section
            section = ClusterSection(new_name, like=section.like)
        about = f"the section cluster.{cluster.name} as cluster.{new_name}"
        return NewSettings(about=about, values={SECTION_NAME: new_name}, section=section)

    def _is_section_name(self, name: str) -> bool:
        return name in self.context.cluster and not name.startswith(ID_PREFIX)

    def _placeholder_changes(self, cluster: Cluster, renamed: Cluster) -> bool:
        """Return whether the new name changes any setting that contains the placeholder `{cluster}`."""
        entry = self.context.cluster.get(cluster.cluster_id) or self.context.cluster.get(cluster.name)
        context = replace(self.context, cluster={cluster.cluster_id: entry} if entry else {})
        before = for_cluster(context, cluster.cluster_id, cluster.name)
        return before != for_cluster(context, cluster.cluster_id, renamed.name)

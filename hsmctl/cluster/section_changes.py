"""Lets a cluster's section of the configuration follow the cluster when it is renamed or deleted."""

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
    """Adds to a plan what its change of a cluster means for the context."""

    def add_renaming(self, plan: Plan, cluster: Cluster, tags: Mapping[str, str]) -> Plan:
        """Return the plan after which a cluster has these tags, with the move of its section to its new name."""
        renamed = replace(cluster, tags=tags)
        if renamed.name == cluster.name:
            return plan
        move = self._move(cluster, renamed.name)
        warnings = list(plan.warnings)
        if self._placeholder_changes(cluster, renamed):
            word = placeholder_value(cluster.cluster_id, renamed.name)
            warnings.append(f"{PLACEHOLDER} in the settings will stand for {word}; move the passwords and files there")
        if move is None and cluster.cluster_id not in self.context.cluster and self._is_section_name(renamed.name):
            warnings.append(f"the settings in the section cluster.{renamed.name} will apply to this cluster")
        return replace(plan, settings=move, warnings=tuple(warnings))

    def add_deletion(self, plan: Plan, cluster: Cluster) -> Plan:
        """Return the plan that deletes a cluster, with the removal of the section that no other cluster uses."""
        section = own_section(self.context, cluster, self.account.described)
        if section.name not in self.context.cluster:
            return plan
        removal = NewSettings(about=f"the section cluster.{section.name}", values={}, section=section, removes=True)
        return replace(plan, settings=removal)

    def _move(self, cluster: Cluster, new_name: str) -> NewSettings | None:
        """Return how the section by name follows: to the new name, or to the id if that name is no longer its own."""
        section = own_section(self.context, cluster, self.account.described)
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
        """Return whether the cluster's settings, once they have followed it, name other places than before."""
        entry = self.context.cluster.get(cluster.cluster_id) or self.context.cluster.get(cluster.name)
        context = replace(self.context, cluster={cluster.cluster_id: entry} if entry else {})
        before = for_cluster(context, cluster.cluster_id, cluster.name)
        return before != for_cluster(context, cluster.cluster_id, renamed.name)

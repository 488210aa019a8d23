"""Works out the settings that a context needs for a new cluster.

These are the cluster's CA file, its own client hosts and, after a restore, the users and password locations of the
"original", the cluster whose backup was restored. The plans of `cluster init` and `cluster up` carry the result, so
that it can be saved in the cluster's own section of the settings. A value that this section already has is never
replaced.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import new_section, own_section
from hsmctl.base.secret import Source
from hsmctl.base.settings.clusters import is_template
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ClusterSection, password_key
from hsmctl.base.settings.typed import typed_source
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.uses import is_lasting
from hsmctl.connection import Service
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import sources_by_user


class NewClusterSettings(Service):
    """Finds the settings that a new or restored cluster lacks."""

    def missing_settings(
        self,
        cluster: Cluster,
        *,
        authority: Mapping[str, str],
        hosts: Sequence[str] = (),
        inherited: NewSettings | None = None,
    ) -> NewSettings | None:
        """Return the settings to add for the cluster; None if there are none.

        Args:
            authority: The selected CA. Its certificate file, under `certificate` or for an offline CA `anchor`, becomes
                `customer_ca` if that is not set and the path means the same file in a later process (`is_lasting`),
                unlike /dev/stdin.
            hosts: The client hosts that the cluster's section must list; empty if it needs no list.
            inherited: The result of `inherited_settings`, which is included.
        """
        values = dict(inherited.values) if inherited else {}
        descriptions = [inherited.about] if inherited else []
        ca_file = authority.get("certificate") or authority.get("anchor")
        if ca_file and is_lasting(ca_file) and self.connection.context_of(cluster).customer_ca is None:
            values["customer_ca"] = ca_file
            descriptions.append("the cluster's CA")
        if hosts:
            values["clients"] = ",".join(hosts)
            descriptions.append("the cluster's own client hosts")
        if not values:
            return None
        return NewSettings(about=" and ".join(descriptions), values=values, section=self._section(cluster))

    def inherited_settings(self, cluster: Cluster, original: Cluster) -> NewSettings | None:
        """Return the original's users, password locations and CA where the restored cluster's would differ.

        A restored cluster has the users, passwords and CA of its backup, so it needs the original's settings for them.
        Nothing is inherited that the restored cluster's section sets itself. Return None if nothing differs.

        A password's location ("source") in the context may contain `{cluster}`, which gives each cluster a place of its
        own. The restored cluster keeps that place unless it is known to be empty while the original's may hold the
        password.

        The original's CA file is inherited only if it exists, and not if the restored cluster's settings name a file
        that does not exist yet, because the plan writes the CA there.
        """
        original_context = self.connection.context_of(original)
        restored_context = self.connection.context_of(cluster)
        section = self._section(cluster)
        # A section that does not exist yet starts as a copy of the one that `like` names.
        cluster_entry = self.context.cluster.get(section.like or section.name) or ClusterEntry()
        values = {}
        user = cluster_entry.user or original_context.user
        if user != restored_context.user:
            values["user"] = user
        if cluster_entry.crypto_users is None and original_context.crypto_users != restored_context.crypto_users:
            values["crypto_users"] = ",".join(original_context.crypto_users)
        restored_sources = sources_by_user(restored_context.user, restored_context)
        section_sources = sources_by_user(user, cluster_entry)
        context_sources = sources_by_user(self.context.user, self.context)
        for name, source in sources_by_user(original_context.user, original_context).items():
            if name in section_sources or source == restored_sources.get(name):
                continue
            has_place_per_cluster = (
                name in restored_sources and name in context_sources and is_template(context_sources[name])
            )
            if has_place_per_cluster and (
                self._may_hold_password(restored_sources[name], name) or not self._may_hold_password(source, name)
            ):
                continue
            values[password_key(user, name)] = typed_source(source)
        about = "the users of the restored cluster" if values else "the cluster's CA"
        is_written_by_plan = restored_context.customer_ca is not None and not restored_context.customer_ca.exists()
        has_own_ca = (
            cluster_entry.customer_ca
            or is_written_by_plan
            or original_context.customer_ca == restored_context.customer_ca
        )
        if original_context.customer_ca and original_context.customer_ca.exists() and not has_own_ca:
            values["customer_ca"] = str(original_context.customer_ca)
        if not values:
            return None
        return NewSettings(about=about, values=values, section=section)

    def _section(self, cluster: Cluster) -> ClusterSection:
        """Return the section of the settings to write to, which is named by the cluster's name or id.

        An existing cluster whose name already has a section, or is shared with another cluster, gets a section that
        applies to it alone.
        """
        namesakes = [other for other in self.account.describe_clusters() if other.name == cluster.name]
        if cluster.cluster_id and (cluster.name in self.context.cluster or len(namesakes) > 1):
            return own_section(self.context, cluster, self.account.describe_clusters)
        return new_section(self.context, cluster)

    def _may_hold_password(self, source: Source, user: str) -> bool:
        """Return False only if the source is known to hold no password for the user.

        A prompt (an empty place) and a source such as a command (`FROM_CONTEXT`) are not tried, and count as holding
        one.
        """
        passwords = self.use(Passwords)
        place = passwords.place_of(source, user)
        return place in ("", FROM_CONTEXT) or passwords.storage(place, user).read() is not None

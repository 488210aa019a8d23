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
            authority: The selected CA; its certificate file becomes `customer_ca` if that is not set.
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

        Return None if nothing differs.
        """
        original_context = self.connection.context_of(original)
        restored_context = self.connection.context_of(cluster)
        section = self._section(cluster)
        cluster_entry = self.context.cluster.get(section.like or section.name) or ClusterEntry()
        values = {}
        user = cluster_entry.user or original_context.user
        if user != restored_context.user:
            values["user"] = user
        if cluster_entry.crypto_users is None and original_context.crypto_users != restored_context.crypto_users:
            values["crypto_users"] = ",".join(original_context.crypto_users)
        present_sources = sources_by_user(restored_context.user, restored_context)
        own_sources = sources_by_user(user, cluster_entry)
        shared_sources = sources_by_user(self.context.user, self.context)
        for name, source in sources_by_user(original_context.user, original_context).items():
            if name in own_sources or source == present_sources.get(name):
                continue
            has_own_place = name in present_sources and name in shared_sources and is_template(shared_sources[name])
            if has_own_place and (
                self._may_hold_password(present_sources[name], name) or not self._may_hold_password(source, name)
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
        namesakes = [other for other in self.account.describe_clusters() if other.name == cluster.name]
        if cluster.cluster_id and (cluster.name in self.context.cluster or len(namesakes) > 1):
            return own_section(self.context, cluster, self.account.describe_clusters)
        return new_section(self.context, cluster)

    def _may_hold_password(self, source: Source, user: str) -> bool:
        """Return False only if the source is known to hold no password for the user."""
        passwords = self.use(Passwords)
        place = passwords.place_of(source, user)
        return place in ("", FROM_CONTEXT) or passwords.storage(place, user).read() is not None

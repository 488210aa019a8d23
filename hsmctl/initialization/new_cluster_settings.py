"""Works out the settings that a context needs for a new cluster.

A new cluster needs settings for its CA file and its own client hosts. A restored cluster also needs the users and
password sources of the *original*, the cluster whose backup was restored. The plans of `cluster init` and `cluster up`
carry the result, so that it can be saved in the cluster's section. A user, source or CA file that this section already
has is never replaced.
"""

from collections.abc import Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import new_section, own_section
from hsmctl.base.secret import Source
from hsmctl.base.settings.clusters import is_template
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ClusterSection, password_key
from hsmctl.base.settings.typed import typed_source
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.uses import is_lasting
from hsmctl.cluster.rules.initialization import CaChoice
from hsmctl.connection import Service
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import sources_by_user


class NewClusterSettings(Service):
    """Finds the settings that a new or restored cluster lacks."""

    def missing_settings(
        self,
        cluster: Cluster,
        *,
        authority: CaChoice,
        hosts: Sequence[str] = (),
        inherited: NewSettings | None = None,
    ) -> NewSettings | None:
        """Return the settings to add for the cluster; None if there are none.

        Args:
            authority: Its certificate file becomes `customer_ca` if that is not set, and the path means the same file
                in a later process, unlike /dev/stdin.
            hosts: The client hosts that the cluster's section must list; empty if it needs no list.
            inherited: The result of `inherited_settings`, which is included.
        """
        values = dict(inherited.values) if inherited else {}
        descriptions = [inherited.about] if inherited else []
        ca_file = authority.certificate or authority.anchor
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
        """Return the original's users, password sources and CA where the restored cluster's would differ.

        A restored cluster has the users, passwords and CA of its backup, so it needs the original's settings for them.

        If the context's source contains `{cluster}`, the original's is inherited only if the restored cluster's is
        known to be empty and the original's may hold the password.

        For example, the context has `file:{cluster}.pin`, and "orders" is restored as "copy". If only orders.pin
        exists, "copy" inherits `file:orders.pin`. If copy.pin holds a password, or neither file does, it inherits no
        source.

        The original's CA file is inherited only if it exists, and not if the restored cluster's settings name a file
        that does not exist yet, because the plan writes the CA there.
        """
        original_context = self.connection.context_of(original)
        restored_context = self.connection.context_of(cluster)
        section = self._section(cluster)
        # What the section holds so far. `section.like` is empty unless the section is new and will start as a copy of
        # another one; it is then the name of that other section.
        cluster_entry = self.context.cluster.get(section.like or section.name) or ClusterEntry()
        values = {}
        user = cluster_entry.user or original_context.user
        if user != restored_context.user:
            values["user"] = user
        if cluster_entry.crypto_users is None and original_context.crypto_users != restored_context.crypto_users:
            values["crypto_users"] = ",".join(original_context.crypto_users)
        # These four have the password sources by user name. Only `context_sources` still has `{cluster}` in them.
        original_sources = sources_by_user(original_context.user, original_context)
        restored_sources = sources_by_user(restored_context.user, restored_context)
        section_sources = sources_by_user(user, cluster_entry)
        context_sources = sources_by_user(self.context.user, self.context)
        for owner, original_source in original_sources.items():
            if owner in section_sources or original_source == restored_sources.get(owner):
                continue
            has_source_per_cluster = (
                owner in restored_sources and owner in context_sources and is_template(context_sources[owner])
            )
            if has_source_per_cluster and (
                self._may_hold_password(restored_sources[owner], owner)
                or not self._may_hold_password(original_source, owner)
            ):
                continue
            # The setting is `password` for the section's own user, and `passwords.NAME` for any other.
            values[password_key(user, owner)] = typed_source(original_source)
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

        A prompt, and a source that hsmctl cannot write to, are not read, and count as holding one.
        """
        passwords = self.use(Passwords)
        source_text = passwords.place_of(source, user)
        return source_text in ("", FROM_CONTEXT) or passwords.storage(source_text, user).read() is not None

"""What a context has to say about a new cluster: its CA, its hosts, and after a restore the users of its original."""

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
    """Finds the settings that a cluster lacks. One that its own section has is never replaced."""

    def missing(
        self,
        cluster: Cluster,
        *,
        authority: Mapping[str, str],
        hosts: Sequence[str] = (),
        inherited: NewSettings | None = None,
    ) -> NewSettings | None:
        """Return the file of the chosen CA and the cluster's own `hosts`, together with what is `inherited`."""
        values = dict(inherited.values) if inherited else {}
        subjects = [inherited.about] if inherited else []
        ca_file = authority.get("certificate") or authority.get("anchor")
        if ca_file and is_lasting(ca_file) and self.connection.context_of(cluster).customer_ca is None:
            values["customer_ca"] = ca_file
            subjects.append("the cluster's CA")
        if hosts:
            values["clients"] = ",".join(hosts)
            subjects.append("the cluster's own client hosts")
        if not values:
            return None
        return NewSettings(about=" and ".join(subjects), values=values, section=self._section(cluster))

    def inherited(self, cluster: Cluster, original: Cluster) -> NewSettings | None:
        """Return the users, passwords and CA of the original, where the restored cluster would get others."""
        wanted = self.connection.context_of(original)
        present = self.connection.context_of(cluster)
        section = self._section(cluster)
        own = self.context.cluster.get(section.like or section.name) or ClusterEntry()
        values = {}
        user = own.user or wanted.user
        if user != present.user:
            values["user"] = user
        if own.crypto_users is None and wanted.crypto_users != present.crypto_users:
            values["crypto_users"] = ",".join(wanted.crypto_users)
        present_sources = sources_by_user(present.user, present)
        own_sources = sources_by_user(user, own)
        shared_sources = sources_by_user(self.context.user, self.context)
        for name, source in sources_by_user(wanted.user, wanted).items():
            if name in own_sources or source == present_sources.get(name):
                continue
            has_own_place = name in present_sources and name in shared_sources and is_template(shared_sources[name])
            if has_own_place and (self._may_hold(present_sources[name], name) or not self._may_hold(source, name)):
                continue
            values[password_key(user, name)] = typed_source(source)
        about = "the users of the restored cluster" if values else "the cluster's CA"
        is_written_by_plan = present.customer_ca is not None and not present.customer_ca.exists()
        has_own_ca = own.customer_ca or is_written_by_plan or wanted.customer_ca == present.customer_ca
        if wanted.customer_ca and wanted.customer_ca.exists() and not has_own_ca:
            values["customer_ca"] = str(wanted.customer_ca)
        if not values:
            return None
        return NewSettings(about=about, values=values, section=section)

    def _section(self, cluster: Cluster) -> ClusterSection:
        namesakes = [other for other in self.account.described() if other.name == cluster.name]
        if cluster.cluster_id and (cluster.name in self.context.cluster or len(namesakes) > 1):
            return own_section(self.context, cluster, self.account.described)
        return new_section(self.context, cluster)

    def _may_hold(self, source: Source, user: str) -> bool:
        """Return whether a place is not known to be empty."""
        passwords = self.use(Passwords)
        place = passwords.place_of(source, user)
        return place in ("", FROM_CONTEXT) or passwords.storage(place, user).read() is not None

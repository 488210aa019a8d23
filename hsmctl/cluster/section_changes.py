"""Keeps a cluster's section of the settings in step when the cluster is renamed or deleted.

A cluster's name is its Name tag, so tagging can rename it. `Clusters` passes its plans for tagging and deleting through
this module, which attaches the matching change of the settings (`NewSettings`) to the plan, and warns of side effects.
Nothing is written here.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Source
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import ID_PREFIX, PLACEHOLDER, for_cluster, placeholder_value
from hsmctl.base.settings.hints import SECTION_NAME, ClusterSection
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.connection import Service
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.rotation import is_filled


class SectionChanges(Service):
    """Adds to a plan the change of the settings that its change of a cluster requires."""

    def add_renaming(self, plan: Plan, cluster: Cluster, tags: Mapping[str, str]) -> Plan:
        """Return the plan with the renaming of the cluster's section, if the cluster's name changes.

        Settings with the placeholder `{cluster}`, such as paths of password files, will point elsewhere; the plan is
        refused if they would find nothing there. A cluster that has no section so far gets a warning if it will fall
        under an existing section with its new name.

        Args:
            tags: All tags that the cluster has after the plan.
        """
        renamed = replace(cluster, tags=tags)
        if renamed.name == cluster.name:
            return plan
        section_rename = self._section_rename(cluster, renamed.name)
        warnings = list(plan.warnings)
        checks = list(plan.preconditions)
        before, after = self._settings_around(cluster, renamed)
        if moves := list(self._missing_copies(before, after)):
            checks.append(
                Precondition.breaking(
                    what="the cluster keeps its passwords and its CA's certificate",
                    problem=f"the new name changes what {PLACEHOLDER} stands for in the settings",
                    why=f"nothing is in {list_names([new for _, new in moves])}",
                    fix="first copy " + ", ".join(f"{old} to {new}" for old, new in moves),
                    harmed=(old for old, _ in moves),
                )
            )
        elif before != after:
            new_value = placeholder_value(cluster.cluster_id, renamed.name)
            warnings.append(
                f"{PLACEHOLDER} in the settings will stand for {new_value}; the passwords and files must be there"
            )
        if (
            section_rename is None
            and cluster.cluster_id not in self.context.cluster
            and self._is_section_name(renamed.name)
        ):
            warnings.append(f"the settings in the section cluster.{renamed.name} will apply to this cluster")
        return replace(plan, settings=section_rename, preconditions=tuple(checks), warnings=tuple(warnings))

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

    def _settings_around(self, cluster: Cluster, renamed: Cluster) -> tuple[Context, Context]:
        """Return the cluster's settings with its old and with its new name in the place of `{cluster}`."""
        entry = self.context.cluster.get(cluster.cluster_id) or self.context.cluster.get(cluster.name)
        context = replace(self.context, cluster={cluster.cluster_id: entry} if entry else {})
        before = for_cluster(context, cluster.cluster_id, cluster.name)
        return before, for_cluster(context, cluster.cluster_id, renamed.name)

    def _missing_copies(self, before: Context, after: Context) -> Iterator[tuple[str, str]]:
        """Yield the old and the new place of each password or file that is known to be only in the old one."""
        if before.customer_ca and after.customer_ca and before.customer_ca.exists() and not after.customer_ca.exists():
            yield str(before.customer_ca), str(after.customer_ca)
        passwords = self.use(Passwords)
        for (user, old_source), (_, new_source) in dict(zip(_logins(before), _logins(after), strict=True)).items():
            if old_source == new_source or (place := passwords.place_of(old_source, user)) == FROM_CONTEXT:
                continue
            with suppress(HsmctlError):
                old = passwords.storage(place, user)
                new = passwords.storage(passwords.place_of(new_source, user), user)
                if is_filled(old) and not is_filled(new):
                    yield old.says, new.says


def _logins(context: Context) -> list[tuple[str, Source | None]]:
    """Return each user with the source of its password."""
    of_tokens = [(token.user, token.password) for token in context.tokens]
    return [(context.user, context.password), *context.passwords.items(), *of_tokens]

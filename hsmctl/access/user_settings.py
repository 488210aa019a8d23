"""Works out how the settings should change when a user is created or deleted.

A crypto user sees only the keys that it owns or that are shared with it. The sync checks must therefore know every
crypto user and where its password is stored. `user create` and `user delete` attach these changes of the context to
their plans.
"""

from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import section_if_needed
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.connection import Service
from hsmctl.host.rules.user import KMS_USER
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import PasswordPlaces


class UserSettings(Service):
    """Finds the settings for the plans of `user create` and `user delete`."""

    def settings_after_creation(self, cluster: Cluster, name: str, place: str) -> NewSettings | None:
        """Return the settings that let sync checks log in as a new user; None if no change is needed.

        `FROM_CONTEXT` means that the settings already name a source that cannot be written to, such as a command, so
        nothing changes.

        An empty `place` means that the password is typed. The user is then added to `crypto_users` so that checks
        prompt for it, unless it is named already or is the user of KMS.
        """
        source = self.connection.logins.find(cluster.cluster_id, name).source
        if place in (FROM_CONTEXT, ""):
            is_named = name in self.connection.logins.named_users(cluster.cluster_id)
            if place or is_named or name == KMS_USER:
                return None
            return self._settings(cluster, f"{name} as a crypto user", {"crypto_users": name}, add=True)
        if place == self.use(Passwords).place_of(source, name):
            return None
        section = section_if_needed(self.context, cluster, self.account)
        values = self.use(PasswordPlaces).settings(cluster, section, name, place)
        return NewSettings(about=f"the place of {name}'s password", values=values, section=section)

    def settings_after_deletion(self, cluster: Cluster, name: str) -> NewSettings | None:
        """Return the change that takes a user out of the settings; None if they do not name it.

        A check is incomplete if `crypto_users` names a user whom the cluster lacks.
        """
        unused = self._secret_settings(cluster, name)
        crypto_users = self.connection.context_of(cluster).crypto_users
        remaining = [user for user in crypto_users if user.lower() != name]
        if len(remaining) < len(crypto_users):
            settings = self._settings(cluster, "the remaining crypto users", {"crypto_users": ",".join(remaining)})
            return replace(settings, unset=tuple(unused.values()))
        if not unused:
            return None
        about = f"the place of {name}'s {' and '.join(unused)}"
        return NewSettings(about=about, values={}, section=None, unset=tuple(unused.values()))

    def _secret_settings(self, cluster: Cluster, name: str) -> dict[str, str]:
        """Return the settings for a user's `password` and MFA `key`, by those words.

        A setting in the cluster's section is named by its full path. One of the context itself is named only if the
        account has a single cluster, because other clusters may have a user of the same name.
        """
        section = section_if_needed(self.context, cluster, self.account)
        cluster_settings = self.context.cluster.get(section.name) if section else None
        setting_names = {}
        for secret, setting in (("password", "passwords"), ("key", "admin_keys")):
            setting_name = f"{setting}.{name}"
            if section and cluster_settings and name in getattr(cluster_settings, setting):
                (setting_names[secret],) = section.settings({setting_name: ""})
            elif name in getattr(self.context, setting) and len(self.account.clusters()) == 1:
                setting_names[secret] = setting_name
        return setting_names

    def _settings(self, cluster: Cluster, about: str, values: dict[str, str], *, add: bool = False) -> NewSettings:
        section = section_if_needed(self.context, cluster, self.account)
        return NewSettings(about=about, values=values, section=section, add=add)

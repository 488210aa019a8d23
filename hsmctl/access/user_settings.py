"""What a context has to say about a crypto user that is created or deleted, so that checks cover all keys."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import section_if_needed
from hsmctl.base.settings.hints import config_unset
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.connection import Service
from hsmctl.host.rules.user import KMS_USER
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import PasswordPlaces


class UserSettings(Service):
    """Finds the settings for the plans of `user create` and `user delete`."""

    def after_creation(self, cluster: Cluster, name: str, place: str) -> NewSettings | None:
        """Return the settings for a new user's password; if it is typed, they name the user, so that checks ask."""
        source = self.connection.checking_source(cluster.cluster_id, name)
        if place in (FROM_CONTEXT, ""):
            is_named = name in self.connection.named_crypto_users(cluster.cluster_id)
            if place or is_named or name == KMS_USER:
                return None
            return self._settings(cluster, f"{name} as a crypto user", {"crypto_users": name}, add=True)
        if place == self.use(Passwords).place_of(source, name):
            return None
        section = section_if_needed(self.context, cluster, self.account)
        values = self.use(PasswordPlaces).settings(cluster, section, name, place)
        return NewSettings(about=f"the place of {name}'s password", values=values, section=section)

    def after_deletion(self, cluster: Cluster, name: str) -> NewSettings | None:
        """Take the user out of `crypto_users`: a check is incomplete if that names one that the cluster lacks."""
        named = self.connection.context_of(cluster).crypto_users
        remaining = [user for user in named if user.lower() != name]
        if len(remaining) == len(named):
            return None
        return self._settings(cluster, "the remaining crypto users", {"crypto_users": ",".join(remaining)})

    def unused_places(self, cluster: Cluster, name: str) -> tuple[str, ...]:
        """Advise removing the places of a deleted user's password and key, unless other clusters share the setting."""
        section = section_if_needed(self.context, cluster, self.account)
        own = self.context.cluster.get(section.name) if section else None
        keys_by_secret = {}
        for secret, setting in (("password", "passwords"), ("key", "admin_keys")):
            key = f"{setting}.{name}"
            if section and own and name in getattr(own, setting):
                (keys_by_secret[secret],) = section.settings({key: ""})
            elif name in getattr(self.context, setting) and len(self.account.clusters()) == 1:
                keys_by_secret[secret] = key
        if not keys_by_secret:
            return ()
        advice = f"afterwards, to remove the place of {name}'s {' and '.join(keys_by_secret)} from the context: "
        return (advice + config_unset(*keys_by_secret.values()),)

    def _settings(self, cluster: Cluster, about: str, values: dict[str, str], *, add: bool = False) -> NewSettings:
        section = section_if_needed(self.context, cluster, self.account)
        return NewSettings(about=about, values=values, section=section, add=add)

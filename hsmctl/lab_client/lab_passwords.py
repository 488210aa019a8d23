"""Finds the passwords that the lab generated for its HSM users.

The lab never shows these passwords, so nobody could type them. The terminal UI asks `LabPasswords` for the file to read
one from.
"""

from __future__ import annotations

from hsmctl.base.secret import Source, SourceKind
from hsmctl.connection import Service
from hsmctl.password.history import ReplacedPasswords, real_place, source_text


class LabPasswords(Service):
    """Finds a user's password file in the lab's `secrets` folder."""

    def source(self, cluster_id: str, user: str) -> Source | None:
        """Return the file with a user's password, or None if the lab has no usable one.

        The file is not usable if the cluster has refused a login of this user, or if hsmctl has since changed the
        password and stored the new one elsewhere.
        """
        user = user.lower()
        path = self.connection.settings.lab_home / "secrets" / user
        if not (user.isidentifier() and path.is_file()):
            return None
        refusals = (login for login in self.connection.breaker.refused_logins() if not login.is_outdated)
        if any((login.cluster_or_token, login.user.lower()) == (cluster_id, user) for login in refusals):
            return None
        source = Source(SourceKind.FILE, (str(path),))
        change = self.use(ReplacedPasswords).last_change(cluster_id, user)
        if change and change.place != real_place(source_text(source)):
            return None
        return source

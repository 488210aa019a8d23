"""The passwords that the lab has made for its users, and has never shown to anybody."""

from __future__ import annotations

from hsmctl.base.secret import Source, SourceKind
from hsmctl.connection import Service
from hsmctl.password.history import ReplacedPasswords, real_place, source_text


class LabPasswords(Service):
    """Finds them in the lab's folder."""

    def source(self, cluster_id: str, user: str) -> Source | None:
        """Return the file with a user's password; None if there is none, or it was changed or refused since."""
        user = user.lower()
        path = self.connection.settings.lab_home / "secrets" / user
        if not (user.isidentifier() and path.is_file()):
            return None
        refusals = (login for login in self.connection.breaker.refused() if not login.is_outdated)
        if any((login.cluster_or_token, login.user.lower()) == (cluster_id, user) for login in refusals):
            return None
        source = Source(SourceKind.FILE, (str(path),))
        change = self.use(ReplacedPasswords).last_change(cluster_id, user)
        if change and change.place != real_place(source_text(source)):
            return None
        return source

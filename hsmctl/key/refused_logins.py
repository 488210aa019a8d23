"""Lists and resets refused logins."""

from __future__ import annotations

from hsmctl.base.errors import Conflict
from hsmctl.connection import Service
from hsmctl.token.login import RefusedLogin


class RefusedLogins(Service):
    """The refused logins of this machine."""

    def refused(self) -> tuple[RefusedLogin, ...]:
        """The refused logins, oldest first."""
        return self.connection.breaker.refused()

    def reset(self, user: str | None = None) -> tuple[RefusedLogin, ...]:
        """Allow the refused PINs of one user, or of all, to be tried again.

        Raises:
            Conflict: No PIN of this user was refused.
        """
        known = self.connection.breaker.refused()
        found = tuple(each for each in known if user in (None, each.user))
        if user is not None and not found:
            users = ", ".join(sorted({each.user for each in known}))
            raise Conflict(
                f"user {user}",
                f"this user has no failed login; users with failed logins: {users or 'none'}",
                "hsmctl login status",
            )
        if found:
            logins = [{"realm": each.cluster_or_token, "user": each.user, "refused_by": each.replica} for each in found]
            self.journal.append("login-reset", {"logins": logins})
            self.connection.breaker.reset(found)
        return found

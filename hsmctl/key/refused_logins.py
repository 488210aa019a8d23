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
        refused = self.connection.breaker.refused()
        to_reset = tuple(login for login in refused if user in (None, login.user))
        if user is not None and not to_reset:
            users = ", ".join(sorted({login.user for login in refused}))
            raise Conflict(
                f"user {user}",
                f"this user has no failed login; users with failed logins: {users or 'none'}",
                "hsmctl login status",
            )
        if to_reset:
            logins = [
                {"realm": login.cluster_or_token, "user": login.user, "refused_by": login.replica} for login in to_reset
            ]
            self.journal.append("login-reset", {"logins": logins})
            self.connection.breaker.reset(to_reset)
        return to_reset

"""Lists and resets the records of refused logins, for `login status` and `login reset`.

hsmctl does not retry a PIN that an HSM has refused, because repeated failures lock the user. The connection's `breaker`
keeps those records on this machine. A team that shares its state in S3 also keeps them there; `team` is the connection
to that state, which is a `LocalState` if nothing is shared.
"""

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.connection import Connection, Service
from hsmctl.state.local_state import LocalState
from hsmctl.token.login import RefusedLogin


class RefusedLogins(Service):
    """Reads and clears the refused logins of this machine and of the team."""

    def list_refused(self, team: Connection) -> tuple[RefusedLogin, ...]:
        """Return this machine's refused logins, oldest first, followed by the team's."""
        refusals = (*self.connection.breaker.refused_logins(), *self.connection.breaker.unanswered_logins())
        if not isinstance(team.state, LocalState):
            # If S3 fails, this text becomes a warning and only this machine's records are returned.
            with team.state.bucket.optional("the failed logins of the team are unknown, and stay blocked"):
                refusals += tuple(team.state.logins.refused())
        return refusals

    def reset(self, team: Connection, user: str | None = None) -> tuple[RefusedLogin, ...]:
        """Allow the refused PINs of one user, or of all, to be tried again.

        Raises:
            Conflict: No PIN of this user was refused.
        """
        refused = self.list_refused(team)
        to_reset = tuple(login for login in refused if user is None or user.lower() == login.user.lower())
        if user is not None and not to_reset:
            users = ", ".join(sorted({login.user for login in refused}))
            raise Conflict(
                f"user {user}",
                f"this user has no failed login; users with failed logins: {users or 'none'}",
                Command("login status", cluster=None),
            )
        if to_reset:
            logins = [
                {"realm": login.cluster_or_token, "user": login.user, "refused_by": login.replica} for login in to_reset
            ]
            self.journal.append("login-reset", {"logins": logins})
            self.connection.breaker.reset(to_reset)
        for login in to_reset:
            # Only a record from the team's shared state has a `source`. `LocalState` means that nothing is shared.
            if login.source and not isinstance(team.state, LocalState):
                team.state.logins.reset(login)
        return to_reset

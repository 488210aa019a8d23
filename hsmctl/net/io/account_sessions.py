"""Opens AWS sessions in other accounts, for network paths that cross accounts.

The context names a role to assume or a profile to use for each such account. The readers of the network configuration
and of VPN and Direct Connect metrics get their sessions here.
"""

from threading import Lock
from typing import TYPE_CHECKING

from hsmctl.aws.partition import partition_of
from hsmctl.base.errors import Denied
from hsmctl.base.settings.hints import access_hint
from hsmctl.connection import Connection, Service

if TYPE_CHECKING:
    from hsmctl.aws.session import Aws


class AccountSessions(Service):
    """Opens one session for each account on first use. It is safe to use from several threads."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._sessions: dict[str, Aws] = {}
        self._locks: dict[str, Lock] = {}

    def session(self, account: str) -> Aws:
        """Return the session for an account id; an empty id means the context's own account.

        Raises Denied if the context gives no access to the account, or its profile belongs to another account.

        Raises Unreachable if STS did not answer.
        """
        if not account:
            return self.aws
        with self._locks.setdefault(account, Lock()):
            if account not in self._sessions:
                self._sessions[account] = self._open(account)
            return self._sessions[account]

    def _open(self, account: str) -> Aws:
        entry = self.context.access_to(account)
        if entry is None:
            raise Denied(f"account {account}", "the context gives no access to it", access_hint(account))
        if entry.role:
            return self.aws.with_role(entry.role_arn(partition_of(self.plane.region), account), entry.external_id)
        session = self.aws.with_profile(entry.profile)
        # The empty answers of a wrong account would count as proof that something does not exist.
        signed_in_to = session.identity().caller().account
        if signed_in_to != account:
            raise Denied(f"profile {entry.profile}", f"it belongs to account {signed_in_to}", access_hint(account))
        return session

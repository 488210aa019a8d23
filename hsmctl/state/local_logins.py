"""Guards logins to an HSM if this machine shares no state with a team.

Five failed logins lock an HSM user. The *breaker* (`FileBreaker`) therefore records refused passwords in the state
folder, and does not let hsmctl try them again. That does not protect a scheduled job that starts with an empty folder
each time, so this module warns such a job. `SharedLogins` is the counterpart for a team.
"""

import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager

from hsmctl.base.errors import PinRefused
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

LOCKOUT_RISK = (
    "only this state folder records the refused password; every run with an empty one tries it again, "
    "and five failed logins lock the user"
)

_logger = logging.getLogger(__name__)


class LocalLogins:
    """The login guard of one machine, which relies on the breaker alone."""

    def has_refused(self, breaker: FileBreaker, cluster_id: str, login: Login) -> bool:
        """Return whether the cluster is known to have refused this password."""
        return breaker.has_refused(cluster_id, login)

    def forget(self, breaker: FileBreaker, cluster_id: str, login: Login) -> None:
        """Unblock a password that hsmctl has set, and stop reporting the user's other refused ones."""
        breaker.forget(cluster_id, login)
        breaker.note_set(cluster_id, login)
        breaker.outdate_others(cluster_id, login)

    @contextmanager
    def gate(self, breaker: FileBreaker, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Guard the one login that is made inside the `with` block; the breaker raises an error to forbid it.

        If a stored password is refused and no terminal is attached, a warning explains the risk of a lockout.

        Args:
            replica: The HSM or token to log in to.
            deadline: The monotonic time until which to wait for other logins of the user.
        """
        cluster = replica.cluster_id or replica.name
        with breaker.gate(replica, login, deadline), breaker.counting(cluster, login, deadline):
            try:
                yield
            except PinRefused:
                if login.user and login.password.source and not login.expects_refusal and not os.isatty(0):
                    advice = "Keep the folder, or use shared state: hsmctl help team"
                    _logger.warning("%s. %s", LOCKOUT_RISK, advice, extra={"is_note": True})
                raise

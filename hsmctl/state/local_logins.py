"""Logins without a shared state: only the state folder knows that a password was refused."""

from __future__ import annotations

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
    """The logins of this machine."""

    def has_refused(self, breaker: FileBreaker, cluster_id: str, login: Login) -> bool:
        """Whether the cluster is known to have refused this password."""
        return breaker.has_refused(cluster_id, login)

    @contextmanager
    def gate(self, breaker: FileBreaker, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login as the breaker does, and warn an unattended run whose stored password is refused."""
        with breaker.gate(replica, login, deadline):
            try:
                yield
            except PinRefused:
                if login.user and login.password.source and not os.isatty(0):
                    _logger.warning("%s. Keep the folder, or use shared state: hsmctl help team", LOCKOUT_RISK)
                raise

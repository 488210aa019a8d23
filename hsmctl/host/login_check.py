"""A check before every PKCS#11 login: a user who is locked or differs between HSMs is not logged in.

The PKCS#11 library reports neither how many attempts are left nor which HSM counted one. So `user list` is read on a
client host first, if the context has one: once for each user in a process, and without a login.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.host.approval import LoginGate
from hsmctl.host.rules.user import HsmUser, Role, check_may_log_in, find
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.console_chooser import ConsoleChooser

_logger = logging.getLogger(__name__)


class LockedUserCheck:
    """A gate that checks the user before the next gate."""

    def __init__(self, console: Callable[[], ConsoleChooser], gate: LoginGate, clock: Clock) -> None:
        self._console = console
        self._gate = gate
        self._clock = clock
        self._checked_users: set[tuple[str, str]] = set()

    @contextmanager
    def gate(self, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, made inside the context.

        Raises:
            Denied: the user is locked or differs between HSMs, or the next gate refuses. Nothing was sent.
            Conflict: there is no such user, or it is not a crypto user.
        """
        # A single HSM reports a locked user itself, and must be readable whatever the user's state is on the others.
        is_whole_cluster = bool(replica.cluster_id) and not replica.is_single_hsm
        if is_whole_cluster and (replica.cluster_id, login.user) not in self._checked_users:
            self._check(replica.cluster_id, login.user, deadline)
            self._checked_users.add((replica.cluster_id, login.user))
        with self._gate(replica, login, deadline):
            yield

    def _check(self, cluster_id: str, name: str, deadline: float) -> None:
        """Refuse a login that would count as a failed attempt. Without an answer, log a warning and allow it."""
        now = self._clock.monotonic()
        half_time = now + max(0.0, deadline - now) / 2  # the login needs the other half
        try:
            users = within(lambda: self._users(cluster_id), "user list", clock=self._clock, deadline=half_time)
        except HsmctlError as error:
            _logger.warning("cannot check whether user %s is locked; attempts left: unknown (%s)", name, error)
            return
        check_may_log_in(find(users, name), Role.CRYPTO_USER)

    def _users(self, cluster_id: str) -> tuple[HsmUser, ...]:
        with self._console().open(cluster_id) as console:
            return console.users()

"""Prevents a PKCS#11 login as a user who is locked or differs between HSMs.

The PKCS#11 library reports neither how many attempts are left nor which HSM counted one. So `cloudhsm-cli user list`,
which needs no login, is read on a client host first, if one is configured. This happens once for each user in a
process. A "gate" is a context manager around a login that can refuse it.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut, timeout_outcome
from hsmctl.host.approval import LoginGate
from hsmctl.host.rules.user import HsmUser, Role, check_may_log_in, find
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.console_chooser import ConsoleChooser

_logger = logging.getLogger(__name__)
type _Reading = FanOut[str, tuple[HsmUser, ...]]
"""A `user list` that runs on a background thread; `outcomes` waits for its result until a deadline."""


class LockedUserCheck:
    """A login gate that checks the user's state, and then passes the login on to another gate."""

    def __init__(self, console: Callable[[], ConsoleChooser], gate: LoginGate, clock: Clock) -> None:
        """Prepare the check.

        Args:
            console: Returns the object that opens cloudhsm-cli on a client host.
            gate: The next gate, which every login that passes this check goes through.
        """
        self._console = console
        self._gate = gate
        self._clock = clock
        self._checked_users: set[tuple[str, str]] = set()
        self._early_readings: dict[str, _Reading] = {}

    def read_ahead(self, cluster_id: str) -> None:
        """Start reading a cluster's users in the background, unless one of them was already checked.

        This overlaps with finding and starting the PKCS#11 library.
        """
        self._early_readings.pop(cluster_id, None)
        if all(checked_cluster != cluster_id for checked_cluster, _ in tuple(self._checked_users)):
            self._early_readings[cluster_id] = self._start_reading(cluster_id)

    @contextmanager
    def gate(self, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, made inside the `with` block.

        The user is checked only if `replica` is a whole cluster, and not a single HSM or a token without a cluster. The
        check may take half of the time until `deadline`, a time on the monotonic clock.

        Raises Denied if the user is locked or differs between HSMs, or the next gate refuses. Nothing was sent then.

        Raises Conflict if there is no such user, or it is not a crypto user.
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
        reading = self._early_readings.pop(cluster_id, None) or self._start_reading(cluster_id)
        _, users = next(reading.outcomes(half_time), (0, timeout_outcome("user list")))
        if isinstance(users, Failed):
            _logger.warning("cannot check whether user %s is locked; attempts left: unknown (%s)", name, users.error)
            return
        check_may_log_in(find(users.value, name), Role.CRYPTO_USER, users.value)

    def _start_reading(self, cluster_id: str) -> _Reading:
        return FanOut([cluster_id], self._users, self._clock)

    def _users(self, cluster_id: str) -> tuple[HsmUser, ...]:
        with self._console().open(cluster_id) as console:
            return console.users()

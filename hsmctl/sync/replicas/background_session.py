"""Runs a cloudhsm-cli session on a background thread, while the caller works with a PKCS#11 token.

Starting cloudhsm-cli on a client host is slow. So `key_coverage.py` starts it while keys are still being created, and
later submits questions, such as whether every HSM has those keys. A question is a function that gets the logged-in
session; it runs on the session's thread.
"""

import queue
import threading
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.base.alarm import time_limit_error
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut
from hsmctl.connection import Connection
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key_availability import with_likely_cause
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession
    from hsmctl.host.io.console_chooser import ConsoleChooser

_CLOSING_SECONDS = 2.0
"""How long `close` waits for a login that is in progress."""


class BackgroundSession:
    """Runs questions one after another, logged in as the crypto user of a cluster's token.

    The thread starts cloudhsm-cli at once, but logs in only after `log_in` or `ask`. The first error ends the session,
    and is raised for every question that has no answer yet.
    """

    def __init__(self, connection: Connection, replica: Replica) -> None:
        """Start the thread, which opens cloudhsm-cli on a client host of the token's cluster.

        `FanOut` runs `_serve` on a daemon thread at once, and keeps the error that ends it. `_end` is completed when
        `_serve` ends for any reason. None in `_questions` tells the thread to stop.

        Args:
            replica: The token. It gives the cluster, and the crypto user who logs in.
        """
        self.cluster_id = replica.cluster_id
        self.host = ""
        self.connected_hsms: int | None = None
        """None until cloudhsm-cli has started."""
        self._clock = connection.clock
        self._may_log_in = threading.Event()
        self.is_closed = False
        self._is_logged_in = False
        self._questions: queue.SimpleQueue[Callable[[CliSession], None] | None] = queue.SimpleQueue()
        self._end: Future[None] = Future()
        self._error: Exception = with_likely_cause(time_limit_error())
        serve = partial(self._serve, connection.console, connection.logins.get(replica))
        self._thread = FanOut([replica.cluster_id], serve, connection.clock)

    def log_in(self) -> None:
        """Allow the thread to log in.

        The login is held back so that the PKCS#11 token tries the password first: its errors say more about a refusal.
        """
        self._may_log_in.set()

    def ask[T](self, question: Callable[[CliSession], T], deadline: float) -> Callable[[], T]:
        """Queue a question, and return a function that waits for its answer.

        That function raises the session's error if the session ends first, or a time-out at `deadline`, a monotonic
        time.
        """
        answer: Future[T] = Future()
        self._questions.put(lambda session: answer.set_result(question(session)))
        self.log_in()
        return partial(self._wait_for, answer, deadline)

    def close(self) -> None:
        """End the thread. Wait briefly for a login in progress, so that a refused password is recorded."""
        is_logging_in = self._may_log_in.is_set() and not self._is_logged_in
        self.is_closed = True
        self._may_log_in.set()
        self._questions.put(None)
        if is_logging_in:
            wait([self._end], _CLOSING_SECONDS)

    def _wait_for[T](self, answer: Future[T], deadline: float) -> T:
        """Return a question's answer, or raise the reason why none has come by `deadline`.

        If the thread has failed, that is its error. `outcomes` yields the error only once, so `_error` keeps it for the
        other questions. Otherwise `_error` still has its initial value: a time-out that names the SDK's slow key
        availability check as a likely cause.
        """
        events: list[Future[Any]] = [answer, self._end]
        wait(events, max(0.0, deadline - self._clock.monotonic()), FIRST_COMPLETED)
        if answer.done():
            return answer.result()
        for _, outcome in self._thread.outcomes(deadline):
            if isinstance(outcome, Failed):
                self._error = outcome.error
        raise self._error

    def _serve(self, chooser: ConsoleChooser, login: Login, cluster_id: str) -> None:
        """Run the thread: start cloudhsm-cli, wait for permission, log in, and run the queued questions."""
        try:
            with chooser.open(cluster_id) as console:
                self.host = console.host
                self.connected_hsms = len(console.hsms())
                self._may_log_in.wait()
                if self.is_closed:
                    return
                with console.login(login, Role.CRYPTO_USER) as session:
                    self._is_logged_in = True
                    while question := self._questions.get():
                        question(session)
        finally:
            self._end.set_result(None)

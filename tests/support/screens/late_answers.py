"""A world in memory whose answers arrive late, out of order, and now and then as errors."""

import random
import threading
import time
from functools import partial
from types import SimpleNamespace

from hsmctl.base.errors import Denied, Unreachable
from hsmctl.connection import Connection

_DELAYS = (0.0, 0.0, 0.0, 0.002, 0.002, 0.01, 0.05, 0.4)
"""Seconds; most answers are quick, and some take longer than many keys."""
_FAILING = 0.01
_SLEEP = 0.02
"""Seconds that a wait of any length takes, so that an operation runs while keys arrive."""


class LateAnswers:
    """Delays the calls of connections, and notes those that would have held up the UI."""

    def __init__(self, seed: int, failing: float = _FAILING, delays: tuple[float, ...] = _DELAYS) -> None:
        self._failing = failing
        self._delays = delays
        self._random = random.Random(seed)
        self._ui_thread = threading.current_thread()
        self.on_ui_thread: set[str] = set()
        """Calls to the outside that the UI made itself instead of leaving them to a thread."""

    def delay(self, connection: Connection) -> Connection:
        """Put a delay before everything outside this connection."""
        aws = connection.aws
        aws.plane = _Late(aws.plane, self)
        aws.client = _denied
        connection.tokens = _Late(connection.tokens, self)
        connection.consoles = _Late(connection.consoles, self)
        connection.clients = _Late(connection.clients, self)
        for role, adapter in connection.outside.items():
            if getattr(role, "__name__", "").startswith("Aws"):
                connection.outside[role] = _Late(adapter, self)
        clock = connection.clock

        def sleep(seconds: float) -> None:
            time.sleep(_SLEEP)
            clock.sleep(seconds)

        connection.clock = SimpleNamespace(now=clock.now, monotonic=clock.monotonic, sleep=sleep)
        return connection

    def wait(self, name: str) -> None:
        """Let a call wait, or fail."""
        if threading.current_thread() is self._ui_thread:
            self.on_ui_thread.add(name)
            return
        time.sleep(self._random.choice(self._delays))
        if self._random.random() < self._failing:
            raise Unreachable(name, "no answer", "try again")


class _Late:
    """An adapter whose methods wait first."""

    def __init__(self, adapter: object, answers: LateAnswers) -> None:
        self._adapter = adapter
        self._answers = answers

    def __getattr__(self, name: str):
        method = getattr(self._adapter, name, partial(_denied, name))  # not every request is known in memory
        if not callable(method):
            return method

        def late(*arguments, **options):
            self._answers.wait(f"{type(self._adapter).__name__}.{name}")
            try:
                return method(*arguments, **options)
            except KeyError as error:  # how the world in memory says that it has no such host or token
                raise Unreachable(str(error), "there is none of this name") from error

        return late


def _denied(service: str, *_: object, **__: object) -> None:
    raise Denied(service, "the role has no permission")

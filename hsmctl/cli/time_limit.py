"""Enforces --timeout for commands that wait for AWS or for a client host.

A command with the decorator `time_limited` is interrupted by an alarm signal when its time is up, wherever it waits.
The limit itself is kept in `base/time_limit.py`.
"""

import functools
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Concatenate

from hsmctl.base.alarm import alarm, time_limit_error
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import timeout_option
from hsmctl.cli.session import Session


def time_limited[**P]() -> Callable[[Callable[Concatenate[Session, P], int]], Callable[..., int]]:
    """Return a decorator that adds --timeout to a command, and interrupts the command at that limit."""

    def add(function: Callable[Concatenate[Session, P], int]) -> Callable[..., int]:
        @functools.wraps(function)
        def call(session: Session, /, *values: P.args, **named: P.kwargs) -> int:
            with interrupt_after(seconds_left()):
                return function(session, *values, **named)

        return timeout_option()(call)

    return add


def interrupt_after(seconds: float) -> AbstractContextManager[None]:
    """Return a context manager that interrupts its block after `seconds`; only on the main thread.

    Raises Unreachable when the time is over. A service that reads several sources treats that as a failure of the
    current source.
    """
    return alarm(seconds, time_limit_error)

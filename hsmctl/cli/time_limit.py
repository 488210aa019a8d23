"""A time limit for commands that wait for AWS or for a client host."""

from __future__ import annotations

import functools
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Concatenate, ParamSpec

from hsmctl.base.alarm import alarm, time_limit_error
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import timeout_option
from hsmctl.cli.session import Session

P = ParamSpec("P")


def time_limited() -> Callable[[Callable[Concatenate[Session, P], int]], Callable[..., int]]:
    """Add the option --timeout to a command, and end the command by it."""

    def add(function: Callable[Concatenate[Session, P], int]) -> Callable[..., int]:
        @functools.wraps(function)
        def call(session: Session, /, *values: P.args, **named: P.kwargs) -> int:
            with ended_after(seconds_left()):
                return function(session, *values, **named)

        return timeout_option()(call)

    return add


def ended_after(seconds: float) -> AbstractContextManager[None]:
    """End what runs here after this time, wherever it waits. Only the main thread can be ended.

    Raises:
        Unreachable: the time is over. A service that reads several sources takes it as the failure of the current one.
    """
    return alarm(seconds, time_limit_error)

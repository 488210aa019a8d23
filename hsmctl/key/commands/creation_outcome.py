"""What a command that creates a key says when it is cut short."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Concatenate, ParamSpec

from hsmctl.base.errors import HsmctlError, Partial
from hsmctl.cli.session import Session
from hsmctl.key.creation import follow_creation

P = ParamSpec("P")


def creates_key(function: Callable[Concatenate[Session, P], int]) -> Callable[Concatenate[Session, P], int]:
    """Let a command say whether its key exists: after Ctrl-C, and after an error that came after the request."""

    @functools.wraps(function)
    def call(session: Session, /, *values: P.args, **named: P.kwargs) -> int:
        with follow_creation() as creation:
            try:
                return function(session, *values, **named)
            except Partial:
                raise  # it says what exists
            except (HsmctlError, KeyboardInterrupt) as error:
                if creation.label is not None or isinstance(error, KeyboardInterrupt):
                    session.out.risk = session.out.runnable(creation.outcome)
                raise

    return call

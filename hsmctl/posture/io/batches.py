"""Sends a request for each of many objects, a few at a time, because AWS limits the requests of a second."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut, late
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Connection

Target = TypeVar("Target")
Value = TypeVar("Value")

_AT_ONCE = 5


def in_batches(connection: Connection, targets: Sequence[Target], read: Callable[[Target], Value]) -> list[Value]:
    """What is read of each target, in their order; raises the error of the first that fails."""
    clock = connection.clock
    values = list[Value]()
    for start in range(0, len(targets), _AT_ONCE):
        batch = targets[start : start + _AT_ONCE]
        outcomes = dict(FanOut(batch, read, clock).outcomes(end_of_limit(clock)))
        for index in range(len(batch)):
            outcome = outcomes.get(index) or late("AWS")
            if isinstance(outcome, Failed):
                raise outcome.error
            values.append(outcome.value)
    return values

"""Sends a request for each of many objects, a few at a time, because AWS limits the requests per second."""

from collections.abc import Callable, Sequence
from itertools import batched

from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut, timeout_outcome
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Connection

_BATCH_SIZE = 5


def read_in_batches[Target, Value](
    connection: Connection, targets: Sequence[Target], read: Callable[[Target], Value]
) -> list[Value]:
    """Call `read` for each target, and return the results in the order of the targets.

    Raises the error of the first target that fails, or that has no answer within the command's time limit.
    """
    clock = connection.clock
    values = list[Value]()
    for batch in batched(targets, _BATCH_SIZE):
        # The reads of a batch run in parallel. Those that end in time give a value or a `Failed`, by their index.
        outcomes = dict(FanOut(batch, read, clock).outcomes(end_of_limit(clock)))
        for index in range(len(batch)):
            outcome = outcomes.get(index) or timeout_outcome("AWS")
            if isinstance(outcome, Failed):
                raise outcome.error
            values.append(outcome.value)
    return values

"""Check a cluster's replicas and show results as they arrive.

Imported when the first cluster is checked. A difference that one reading shows for the first time counts as changing
until the check has asked again; known differences stay until a reading shows otherwise.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from time import monotonic

from hsmctl.screens.state.background_threads import call, stream_calls
from hsmctl.screens.state.check_summary import CheckSummary, summarize
from hsmctl.screens.state.sync_check import SyncCheck

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.connection import Connection
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.sync.rules.history import scope
from hsmctl.sync.rules.replicas.comparison import Report, compare
from hsmctl.sync.rules.replicas.confirmation import differing_copies, standing
from hsmctl.sync.rules.time_limits import comparison_seconds
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import Reading, Replica

_logger = logging.getLogger(__name__)

Difference = tuple[Identity, str]
"""A key, and the name of the replica where it differs."""
CHECK_SECONDS = 20.0
"""The shortest default time limit for the replicas to answer."""
REMEMBERED = timedelta(days=7)
"""Age of the oldest checks that are shown."""
_PAUSE_FACTOR = 3.0
"""The pause between two comparisons of partial results is this many times as long as one took."""
_LONGEST_PAUSE = 2.0
"""Longest such pause, in seconds."""


async def check_replicas(
    connection: Connection, replicas: tuple[Replica, ...], before: SyncCheck, nonce: bytes | None
) -> AsyncIterator[SyncCheck]:
    """Yield the check each time more results have arrived."""
    latest_readings: dict[Replica, Reading] = {}
    known_differences: frozenset[Difference] = frozenset()
    if before.report:
        latest_readings = {reading.replica: reading for reading in before.report.readings}
        known_differences = _differences(before.report)
    names = frozenset(replica.name for replica in replicas)
    check = replace(before, replicas=replicas, waiting_for=names, coverage=None, not_read=None, through_host=False)
    default_seconds = max(CHECK_SECONDS, comparison_seconds(len(replicas), deep=nonce is not None))
    seconds = (before.options and before.options.seconds) or default_seconds
    yield check
    async for batch in stream_calls(partial(_run, connection, replicas, seconds, nonce)):
        if isinstance(batch[-1], Report):
            judgement, past = await call(partial(concluded, connection, batch[-1]))
            yield replace(check, judgement=judgement, past=past, at=connection.clock.now())
            return
        answers = [message for message in batch if isinstance(message, Reading)]
        latest_readings |= {reading.replica: reading for reading in answers}
        check = replace(check, waiting_for=check.waiting_for - {reading.replica.name for reading in answers})
        began = monotonic()
        readings = [latest_readings[replica] for replica in replicas if replica in latest_readings]
        check = replace(check, judgement=await call(partial(_so_far, readings, known_differences)))
        yield check
        await asyncio.sleep(min(_LONGEST_PAUSE, _PAUSE_FACTOR * (monotonic() - began)))


def _run(
    connection: Connection,
    replicas: Sequence[Replica],
    seconds: float,
    nonce: bytes | None,
    emit: Callable[[Reading | Report], None],
) -> None:
    """Run the check and report each first reading, then the result."""
    emit(connection.use(ReplicaChecks).check(replicas, seconds=seconds, nonce=nonce, on_reading=emit))


def concluded(connection: Connection, report: Report) -> tuple[CheckSummary, tuple[PastCheck, ...]]:
    """Summarize the result and load the earlier checks, on a thread."""
    return summarize(report), past_checks(connection, scope(report))


def past_checks(connection: Connection, scope_name: str) -> tuple[PastCheck, ...]:
    """Load the recent checks of a cluster or of tokens, on a thread."""
    try:
        return connection.history.checks(scope_name, connection.clock.now() - REMEMBERED)
    except (Unreachable, Conflict) as error:
        _logger.warning("earlier checks cannot be shown: %s", error)
        return ()


def _so_far(readings: Sequence[Reading], known_differences: frozenset[Difference]) -> CheckSummary:
    """Summarize partial results. Only differences that the check before also had are reported as differences."""
    report = compare(readings)
    names = [reading.replica.name for reading in readings]
    seen_twice = {
        (identity, index)
        for identity, index in differing_copies(report)
        if (identity, names[index]) in known_differences
    }
    return summarize(standing(report, seen_twice))


def _differences(report: Report) -> frozenset[Difference]:
    names = [reading.replica.name for reading in report.readings]
    return frozenset((identity, names[index]) for identity, index in differing_copies(report))

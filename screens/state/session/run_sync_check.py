"""Runs a sync check on a thread for the terminal UI, and yields its state each time more results have arrived.

In partial results, a new difference counts as "changing" until the check has read the replica again; a difference from
the previous check stays until a reading refutes it. `ContextSession` imports this module only for the first check.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from time import monotonic

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.connection import Connection
from hsmctl.screens.state.background.background_threads import call, stream_calls
from hsmctl.screens.state.facts.check_summary import CheckSummary, summarize
from hsmctl.screens.state.facts.sync_check import CheckOptions, SyncCheck
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.checking.checks import KnownTarget, Progress, SyncChecks
from hsmctl.sync.rules.checking.history import history_scope
from hsmctl.sync.rules.checking.result import EvidenceResult, SyncResult
from hsmctl.sync.rules.replicas.comparison import Report, compare
from hsmctl.sync.rules.replicas.confirmation import differing_copies, mark_unconfirmed
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import Reading, Replica

_logger = logging.getLogger(__name__)

type Difference = tuple[Identity, str]
"""A key, and the name of the replica where it differs."""
REMEMBERED = timedelta(days=7)
"""Age of the oldest checks that are shown."""
_PAUSE_FACTOR = 3.0
"""The pause between two comparisons of partial results is this many times as long as one took."""
_LONGEST_PAUSE = 2.0
"""Longest such pause, in seconds."""


async def run_check(
    connection: Connection, cluster: Cluster | None, before: SyncCheck, options: CheckOptions
) -> AsyncIterator[SyncCheck]:
    """Check a cluster, or without one the context's tokens, and yield each new state of the check.

    The thread reports, in this order: a tuple of the replicas that it will read, a `Reading` from each, the `Report`
    that compares them, and the final `SyncResult`. A check of the evidence alone reports only its result. While
    readings arrive, they are compared provisionally, with pauses so that this takes little of the time.

    Args:
        before: The previous check. Its readings stand in for the replicas that have not answered yet.
    """
    latest_readings: dict[Replica, Reading] = {}
    known_differences: frozenset[Difference] = frozenset()
    if before.report:
        latest_readings = {reading.replica: reading for reading in before.report.readings}
        known_differences = _differences(before.report)

    def run(emit: Callable[[Progress | SyncResult], None]) -> None:
        with apply_limit(TimeLimit(typed=options.seconds)):
            emit(connection.use(SyncChecks).check(KnownTarget(connection, cluster), options, emit))

    check = before
    async for batch in stream_calls(run):
        for update in batch:
            if isinstance(update, tuple):
                names = frozenset(replica.name for replica in update)
                if not names.issuperset(replica.name for replica in check.replicas):
                    check = replace(check, judgement=None)  # it has a column for a replica that is not read now
                check = replace(
                    check, replicas=update, waiting_for=names, coverage=None, not_read=None, through_host=False
                )
                yield check
            elif isinstance(update, Reading):
                latest_readings[update.replica] = update
                check = replace(check, waiting_for=check.waiting_for - {update.replica.name})
            else:
                check = await call(partial(_with_result, connection, check, update))
                if cluster and not isinstance(update, Report):  # the evidence follows a comparison's report
                    check = replace(check, hsm_ids=frozenset(hsm.hsm_id for hsm in cluster.active_hsms))
                yield check
        if isinstance(batch[-1], Reading):
            began = monotonic()
            readings = [latest_readings[replica] for replica in check.replicas if replica in latest_readings]
            check = replace(check, judgement=await call(partial(_summarize_partial, readings, known_differences)))
            yield check
            await asyncio.sleep(min(_LONGEST_PAUSE, _PAUSE_FACTOR * (monotonic() - began)))


def _with_result(connection: Connection, check: SyncCheck, result: Report | SyncResult) -> SyncCheck:
    """Return the check with a finished result and the history of earlier checks. Runs on a thread.

    If the context's other tokens or the cluster's evidence make a result worse than its report, they are shown instead.

    Raises HsmctlError if the evidence of those clusters could not be read.
    """
    now = connection.clock.now()
    if isinstance(result, Report):
        return replace(check, judgement=summarize(result), past=past_checks(connection, history_scope(result)), at=now)
    if isinstance(result, EvidenceResult):
        past = past_checks(connection, result.cluster.cluster_id)
        check = replace(check, coverage=result.report, not_read=result.not_read)
        return replace(check, judgement=None, replicas=(), past=past, at=now)
    if result.clusters_error:
        raise result.clusters_error
    is_worse_than_report = result.exit_code is not result.report.exit_code
    if result.other_tokens and is_worse_than_report:
        replicas = tuple(result.other_tokens.replicas)
        check = replace(check, replicas=replicas, coverage=None, not_read=None, through_host=False)
        return _with_result(connection, check, result.other_tokens.report)
    if result.clusters and is_worse_than_report:
        return _with_result(connection, check, result.clusters[0])
    if result.each_hsm_of:
        check = replace(check, replicas=tuple(result.replicas), coverage=None, not_read=None, through_host=True)
        return _with_result(connection, check, result.report)
    # The report was shown before this check was stored.
    return replace(check, past=past_checks(connection, history_scope(result.report)))


def past_checks(connection: Connection, scope_name: str) -> tuple[PastCheck, ...]:
    """Load the recent checks of a cluster or of tokens, on a thread."""
    try:
        return connection.history.checks(scope_name, connection.clock.now() - REMEMBERED)
    except (Unreachable, Conflict) as error:
        _logger.warning("earlier checks cannot be shown: %s", error)
        return ()


def _summarize_partial(readings: Sequence[Reading], known_differences: frozenset[Difference]) -> CheckSummary:
    """Compare the readings so far, and summarize them for display.

    A difference that is seen once may be a key that is just being copied. So it is shown as a difference only if the
    previous check had it too (`known_differences`), and otherwise as "changing".
    """
    report = compare(readings)
    names = [reading.replica.name for reading in readings]
    seen_twice = {
        (identity, index)
        for identity, index in differing_copies(report)
        if (identity, names[index]) in known_differences
    }
    return summarize(mark_unconfirmed(report, seen_twice))


def _differences(report: Report) -> frozenset[Difference]:
    names = [reading.replica.name for reading in report.readings]
    return frozenset((identity, names[index]) for identity, index in differing_copies(report))

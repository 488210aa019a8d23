"""Check a real cluster by AWS's counts, cloudhsm-cli on a client host, and the keys a crypto user sees."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.run_sync_check import concluded, past_checks
from hsmctl.screens.state.sync_check import CheckOptions, SyncCheck

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Connection
from hsmctl.sync.check_sources import joined_exit, plain_levels
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules.time_limits import EVIDENCE_SECONDS, each_hsm_seconds

COVERAGE_SECONDS = EVIDENCE_SECONDS
"""Time limit for cloudhsm-cli to list users and keys, including the time to type a password."""


async def check_cluster(connection: Connection, cluster: Cluster, before: SyncCheck) -> SyncCheck:
    """Check the cluster by its evidence; or HSM by HSM, if that is wanted and works.

    Raises:
        HsmctlError: no source answered.
    """
    options = before.options or CheckOptions()
    not_read = None
    limit = (options.seconds or 0.0) + COVERAGE_SECONDS
    if options.each_hsm:
        try:
            hsm_limit = limit + each_hsm_seconds(len(cluster.active_hsms))
            return await call(partial(_each_hsm, connection, cluster, before, options), seconds=hsm_limit)
        except HsmctlError as error:
            not_read = error
    checked = await call(partial(_evidence, connection, cluster, before, options), seconds=limit)
    return replace(checked, not_read=not_read)


async def with_evidence(connection: Connection, cluster: Cluster, compared: SyncCheck) -> SyncCheck:
    """Check the cluster after a comparison of tokens. Its evidence is shown instead if it has the worse result.

    Either way its problems are stored, so the status shows them.

    Raises:
        HsmctlError: no source answered.
    """
    checked = await check_cluster(connection, cluster, compared)
    if compared.report is None or checked.coverage is None:
        return checked
    comparison = compared.report.exit_code
    if joined_exit(comparison, [checked.coverage.exit_code]) is comparison:
        return compared
    return checked


def _evidence(connection: Connection, cluster: Cluster, before: SyncCheck, options: CheckOptions) -> SyncCheck:
    levels = options.levels or plain_levels(connection.context)
    clock = connection.clock
    deadline = options.seconds and clock.monotonic() + options.seconds
    report = connection.use(EvidenceChecks).check_and_record(cluster, levels, options.client, deadline)
    past = past_checks(connection, cluster.cluster_id)
    return replace(before, coverage=report, judgement=None, replicas=(), past=past, at=clock.now())


def _each_hsm(connection: Connection, cluster: Cluster, before: SyncCheck, options: CheckOptions) -> SyncCheck:
    from hsmctl.sync.replica_cli_check import ReplicaCliChecks

    report = connection.use(ReplicaCliChecks).check(
        cluster, options.client, seconds=options.seconds or each_hsm_seconds(len(cluster.active_hsms))
    )
    now = connection.clock.now()
    judgement, past = concluded(connection, report)
    replicas = tuple(reading.replica for reading in report.readings)
    before = replace(before, coverage=None, not_read=None, through_host=True)
    return replace(before, judgement=judgement, replicas=replicas, past=past, at=now)

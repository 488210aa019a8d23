"""Check a real cluster by AWS's counts, cloudhsm-cli on a client host, and the keys a crypto user sees."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.sync_check import SyncCheck

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark
from hsmctl.connection import Connection
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.rules.cluster_evidence import EvidenceLevel, EvidenceSeverity

COVERAGE_SECONDS = 180.0
"""Time limit for cloudhsm-cli to list users and keys, including the time to type a password."""
COVERAGE_MARKS = {
    EvidenceSeverity.DRIFT: Mark.BAD,
    EvidenceSeverity.ATTRIBUTES: Mark.ATTRIBUTES,
    EvidenceSeverity.UNSEEN: Mark.UNREADABLE,
    EvidenceSeverity.NOTE: Mark.ATTENTION,
}


async def check_coverage(connection: Connection, cluster: Cluster, before: SyncCheck) -> SyncCheck:
    """Check the cluster with every source of evidence.

    Raises:
        HsmctlError: no source answered.
    """
    ask = partial(connection.use(ClusterChecks).check_and_record, cluster, frozenset(EvidenceLevel))
    report = await call(ask, seconds=COVERAGE_SECONDS)
    return replace(before, coverage=report, at=connection.clock.now())

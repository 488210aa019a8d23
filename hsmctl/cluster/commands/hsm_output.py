"""Builds the list of HSMs that `hsm list` and `cluster show` print.

`read_hsm_rows` combines AWS's description of each HSM with its health from CloudWatch. The rows are the JSON output,
and `hsm_table` formats them as text.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.marks import Mark
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.safety_checks import UNHEALTHY

_HEALTH_SPAN = timedelta(minutes=15)


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmRow:
    """One HSM."""

    hsm_id: str
    cluster_id: str
    state: str
    zone: str
    address: str | None
    """IPv4 address of its network interface; clients connect to it."""
    address6: str | None
    eni_id: str | None
    subnet_id: str | None
    hsm_type: str
    message: str | None
    """AWS's message about the state."""
    healthy: bool | None = None
    """By CloudWatch's metric HsmUnhealthy; null without a recent value."""


def read_hsm_rows(session: Session, clusters: Sequence[Cluster]) -> tuple[tuple[HsmRow, ...], tuple[str, ...]]:
    """Return a row for each HSM of these clusters, and a warning if their health could not be read."""
    cluster_ids = {hsm.hsm_id: cluster.cluster_id for cluster in clusters for hsm in cluster.active_hsms}
    if not cluster_ids or session.out.format is Format.NAME:
        return _rows(clusters, {}), ()
    clock = session.connection.clock
    read = partial(session.connection.use(AwsMetrics).samples_across, cluster_ids, UNHEALTHY, _HEALTH_SPAN)
    try:
        samples = run_within(read, "CloudWatch", clock=clock, deadline=deadline_for_extras(clock))
    except HsmctlError as error:
        return _rows(clusters, {}), (f"the health of the HSMs is unknown: {error}",)
    return _rows(clusters, {hsm_id: not series[-1].value for hsm_id, series in samples.items() if series}), ()


def _rows(clusters: Sequence[Cluster], health: Mapping[str, bool]) -> tuple[HsmRow, ...]:
    return tuple(
        HsmRow(
            hsm_id=hsm.hsm_id,
            cluster_id=cluster.cluster_id,
            state=hsm.state,
            zone=hsm.zone,
            address=hsm.address,
            address6=hsm.address6,
            eni_id=hsm.eni_id or None,
            subnet_id=hsm.subnet_id or None,
            hsm_type=hsm.hsm_type or cluster.hsm_type,
            message=hsm.message or None,
            healthy=health.get(hsm.hsm_id),
        )
        for cluster in clusters
        for hsm in sorted(cluster.hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
    )


def _mark(row: HsmRow) -> Mark:
    if row.healthy is False:
        return Mark.BAD
    state = HsmState(row.state)
    return Mark.UNPROVEN if state is HsmState.ACTIVE and row.healthy is None else state.mark


def hsm_table(rows: Sequence[HsmRow], page: Page) -> list[str]:
    """Format the rows as the lines of a table, with a cluster column if there are several clusters."""
    is_one_cluster = len(page.clusters.by_id) < 2
    name = page.clusters.full if page.wide else page.clusters.short
    columns: tuple[Column[HsmRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="HSM", cell=lambda row: row.hsm_id, shrinks=True),
        Column(title="STATE", cell=lambda row: row.state.upper()),
        Column(title="HEALTH", cell=lambda row: "unhealthy" if row.healthy is False else ""),
        Column(title="AZ", cell=lambda row: row.zone),
        Column(title="ADDRESS", cell=lambda row: row.address or row.address6 or "–"),
        Column(title="ENI", cell=lambda row: row.eni_id or "–", shrinks=True),
        Column(title="CLUSTER", cell=lambda row: name(row.cluster_id), wide=is_one_cluster),
        Column(title="SUBNET", cell=lambda row: row.subnet_id or "–", wide=True),
        Column(title="TYPE", cell=lambda row: row.hsm_type, wide=True),
        Column(title="MESSAGE", cell=lambda row: row.message or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)

"""Ends a check early, with success, if the cluster is parked.

Commands that need HSMs for their check call `end_if_parked` first, so that monitoring raises no alarm for such a
cluster.
"""

from dataclasses import dataclass

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.cli.session import Session
from hsmctl.cli.view import MonitoringResult, View


@dataclass(frozen=True, slots=True, kw_only=True)
class ParkedCluster:
    """Describes a cluster that has no HSM on purpose, so that there was nothing to check."""

    cluster_id: str
    says: str


def end_if_parked(session: Session, cluster: Cluster) -> None:
    """If the cluster is parked, print that nothing was checked and exit with code 0; else do nothing."""
    if cluster.active_hsms:
        return
    from hsmctl.cluster.parked import ParkedClusters  # loads slowly

    parking = session.connection.use(ParkedClusters).parking(cluster)
    if parking is None:
        return
    says = f"Nothing to check: {cluster.cluster_id} is {parking.says}"
    warnings = (parking.warning,) if parking.risk else ()
    answer = ParkedCluster(cluster_id=cluster.cluster_id, says=says)
    raise click.exceptions.Exit(session.show(PARKED, answer, region=cluster.region, warnings=warnings))


PARKED: View[ParkedCluster] = View(
    schema="cluster.parked@1",
    document=ParkedCluster,
    lines=lambda parked, _: [f"{Mark.UNPROVEN.glyph} {parked.says}"],
    names=lambda _: (),
    check=lambda parked: MonitoringResult(level=NagiosState.OK, says=parked.says, figures={}, cases=[]),
)

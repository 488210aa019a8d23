"""Finds the Availability Zones in which AWS will probably not create an HSM.

Some zones have no CloudHSM, yet AWS accepts a subnet there. Before a plan is made, `HsmZones.doubts` names such zones
from AWS's list and from recent failures in the journal, so that the plan avoids them or warns. After a refused
CreateHsm, `check_refusal` ends the operation and suggests another zone.
"""

from __future__ import annotations

from collections.abc import Iterable

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.aws.errors import is_refused_as_sent
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.scale import emptiest_zones
from hsmctl.cluster.rules.zone_doubts import ZoneDoubts, zone_doubts
from hsmctl.connection import Service

_LISTED_ZONES = "zones with CloudHSM"


class HsmZones(Service):
    """Keeps plans from asking again and again for an HSM in a zone that has none to give."""

    def read_ahead(self) -> None:
        """Start to read AWS's list of zones."""
        self.account.prefetch(_LISTED_ZONES, self.use(AwsClusterPlacement).hsm_zones)

    def unlisted_zones(self, zones: Iterable[str]) -> list[str]:
        """Return the zones for which AWS does not list CloudHSM; none if it gives no list."""
        listed_zones = self.account.read_once(_LISTED_ZONES, self.use(AwsClusterPlacement).hsm_zones)
        return sorted(set(zones) - listed_zones) if listed_zones else []

    def doubts(self, cluster: Cluster) -> ZoneDoubts:
        """Return the zones of an existing or planned cluster that will probably get no HSM."""
        return zone_doubts(
            cluster, self.unlisted_zones(cluster.subnets), self.connection.operations.current(), self.clock.now()
        )

    def check_refusal(self, error: HsmctlError, before: Cluster, zone: str) -> None:
        """End the operation if the zone may be the reason why CreateHsm was refused.

        Resuming the operation, the plan that is running, would only ask for the same zone again. The zone is suspected
        if AWS found the request itself invalid (`is_refused_as_sent`: no missing permission, quota or temporary
        failure), and the cluster's state allowed a new HSM both before and after. A zone that already has an HSM is
        suspected only if the error names it.

        Raises OperationFailed if the zone is suspected and the cluster has another zone; otherwise it does nothing.

        Args:
            error: The refusal of CreateHsm.
            before: The cluster as it was read before the request.
            zone: The zone in which the HSM was requested.
        """
        if not is_refused_as_sent(error) or not _accepts_hsm(before):
            return
        cluster_id = before.cluster_id
        cluster = self.account.cluster(cluster_id)
        has_cloudhsm = bool(existing_hsms(cluster, zone))
        if len(cluster.subnets) < 2 or not _accepts_hsm(cluster) or (has_cloudhsm and zone not in error.why):
            return
        doubts = self.doubts(cluster)
        reasons = {name: reason for name, reason in doubts.reasons.items() if name != zone} | {zone: error.why}
        (other_zone,) = emptiest_zones(cluster, 1, avoided=ZoneDoubts(cluster, reasons).avoided)
        fix = (
            "that AZ may have no CloudHSM; cluster up and scale use the others when you run them again. For one HSM: "
            + Command("hsm add", cluster=cluster_id, options={"--zone": other_zone})
        )
        raise OperationFailed(f"cloudhsm:CreateHsm refused in {zone}", error.why, fix) from error


def _accepts_hsm(cluster: Cluster) -> bool:
    """Return whether nothing in the cluster's state explains a refusal."""
    if cluster.state is ClusterState.UNINITIALIZED:
        return not cluster.hsms
    is_changing = any(hsm.state in (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS) for hsm in cluster.hsms)
    return cluster.state is ClusterState.ACTIVE and not is_changing

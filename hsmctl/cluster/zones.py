"""Finds the Availability Zones in which AWS will probably not create an HSM.

Some zones have no CloudHSM, yet AWS accepts a subnet there. Before a plan is made, `HsmZones.doubts` names such zones
from AWS's list and from recent failures in the journal, so that the plan avoids them or warns. After a second
failed CreateHsm, `check_failure` ends the operation and suggests another zone.
"""

from __future__ import annotations

from collections.abc import Iterable
from http import HTTPStatus

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.aws.errors import http_status, is_refused_as_sent
from hsmctl.base.command import Command, OptionValue
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.client_options import ALLOW_STALE
from hsmctl.change.rules.operation import FailedUnanswered, OperationFailed
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.hsm_steps import HsmCreation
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

    def may_refuse_address(self, error: HsmctlError, before: Cluster) -> bool:
        """Return whether an order's address can explain its refusal; `before` was read before the order."""
        return is_refused_as_sent(error) and self._accepts_hsm(before, may_be_degraded=True)

    def check_failure(self, error: HsmctlError, before: Cluster, creation: HsmCreation, *, is_repeated: bool) -> None:
        """Give up a zone in which AWS has refused a repeated order, or has had a second internal failure.

        A missing permission, a quota, a lost answer and a state of the cluster that explains the error are left to the
        caller. Raises OperationFailed, because resuming would only ask for that zone again.

        Args:
            before: The cluster as it was read before the request.
            is_repeated: Whether the previous order in that zone was unanswered too.
        """
        zone = creation.zone
        is_unanswered = (http_status(error) or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR
        if is_unanswered:
            is_zone_at_fault = is_repeated and self._accepts_hsm(before, may_be_degraded=True)
        else:
            is_zone_at_fault = is_refused_as_sent(error) and self._accepts_hsm(before, may_be_degraded=False)
        if not is_zone_at_fault or len(before.subnets) < 2:
            return
        lacks_cloudhsm = not is_unanswered and (not existing_hsms(before, zone) or zone in error.why)
        why = "may have no CloudHSM" if lacks_cloudhsm else "may be out of service"
        fix = f"that AZ {why}; cluster up and scale use the others when you run them again. For one HSM: "
        options: dict[str, OptionValue] = {
            "--zone": self._other_zone(before, zone),
            "--allow-degraded": creation.reason or "",
            "--update-clients": creation.updates_clients,
            "--no-update-clients": creation.skips_clients,
            ALLOW_STALE: creation.stale_reason or "",
        }
        fix += Command("hsm add", cluster=before.cluster_id, options=options)
        if is_unanswered:
            raise FailedUnanswered(f"cloudhsm:CreateHsm failed again in {zone}", error.why, fix) from error
        raise OperationFailed(f"cloudhsm:CreateHsm refused in {zone}", error.why, fix) from error

    def _accepts_hsm(self, before: Cluster, *, may_be_degraded: bool) -> bool:
        """Return whether nothing in the cluster's state explains a failure, neither before the order nor now."""
        clusters = (before, self.account.cluster(before.cluster_id))
        return all(_is_ready_for_order(cluster, may_be_degraded=may_be_degraded) for cluster in clusters)

    def _other_zone(self, cluster: Cluster, failed_zone: str) -> str:
        reasons = {zone: reason for zone, reason in self.doubts(cluster).reasons.items() if zone != failed_zone}
        (zone,) = emptiest_zones(cluster, 1, avoided=ZoneDoubts(cluster, {**reasons, failed_zone: ""}).avoided)
        return zone


def _is_ready_for_order(cluster: Cluster, *, may_be_degraded: bool) -> bool:
    if cluster.state is ClusterState.UNINITIALIZED:
        return not cluster.hsms
    is_changing = any(hsm.state in (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS) for hsm in cluster.hsms)
    is_serving = cluster.state is ClusterState.ACTIVE or (may_be_degraded and cluster.state is ClusterState.DEGRADED)
    return is_serving and not is_changing

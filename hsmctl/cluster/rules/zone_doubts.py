"""Decides in which of a cluster's Availability Zones AWS will probably create no HSM.

Such a zone is *doubtful*: AWS does not list CloudHSM there, or the journal shows a recent refusal or failure. Plans
avoid doubtful zones, or warn if they use one.

Some zones have no CloudHSM (user guide, regions). AWS accepts a subnet there and refuses only the HSM; the code and the
text of that refusal are UNCONFIRMED.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.change.rules.operation import FailureCause, Operation, StepState
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.orders import FAILURE_COUNTS_FOR

_NOT_THE_ZONE = (FailureCause.CHANGES_REFUSED, FailureCause.REFUSED_ONCE)
"""The causes of a failure that cast no doubt on its zone."""
_CREATING = (ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM)


@dataclass(frozen=True, slots=True)
class ZoneDoubts:
    """The doubtful zones of a cluster; `reasons` has a sentence for each, the latest refusal last."""

    cluster: Cluster
    reasons: Mapping[str, str]

    @property
    def avoided(self) -> tuple[str, ...]:
        """The zones in which hsmctl places no HSM by itself.

        If all zones are doubtful, the first in `reasons` is allowed, so that they are tried in turn.
        """
        zones = tuple(self.reasons)
        return zones[1:] if len(zones) == len(self.cluster.subnets) else zones

    def warnings(self, new_zones: Collection[str], *, are_named: bool = False) -> Iterator[str]:
        """Yield the warnings for a plan that creates HSMs in `new_zones`.

        Args:
            are_named: Whether the operator chose the zones, so that there is no avoided zone to mention.
        """
        for zone, reason in self.reasons.items():
            if zone in new_zones:
                yield f"{reason}, so it may refuse the new HSM there"
            elif new_zones and not are_named:
                yield f"{reason}, so that AZ gets no new HSM"


def unlisted_reason(zone: str) -> str:
    """Return the reason for doubting a zone in which CloudHSM has no VPC endpoint."""
    return f"AWS does not list CloudHSM in {zone}"


def zone_doubts(
    cluster: Cluster, unlisted: Iterable[str], operations: Iterable[Operation], now: datetime
) -> ZoneDoubts:
    """Find the doubtful zones from AWS's list, which is only an indication, and recent operations.

    A zone that refused an HSM moves to the end of `reasons`, so that it is tried again last. An HSM that was accepted
    and then failed casts no doubt in a cluster of two zones, because all HSMs would go into the other.

    Args:
        unlisted: The cluster's zones for which AWS does not list CloudHSM.
        operations: The changes that hsmctl has recorded in its journal, oldest first.
    """
    working_zones = {hsm.zone for hsm in cluster.hsms if not hsm.creation_failed}
    reasons = {zone: unlisted_reason(zone) for zone in unlisted if zone not in working_zones}
    for operation in operations:
        if operation.target != cluster.cluster_id or now - (operation.updated_at or now) > FAILURE_COUNTS_FOR:
            continue
        for record in operation.steps:
            ordered = StepHsm.of(record.step.inputs)
            zone = ordered.zone
            if record.step.action not in _CREATING or zone not in cluster.subnets:
                continue
            blames_zone = bool(record.error) and record.cause not in _NOT_THE_ZONE
            error_closed_operation = blames_zone and record.error == operation.reason
            if record.state is StepState.DONE and ordered.name in record.found:
                reasons.pop(zone, None)
            elif error_closed_operation and record.step.action == ClusterAction.CREATE_HSM:
                reasons.pop(zone, None)
                reasons[zone] = f"AWS recently refused an HSM in {zone}"
            # An HSM that was accepted and then failed is too little evidence to give up the second zone.
            elif error_closed_operation and zone not in working_zones and len(cluster.subnets) > 2:
                reasons[zone] = f"AWS recently failed to create an HSM in {zone}"
    return ZoneDoubts(cluster, reasons)

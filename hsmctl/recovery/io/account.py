"""Reads the quotas of a region."""

from __future__ import annotations

from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Service
from hsmctl.recovery.rules.capacity import RegionQuotas


class AwsRecoveryAccount(Service):
    """Service Quotas. Methods raise Denied and Unreachable."""

    def quotas(self, region: str) -> RegionQuotas:
        """The quotas; the documented defaults if they cannot be read."""
        placement = self.use(AwsClusterPlacement)
        return RegionQuotas(placement.quota(region), placement.hsm_quota(region))

"""Reads the account's quotas for CloudHSM clusters and HSMs in a region.

`cluster capacity`, `recovery report` and `backup drill` use them to tell whether there is room for more.
"""

from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Service
from hsmctl.recovery.rules.capacity import RegionQuotas


class AwsRecoveryAccount(Service):
    """Reads from AWS Service Quotas. Its methods raise Denied and Unreachable."""

    def quotas(self, region: str) -> RegionQuotas:
        """Return the region's quotas, or AWS's documented defaults if they cannot be read."""
        placement = self.use(AwsClusterPlacement)
        return RegionQuotas(placement.quota(region), placement.hsm_quota(region))

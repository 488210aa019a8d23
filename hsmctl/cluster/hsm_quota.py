"""Checks the account's quota of HSMs in the region before a plan creates more.

Plans that add HSMs include the preconditions and warnings from `HsmQuota.check`. The operator thus learns of a quota
that is too low before the first step runs.
"""

from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.creation_checks import hsm_quota_check
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service

_QUOTA = "quota of HSMs"


class HsmQuota(Service):
    """Compares the HSMs of all clusters in the region with their quota."""

    def read_ahead(self) -> None:
        """Start to read the quota, and the clusters that count towards it."""
        self.account.prefetch(_QUOTA, self.use(AwsClusterPlacement).hsm_quota)
        self.account.prefetch("clusters of the region", self.account.describe_clusters)

    def check(self, added_hsms: int, alternative: str = "") -> tuple[tuple[Precondition, ...], tuple[str, ...]]:
        """Return the preconditions and the warnings of a plan that needs room for `added_hsms` more HSMs.

        A precondition that does not hold stops the plan. If Service Quotas cannot be read, the quota is the default
        from the user guide (`documented`). Exceeding that only warns, because the account can have a higher quota.

        Args:
            alternative: What the operator can do instead of requesting a higher quota.
        """
        if added_hsms <= 0:
            return (), ()
        quota = self.account.read_once(_QUOTA, self.use(AwsClusterPlacement).hsm_quota)
        hsm_count = sum(len(existing_hsms(cluster)) for cluster in self.account.describe_clusters())
        check = hsm_quota_check(hsm_count, added_hsms, quota, alternative)
        if not quota.documented:
            return (check,), ()
        if check.holds:
            return (), ()
        return (), (f"AWS may refuse a new HSM: {check.why}",)

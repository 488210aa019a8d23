"""The number of HSMs and Availability Zones that a cluster is meant to have.

The operator can state it with the settings `min_hsms` and `min_azs`; the default is two of each. Checks and audits
report a cluster that is smaller. The safety checks before a change do not use these settings.
"""

from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster

REDUNDANT_MINIMUM = 2
"""The fewest HSMs, and AZs, with which a cluster survives one failure."""


@dataclass(frozen=True, slots=True)
class IntendedSize:
    """Holds the settings `min_hsms` and `min_azs` of one cluster; None where the operator has stated nothing."""

    min_hsms: int | None = None
    min_azs: int | None = None

    @property
    def hsms(self) -> int:
        """Return the fewest ACTIVE HSMs that raise no alarm."""
        if self.min_hsms is None:
            return REDUNDANT_MINIMUM
        return self.min_hsms

    @property
    def zones(self) -> int:
        """Return the fewest AZs with an ACTIVE HSM that raise no alarm, unless the cluster is parked."""
        if self.min_azs is None:
            return min(self.hsms, REDUNDANT_MINIMUM)
        return self.min_azs

    def is_met_by(self, cluster: Cluster) -> bool:
        """Return whether the cluster has enough ACTIVE HSMs in enough AZs."""
        return len(cluster.active_hsms) >= self.hsms and len(cluster.active_zones) >= self.zones

    def lowered_settings(self, cluster: Cluster) -> dict[str, str]:
        """Return the settings that would declare a too small cluster's present size to be intended."""
        hsm_count = len(cluster.active_hsms)
        zone_count = len(cluster.active_zones)
        settings = {}
        size = self
        if hsm_count < self.hsms:
            settings["min_hsms"] = str(hsm_count)
            size = replace(self, min_hsms=hsm_count)
        if 0 < zone_count < size.zones:
            settings["min_azs"] = str(zone_count)
        return settings

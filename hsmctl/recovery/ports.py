"""The interfaces of recovery: client hosts for a drill, and the account in every region."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from hsmctl.aws.cluster import Cluster
from hsmctl.recovery.rules.capacity import RegionQuotas


class DrillHosts(Protocol):
    """A second configuration file of cloudhsm-cli on a client host. Methods raise the errors of `Clients`."""

    def takes_own_file(self, host: str) -> bool:
        """Whether its cloudhsm-cli reads the file that CLOUDHSM_CONFIG_FILENAME names; AWS does not document it."""
        ...

    def write(self, host: str, cluster: Cluster, like: int) -> str:
        """Write a file for this cluster, with the certificates of the configured cluster at this place; its path."""
        ...

    def remove(self, host: str, cluster_id: str) -> None:
        """Remove the file of this cluster, if there is one."""
        ...


class RecoveryAccount(Protocol):
    """EC2 and Service Quotas. Methods raise Denied and Unreachable."""

    def quotas(self, region: str) -> RegionQuotas:
        """The quotas; the documented defaults if they cannot be read."""
        ...

    def addresses(self, region: str, source: str) -> tuple[str, ...]:
        """The private addresses of an instance or interface; empty if it is not in this region."""
        ...

    def admit(self, cluster: Cluster, peers: Sequence[str]) -> None:
        """Allow prefixes or security groups to reach the cluster's HSMs. It can be repeated."""
        ...

"""Finds the failed HSMs that explain why a client host lacks connections. `rules/silent_hsms.py` has the rule."""

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.cluster.rules.silent_hsms import describe_shortfall, fitting_connections
from hsmctl.cluster.rules.staying import HostView, failed_hsm_ids
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service


class SilentHsms(Service):
    """Nothing here is needed while a host reaches every HSM."""

    def find(
        self, cluster: Cluster, view: HostView, failed_ids: Collection[str], uncounted_ids: Collection[str]
    ) -> frozenset[str]:
        """Return the failed HSMs that are not among the host's connections.

        The host tests them only if it misses no more HSMs than have failed, and the counts do not tell which.
        """
        silent_ids = fitting_connections(uncounted_ids, cluster.member_count, view.connected)
        if not view.connected or not len(silent_ids) < cluster.member_count - view.connected <= len(failed_ids):
            return silent_ids
        from hsmctl.net.client_connections import ClientConnections  # slow to import

        paths = self.use(ClientConnections).paths(cluster, [view.host]).get(view.host, {})
        closed_ids = {hsm_id for hsm_id in failed_ids if hsm_id in paths and paths[hsm_id].is_blocked}
        return fitting_connections(silent_ids | closed_ids, cluster.member_count, view.connected)

    def failed_ids(self, cluster: Cluster) -> frozenset[str]:
        """Return the HSMs that are known to have failed, for a refusal that names them."""
        return failed_hsm_ids(cluster, self.use(SafetyChecks).failures(cluster).failed_ids)

    def shortfall(self, cluster: Cluster, host: str, connected: int) -> str:
        """Say that a host is not connected to all HSMs, and name those that have failed."""
        return describe_shortfall(host, connected, cluster.member_count, self.failed_ids(cluster))

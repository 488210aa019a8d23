"""Chooses the inbound rules that a cluster's security group needs to let a client host connect.

This module only reads; plans such as that of `client add` add the rules.
"""

from collections.abc import Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.admission import ClientOrigin, is_admitted
from hsmctl.connection import Service


class Admissions(Service):
    """Looks up where the configured client hosts connect from, and which rules they lack."""

    def origins(self, host: str) -> tuple[ClientOrigin, ...]:
        """Return the network interfaces or prefixes that a client host connects from.

        The result is empty if the host has no `source` setting, or if that source is not in this account and region.
        """
        source = next((entry.source for entry in self.context.clients if entry.name == host), "")
        if not source:
            return ()
        return self.use(AwsClusterGroups).origins(self.account.region, source)

    def missing_peers(self, cluster: Cluster, host: str) -> tuple[str, ...] | None:
        """Return the narrowest peers that must still be allowed for a host to reach the cluster.

        The result is empty if existing rules already admit the host, and None if the host's origin is unknown.

        Args:
            cluster: The cluster, which may be a planned one that does not exist yet.
            host: The client host's name in the settings.
        """
        origins = self.origins(host)
        if not origins:
            return None
        allowed_peers = [rule.peer for rule in self.use(AwsClusterGroups).inbound_rules(cluster)]
        missing = [origin for origin in origins if not is_admitted(origin, allowed_peers)]
        return tuple(dict.fromkeys(self._narrowest_peer(cluster, origin, origins) for origin in missing))

    def _narrowest_peer(self, cluster: Cluster, origin: ClientOrigin, host_origins: Sequence[ClientOrigin]) -> str:
        """Return a security group of which this host is the only member, or else the origin's prefix.

        Such a group admits nobody else, and still fits when the instance is replaced. A host in another VPC always gets
        its prefix, because a reference to a group works only over some kinds of links between VPCs.
        """
        if origin.vpc_id != cluster.vpc_id:
            return origin.prefix
        host_interfaces = {host_origin.interface_id for host_origin in host_origins}
        for group in origin.groups:
            if group == origin.default_group:
                continue
            if host_interfaces.issuperset(self.use(AwsClusterGroups).interface_ids(cluster.region, group)):
                return group
        return origin.prefix

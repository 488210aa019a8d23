"""Chooses the rules that admit a client host to a cluster's security group."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.admission import Origin, is_admitted
from hsmctl.connection import Service


class Admissions(Service):
    """The client hosts of the context, as security groups see them."""

    def origins(self, host: str) -> tuple[Origin, ...]:
        """Where a host connects from; empty if it has no `source`, or that is not in this account and region."""
        source = next((entry.source for entry in self.context.clients if entry.name == host), "")
        if not source:
            return ()
        return self.use(AwsClusterGroups).origins(self.account.region, source)

    def peers_of(self, cluster: Cluster, host: str) -> tuple[str, ...] | None:
        """The narrowest lasting rules that a host still needs; None if its origin is unknown.

        The cluster may be one that does not exist yet.
        """
        origins = self.origins(host)
        if not origins:
            return None
        allowed_peers = [rule.peer for rule in self.use(AwsClusterGroups).inbound(cluster)]
        missing = [origin for origin in origins if not is_admitted(origin, allowed_peers)]
        return tuple(dict.fromkeys(self._narrowest(cluster, origin, origins) for origin in missing))

    def _narrowest(self, cluster: Cluster, origin: Origin, host_origins: Sequence[Origin]) -> str:
        """A security group that only this host has, else its address.

        Such a group admits nobody else, and still fits when the instance is replaced. Between VPCs, a reference to a
        group works only over some links, and an address over all.
        """
        if origin.vpc_id != cluster.vpc_id:
            return origin.prefix
        own_interfaces = {own.interface_id for own in host_origins}
        for group in origin.groups:
            if group == origin.default_group:
                continue
            if own_interfaces.issuperset(self.use(AwsClusterGroups).interface_ids(cluster.region, group)):
                return group
        return origin.prefix

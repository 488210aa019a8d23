"""The ports of recovery in memory."""

from dataclasses import dataclass, field

from hsmctl.cluster.rules.admission import InboundRule
from hsmctl.cluster.rules.creation_checks import Quota
from hsmctl.recovery.rules.capacity import RegionQuotas


@dataclass
class MemoryRecovery:
    """Implements DrillHosts and RecoveryAccount."""

    own_file: bool = True
    files: set[str] = field(default_factory=set)
    """The clusters with a configuration file on a host."""
    admitted: dict[str, list[str]] = field(default_factory=dict)
    instances: dict[str, str] = field(default_factory=dict)
    """The region of each instance."""
    hsm_quota: Quota = field(default_factory=lambda: Quota(6, documented=False))

    def takes_own_file(self, host):
        return self.own_file

    def write(self, host, cluster, like):
        self.files.add(cluster.cluster_id)
        return f"/home/ops/{cluster.cluster_id}.cfg"

    def remove(self, host, cluster_id):
        self.files.discard(cluster_id)

    def quotas(self, region):
        return RegionQuotas(Quota(4, documented=False), self.hsm_quota)

    def addresses(self, region, source):
        return ("10.0.0.9",) if self.instances.get(source) == region else ()

    def origins(self, region, source):
        return ()

    def peers_without_rule(self, cluster, peers):
        return tuple(peers)

    def sources(self, cluster):
        return tuple(self.admitted.get(cluster.cluster_id, ()))

    def inbound_rules(self, cluster):
        return tuple(InboundRule(peer=peer) for peer in self.sources(cluster))

    def admit(self, cluster, peers):
        self.admitted[cluster.cluster_id] = list(peers)

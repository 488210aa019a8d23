"""Notice changes that were made outside the UI and that outdate what it shows."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.connection import Connection


class Circumstances(NamedTuple):
    """What is cheap to read at every refresh, and decides whether the rest must be read again."""

    states: frozenset[tuple[str, str]]
    """Of clusters and HSMs, with their ids."""
    refused_logins: frozenset[Hashable]
    lab_faults: frozenset[Hashable]
    probes: frozenset[Hashable]
    """The results of the last connection tests, which a shell may have run."""
    looks: Mapping[str, set[datetime]]
    """The positions of the stored observations, by cluster id."""

    def invalidate(self, before: Circumstances) -> bool:
        """Return whether results from before may be wrong now. A new refusal is no reason to try again."""
        changed = (self.states, self.lab_faults, self.probes) != (before.states, before.lab_faults, before.probes)
        return changed or bool(before.refused_logins - self.refused_logins)


def read_circumstances(connection: Connection, clusters: Sequence[Cluster], *, lab: bool) -> Circumstances:
    """Read them, on a thread.

    Raises:
        HsmctlError: the refused logins or the lab's faults cannot be read.
    """
    from hsmctl.lab_client.io.lab_program import LabProgram
    from hsmctl.net.rules.past_probe import past_probes
    from hsmctl.state.recall import recall_if_readable

    states = {(cluster.cluster_id, str(cluster.state)) for cluster in clusters}
    states |= {(hsm.hsm_id, str(hsm.state)) for cluster in clusters for hsm in cluster.hsms}
    faults: frozenset[Hashable] = frozenset()
    if lab:
        faults = frozenset(connection.use(LabProgram).faults())
    now = connection.clock.now()
    probes: set[Hashable] = set()
    looks = {}
    for cluster in clusters:
        observations = recall_if_readable(connection.history, cluster.cluster_id, now).observations
        probes.update((probe.client, probe.address, probe.verdict) for probe in past_probes(observations))
        looks[cluster.cluster_id] = {look.position for look in observations}
    return Circumstances(frozenset(states), frozenset(connection.breaker.refused()), faults, frozenset(probes), looks)

"""Detects changes made outside the UI, for example in a shell, that make its data outdated.

At every refresh `ContextSession` reads a few cheap indicators, the `Circumstances`, and compares them with the previous
ones. If they differ, it repeats the expensive reads early.
"""

from collections.abc import Hashable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.connection import Connection


class Circumstances(NamedTuple):
    """What is cheap to read at every refresh, and decides whether the rest must be read again."""

    states: frozenset[tuple[str, str]]
    """The id and state of each cluster and HSM."""
    refused_logins: frozenset[Hashable]
    """The logins that hsmctl's failed-login guard has recorded as refused."""
    lab_faults: frozenset[Hashable]
    """The faults that are injected into the lab; empty outside the lab."""
    probes: frozenset[Hashable]
    """The results of the last connection tests, which a shell may have run."""
    looks: Mapping[str, set[datetime]]
    """By cluster id: the timestamps that identify the stored results of its checks. A new one means that somebody has
    run a check. `invalidate` does not compare them."""

    def invalidate(self, before: Circumstances) -> bool:
        """Return whether results that were read under the circumstances `before` may be wrong now.

        A refused login that was cleared counts as a change. A new refusal does not, as it is no reason to try again.
        """
        changed = (self.states, self.lab_faults, self.probes) != (before.states, before.lab_faults, before.probes)
        return changed or bool(before.refused_logins - self.refused_logins)


def read_circumstances(connection: Connection, clusters: Sequence[Cluster], *, lab: bool) -> Circumstances:
    """Read the current indicators. This blocks, so call it on a thread.

    Raises HsmctlError if the refused logins or the lab's faults cannot be read.

    Args:
        lab: Whether the clusters are those of the lab, whose injected faults are then read too.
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
        looks[cluster.cluster_id] = {observation.position for observation in observations}
    return Circumstances(
        frozenset(states), frozenset(connection.breaker.refused_logins()), faults, frozenset(probes), looks
    )

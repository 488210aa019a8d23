"""Stores a cluster's size when one of its HSMs fails, so that any machine which saw that can name an HSM too many."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.cluster.parked import intended_size
from hsmctl.connection import Service
from hsmctl.state.remember import remember
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.notes import BEFORE_FAILURE
from hsmctl.state.rules.observation import Memory, Observation
from hsmctl.sync.rules.advice.extra_hsms import hsms_before_failure, placed_hsms, stored_hsms_before


class ExtraHsms(Service):
    """Costs no request, and stores something only when a failure begins, and when the cluster is back at its size."""

    def follow(
        self, cluster: Cluster, observations: Sequence[Observation], failed_ids: Collection[str], key_counts: Samples
    ) -> Sequence[Observation]:
        """Return the observations, with the note that this has stored."""
        earlier_ids = stored_hsms_before(observations)
        now = self.clock.now()
        if failed_ids and not earlier_ids:
            roster = with_noted_rosters(self.connection.rosters.of(cluster), observations).after(cluster, now)
            hsm_ids = hsms_before_failure(cluster, failed_ids, roster, key_counts, now)
        elif earlier_ids and not failed_ids and self._is_back(cluster, earlier_ids):
            hsm_ids = ()
        else:
            return observations
        memory = Memory(observations=tuple(observations))
        note = BEFORE_FAILURE.observation(hsm_ids, now)
        remember(self.connection.history, cluster.cluster_id, memory, [note])
        return (*observations, replace(note, position=memory.position))

    def _is_back(self, cluster: Cluster, earlier_ids: Collection[str]) -> bool:
        """Return whether it has no HSM too many, and none is on its way in or out."""
        min_hsms = intended_size(self.connection.context_of(cluster)).min_hsms or 0
        is_settled = all(hsm.state.settled for hsm in cluster.hsms)
        return is_settled and len(placed_hsms(cluster)) <= max(len(earlier_ids), min_hsms)

"""Ends the surplus of an HSM that has left, if CloudWatch still shows that the others had caught up before."""

import logging
from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Service
from hsmctl.state.remember import remember
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.observation import Memory, Observation, Scope, Sighting
from hsmctl.state.rules.open_problems import OpenProblem, open_problems
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.evidence.earlier_counts import EarlierCounts
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.sync.rules.removing.healed_surplus import LastValues, has_healed, may_have_healed
from hsmctl.sync.rules.removing.surplus import departed_surpluses

_logger = logging.getLogger(__name__)


class HealedSurpluses(Service):
    """Costs no request unless a surplus is about to be reported as a loss."""

    def end(
        self, cluster: Cluster, observations: Sequence[Observation], deadline: float | None
    ) -> Sequence[Observation]:
        """Store the end of each surplus that had healed, and return the observations with it.

        If CloudWatch cannot be read, the surplus stays.
        """
        problems = open_problems(observations, cluster, self.clock.now())
        surpluses = departed_surpluses(problems, cluster)
        if not surpluses:
            return observations
        roster = with_noted_rosters(self.connection.rosters.of(cluster), observations)
        surpluses = [surplus for surplus in surpluses if may_have_healed(surplus, roster, observations)]
        read = partial(self._healed, _with_former_hsms(cluster, roster, surpluses), surpluses, problems)
        until = deadline_for_extras(self.clock, deadline)
        try:
            healed = run_within(read, "CloudWatch", clock=self.clock, deadline=until)
        except HsmctlError as error:
            _logger.info("the last counts of former HSMs were not read: %s", error)
            return observations
        if not healed:
            return observations
        sightings = {surplus.finding.problem_id: Sighting.IN_ORDER for surplus in healed}
        ending = Observation(at=self.clock.now(), scope=Scope(), sightings=sightings)
        memory = Memory(observations=tuple(observations))
        remember(self.connection.history, cluster.cluster_id, memory, [ending])
        return memory.followed_by(ending)

    def _healed(
        self, cluster: Cluster, surpluses: Sequence[OpenProblem], problems: Sequence[OpenProblem]
    ) -> list[OpenProblem]:
        reader = self.use(EarlierCounts)
        recent = cache(partial(reader.recent, cluster))

        def read_last_values(hsm_id: str) -> LastValues:
            keys = reader.until_last_of(cluster, hsm_id, KEY_METRIC, recent(KEY_METRIC))
            free_users = reader.until_last_of(cluster, hsm_id, USER_METRIC, recent(USER_METRIC))
            health = reader.until_last_of(cluster, hsm_id, UNHEALTHY, recent(UNHEALTHY))
            is_merged = partial(reader.is_last_merged, cluster, hsm_id)
            return LastValues(
                keys=keys,
                free_users=free_users,
                health=health.get(hsm_id, ()),
                are_merged=is_merged(KEY_METRIC, keys) or is_merged(USER_METRIC, free_users),
            )

        return [
            surplus for surplus in surpluses if has_healed(surplus, read_last_values(surplus.finding.name), problems)
        ]


def _with_former_hsms(cluster: Cluster, roster: Roster, surpluses: Sequence[OpenProblem]) -> Cluster:
    """Add the HSMs that it is known to have had, because a maintenance replaces the others too."""
    former_ids = {*(seen.hsm_id for seen in roster.hsms), *(surplus.finding.name for surplus in surpluses)}
    former_ids -= {hsm.hsm_id for hsm in cluster.hsms}
    former_hsms = (Hsm(hsm_id=hsm_id, state=HsmState.DELETED) for hsm_id in sorted(former_ids))
    return replace(cluster, hsms=(*cluster.hsms, *former_hsms))

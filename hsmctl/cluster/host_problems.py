"""Stores the results of tests of client hosts for `status`, and ends the problems that no test needs to end."""

import logging
from collections.abc import Collection, Iterable, Sequence

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.hsm_failures import HsmFailures
from hsmctl.cluster.rules.host_tests import HostResults, attempt_of
from hsmctl.connection import Service
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.notes import UNTESTED
from hsmctl.state.rules.observation import Memory, Observation, Scope, Sighting, Subject, Topic
from hsmctl.state.rules.open_problems import OpenProblem, unclosed_problems
from hsmctl.state.rules.ownership import is_of_retired_host

_logger = logging.getLogger(__name__)


class HostProblems(Service):
    """Keeps the stored problems of a cluster's client hosts up to date."""

    def store(self, cluster_id: str, results: Iterable[HostResults]) -> None:
        """Store the tests that a change has carried out on its way."""
        history = self.connection.history
        memory = recall_if_readable(history, cluster_id, self.clock.now())
        problems = unclosed_problems(memory.observations)
        remember(history, cluster_id, memory, [self._observation(of_host, problems) for of_host in results])

    def store_check(self, cluster: Cluster, results: HostResults, unhealthy_ids: Collection[str] = ()) -> None:
        """Store a whole check of a host, and which of its problems even that could not test."""
        history = self.connection.history
        memory = recall_if_readable(history, cluster.cluster_id, self.clock.now())
        problems = unclosed_problems(memory.observations)
        observation = self._observation(results, problems)
        observation = observation.with_sightings(self.moot_problems(cluster, memory, unhealthy_ids, None))
        observations = [observation]
        untested_ids = results.untested(problem.finding for problem in problems)
        are_hsms_working = len(cluster.active_hsms) == len(cluster.hsms) > 0 and not unhealthy_ids
        if untested_ids and are_hsms_working and not results.failed:
            observations.append(
                UNTESTED.observation(tuple(untested_ids), observation.at, results.host, is_private=True)
            )
        remember(history, cluster.cluster_id, memory, observations)

    def _observation(self, results: HostResults, problems: Sequence[OpenProblem]) -> Observation:
        # The subject covers no finding, also not for an earlier release. It keeps the hosts' observations apart.
        scope = Scope(subjects=frozenset({Subject(Topic.CLIENT, f"tests of {results.host}")}))
        sightings = results.sightings(problem.finding for problem in problems)
        observation = Observation(at=self.clock.now(), scope=scope, findings=(*results.failed,), sightings=sightings)
        return observation.in_context(self.context.name, [entry.name for entry in self.context.clients])

    def moot_problems(
        self, cluster: Cluster, memory: Memory, unhealthy_ids: Collection[str], deadline: float | None
    ) -> dict[str, Sighting]:
        """Return the problems of hosts that this machine has retired, and those that were an HSM's fault after all.

        CloudWatch reports a failure minutes late, so a check in between blames the host that misses the HSM.

        Args:
            unhealthy_ids: The HSMs that are known to have failed by now.
        """
        clients = {entry.name for entry in self.connection.context_of(cluster).clients}
        working_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.state is HsmState.ACTIVE} - {*unhealthy_ids}
        return {
            problem.finding.problem_id: Sighting.DELETED
            for problem in unclosed_problems(memory.observations)
            if is_of_retired_host(problem.finding, problem.found_in, self.context.name, clients)
            or self._was_fault_of_hsm(cluster, problem, memory, working_ids, deadline)
        }

    def _was_fault_of_hsm(
        self, cluster: Cluster, problem: OpenProblem, memory: Memory, working_ids: set[str], deadline: float | None
    ) -> bool:
        """Return whether a connection has failed because its HSMs had. Only then does this ask CloudWatch."""
        tried_ids, missed = attempt_of(problem.finding)
        if not 0 < missed <= len(tried_ids - working_ids):
            return False
        found_at = problem.found_in.at
        try:
            records = self.use(HsmFailures).records(cluster, tried_ids, found_at, memory.observations, deadline)
        except HsmctlError as error:
            _logger.info("the earlier health of the HSMs was not read: %s", error)
            return False
        return sum(record.had_failed_before(found_at) for record in records.values()) >= missed

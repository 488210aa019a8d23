"""Ties a refused password to the place that it was read from, so that a login with another password does not end it."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from hsmctl.connection import Service
from hsmctl.state.refused_password import is_of_place, with_place
from hsmctl.state.rules.observation import Observation, Sighting, StoredFinding, Subject, Topic, Whose
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.ownership import was_found_here


class PasswordProblems(Service):
    """Completes the observation of a check that may have logged in. It reads no password."""

    def complete(
        self, cluster_id: str, observation: Observation, seen: Collection[Subject], problems: Iterable[OpenProblem]
    ) -> Observation:
        """Return the observation with the place of each refused password, and with the problems that have ended.

        A problem ends with a login from its place, or when the settings that have found it name another place. This
        machine's own, such as a typing error, ends with any login of that user. `seen` has the logins that worked.
        """
        findings = tuple(self._with_place(cluster_id, finding) for finding in observation.findings)
        sightings = {}
        for problem in problems:
            finding = problem.finding
            if finding.subject.topic is not Topic.LOGIN or not finding.needs_sighting:
                continue
            has_this_place = is_of_place(finding, self.connection.logins.find(cluster_id, finding.subject.name).source)
            if finding.subject in seen and (has_this_place or finding.whose is Whose.OBSERVER):
                sightings[finding.problem_id] = Sighting.IN_ORDER
            elif not has_this_place and was_found_here(finding, problem.found_in, self.context.name):
                sightings[finding.problem_id] = Sighting.DELETED
        return replace(observation, findings=findings).with_sightings(sightings)

    def _with_place(self, cluster_id: str, finding: StoredFinding) -> StoredFinding:
        if finding.subject.topic is not Topic.LOGIN:
            return finding
        return with_place(finding, self.connection.logins.find(cluster_id, finding.subject.name).source)

"""Checks a cluster's known problems again after a change that may have repaired them.

Checks store the problems that they find, and `status` reports them until a later check no longer sees them. So
`Rechecks.after` is called when a plan has finished, and repeats only the checks that have an open problem which that
plan could fix.
"""

import logging
from collections.abc import Collection, Sequence

from hsmctl.access.client_checks import ClientChecks
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.time_limit import end_of_limit, seconds_left
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service
from hsmctl.net.host_probes import HostProbes
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.observation import StoredFinding, Topic
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

ALL_TOPICS = tuple(Topic)
_REPAIRABLE_TOPICS = {
    "client": (Topic.CLIENT, Topic.ADDRESSES, Topic.LOGIN, Topic.CHECK),
    "key": (Topic.KEYS,),
    "mtls": (Topic.POLICIES, Topic.ENFORCEMENT, Topic.LOGIN, Topic.CHECK),
    "quorum": (Topic.USERS, Topic.POLICIES),
    "sync": (Topic.KEYS,),
    "user": (Topic.USERS, Topic.POLICIES, Topic.LOGIN, Topic.CHECK),
}
"""For each command group (a plan's `noun`), the topics that its plans can repair."""
_TOPICS_NEEDING_LOGIN = {Topic.KEYS, Topic.LOGIN, Topic.ENFORCEMENT}

_logger = logging.getLogger(__name__)


class Rechecks(Service):
    """Repeats checks for known problems, without ever prompting for a password.

    If a check fails, that is only logged, and the problems stay open.
    """

    def after(self, plan: Plan) -> None:
        """Recheck the open problems that this finished plan may have repaired.

        A `key` plan causes a recheck only if it names a key that has a problem.
        """
        if plan.noun not in _REPAIRABLE_TOPICS:
            return
        try:
            cluster_ids = self._affected_cluster_ids(plan)
        except HsmctlError as error:
            _logger.warning("could not recheck the known problems: %s", error)
            return
        for cluster_id in cluster_ids:
            if plan.noun != "key" or _names_key_with_problem(plan, self._open_findings(cluster_id)):
                self.check(cluster_id, _REPAIRABLE_TOPICS[plan.noun])

    def check(self, cluster_id: str, topics: Collection[Topic]) -> None:
        """Check again those of the topics that have an open problem.

        Client hosts and failed network probes are checked on their own. `Topic.CHECK` means that a sync check could not
        read one of its sources, so a whole sync check is repeated if it can log in without a prompt.

        Otherwise, problems of users, policies, keys, logins and mTLS enforcement get a check of the evidence. Its
        `levels` are its sources: AWS's API, a client host, and a crypto user's login. The login is left out unless a
        topic needs it and no prompt is necessary.
        """
        findings = [finding for finding in self._open_findings(cluster_id) if finding.subject.topic in topics]
        to_check = {finding.subject.topic for finding in findings}
        if not to_check:
            return
        try:
            may_log_in = self._may_log_in(cluster_id)
            cluster = self.connection.account.cluster(cluster_id)
            self._check_clients(cluster, findings)
            if Topic.PROBE in to_check:
                self._probe(cluster, findings)
            levels = frozenset(EvidenceLevel)
            deadline = end_of_limit(self.clock)
            if Topic.CHECK in to_check and may_log_in:
                self.use(SyncChecks).check_cluster(cluster, levels, deadline=deadline)
            elif to_check & {Topic.USERS, Topic.POLICIES, *_TOPICS_NEEDING_LOGIN}:
                if not (may_log_in and to_check & _TOPICS_NEEDING_LOGIN):
                    levels -= {EvidenceLevel.LOGIN}
                self.use(EvidenceChecks).check(cluster, levels, deadline=deadline)
        except HsmctlError as error:
            _logger.warning("could not recheck the known problems of %s: %s", cluster_id, error)

    def _affected_cluster_ids(self, plan: Plan) -> Sequence[str]:
        """Return the ids of the clusters that a plan can affect; a plan for a client host can affect all."""
        if plan.cluster_id:
            return (plan.cluster_id,)
        if plan.noun != "client" or not plan.account:
            return ()
        return self.context.clusters or [cluster.cluster_id for cluster in self.connection.account.clusters()]

    def _may_log_in(self, cluster_id: str) -> bool:
        """Return whether every crypto user of a check can log in without a prompt."""
        context = self.connection.context_of(cluster_id)
        return all(self.connection.logins.has_password(cluster_id, user) for user in context.checked_users)

    def _open_findings(self, cluster_id: str) -> list[StoredFinding]:
        memory = recall_if_readable(self.connection.history, cluster_id, self.clock.now())
        return [problem.finding for problem in unclosed_problems(memory.observations)]

    def _probe(self, cluster: Cluster, findings: Sequence[StoredFinding]) -> None:
        """Repeat the network probe from the clients whose last probe failed."""
        clients = sorted({finding.name for finding in findings if finding.subject.topic is Topic.PROBE})
        deadline = end_of_limit(self.clock)
        list(self.use(HostProbes).probe(cluster, clients, deadline=deadline))

    def _check_clients(self, cluster: Cluster, findings: Sequence[StoredFinding]) -> None:
        """Check the client hosts that have a problem."""
        hosts_with_problems = {
            finding.name for finding in findings if finding.subject.topic in (Topic.CLIENT, Topic.ADDRESSES)
        }
        hosts = [name for name in self.connection.clients.names() if name in hosts_with_problems]
        if hosts:  # no names would mean all hosts
            list(self.use(ClientChecks).check(cluster, hosts, seconds=seconds_left(), connect=True))


def _names_key_with_problem(plan: Plan, findings: Sequence[StoredFinding]) -> bool:
    """Return whether the plan names a key with a problem. Listing all keys after every change would be slow."""
    # A step names its key by the key-reference, or by the label, as text or in hex.
    step_inputs = {text for step in plan.steps for text in step.inputs.values() if text}
    for finding in findings:
        label_in_hex = finding.name.encode(errors="replace").hex()
        if finding.key and step_inputs & {finding.name, label_in_hex, finding.key.reference}:
            return True
    return False

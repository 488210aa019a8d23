"""Checks the known problems of a cluster again after a repair, so that no command goes on reporting what was fixed."""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence

from hsmctl.access.client_setup import ClientSetups
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service, is_stored
from hsmctl.host.rules.probe import probe_targets
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import past_probes
from hsmctl.state.known_problems import recall
from hsmctl.state.rules.past_check import ADDRESSES, KEYS, POLICIES, PROBE, USERS, KnownProblem, addresses_of
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.known_problems import remember
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.known_problems import CLIENT, LOGIN, RECENT, is_itemized, of_client, seen_in, stored_finding

EVERYTHING = (CLIENT, ADDRESSES, PROBE, USERS, POLICIES, KEYS, LOGIN)
_REPAIRS = {
    "client": (CLIENT, ADDRESSES, LOGIN),
    "key": (KEYS,),
    "mtls": (POLICIES, KEYS, LOGIN),
    "quorum": (USERS, POLICIES),
    "sync": (KEYS,),
    "user": (USERS, POLICIES, LOGIN),
}
"""The subjects that the plans of a noun can repair. LOGIN includes whatever kept the last check from finishing."""
_SECONDS = 60.0
_PROBE_SECONDS = 10.0

_logger = logging.getLogger(__name__)


class Rechecks(Service):
    """Asks the cluster only if a problem is known, and never for a password. If that fails, the problems stay."""

    def after(self, plan: Plan) -> None:
        """Check what a finished plan can have repaired."""
        if plan.noun not in _REPAIRS:
            return
        try:
            cluster_ids = self._clusters_of(plan)
        except HsmctlError as error:
            _logger.info("could not recheck the known problems: %s", error)
            return
        for cluster_id in cluster_ids:
            if plan.noun != "key" or _is_about_one_of(plan, recall(self.connection.history, cluster_id)):
                self.check(cluster_id, _REPAIRS[plan.noun], logged_in=plan.noun == "sync")

    def check(self, cluster_id: str, subjects: Collection[str], *, logged_in: bool = False) -> None:
        """Check those of the subjects that have a problem; `logged_in` says that the password was typed already."""
        known_problems = recall(self.connection.history, cluster_id)
        # Such as `client app1`: the first word is one of `subjects`.
        problem_subjects = {problem.subject for problem in known_problems if problem.says}
        to_check = {subject.partition(" ")[0] for subject in problem_subjects}.intersection(subjects)
        try:
            may_log_in = self._may_log_in(cluster_id, logged_in=logged_in)
            repeats_check = (
                LOGIN in subjects and may_log_in and self._last_check_was_incomplete(cluster_id, known_problems)
            )
            if not to_check and not repeats_check:
                return
            cluster = self.connection.account.cluster(cluster_id)
            if to_check & {CLIENT, ADDRESSES}:
                self._check_clients(cluster, problem_subjects)
            if PROBE in to_check:
                self._probe(cluster, known_problems)
            if repeats_check:
                deadline = self.clock.monotonic() + _SECONDS
                self.use(EvidenceChecks).check_and_record(cluster, frozenset(EvidenceLevel), deadline=deadline)
            elif to_check - {CLIENT, ADDRESSES, PROBE}:
                needs_login = bool(to_check & {KEYS, LOGIN})
                self._check_cluster(cluster, with_login=may_log_in and needs_login)
        except HsmctlError as error:
            _logger.info("could not recheck the known problems of %s: %s", cluster_id, error)

    def _clusters_of(self, plan: Plan) -> Sequence[str]:
        """The cluster of a plan. One for a client host names none, and can concern all."""
        if plan.cluster_id:
            return (plan.cluster_id,)
        if plan.noun != "client":
            return ()
        return self.context.clusters or [cluster.cluster_id for cluster in self.connection.account.clusters()]

    def _may_log_in(self, cluster_id: str, *, logged_in: bool) -> bool:
        """Whether every crypto user of a check can log in without a prompt."""
        context = self.connection.context_of(cluster_id)
        if not logged_in and not is_stored(context.password):
            return False
        return all(is_stored(context.passwords.get(user.lower())) for user in context.crypto_users)

    def _check_cluster(self, cluster: Cluster, *, with_login: bool) -> None:
        """Update the known problems, without adding a check to the history."""
        levels = frozenset(EvidenceLevel)
        if not with_login:
            levels -= {EvidenceLevel.LOGIN}
        deadline = self.clock.monotonic() + _SECONDS
        report = self.use(EvidenceChecks).check(cluster, levels, deadline=deadline, every_user=True)
        remember(self.connection.history, cluster.cluster_id, seen_in(report), self.clock.now())

    def _last_check_was_incomplete(self, cluster_id: str, known_problems: Sequence[KnownProblem]) -> bool:
        checks = self.connection.history.checks(cluster_id, self.clock.now() - RECENT)
        if not checks:
            return False
        last_check = checks[-1]
        return not (last_check.replicas or last_check.passed or is_itemized(last_check.at, known_problems))

    def _probe(self, cluster: Cluster, known_problems: Sequence[KnownProblem]) -> None:
        """Test again from the clients whose last test failed; the probe stores its results."""
        clients = sorted(
            {probe.client for probe in past_probes(known_problems) if probe.verdict is not NetVerdict.REACHABLE}
        )
        deadline = self.clock.monotonic() + _PROBE_SECONDS
        list(
            self.use(NetProbes).probe(clients, probe_targets(cluster), deadline=deadline, cluster_id=cluster.cluster_id)
        )

    def _check_clients(self, cluster: Cluster, problem_subjects: set[str]) -> None:
        """Check the client hosts that have a problem."""
        names = self.connection.clients.names()
        hosts = [name for name in names if problem_subjects & {f"{CLIENT} {name}", addresses_of(name)}]
        if not hosts:  # no names would mean all hosts
            return
        for host, outcome in self.use(ClientSetups).check(cluster, hosts, seconds=_SECONDS, connect=True):
            if isinstance(outcome, Ok):
                remember(self.connection.history, cluster.cluster_id, of_client(host, outcome.value), self.clock.now())


def _is_about_one_of(plan: Plan, known_problems: Sequence[KnownProblem]) -> bool:
    """Whether the plan names a key that has a problem. Listing all keys after every other change would be slow."""
    # A step names its key by the key-reference, or by the label, as text or in hex.
    step_inputs = {text for step in plan.steps for text in step.inputs.values() if text}
    for finding in filter(None, map(stored_finding, known_problems)):
        label_in_hex = finding.name.encode(errors="replace").hex()
        if step_inputs & {finding.name, label_in_hex, *finding.references}:
            return True
    return False

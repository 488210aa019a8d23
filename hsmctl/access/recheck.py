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
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.known_problems import remember
from hsmctl.sync.rules.cluster_evidence import EvidenceLevel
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
            ids = [plan.cluster_id] if plan.cluster_id else self._clusters_of(plan)
        except HsmctlError as error:
            _logger.info("could not recheck the known problems: %s", error)
            return
        for cluster_id in ids:
            if plan.noun != "key" or _is_about_one_of(plan, recall(self.connection.history, cluster_id)):
                self.check(cluster_id, _REPAIRS[plan.noun], logged_in=plan.noun == "sync")

    def check(self, cluster_id: str, subjects: Collection[str], *, logged_in: bool = False) -> None:
        """Check those of the subjects that have a problem; `logged_in` says that the password was typed already."""
        known = recall(self.connection.history, cluster_id)
        wrong = {each.subject for each in known if each.says}
        wanted = {each.partition(" ")[0] for each in wrong}.intersection(subjects)
        try:
            context = self.connection.context_of(cluster_id)
            others = (context.passwords.get(user.lower()) for user in context.crypto_users)
            may_log_in = (logged_in or is_stored(context.password)) and all(map(is_stored, others))
            again = LOGIN in subjects and may_log_in and self._last_check_was_incomplete(cluster_id, known)
            if not wanted and not again:
                return
            cluster, checks = self.connection.account.cluster(cluster_id), self.use(ClusterChecks)
            if wanted & {CLIENT, ADDRESSES}:
                names = self.connection.clients.names()
                self._clients(cluster, [name for name in names if wrong & {f"{CLIENT} {name}", addresses_of(name)}])
            if PROBE in wanted:
                self._probe(cluster, known)
            levels, deadline = frozenset(EvidenceLevel), self.clock.monotonic() + _SECONDS
            if again:
                checks.check_and_record(cluster, levels, deadline=deadline)
            elif wanted - {CLIENT, ADDRESSES, PROBE}:
                levels -= set() if may_log_in and wanted & {KEYS, LOGIN} else {EvidenceLevel.LOGIN}
                seen = seen_in(checks.check(cluster, levels, deadline=deadline, every_user=True))
                remember(self.connection.history, cluster_id, seen, self.clock.now())
        except HsmctlError as error:
            _logger.info("could not recheck the known problems of %s: %s", cluster_id, error)

    def _clusters_of(self, plan: Plan) -> Sequence[str]:
        """A plan for a client host names no cluster."""
        if plan.noun != "client":
            return ()
        return self.context.clusters or [each.cluster_id for each in self.connection.account.clusters()]

    def _last_check_was_incomplete(self, cluster_id: str, known: Sequence[KnownProblem]) -> bool:
        checks = self.connection.history.checks(cluster_id, self.clock.now() - RECENT)
        return bool(checks) and not (checks[-1].replicas or checks[-1].well or is_itemized(checks[-1].at, known))

    def _probe(self, cluster: Cluster, known: Sequence[KnownProblem]) -> None:
        """Test again from the clients whose last test failed; the probe stores its results."""
        clients = sorted({probe.client for probe in past_probes(known) if probe.verdict is not NetVerdict.REACHABLE})
        deadline = self.clock.monotonic() + _PROBE_SECONDS
        list(
            self.use(NetProbes).probe(clients, probe_targets(cluster), deadline=deadline, cluster_id=cluster.cluster_id)
        )

    def _clients(self, cluster: Cluster, hosts: Sequence[str]) -> None:
        for host, outcome in (
            self.use(ClientSetups).check(cluster, hosts, seconds=_SECONDS, connect=True) if hosts else ()
        ):
            if isinstance(outcome, Ok):
                remember(self.connection.history, cluster.cluster_id, of_client(host, outcome.value), self.clock.now())


def _is_about_one_of(plan: Plan, known: Sequence[KnownProblem]) -> bool:
    """Whether the plan names a key that has a problem. Listing all keys after every other change would be slow."""
    return any(found and found.name in plan.title for found in map(stored_finding, known))

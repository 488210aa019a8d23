"""Tests at the end of a repair that each client host connects to the new HSM.

`ReachCheck` keeps a host from losing an HSM that it had. A host that had already lost the faulty one passes that check,
although its applications may still be down.
"""

import json
from collections.abc import Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Partial
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service
from hsmctl.net.client_connections import ClientConnections
from hsmctl.sync.evidence.evidence_check import EvidenceChecks

_CUT_OFF = "clients_without_new_hsm"
"""The result that has, as a JSON object, why each of these hosts did not connect."""


class NewHsmReach(Service):
    """Connects from client hosts to the HSM that a repair has bought, and stores the results for `status`."""

    def test(self, cluster: Cluster, hosts: Sequence[str], results: StepResults) -> StepResults:
        """Return the result that names the hosts which do not connect; none if all do, or do not answer.

        Args:
            results: The results of the repair's earlier steps.
        """
        new_cluster = replace(cluster, hsms=self._new_hsms(cluster, results))
        connections = self.use(ClientConnections).paths(new_cluster, hosts, stores=True)
        reasons = {host: way.why for host, ways in connections.items() for way in ways.values() if way.is_blocked}
        return {_CUT_OFF: json.dumps(reasons)} if reasons else {}

    def _new_hsms(self, cluster: Cluster, results: StepResults) -> tuple[Hsm, ...]:
        """Return the HSM that this run has bought or awaited, or else the one of the last repair."""
        new_ids = {*results.values()} & {hsm.hsm_id for hsm in cluster.active_hsms}
        if not new_ids:
            purchases = self.use(EvidenceChecks).stored_situation(cluster).purchases
            for_repairs = sorted((purchase.began, purchase.hsm_id) for purchase in purchases if purchase.replaces)
            new_ids = {hsm_id for _, hsm_id in for_repairs[-1:]}
        return tuple(hsm for hsm in cluster.active_hsms if hsm.hsm_id in new_ids)


def check_new_hsm_is_reached(plan: Plan, results: StepResults) -> None:
    """Raise Partial if a host did not connect to the HSM of a repair."""
    reasons = json.loads(results.get(_CUT_OFF, "{}"))
    if reasons:
        host, why = next(iter(reasons.items()))
        probe = Command("net probe", cluster=plan.cluster_id, options={"--client": host})
        raise Partial(f"{list_names(list(reasons))} cannot reach the new HSM", why, "open the path, then run " + probe)

"""Tries again the client hosts that last missed an HSM, so that the alarms of an outage end by themselves.

A check stops at the first host that works, and would never learn that a later one has recovered.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hsmctl.base.errors import DeviceError, TimedOut, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import fan_out
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.rules.host_tests import HostResults
from hsmctl.connection import Service
from hsmctl.host.rules.skipped_hosts import SessionFailure
from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.host_results import hosts_to_retry, retry_results


class HostRetries(Service):
    """Starts cloudhsm-cli on hosts with an open problem, without a login."""

    def retry(
        self, evidence: ClusterEvidence, open_findings: Sequence[StoredFinding], deadline: float | None
    ) -> list[HostResults]:
        """Return the results of the hosts that answer in time. The problems of the others stay as they are."""
        failed_hosts = hosts_to_retry(evidence, open_findings)
        if not failed_hosts:
            return []
        hosts = [host for host in self.connection.host_names(evidence.cluster_id) if host in failed_hosts]
        until = deadline_for_extras(self.clock, deadline)
        outcomes = fan_out(hosts, partial(self._try, evidence, open_findings), clock=self.clock, deadline=until)
        return [outcome.value for _, outcome in outcomes if isinstance(outcome, Ok)]

    def _try(self, evidence: ClusterEvidence, open_findings: Sequence[StoredFinding], host: str) -> HostResults:
        with self.connection.console.open(evidence.cluster_id, host) as console:
            entry = console.configuration().entry_for(evidence.cluster_id)
            of_host = replace(evidence, host=host, connected=0, configured=entry.addresses if entry else None)
            try:
                return retry_results(replace(of_host, connected=len(console.hsms())), "", open_findings)
            except SessionFailure, TimedOut:
                raise
            except (Unreachable, DeviceError) as error:
                why = f"{host} did not connect to the HSMs ({error.why or error})"
                return retry_results(of_host, why, open_findings)

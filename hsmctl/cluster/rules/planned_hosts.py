"""Keeps the check of a client host from blaming it for what a running change of HSMs has planned."""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.findings import FindingLevel
from hsmctl.cluster.rules.planned_change import PlannedChange
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding, ClientState, expected_addresses
from hsmctl.host.rules.serving import hsm_addresses


def may_be_planned(finding: ClientFinding) -> bool:
    """Return whether a finding is a fault of a kind that a change of HSMs can cause."""
    aspects = (ClientAspect.ADDRESSES, ClientAspect.AVAILABILITY, ClientAspect.LIBRARY)
    return finding.level is not FindingLevel.OK and (finding.what in aspects or bool(finding.connected))


def with_planned_change(
    findings: Sequence[ClientFinding], state: ClientState, cluster: Cluster, planned: PlannedChange
) -> tuple[ClientFinding, ...]:
    """Return a host's findings, of which those that the change explains say so, and ask for nothing."""
    explained: set[tuple[str, str]] = set()
    for component in state.components:
        entry = component.configuration.entry_for(cluster.cluster_id) if component.configuration else None
        if entry is None or not planned.explains_addresses(cluster, entry.addresses):
            continue
        aspects = [ClientAspect.ADDRESSES]
        if planned.suspends_service(cluster):
            aspects += (ClientAspect.AVAILABILITY, ClientAspect.LIBRARY)
        if set(expected_addresses(cluster.active_hsms, entry.addresses)).isdisjoint(entry.addresses):
            aspects.append(ClientAspect.LIBRARY)
        if hsm_addresses(cluster).isdisjoint(entry.addresses):  # it is still to be set up
            aspects += (ClientAspect.CONNECTION, ClientAspect.CA)
        explained.update((component.name, aspect) for aspect in aspects)
    staying_ids = {hsm.hsm_id for hsm in cluster.active_hsms} - planned.deleted_ids
    if any(finding.connected and finding.connected >= len(staying_ids) for finding in findings):
        explained.add(("cli", ClientAspect.CONNECTION))  # an HSM was deleted during the check

    def excuse(finding: ClientFinding) -> ClientFinding:
        if finding.level is FindingLevel.OK or (finding.component, finding.what) not in explained:
            return finding
        says = f"not judged, because {planned.says}"
        return replace(finding, level=FindingLevel.OK, says=says, fix="", is_pending=True)

    return tuple(map(excuse, findings))

"""Finds who uses a CA file on a client host, so that installing one cluster's CA cuts no other cluster off."""

from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.access.client_checks import cluster_entries
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.certificate_signatures import is_issued_by, parse_certificates
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.cluster.rules.client_ownership import ownership
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState


@dataclass(frozen=True, slots=True)
class CaUse:
    """A CA file that a configuration file names for one cluster."""

    ca_file: str
    configuration: str
    cluster_id: str


class CaFiles(Service):
    """Judges the CA files of a host. `switches` says that the plan also gives the host the cluster's addresses."""

    def own_paths(self, state: ClientState, cluster_id: str, *, switches: bool) -> set[str]:
        """Return the CA files that the host uses for this cluster."""
        return {use.ca_file for use in self._uses(state, cluster_id, switches=switches) if use.cluster_id == cluster_id}

    def check_replaceable(self, state: ClientState, cluster_id: str, path: str, pem: str, *, switches: bool) -> None:
        """Raise Conflict if another cluster would lose its CA when `pem` is written to `path`."""
        real_path = state.ca_links.get(path, (path,))[0]  # a link is replaced itself, and its target stays
        changed_paths = {path, *(other for other, places in state.ca_links.items() if real_path in places)}
        uses = [use for use in self._uses(state, cluster_id, switches=switches) if use.ca_file in changed_paths]
        own_configurations = ", ".join(use.configuration for use in uses if use.cluster_id == cluster_id)
        fix = "to switch the host to this cluster first: " + Command("client configure", state.host, cluster=cluster_id)
        if own_configurations:
            fix = f"in {own_configurations}, set hsm_ca_file of {cluster_id} to a new path; then run this again"
        for use in uses:
            if use.cluster_id != cluster_id and self._loses_ca(use.cluster_id, state.ca_files[use.ca_file], pem):
                why = f"{use.configuration} uses it for {use.cluster_id}, which the host could no longer connect to"
                raise Conflict(f"cannot replace {path} on {state.host}", why, fix)

    def _uses(self, state: ClientState, cluster_id: str, *, switches: bool) -> Iterator[CaUse]:
        """Yield every use of a CA file after the plan. An entry of no known cluster counts as this one's."""
        owners = ownership(self.account.describe_clusters(), self.journal.summary().addresses)
        for component in state.components:
            entries = cluster_entries(component)
            is_taken_over = switches and component.own_tool and len(entries) == 1
            for entry in entries:
                owner_ids = owners.owners_of(entry)
                if is_taken_over or not owner_ids:
                    owner_ids = {cluster_id}
                yield from (CaUse(entry.ca_file, component.path, owner_id) for owner_id in sorted(owner_ids))

    def _loses_ca(self, cluster_id: str, old_pem: str, new_pem: str) -> bool:
        """Return whether only the old text has a cluster's CA. Any may be that of a cluster in another region."""
        old_cas = parse_certificates(old_pem)
        new_cas = parse_certificates(new_pem)
        clusters = self.account.describe_clusters()
        if any(cluster.cluster_id == cluster_id and cluster.state is ClusterState.DELETED for cluster in clusters):
            return False
        issued = {cluster.cluster_id: cluster.certificates.cluster for cluster in clusters}
        certificates = parse_certificates(issued.get(cluster_id) or "")
        if not certificates:
            return not set(old_cas) <= set(new_cas)
        was_trusted = any(is_issued_by(certificates[0], ca) for ca in old_cas)
        return was_trusted and not any(is_issued_by(certificates[0], ca) for ca in new_cas)
